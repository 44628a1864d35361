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
)

// yield pauses the caller while a heartbeat is overdue in a busy process. The scheduler has no
// priorities, so each step of a request queues behind all goroutines that compute.
func (l *lease) yield() {
	isOverdue := func() bool {
		now := clock.Now()
		return time.Duration(l.due.Load()) < now && now < l.Deadline()
	}
	if !isOverdue() {
		return
	}
	began := clock.Now()
	runtime.Gosched()
	if clock.Now()-began < crowdedAfter {
		return
	}
	for end := clock.Now() + yieldMax; isOverdue() && clock.Now() < end; {
		time.Sleep(yieldStep)
	}
}
