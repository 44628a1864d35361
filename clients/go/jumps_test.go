package baton

import (
	"context"
	"errors"
	"testing"
	"time"

	"baton/internal/clock"
	"baton/internal/hook"
)

// These tests step the clock of the whole process, so no other test may run beside them.

func TestTheFirstCheckAfterAJumpFails(t *testing.T) {
	// No loop runs for this lease.
	member := Member{lease: new(lease)}
	member.lease.deadline.Store(int64(clock.LeaseNow() + time.Hour))
	guard, cancel := newGuard(context.Background(), member.lease, hook.Place{}, 1)
	defer cancel(nil)
	clock.SimulateStep(30 * time.Minute)
	if left := guard.Remaining(); left == 0 || left > 31*time.Minute {
		t.Error(left)
	}
	clock.SimulateStep(-2 * time.Hour)
	if left := guard.Remaining(); left == 0 || left > 31*time.Minute || !member.Connected() {
		t.Error(left)
	}
	clock.SimulateStep(31 * time.Minute)
	if _, err := guard.Check(); !errors.Is(err, ErrLost) || member.Connected() {
		t.Error(err)
	}
}

func TestOnlyAJumpBeyondTheLeaseRestartsAHandler(t *testing.T) {
	o := newGroup(t, startNode(t), "acme")
	guards := make(chan *Guard, 2)
	join(t, o, func(ctx context.Context, g *Guard) error {
		guards <- g
		return idle(ctx, g)
	})
	first := <-guards
	for _, step := range []time.Duration{-time.Hour, 5 * time.Second} {
		deadline := first.owner.Deadline()
		clock.SimulateStep(step)
		eventually(t, "a renewal", func() bool { return first.owner.Deadline() > deadline+max(step, 0) })
		if !first.Active() {
			t.Fatal("lost after a step of", step)
		}
	}

	// Nothing checks the guard.
	clock.SimulateStep(10 * time.Minute)
	eventually(t, "a new grant", func() bool { return len(guards) > 0 })
	if cause := context.Cause(first.Context()); !errors.Is(cause, ErrLost) || !(<-guards).Active() {
		t.Error(cause)
	}
}
