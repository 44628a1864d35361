package transport

import (
	"context"
	"net/http/httptrace"
	"time"
)

// longestAttempt is the longest time for which a node works on a request.
const longestAttempt = 30 * time.Second

// LimitAfterFailure returns the time limit of a call's next attempt. It doubles after a timeout, so
// that a slow cluster answers. An attempt has timed out after nine tenths of its limit, as its ticket
// then has.
func LimitAfterFailure(limit time.Duration, began time.Time) time.Duration {
	if time.Since(began) < limit*9/10 {
		return limit
	}
	return max(min(2*limit, longestAttempt), limit)
}

// WithLimit returns the request for a later attempt. A new connection keeps the first limit.
func (r Request) WithLimit(limit time.Duration) Request {
	if r.connectTimeout == 0 {
		r.connectTimeout = r.Timeout
	}
	r.Timeout = limit
	return r
}

// attemptContext ends with the request's time limit, or earlier if it gets no connection in time.
func (r Request) attemptContext(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	if r.connectTimeout == 0 || r.connectTimeout >= r.Timeout {
		return ctx, cancel
	}
	connecting := time.AfterFunc(r.connectTimeout, cancel)
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connecting.Stop() }}
	return httptrace.WithClientTrace(ctx, trace), cancel
}
