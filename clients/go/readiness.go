package baton

import (
	"sync"
	"time"
)

// readiness tracks what the calls of Prepare say about the process. It is safe for concurrent use.
type readiness struct {
	mu sync.Mutex
	// states counts the prepared states that wait for their grant or are in use.
	running, states int
	// hasSucceeded describes the last call that was not cancelled.
	hasSucceeded bool
	failsUntil   time.Duration
}

func (r *readiness) beginCall() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running++
}

// endCall follows noteSuccess or noteFailure, unless the call was cancelled.
func (r *readiness) endCall() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running--
}

// noteSuccess counts a state until dropState.
func (r *readiness) noteSuccess() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hasSucceeded = true
	r.states++
}

func (r *readiness) dropState() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.states--
}

// noteFailure counts a failure for longer than the coordinator avoids a failing member, so a
// broken process is retried before its failure expires.
func (r *readiness) noteFailure(now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hasSucceeded = false
	r.failsUntil = now + failureRetention
}

// isInDoubt reports whether the process has yet to show that it can prepare a partition.
func (r *readiness) isInDoubt(now time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.hasSucceeded && r.states == 0 && (r.running > 0 || now < r.failsUntil)
}
