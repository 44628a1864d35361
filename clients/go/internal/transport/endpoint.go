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
	http         *http.Transport
	dialer       dialer
	avoidedUntil atomic.Int64
}

func newEndpoint(s Settings) *endpoint {
	e := &endpoint{dialer: dialer{caFile: s.CAFile}}
	e.dialer.ca.Store(s.CA)
	// Not http.DefaultTransport, which a program can change, and HTTP/1.1: a node takes a closed
	// connection for a crash.
	e.http = &http.Transport{
		DialContext:         e.dialer.dial,
		DialTLSContext:      e.dialer.dialTLS,
		MaxIdleConnsPerHost: 4,
		IdleConnTimeout:     30 * time.Second,
	}
	return e
}

// disconnect lets the next request reach another node behind a load balancer or a shared name.
func (e *endpoint) disconnect() {
	e.dialer.rotate()
	e.http.CloseIdleConnections()
}

func (e *endpoint) avoid() {
	e.avoidedUntil.Store(int64(clock.Now() + avoidance))
	e.disconnect()
}

func (e *endpoint) isAvoided() bool { return int64(clock.Now()) < e.avoidedUntil.Load() }
