package baton

import (
	"context"
	"sync"

	"baton/internal/clock"
	"baton/internal/hook"
)

// A Handler works on one key or partition until ctx is done. The cause is [ErrRevoked] or
// [ErrLost]. The next owner starts when the handler has returned, so it must wait for goroutines of
// its own.
//
// If it returns nil earlier, the partition stays with this process without work. After an error or a
// panic it is called again, after 1 s, 2 s and so on up to [Options.MaxBackoff], and another process
// gets the partition after [Options.MaxFailures] failures.
type Handler func(ctx context.Context, guard *Guard) error

// A program is what the user has passed. prepare and discard can be nil.
type program struct {
	work        func(context.Context, *Guard, any) error
	prepare     func(context.Context, *Upcoming) (any, error)
	discard     func(any)
	isSingleton bool
}

func (h Handler) program() program {
	if h == nil {
		return program{}
	}
	return program{work: func(ctx context.Context, g *Guard, _ any) error { return h(ctx, g) }}
}

// Run calls handler for each key or partition that this process owns, until ctx is done. It then
// waits for the handlers, leaves the group and returns nil. It retries while Baton is unreachable
// or refuses the member, and logs why. If no node accepts the leave, it logs a warning and still
// returns nil. The partitions may then stall until the session expires.
//
// The errors are [ErrInvalidSetting] and [ErrShutdownTimeout].
func Run(ctx context.Context, options Options, handler Handler) error {
	return wait(start(ctx, options, handler.program()))
}

// Singleton is like [Run], but handler runs in exactly one of the processes of the group. It fails
// with the code INVALID_FIELD if the group has other keys.
func Singleton(ctx context.Context, options Options, handler Handler) error {
	return wait(JoinSingleton(ctx, options, handler))
}

// JoinSingleton is like [Singleton], but returns at once, as [Join] does.
func JoinSingleton(ctx context.Context, options Options, handler Handler) (*Member, error) {
	if len(options.Topics) > 0 || len(options.Pools) > 0 {
		return nil, ErrInvalidSetting.with("a singleton cannot have Topics or Pools")
	}
	p := handler.program()
	options.Keys, p.isSingleton = true, true
	return start(ctx, options, p)
}

// Join is like [Run], but returns at once. The member leaves when ctx is done; call [Member.Wait]
// before the program exits.
func Join(ctx context.Context, options Options, handler Handler) (*Member, error) {
	return start(ctx, options, handler.program())
}

func wait(m *Member, err error) error {
	if err != nil {
		return err
	}
	return m.Wait()
}

// A Member is this process in a group. It is safe for concurrent use.
type Member struct {
	lease *lease
	// ready has the newest *work of each partition, by idOf.
	ready *sync.Map
}

func start(ctx context.Context, options Options, p program) (*Member, error) {
	if p.work == nil {
		return nil, ErrInvalidSetting.with("the handler is nil")
	}
	if err := options.check(); err != nil {
		return nil, err
	}
	client, log, err := options.client(options.Group)
	if err != nil {
		return nil, err
	}
	l := newLease(context.WithoutCancel(ctx), options.withDefaults(), p, client, log)
	go l.run(ctx)
	return &Member{lease: l, ready: &l.handlers.published}, nil
}

// Wait blocks until the member has ended, and returns what [Run] would.
func (m *Member) Wait() error {
	<-m.lease.done
	return m.lease.err
}

// Ended reports whether the member has left or failed. It is meant for liveness probes.
func (m *Member) Ended() bool {
	select {
	case <-m.lease.done:
		return true
	default:
		return false
	}
}

// Connected reports whether the member has a valid lease, with or without partitions.
func (m *Member) Connected() bool { return clock.LeaseNow() < m.lease.Deadline() }

// Ready reports whether the member is connected and able to take partitions. It is meant for
// readiness probes.
//
// A member that has no working or prepared partition is not ready during its first calls of
// [Warm.Prepare], or after Prepare has failed. It is ready again when a call succeeds, or 15 minutes
// after the last failure if it has nothing left to prepare.
func (m *Member) Ready() bool {
	return m.Connected() && (!m.lease.readiness.isInDoubt(clock.Now()) || len(m.Guards()) > 0)
}

// Owns reports whether this process owns the key and its release has not begun. For a [Warm] member
// it is false until the handler has its state.
//
// The answer can change at any time. Use [Serve] for requests.
func (m *Member) Owns(key string) bool { return m.guard(hook.Place{Key: key}) != nil }

func (m *Member) guard(id hook.Place) *Guard {
	if w, ok := m.ready.Load(id); ok && w.(*work).isReady() {
		return w.(*work).guard
	}
	return nil
}

// Guards returns the keys and partitions that this process works on, in no particular order. A
// release does not wait for its callers: use [Serve] for requests.
func (m *Member) Guards() []*Guard {
	var guards []*Guard
	m.ready.Range(func(_, w any) bool {
		if w.(*work).isReady() {
			guards = append(guards, w.(*work).guard)
		}
		return true
	})
	return guards
}
