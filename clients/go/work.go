package baton

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"baton/internal/clock"
	"baton/internal/machine"
)

const (
	retryMin = time.Second
	// A failure after workedMin of work counts as the first one.
	workedMin = time.Minute
	// A partition that returns within backoffRetention after its pause continues its backoff.
	backoffRetention = time.Minute
	// A retry that waits longer than requestsTimeout for running requests counts as a failure.
	requestsTimeout = 10 * time.Second
)

var errRequestsRunning = errors.New("requests are still running after the handler failed")

// The phases of a work.
const (
	// waiting: a request or the handler from a previous grant still runs.
	waiting int32 = iota
	running
	skipped
	returned
)

// A work calls the handler for one grant, in a goroutine of its own.
type work struct {
	lease  *lease
	grant  machine.Grant
	guard  *Guard
	cancel context.CancelCauseFunc
	phase  atomic.Int32
	// lacksState is true while a warm member has no state for the handler.
	lacksState atomic.Bool
	// hasStalled is true once it has been loading or failing. Only then does the loop follow its calls.
	hasStalled atomic.Bool
	// calledAt is when the running handler was called, or 0.
	calledAt atomic.Int64
	// done is closed when neither this handler nor that of an earlier grant runs.
	done chan struct{}

	// The rest belongs to the loop.
	grantedAt time.Duration
	backoff   backoff
	// stopped is ErrRevoked or ErrLost once the machine has ended the grant.
	stopped *Error
	// isDrained is true once the grant has ended and its last request has finished.
	isDrained bool
	// reason is why another member should get the partition.
	reason                            string
	isGivingUp, hasWarned, isWatched  bool
	hasEnded, isConfirmed, isReported bool
}

// A backoff is the length of the last pause after a failure, without jitter, and its end.
type backoff struct{ pause, until time.Duration }

func nextPause(last, limit time.Duration) time.Duration { return min(max(2*last, retryMin), limit) }

// withJitter shortens a pause by up to a fifth, so that partitions that failed together do not
// retry together.
func withJitter(pause time.Duration) time.Duration {
	return pause - rand.N(pause/5).Truncate(time.Millisecond)
}

// isReady reports whether requests may reach the partition.
func (w *work) isReady() bool {
	return !w.lacksState.Load() && !w.guard.admission.isClosed() && w.guard.validity() > 0
}

// run waits for the previous work, since two handlers of a partition must not run at once. early is
// the call of Prepare from before the grant.
func (w *work) run(previous *work, b backoff, early *loading) {
	if previous != nil {
		<-previous.done
		previous.guard.admission.waitUntilIdle()
	}
	if w.phase.CompareAndSwap(waiting, running) {
		w.retry(b, &early)
		w.phase.Store(returned)
	}
	w.lease.preparations.cancel(early)
	close(w.done)
	w.lease.post(func() { w.lease.handlers.ended(w) })
}

func (w *work) retry(b backoff, early **loading) {
	l, g := w.lease, w.guard
	for failures := 1; ; failures++ {
		// A pause is no lack of progress.
		g.progressed.Store(int64(max(clock.Now(), b.until)))
		if !Sleep(g.ctx, b.until-clock.Now()) {
			return
		}
		err := w.waitForRequests()
		if g.admission.isClosed() || g.validity() == 0 {
			return
		}
		began := clock.Now()
		if err == nil {
			err = w.call(*early)
			*early = nil
		}
		ran := w.runningTime()
		w.calledAt.Store(0)
		if err == nil {
			if w.hasStalled.Load() && g.Active() {
				l.post(func() { l.stalls.noteSuccess(w.grant) })
			}
			return
		}
		w.lacksState.Store(l.program.prepare != nil)
		if !g.Active() || g.admission.isClosed() {
			if !isCancellation(err) {
				l.log.about(placesOf(w), slog.LevelWarn, "the handler failed while stopping", errorAttributes(err)...)
			}
			return
		}
		if clock.Now()-began > workedMin {
			failures, b.pause = 1, 0
		}
		b.pause = nextPause(b.pause, l.options.MaxBackoff)
		delay := withJitter(b.pause)
		b.until = clock.Now() + delay
		l.log.about(placesOf(w), slog.LevelError, "the handler failed", append(errorAttributes(err), "retry_in", delay)...)
		last, count, text := b, failures, fmt.Sprint(err)
		isLost := errors.Is(err, ErrLost)
		w.hasStalled.Store(true)
		l.post(func() {
			l.stalls.noteFailure(w.grant, text, ran)
			l.handlers.startWatching(w)
			// No other member could get the partition now. But after ErrLost, no retry can succeed.
			mustKeep := l.machine.IsCutOff() && !isLost
			if w.backoff = last; count >= l.options.MaxFailures && !mustKeep {
				l.handlers.giveUp(w, fmt.Sprintf("failed %d times: %s", count, text))
			}
		})
	}
}

// waitForRequests waits for the requests that still use the state of a failed call.
func (w *work) waitForRequests() error {
	g := w.guard
	idle := g.admission.whenIdle()
	if idle == nil {
		return nil
	}
	// The wait does not count towards the progress timeout.
	g.progressed.Store(int64(clock.Now() + requestsTimeout))
	defer g.Progress()
	select {
	case <-idle:
		return nil
	case <-g.ctx.Done():
		return g.ctx.Err()
	case <-time.After(requestsTimeout):
		return errRequestsRunning
	}
}

// call calls the handler once. A state is used once, so each further call has a new one.
func (w *work) call(load *loading) error {
	p, g := w.lease.program, w.guard
	if p.prepare == nil {
		return w.callWith(nil)
	}
	if load == nil {
		load = w.lease.preparations.call(newUpcoming(g.place, false, ""), nil)
	}
	load.upcoming.standby.Store(false)
	// A revocation does not wait for Prepare, which has no side effects.
	select {
	case <-load.done:
	case <-g.ctx.Done():
	}
	if !g.Active() {
		w.lease.preparations.cancel(load)
		return nil
	}
	defer load.cancel()
	if load.err != nil {
		return load.err
	}
	g.Progress()
	w.lacksState.Store(false)
	return w.callWith(load.state)
}

func (w *work) callWith(state any) error {
	l, now := w.lease, clock.Now()
	w.calledAt.Store(int64(now))
	if w.hasStalled.Load() {
		l.post(func() { l.stalls.noteStart(w.grant, now) })
	}
	w.guard.admission.expectState()
	err := protect(func() error { return l.program.work(w.guard.ctx, w.guard, state) })
	if err != nil {
		w.guard.admission.withdrawState()
	}
	return err
}

// runningTime is how long the handler has run in its current call.
func (w *work) runningTime() time.Duration {
	if at := w.calledAt.Load(); at != 0 {
		return clock.Now() - time.Duration(at)
	}
	return 0
}

type panicError struct {
	value any
	stack []byte
}

func (e *panicError) Error() string { return fmt.Sprint("panic: ", e.value) }

// protect calls a function of the user, and turns a panic or runtime.Goexit into an error.
func protect(f func() error) error {
	result := make(chan error, 1)
	go func() {
		err := errors.New("the function called runtime.Goexit")
		defer func() {
			if value := recover(); value != nil {
				err = &panicError{value, debug.Stack()}
			}
			result <- err
		}()
		err = f()
	}()
	return <-result
}

func errorAttributes(err error) []any {
	if p, ok := err.(*panicError); ok {
		return []any{"error", err, "stack", string(p.stack)}
	}
	return []any{"error", err}
}

// isCancellation reports whether an error only says that the partition is no longer to be used.
func isCancellation(err error) bool {
	return errors.Is(err, context.Canceled) || errors.Is(err, ErrLost) || errors.Is(err, ErrRevoked)
}

// printable replaces control characters, which the server refuses in a reason.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, text)
}
