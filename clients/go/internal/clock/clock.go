// Package clock has the clock of timers, and the lease clock.
//
// On Linux, [Now] counts the time during which the machine is suspended, which Go's monotonic time
// does not. Neither counts the pause of a checkpointed container, which shows only as a jump of the
// wall clock. So [LeaseNow] adds the wall clock's forward jumps.
package clock

import (
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// A change of the wall clock's lead by more than jumpMin is a jump.
	jumpMin = 50 * time.Millisecond
	// A measurement of the lead that takes longer than measurementMax was interrupted.
	measurementMax = 10 * time.Millisecond
)

var (
	start = time.Now()
	jumps = newJumpCounter(Now, wall)
)

// Jumps is the sum of the wall clock's forward jumps before this call. It never decreases.
func Jumps() time.Duration { return jumps.total() }

// LeaseNow is the time with which guards compare their deadlines.
func LeaseNow() time.Duration { return Jumps() + Now() }

// SimulateStep has the effect of a step of the wall clock. It is for tests.
func SimulateStep(step time.Duration) {
	for {
		known := jumps.state.Load()
		if jumps.state.CompareAndSwap(known, &jumpState{known.reference - step, known.total}) {
			return
		}
	}
}

// monotonic misses a suspension, which then shows as a jump of the wall clock.
func monotonic() time.Duration { return time.Since(start) }

// wall does not use time.Now, which testing/synctest fakes for some goroutines.
func wall() time.Duration {
	var t syscall.Timeval
	if err := syscall.Gettimeofday(&t); err != nil {
		panic("baton: the wall clock is unavailable, so leases cannot be measured")
	}
	return time.Duration(t.Nano())
}

// A jumpCounter sums the forward jumps of wall relative to clock. It is safe for concurrent use.
type jumpCounter struct {
	clock, wall func() time.Duration
	state       atomic.Pointer[jumpState]
}

type jumpState struct {
	// reference is the wall clock's lead after the last jump in either direction.
	reference, total time.Duration
}

func newJumpCounter(clock, wall func() time.Duration) *jumpCounter {
	c := &jumpCounter{clock: clock, wall: wall}
	c.state.Store(&jumpState{reference: c.measureLead()})
	return c
}

func (c *jumpCounter) total() time.Duration {
	for {
		known := c.state.Load()
		// A pause between the two readings makes the lead larger, so it hides no forward jump.
		now := c.clock()
		if (c.wall() - now - known.reference).Abs() <= jumpMin {
			return known.total
		}
		lead := c.measureLead()
		if (lead - known.reference).Abs() <= jumpMin {
			return known.total
		}
		updated := &jumpState{lead, known.total + max(lead-known.reference, 0)}
		if c.state.CompareAndSwap(known, updated) {
			return updated.total
		}
	}
}

func (c *jumpCounter) measureLead() time.Duration {
	for {
		if before, wall, after := c.clock(), c.wall(), c.clock(); after-before <= measurementMax {
			return wall - after
		}
	}
}
