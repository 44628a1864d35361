package transport

import "sync"

// turns says which server gets the next request.
//
// An overloaded node lets new connections wait, so heartbeats stay where they have one. Other
// requests never move them, and if the named leader is silent, they return to the node that named it.
type turns struct {
	mu                 sync.Mutex
	heartbeats, others int
	// acceptedBy has accepted the last heartbeat, if wasAccepted is set.
	acceptedBy  int
	wasAccepted bool
}

func (t *turns) begin(server int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heartbeats, t.others = server, server
}

func (t *turns) next(r Request) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r.IsHeartbeat {
		return t.heartbeats
	}
	return t.others
}

func (t *turns) noteAnswer(r Request, server, next int, isSuccess bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.others = next
	if r.IsHeartbeat {
		t.heartbeats, t.acceptedBy, t.wasAccepted = next, server, isSuccess
	}
}

// noteSilence changes nothing if another request has already left the server.
func (t *turns) noteSilence(r Request, server, next int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.others == server {
		t.others = next
	}
	if !r.IsHeartbeat || t.heartbeats != server {
		return
	}
	if t.wasAccepted && t.acceptedBy != server {
		next = t.acceptedBy
	}
	t.heartbeats, t.wasAccepted = next, false
}
