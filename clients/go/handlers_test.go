package baton

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"baton/internal/clock"
	"baton/internal/machine"
)

// withHandlers returns a lease without a loop, whose handlers all run.
func withHandlers(t *testing.T, count int, o Options) *lease {
	var running atomic.Int64
	handler := Handler(func(ctx context.Context, g *Guard) error {
		running.Add(1)
		return idle(ctx, g)
	})
	l := newLease(t.Context(), o.withDefaults(), handler.program(), nil, &logger{to: quiet})
	l.deadline.Store(int64(clock.LeaseNow() + time.Hour))
	for i := range count {
		l.handlers.start([]machine.Grant{{Partition: machine.Partition{Topic: "t", Number: i}, Token: 1}})
	}
	eventually(t, "all handlers run", func() bool { return running.Load() == int64(count) })
	return l
}

func TestAHandlerIsWatchedOnlyAfterItsGuardHasExpired(t *testing.T) {
	l := withHandlers(t, 100, Options{})
	guard := l.handlers.watched[7].guard
	if l.handlers.watch(clock.Now()); len(l.handlers.watched) != 0 {
		t.Fatal(len(l.handlers.watched))
	}

	// The handler checks its guard just before a late renewal.
	renewed := l.deadline.Swap(0)
	guard.Active()
	l.deadline.Store(renewed)
	for _, f := range l.posted {
		f()
	}
	l.handlers.watch(clock.Now())
	if cause := context.Cause(guard.ctx); !errors.Is(cause, ErrLost) || len(l.handlers.watched) != 1 || len(l.handlers.givingUp) != 1 {
		t.Error(cause, len(l.handlers.watched), len(l.handlers.givingUp))
	}
}

func TestAProgressTimeoutKeepsHandlersWatched(t *testing.T) {
	l := withHandlers(t, 3, Options{ProgressTimeout: time.Hour})
	l.handlers.watch(clock.Now())
	if l.handlers.watch(clock.Now() + 2*time.Hour); len(l.handlers.givingUp) != 3 {
		t.Error(len(l.handlers.givingUp))
	}
}

// A remover is a node that revokes one partition after the other. It ends a long poll only when the
// confirmation that replaces it has arrived.
type remover struct {
	// Each revision has a channel that is closed by its poll, and one closed by its confirmation.
	polled, confirmed        []chan struct{}
	connections, closedPolls atomic.Int64
}

const removals = 50

func (n *remover) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var body machine.Request
	if json.NewDecoder(r.Body).Decode(&body) != nil {
		fmt.Fprint(w, "{}")
		return
	}
	// Revision 1 grants the partitions 2 and above. Each later one revokes the partition of its number.
	revision, fields := body.AssignmentRevision, `"granted": []`
	switch {
	case revision == 0:
		var grants []map[string]int
		for i := range removals {
			grants = append(grants, map[string]int{"partition": i + 2, "token": 1})
		}
		revision, fields = 1, fmt.Sprintf(`"assignment": [{"topic": "t", "partitions": %s}]`, must(json.Marshal(grants)))
	case body.Owned != nil && len(*body.Owned) > 0:
		close(n.polled[revision])
		select {
		case <-n.confirmed[revision]:
		case <-r.Context().Done():
			n.closedPolls.Add(1)
		}
	case body.WaitMs == 0:
		if body.LeavingMs == nil {
			close(n.confirmed[revision])
		}
	case revision <= removals:
		revision++
		fields += fmt.Sprintf(`, "pending_revocation": [{"topic": "t", "partitions": [%d]}]`, revision)
	}
	fmt.Fprintf(w, `{"member_epoch": 1, "heartbeat_interval_ms": 60000, "lease_ms": 600000, "taken": [],
		"accepts": ["obeys_taken", "leaving_ms", "give_up", "differences"],
		"assignment_revision": %d, "assignment_count": %d, %s}`, revision, removals+1-revision, fields)
}

func TestReplacedPollsStayOpenAndTheirConnectionsAreReused(t *testing.T) {
	node := new(remover)
	for range removals + 2 {
		node.polled, node.confirmed = append(node.polled, make(chan struct{})), append(node.confirmed, make(chan struct{}))
	}
	server := httptest.NewUnstartedServer(node)
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			node.connections.Add(1)
		}
	}
	server.Start()
	t.Cleanup(server.Close)
	o := Options{Connection: Connection{Servers: []string{server.URL}, Logger: quiet}, Group: "g", Topics: []string{"t"}}
	join(t, o, func(ctx context.Context, g *Guard) error {
		<-ctx.Done()
		<-node.polled[g.Partition()]
		return nil
	})
	select {
	case <-node.confirmed[removals+1]:
	case <-time.After(time.Minute):
		t.Fatal("timed out: the last confirmation")
	}
	if closed, opened := node.closedPolls.Load(), node.connections.Load(); closed > 0 || opened > removals/4 {
		t.Error(closed, "polls were closed, and", opened, "connections opened")
	}
}
