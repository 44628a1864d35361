// Package batontest has guards for the unit tests of a handler. They need no server.
package batontest

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"baton"
	"baton/internal/hook"
	"baton/internal/machine"
)

// Options describe a key or a partition. The zero value is partition 0 of "topic" in "group".
type Options struct {
	Group, Key, Topic string
	Partition         int
	// Value is the key's value.
	Value string
	// Token is 1 by default.
	Token int64
	// Standby and Source are for [NewUpcoming].
	Standby bool
	Source  string
}

func (o Options) place() hook.Place {
	if o.Key != "" {
		o.Topic = machine.KeysTopic
	}
	return hook.Place{Group: cmp.Or(o.Group, "group"), Topic: cmp.Or(o.Topic, "topic"), Partition: o.Partition, Key: o.Key, Value: o.Value}
}

// A Grant is a key or partition that the test owns until [Grant.TakeAway]. Call the handler with
// its Context and its Guard. Offsets are kept in memory.
type Grant struct {
	*baton.Guard
	owner  *owner
	cancel context.CancelCauseFunc
}

// NewGrant returns a valid grant.
func NewGrant(o Options) *Grant {
	g := &Grant{owner: &owner{}}
	var guard any
	guard, g.cancel = hook.NewGuard(context.Background(), g.owner, o.place(), cmp.Or(o.Token, 1))
	g.Guard = guard.(*baton.Guard)
	return g
}

// AskBack cancels the context with [baton.ErrRevoked]. Check still succeeds.
func (g *Grant) AskBack() { g.cancel(baton.ErrRevoked) }

// TakeAway gives the partition to another process: Check and Commit return [baton.ErrLost].
func (g *Grant) TakeAway() {
	g.owner.isLost.Store(true)
	g.cancel(baton.ErrLost)
}

// NewUpcoming returns an argument for [baton.Warm.Prepare].
func NewUpcoming(o Options) *baton.Upcoming {
	return hook.NewUpcoming(o.place(), o.Standby, o.Source).(*baton.Upcoming)
}

type owner struct {
	isLost atomic.Bool
	last   atomic.Pointer[commit]
}

type commit struct {
	offset   int64
	metadata string
}

func (o *owner) Deadline() time.Duration {
	if o.isLost.Load() {
		return 0
	}
	return machine.Never
}

func (o *owner) Commit(_ context.Context, _ hook.Place, _, offset int64, metadata string) error {
	if o.isLost.Load() {
		return baton.ErrLost
	}
	o.last.Store(&commit{offset, metadata})
	return nil
}

func (o *owner) Committed(context.Context, hook.Place) (int64, string, bool, error) {
	if last := o.last.Load(); last != nil {
		return last.offset, last.metadata, true, nil
	}
	return 0, "", false, nil
}

func (o *owner) Warn(string, ...any) {}
