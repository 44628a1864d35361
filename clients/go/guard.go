package baton

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"baton/internal/clock"
	"baton/internal/hook"
	"baton/internal/machine"
)

// offsetTimeout applies to offsets if the context has no deadline.
const offsetTimeout = 5 * time.Second

// A Guard is the permission to use one key or partition, under one grant. It is safe for concurrent
// use.
//
// Call [Guard.Check] before every side effect. The token grows with each grant, so a store that
// remembers the highest token can reject every previous owner.
type Guard struct {
	place hook.Place
	token int64
	owner hook.Owner
	ctx   context.Context
	// end is when the use ends even if the lease is renewed, on the lease clock.
	end atomic.Int64
	// hasExpired is final, even if a late renewal extends the lease: the handler may have quit.
	hasExpired atomic.Bool
	// onExpiry, if set, is called when hasExpired becomes true. It must not block.
	onExpiry   func()
	progressed atomic.Int64
	load       loadCounter
	admission  admission
}

type guardKey struct{}

func init() {
	hook.NewGuard = func(ctx context.Context, o hook.Owner, p hook.Place, token int64) (any, context.CancelCauseFunc) {
		return newGuard(ctx, o, p, token)
	}
	hook.OwnerOf = func(g any) hook.Owner { return g.(*Guard).owner }
	hook.NewUpcoming = func(p hook.Place, standby bool, source string) any {
		return newUpcoming(p, standby, source)
	}
}

func newGuard(ctx context.Context, owner hook.Owner, place hook.Place, token int64) (*Guard, context.CancelCauseFunc) {
	g := &Guard{place: place, token: token, owner: owner}
	g.end.Store(int64(machine.Never))
	g.Progress()
	var cancel context.CancelCauseFunc
	g.ctx, cancel = context.WithCancelCause(context.WithValue(ctx, guardKey{}, g))
	return g, cancel
}

// Key is the name of the key, or empty for a partition of a topic.
func (g *Guard) Key() string { return g.place.Key }

// Value is the key's value, or empty. It is fixed for this grant: a change restarts the handler.
func (g *Guard) Value() string { return g.place.Value }

// Topic is the topic of the partition, or "@keys".
func (g *Guard) Topic() string { return g.place.Topic }

// Partition is the number of the partition.
func (g *Guard) Partition() int { return g.place.Partition }

// Token is the fencing token of this grant, whether or not the grant is still valid.
func (g *Guard) Token() int64 { return g.token }

// String returns the key, or topic:partition.
func (g *Guard) String() string { return nameOf(g.place) }

// Context is the handler's context. Use it for work that starts elsewhere, such as a request.
func (g *Guard) Context() context.Context { return g.ctx }

// Check returns the fencing token if this process may use the partition now. Otherwise it returns
// [ErrLost], and so does every later call.
func (g *Guard) Check() (token int64, err error) {
	if g.Remaining() == 0 {
		return 0, ErrLost.with("this process no longer owns %s", g)
	}
	return g.token, nil
}

// Remaining is how long the grant stays valid if no further heartbeat succeeds, or 0 once it is lost.
func (g *Guard) Remaining() time.Duration {
	if l, ok := g.owner.(*lease); ok {
		l.yield()
	}
	return g.validity()
}

func (g *Guard) validity() time.Duration {
	left := g.remaining()
	if left == 0 && !g.hasExpired.Swap(true) && g.onExpiry != nil {
		g.onExpiry()
	}
	if g.hasExpired.Load() {
		return 0
	}
	return left
}

func (g *Guard) remaining() time.Duration {
	// The deadline is read first: when a lease expires, the guards end before a later join moves it.
	deadline := g.owner.Deadline()
	return max(min(deadline, time.Duration(g.end.Load()))-clock.LeaseNow(), 0)
}

// Active is false once the handler must return. It stays true while a release waits for requests.
func (g *Guard) Active() bool { return g.Remaining() > 0 && g.ctx.Err() == nil }

// Publish makes state available to requests; see [Serve]. Call it from the handler once the state is
// up to date. Another call replaces the state for later requests.
//
// The state stays published until the handler fails or the release begins, even if the handler
// returns nil earlier. Publish has no effect during a release, or between a failure and the retry.
func (g *Guard) Publish(state any) { g.admission.publish(state) }

// Progress reports that the work continues; see [Options.ProgressTimeout].
func (g *Guard) Progress() { g.progressed.Store(int64(clock.Now())) }

// AddLoad counts work on this partition for the assignor "load": bytes, rows or requests. From the
// first call on, the member reports these counts instead of its CPU time. It panics if n is negative
// or not finite.
func (g *Guard) AddLoad(n float64) {
	if !(n >= 0) || math.IsInf(n, 1) {
		panic(ErrInvalidSetting.with("AddLoad requires a finite, non-negative number, not %v", n))
	}
	g.load.add(n)
}

var resourceEscapes = strings.NewReplacer("%", "%25", "/", "%2F")

// Resource is the name of the key or partition in a fence. Each group has tokens of its own.
func (g *Guard) Resource() string {
	// No topic starts with @, and the last slash always ends the group's name.
	if g.place.Key != "" {
		return g.place.Group + "/@" + resourceEscapes.Replace(g.place.Key)
	}
	return g.place.Group + "/" + g.String()
}

// Commit stores the handler's position. It returns [ErrLost] if another process owns the partition,
// and times out after 5 s unless ctx has a deadline.
//
// Cancelling ctx with [ErrRevoked] does not abort the commit, so a handler can commit its last
// offset.
func (g *Guard) Commit(ctx context.Context, offset int64) error {
	return g.CommitWithMetadata(ctx, offset, "")
}

// CommitWithMetadata is like [Guard.Commit], and stores up to 4,096 bytes of text with the offset.
// A commit without metadata clears the stored text.
func (g *Guard) CommitWithMetadata(ctx context.Context, offset int64, metadata string) error {
	// Commits share a request, which one malformed value would fail for all of them.
	if err := checkCommit(offset, metadata); err != nil {
		return err
	}
	detached, cancel := context.WithDeadline(context.WithoutCancel(ctx), offsetDeadline(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if !errors.Is(context.Cause(ctx), ErrRevoked) {
			cancel()
		}
	})()
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, ErrRevoked) {
		return cause
	}
	return g.owner.Commit(detached, g.place, g.token, offset, metadata)
}

// checkCommit refuses what the server refuses from any member.
func checkCommit(offset int64, metadata string) error {
	const metadataMax = 4_096
	switch {
	case offset < 0:
		return &Error{Code: "INVALID_OFFSET", Message: "an offset must not be negative"}
	case len(metadata) > metadataMax:
		return &Error{Code: "OFFSET_METADATA_TOO_LARGE", Message: "metadata must not exceed 4,096 bytes"}
	case !utf8.ValidString(metadata):
		return &Error{Code: "INVALID_FIELD", Message: "metadata must be UTF-8"}
	}
	return nil
}

// Committed returns the offset that was committed last, by this owner or an earlier one.
func (g *Guard) Committed(ctx context.Context) (offset int64, found bool, err error) {
	offset, _, found, err = g.CommittedWithMetadata(ctx)
	return offset, found, err
}

// CommittedWithMetadata is like [Guard.Committed], and also returns the metadata of the same commit.
// The metadata is empty if that commit had none.
func (g *Guard) CommittedWithMetadata(ctx context.Context) (offset int64, metadata string, found bool, err error) {
	ctx, cancel := context.WithDeadline(ctx, offsetDeadline(ctx))
	defer cancel()
	return g.owner.Committed(ctx, g.place)
}

func offsetDeadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(offsetTimeout)
}

// Sleep waits for d or until ctx is done, and reports whether the work may continue. With a
// handler's context that is [Guard.Active], which also notices a lease that expired while the
// process was paused.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
	g, hasGuard := ctx.Value(guardKey{}).(*Guard)
	return (!hasGuard || g.Remaining() > 0) && ctx.Err() == nil
}

func nameOf(p hook.Place) string {
	if p.Key != "" {
		return p.Key
	}
	return fmt.Sprintf("%s:%d", p.Topic, p.Partition)
}

// idOf identifies a partition or a key. A key's number does not: it can get another name later.
func idOf(p hook.Place) hook.Place {
	if p.Key != "" {
		return hook.Place{Key: p.Key}
	}
	return hook.Place{Topic: p.Topic, Partition: p.Partition}
}
