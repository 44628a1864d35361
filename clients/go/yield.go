package baton

import (
	"runtime"
	"time"

	"baton/internal/clock"
)

const (
	// lateAfter is the time beyond its long poll after which a heartbeat is overdue.
	lateAfter = 200 * time.Millisecond
	// A goroutine that waits longer than crowdedAfter for a processor competes with many others.
	crowdedAfter = 50 * time.Millisecond
	yieldMax     = 5 * time.Second
	yieldStep    = 20 * time.Millisecond
	// A longer lease is in no danger, although its heartbeat is overdue throughout an outage.
	yieldWithin = time.Minute
)

// yield pauses the caller while the lease is in danger in a busy process. The scheduler has no
// priorities, so each step of a request queues behind all goroutines that compute.
func (l *lease) yield() {
	if !l.isInDanger(clock.Now()) {
		return
	}
	began := clock.Now()
	runtime.Gosched()
	if clock.Now()-began < crowdedAfter {
		return
	}
	for end := clock.Now() + yieldMax; l.isInDanger(clock.Now()) && clock.Now() < end; {
		time.Sleep(yieldStep)
	}
}

// isInDanger reports whether a heartbeat is overdue, and the lease expires soon.
func (l *lease) isInDanger(now time.Duration) bool {
	left := l.Deadline() - clock.Jumps() - now
	return time.Duration(l.due.Load()) < now && 0 < left && left < yieldWithin
}
