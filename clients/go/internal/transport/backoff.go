package transport

import (
	"math/rand/v2"
	"time"
)

const (
	backoffMax = 2 * time.Second
	// unavailablePauseMax is the longest pause that a node can ask for, unless it is overloaded. The
	// next attempt may reach another node.
	unavailablePauseMax = time.Second
	overloadPauseMax    = 5 * time.Second
)

// A Backoff spaces the attempts of a commit or a read. Its pauses double while nodes are silent or
// overloaded. The zero value is ready to use.
type Backoff struct{ longest time.Duration }

// Pause returns how long to wait after a failure.
func (b *Backoff) Pause(f *Failure) time.Duration {
	if f.Cause == nil && !f.isOverload() {
		b.longest = 0
	}
	b.longest = min(max(2*b.longest, RetryPause), backoffMax)
	askedMax := unavailablePauseMax
	if f.isOverload() {
		askedMax = overloadPauseMax
	}
	asked := time.Duration(min(f.RetryAfterMs, askedMax.Milliseconds())) * time.Millisecond
	return max(b.longest/2+rand.N(b.longest/2), asked)
}
