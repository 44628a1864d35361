package transport

import (
	"net/http"
	"sync/atomic"
	"time"

	"baton/internal/clock"
)

// avoidance is how long a server that has failed is not followed as the leader.
const avoidance = 10 * time.Second

// An endpoint has the connections to one server.
type endpoint struct {
	// A request that waits for a connection takes the first one that becomes idle in its pool. A
	// commit would leave the next heartbeat without one, so heartbeats have a pool of their own.
	heartbeats, others *http.Transport
	dialer             dialer
	avoidedUntil       atomic.Int64
}

func newEndpoint(s Settings) *endpoint {
	e := &endpoint{dialer: dialer{caFile: s.CAFile}}
	e.dialer.ca.Store(s.CA)
	// Not http.DefaultTransport, which a program can change, and HTTP/1.1: a node takes a closed
	// connection for a crash.
	e.others = &http.Transport{
		DialContext:         e.dialer.dial,
		DialTLSContext:      e.dialer.dialTLS,
		MaxIdleConnsPerHost: 4,
		IdleConnTimeout:     30 * time.Second,
	}
	e.heartbeats = e.others.Clone()
	return e
}

func (e *endpoint) closeIdle(includesHeartbeats bool) {
	e.others.CloseIdleConnections()
	if includesHeartbeats {
		e.heartbeats.CloseIdleConnections()
	}
}

// disconnect lets the next request reach another node behind a load balancer or a shared name.
func (e *endpoint) disconnect(includesHeartbeats bool) {
	e.dialer.rotate()
	e.closeIdle(includesHeartbeats)
}

func (e *endpoint) avoid(includesHeartbeats bool) {
	e.avoidedUntil.Store(int64(clock.Now() + avoidance))
	e.disconnect(includesHeartbeats)
}

func (e *endpoint) isAvoided() bool { return int64(clock.Now()) < e.avoidedUntil.Load() }
