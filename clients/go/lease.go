package baton

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"baton/internal/clock"
	"baton/internal/hook"
	"baton/internal/machine"
	"baton/internal/transport"
)

const (
	// tickInterval bounds how late the loop notices a jump of the wall clock or a suspension.
	tickInterval  = 250 * time.Millisecond
	watchInterval = 500 * time.Millisecond
	// Each report causes a heartbeat, which lists all stopping and stalled partitions, and whose
	// response can list all upcoming ones. So it waits in proportion to their number, and takes along
	// what happens meanwhile.
	reportDelayPerPartition = 25 * time.Microsecond
)

// A lease drives the state machine. One goroutine, the loop, owns the machine, the handlers and the
// preparations, and never runs code of the user. Other goroutines reach it through post.
type lease struct {
	*offsets
	options Options
	program program
	client  *transport.Client
	log     *logger
	// ctx has the values of the user's context, and ends with the member.
	ctx      context.Context
	cancel   context.CancelCauseFunc
	deadline atomic.Int64
	// due is when the first heartbeat since the last accepted one is overdue.
	due  atomic.Int64
	done chan struct{}
	err  error

	readiness readiness

	mu     sync.Mutex
	posted []func()
	wake   chan struct{}

	machine      *machine.Machine
	handlers     *handlers
	preparations *preparations
	meter        meter
	stalls       *stalls
	heartbeats   heartbeats
	// When the loop has to step the machine, report what has stopped, and look for hung work.
	stepAt, reportAt, watchAt time.Duration
	// heldUntil is until when the cluster may hold the partitions. A jump does not move it: after a
	// mere step of the wall clock, the cluster's lease is still running.
	heldUntil time.Duration
	// abandonAt is the end of the shutdown timeout.
	abandonAt time.Duration
}

func newLease(ctx context.Context, o Options, p program, client *transport.Client, log *logger) *lease {
	l := &lease{
		options:   o,
		program:   p,
		client:    client,
		log:       log,
		done:      make(chan struct{}),
		wake:      make(chan struct{}, 1),
		machine:   machine.New(o.machineConfig(p), random),
		stalls:    newStalls(),
		reportAt:  machine.Never,
		abandonAt: machine.Never,
	}
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	l.offsets = newOffsets(l.ctx, client, o.Group)
	l.offsets.identify(l.machine.Identity())
	l.handlers, l.preparations = newHandlers(l), newPreparations(l)
	return l
}

func random() machine.Random {
	var b [16]byte
	if _, err := rand.Read(b[:]); err != nil {
		panic(err)
	}
	return machine.Random{High: binary.BigEndian.Uint64(b[:]), Low: binary.BigEndian.Uint64(b[8:])}
}

// Deadline is the end of the lease on the lease clock, or 0 without one.
func (l *lease) Deadline() time.Duration { return time.Duration(l.deadline.Load()) }

// Warn writes to the member's log.
func (l *lease) Warn(message string, attributes ...any) {
	l.log.write(slog.LevelWarn, message, attributes...)
}

// post lets the loop call f. It never blocks.
func (l *lease) post(f func()) {
	l.mu.Lock()
	l.posted = append(l.posted, f)
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// after lets the loop call f after a time, unless the member has ended.
func (l *lease) after(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		if l.ctx.Err() == nil {
			l.post(f)
		}
	})
}

func (l *lease) scheduleReport() {
	size := l.machine.Stopping() + l.stalls.current.Len() + len(l.preparations.entries)
	l.reportAt = min(l.reportAt, clock.Now()+time.Duration(size)*reportDelayPerPartition)
}

// run is the loop. The member leaves when stop ends.
func (l *lease) run(stop context.Context) {
	defer close(l.done)
	defer l.log.flush()
	defer l.client.Close()
	defer context.AfterFunc(stop, func() { l.post(l.stop) })()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for hasStopped := false; !hasStopped && l.err == nil && clock.Now() < l.abandonAt; {
		now := clock.Now()
		timer.Reset(min(l.stepAt, l.reportAt, l.watchAt, l.abandonAt, l.stalls.due, now+tickInterval) - now)
		select {
		case <-timer.C:
		case <-l.wake:
		}
		hasStopped = l.turn()
	}
	l.end()
}

// turn does what is due, and reports whether the member is ready to leave.
func (l *lease) turn() bool {
	l.mu.Lock()
	posted := l.posted
	l.posted = nil
	l.mu.Unlock()
	for _, f := range posted {
		f()
	}
	l.noteJumps()
	now := clock.Now()
	if now >= l.watchAt {
		l.watchAt = now + watchInterval
		l.handlers.watch(now)
	}
	if now >= l.reportAt {
		l.reportAt, l.stepAt = machine.Never, now
		// A lease that expires now turns revocations into losses.
		l.machine.Tick(now)
		l.applyEffects()
		l.handlers.report(now)
		l.preparations.report(now)
	}
	if l.stalls.takeDue(now) {
		l.machine.HurryHeartbeat(now)
		l.stepAt = now
	}
	if now < l.stepAt {
		return false
	}
	if h := l.machine.NextHeartbeat(clock.Now()); h != nil {
		l.send(h)
	}
	l.applyEffects()
	l.stepAt = l.machine.NextWakeup()
	return l.machine.CanLeave()
}

func (l *lease) noteJumps() {
	if total := clock.Jumps(); total > l.machine.Jumps() {
		l.applyEffects()
		l.machine.NoteJumps(total, clock.Now())
		l.stepAt = 0
	}
}

func (l *lease) stop() {
	o, now := l.options, clock.Now()
	l.log.write(slog.LevelInfo, "stopping", "timeout", o.ShutdownTimeout)
	l.abandonAt, l.stepAt = now+o.ShutdownTimeout, now
	switch {
	case o.InstanceID != "":
		// The statement that a member leaves would move its partitions to others.
		l.machine.Leave()
	case l.program.prepare != nil:
		l.machine.HandOver(o.ShutdownTimeout, o.FinishTimeout, now)
	default:
		l.machine.LeaveWithin(o.ShutdownTimeout, now)
	}
}

func (l *lease) end() {
	l.deadline.Store(0)
	running := l.handlers.abandon()
	l.preparations.abandon()
	ctx, cancel := context.WithTimeout(l.ctx, min(l.abandonAt-clock.Now(), machine.Never/2))
	defer cancel()
	if l.machine.CanLeave() {
		l.leave(ctx)
	} else if l.err == nil {
		l.Warn("stopped without leaving the group, so its partitions wait for the session timeout")
	}
	l.preparations.waitForDiscards(ctx)
	if len(running) > 0 && l.err == nil {
		l.log.about(running, slog.LevelWarn, "lost", "reason", "the member stopped but a request or the handler is still running")
		l.err = ErrShutdownTimeout.with("%d handlers or their requests did not return within %s", len(running), l.options.ShutdownTimeout)
	}
	l.cancel(ErrMemberEnded)
}

func (l *lease) applyEffects() {
	for _, e := range l.machine.TakeEffects() {
		switch e.Kind {
		case machine.Lease:
			l.deadline.Store(int64(e.At + l.machine.Jumps()))
			l.heldUntil = e.At
		case machine.Granted:
			l.handlers.start(e.Grants)
		case machine.Revoke:
			l.handlers.stop(e.Grants, ErrRevoked)
		case machine.Stop:
			l.handlers.setEnd(e.Grants, 0)
		case machine.Lose:
			l.handlers.lose(e.Grants, e.Reason)
		case machine.Cap:
			l.handlers.setEnd(e.Grants, e.At+l.machine.Jumps())
		case machine.Incarnation:
			l.offsets.identify(l.machine.Identity())
		case machine.Prepare:
			l.preparations.add(e.Preparations)
		case machine.Use:
			l.preparations.use(e.Preparations)
		case machine.Discard:
			l.preparations.discard(e.Preparations)
		}
	}
	// A member that was removed has no lease, even if it had no partition to lose.
	if l.machine.Epoch() == 0 {
		l.deadline.Store(0)
	}
}

func (l *lease) place(p machine.Partition, key, value string) hook.Place {
	return hook.Place{Group: l.options.Group, Topic: p.Topic, Partition: p.Number, Key: key, Value: value}
}
