// Package clock has the clock of leases. Unlike Go's monotonic time, it counts the time during
// which the machine is suspended.
package clock

import (
	"sync/atomic"
	"time"
)

var (
	start = time.Now()
	// lead is the most that the wall clock has gained on monotonic time.
	lead atomic.Int64
)

// portable takes a wall clock that jumps ahead for a suspension. At worst a lease ends too early.
func portable() time.Duration {
	now := time.Now()
	monotonic := now.Sub(start)
	gained := int64(now.Round(0).Sub(start.Round(0)) - monotonic)
	for known := lead.Load(); gained > known; known = lead.Load() {
		lead.CompareAndSwap(known, gained)
	}
	return monotonic + time.Duration(lead.Load())
}
