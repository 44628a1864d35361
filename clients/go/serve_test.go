package baton

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestPublishHasNoEffectAfterAFailureOrDuringARelease(t *testing.T) {
	var a admission
	admits := func(isValid bool) bool {
		a.publish("state")
		_, isAdmitted := a.enter(func() bool { return isValid })
		return isAdmitted
	}
	a.expectState()
	if !admits(true) || admits(false) {
		t.Error("admission must depend on the lease")
	}
	a.withdrawState()
	if admits(true) {
		t.Error("admitted after a failure")
	}
	a.close()
	a.expectState()
	if admits(true) {
		t.Error("admitted during a release")
	}
}

func TestOnlyARoutersTimeoutLosesItsRefusal(t *testing.T) {
	timeout := new(Router).explainAttempt("acme", route{}, errors.Join(ErrNotOwner, context.DeadlineExceeded))
	for _, cause := range []error{timeout, fmt.Errorf("credit: %w", timeout), errors.Join(timeout, context.Canceled)} {
		err := hideRefusal(cause)
		if errors.Is(err, ErrNotOwner) || !errors.Is(cause, ErrNotOwner) {
			t.Error("the refusal must match only outside Serve:", err)
		}
		var own *Error
		if !errors.Is(err, ErrNoOwner) || !errors.Is(err, context.DeadlineExceeded) ||
			!errors.As(err, &own) || own.Code != "NO_OWNER" || err.Error() != cause.Error() {
			t.Error("more than the refusal is hidden:", err)
		}
	}
	for _, err := range []error{nil, ErrNotOwner, fmt.Errorf("reload: %w", ErrNotOwner), ErrLost, ErrNoOwner} {
		if hideRefusal(err) != err {
			t.Error("changed:", err)
		}
	}
}

func requestsGetTheNewestStateOfTheirType(t *testing.T, c Connection) {
	member, leave := join(t, newGroup(t, c, "acme"), func(_ context.Context, g *Guard) error {
		g.Publish(1)
		return nil
	})
	replace := func(g *Guard, _ int) error {
		g.Publish("second")
		return nil
	}
	eventually(t, "a request is admitted", func() bool { return Serve(member, "acme", replace) == nil })
	if err := Serve(member, "acme", replace); !errors.Is(err, ErrInvalidSetting) {
		t.Error("wrong type:", err)
	}
	if err := Serve(member, "nobody", replace); !errors.Is(err, ErrNotOwner) {
		t.Error("unknown key:", err)
	}
	err := Serve(member, "acme", func(_ *Guard, state string) error { return errors.New(state) })
	if err == nil || err.Error() != "second" {
		t.Error("the request's error:", err)
	}
	if err := leave(); err != nil {
		t.Error(err)
	}
}

func noRequestRunsOnceTheHandlerMustStop(t *testing.T, c Connection) {
	keys := tenants(8)
	member, leave := join(t, newGroup(t, c, keys...), func(ctx context.Context, g *Guard) error {
		g.Publish(nil)
		return idle(ctx, g)
	})
	var admitted atomic.Int64
	var clients sync.WaitGroup
	for _, key := range keys {
		request := func(g *Guard, _ any) error {
			admitted.Add(1)
			for member.Owns(key) {
				time.Sleep(time.Millisecond)
			}
			if err := g.Commit(g.Context(), 1); err != nil || !g.Active() {
				t.Errorf("the release of %s did not wait: %v", g, err)
			}
			return nil
		}
		clients.Go(func() {
			for !member.Ended() {
				_ = Serve(member, key, request)
				time.Sleep(time.Millisecond)
			}
		})
	}
	eventually(t, "all requests run", func() bool { return admitted.Load() == int64(len(keys)) })
	if err := leave(); err != nil || admitted.Load() != int64(len(keys)) {
		t.Error(err, admitted.Load())
	}
	clients.Wait()
}
