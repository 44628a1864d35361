package baton

import (
	"context"
	"sync/atomic"

	"baton/internal/hook"
)

// Warm is a worker that loads the state S of a partition while the current owner still works on it,
// so that the partition moves without a gap. During a shutdown, it keeps working until its
// successors are prepared.
type Warm[S any] struct {
	// Prepare loads a partition and must not write to it. Its context is cancelled when Prepare fails,
	// when the state is discarded, or when the handler that got the state has returned.
	Prepare func(ctx context.Context, upcoming *Upcoming) (S, error)
	// Work is the [Handler], and owns the state. The state may be stale by then: register the token,
	// catch up, then work. Each retry gets a new state.
	Work func(ctx context.Context, guard *Guard, state S) error
	// Discard, if set, is called once for each state that Work does not get.
	Discard func(state S)
}

// Run is like the function [Run].
func (w Warm[S]) Run(ctx context.Context, options Options) error {
	return wait(w.Join(ctx, options))
}

// Join is like the function [Join].
func (w Warm[S]) Join(ctx context.Context, options Options) (*Member, error) {
	if w.Prepare == nil || w.Work == nil {
		return nil, ErrInvalidSetting.with("Warm needs Prepare and Work")
	}
	// The box keeps a nil value of an interface type S.
	type box struct{ state S }
	p := program{
		prepare: func(ctx context.Context, u *Upcoming) (any, error) {
			state, err := w.Prepare(ctx, u)
			return box{state}, err
		},
		work: func(ctx context.Context, g *Guard, b any) error { return w.Work(ctx, g, b.(box).state) },
	}
	if w.Discard != nil {
		p.discard = func(b any) { w.Discard(b.(box).state) }
	}
	return start(ctx, options, p)
}

// An Upcoming is a key or partition that this process prepares while another process may still work
// on it. It does not permit using the partition, and has no fencing token.
type Upcoming struct {
	place   hook.Place
	standby atomic.Bool
	source  atomic.Pointer[string]
}

func newUpcoming(place hook.Place, standby bool, source string) *Upcoming {
	u := &Upcoming{place: place}
	u.update(standby, source)
	return u
}

func (u *Upcoming) update(standby bool, source string) {
	u.standby.Store(standby)
	u.source.Store(&source)
}

// Key is the name of the key, or empty for a partition of a topic.
func (u *Upcoming) Key() string { return u.place.Key }

// Value is the key's value, or empty. The state is discarded if the value changes.
func (u *Upcoming) Value() string { return u.place.Value }

// Topic is the topic of the partition, or "@keys".
func (u *Upcoming) Topic() string { return u.place.Topic }

// Partition is the number of the partition.
func (u *Upcoming) Partition() int { return u.place.Partition }

// String returns the key, or topic:partition.
func (u *Upcoming) String() string { return nameOf(u.place) }

// Standby is true while no move is planned: this process gets the partition only if its owner
// disappears.
func (u *Upcoming) Standby() bool { return u.standby.Load() }

// Source is the [Options.Address] of the partition's current owner, or empty. Use it to copy state
// from that process.
func (u *Upcoming) Source() string { return *u.source.Load() }
