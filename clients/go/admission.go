package baton

import "sync"

// An admission holds the state that a handler has published, and counts the requests that use it.
// It belongs to one grant, and is safe for concurrent use.
type admission struct {
	mu sync.Mutex
	// state is nil while requests are refused.
	state *any
	// expectsState is false between a failed call of the handler and its retry.
	expectsState bool
	// hasClosed is true from the start of the release.
	hasClosed bool
	running   int
	// idle is closed when the last request finishes. It is nil while no request runs.
	idle chan struct{}
}

// expectState lets the next call of the handler publish.
func (a *admission) expectState() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.expectsState = true
}

func (a *admission) publish(state any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.expectsState && !a.hasClosed {
		a.state = &state
	}
}

// withdrawState refuses requests until the handler's retry publishes.
func (a *admission) withdrawState() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.state = nil
	a.expectsState = false
}

// close refuses requests permanently.
func (a *admission) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.state = nil
	a.hasClosed = true
}

func (a *admission) isClosed() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.hasClosed
}

// enter admits a request, which must then call leave.
func (a *admission) enter(isValid func() bool) (state any, isAdmitted bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.state == nil || !isValid() {
		return nil, false
	}
	if a.running == 0 {
		a.idle = make(chan struct{})
	}
	a.running++
	return *a.state, true
}

func (a *admission) leave() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.running--
	if a.running == 0 {
		close(a.idle)
		a.idle = nil
	}
}

// whenIdle returns a channel that is closed when the last request finishes, or nil if none runs.
func (a *admission) whenIdle() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.idle
}

func (a *admission) hasRequests() bool { return a.whenIdle() != nil }

func (a *admission) waitUntilIdle() {
	if idle := a.whenIdle(); idle != nil {
		<-idle
	}
}
