package baton

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"baton/internal/transport"
)

const (
	// routeTimeout outlasts the session of an owner that has crashed.
	routeTimeout = 30 * time.Second
	// routesPoll is short, so that a silent node is noticed within 2 s.
	routesPoll = time.Second
	// The time for the response grows with the pause after failures: it can have 100,000 routes.
	routesResponseMin = 800 * time.Millisecond
	routesResponseMax = 10 * time.Second
	routePauseMin     = 50 * time.Millisecond
	routePauseMax     = time.Second
)

// RouterOptions describe a [Router]. The zero value routes named keys.
type RouterOptions struct {
	Connection
	// Topic, if set, routes to the owners of its partitions, by the Hash of the key.
	Topic string
	Hash  Hash
}

type route struct {
	Key       string
	Partition int
	MemberID  string `json:"member_id"`
	Address   string
	Suspended bool
}

type routes struct {
	Revision   int64
	Complete   bool
	Routes     []route
	Removed    []string
	Partitions int
}

// A Router finds the owner of a key for a program that sends requests to it. It keeps the routes of
// a group current until it is closed, and is safe for concurrent use.
type Router struct {
	group   string
	options RouterOptions
	client  *transport.Client
	path    string
	ctx     context.Context
	cancel  context.CancelFunc

	mu sync.Mutex
	// table has the routes by name, or with a topic by the number of the partition.
	table      map[string]route
	partitions int
	hasPolled  bool
	failure    *transport.Failure
	// changed is closed and replaced after every response.
	changed chan struct{}
}

// NewRouter starts to follow the routes of a group.
func NewRouter(group string, options RouterOptions) (*Router, error) {
	if options.Topic != "" {
		if err := checkTopic(options.Topic); err != nil {
			return nil, err
		}
	}
	client, _, err := options.client(group)
	if err != nil {
		return nil, err
	}
	r := &Router{group: group, options: options, client: client, path: transport.GroupPath(group) + "/routes?"}
	r.table, r.changed = map[string]route{}, make(chan struct{})
	r.ctx, r.cancel = context.WithCancel(context.Background())
	go r.follow()
	return r, nil
}

// Close stops following the routes. Pending and later calls return [ErrRouterClosed].
func (r *Router) Close() { r.cancel() }

// Address returns the [Options.Address] of the key's owner. While the key has no owner, it waits
// until ctx is done, or for 30 s if ctx has no deadline.
func (r *Router) Address(ctx context.Context, key string) (string, error) {
	owner, err := r.findOwner(ctx, key)
	return owner.Address, err
}

func (r *Router) findOwner(ctx context.Context, key string) (route, error) {
	if r.options.Topic == "" {
		if err := checkName("a key", key); err != nil {
			return route{}, err
		}
	}
	ctx, cancel := withRouteTimeout(ctx)
	defer cancel()
	r.wait(ctx, transport.Attempt, func() bool { return r.hasPolled })
	for r.ctx.Err() == nil {
		found, failure := r.find(ctx, key)
		switch {
		case found.Address != "":
			return found, nil
		case found.MemberID != "":
			return route{}, ErrNoAddress.with("%s owns %q, but joined without an address: set Options.Address", found.MemberID, key)
		case failure != nil && failure.Code == "UNKNOWN_GROUP" && r.options.Topic == "":
			return route{}, ErrUnknownKey.with("the group does not have the key %q", key)
		case failure != nil && !failure.Retriable && failure.Code != "UNKNOWN_GROUP":
			return route{}, errorOf(failure)
		case ctx.Err() != nil:
			return route{}, r.explainNoOwner(key, found, failure, ctx.Err())
		}
		r.wait(ctx, routePauseMax, func() bool { return r.route(key).MemberID != "" })
	}
	return route{}, ErrRouterClosed
}

// Call calls send with the address of the key's owner. If send returns [ErrNotOwner] or the error of
// a failed or broken connection, it is retried for as long as [Router.Address] would wait. So a
// request can arrive twice.
func (r *Router) Call(ctx context.Context, key string, send func(address string) error) error {
	ctx, cancel := withRouteTimeout(ctx)
	defer cancel()
	var tried route
	for pause := routePauseMin; ; pause = min(2*pause, routePauseMax) {
		owner, err := r.findOwner(ctx, key)
		if err != nil {
			return err
		}
		if owner != tried {
			tried = owner
			pause = routePauseMin
		}
		if err = send(owner.Address); !errors.Is(err, ErrNotOwner) && !isConnectionError(err) {
			return err
		}
		r.wait(ctx, pause, func() bool { next := r.route(key).Address; return next != "" && next != owner.Address })
		if ctx.Err() != nil {
			return r.explainAttempt(key, owner, errors.Join(err, ctx.Err()))
		}
	}
}

func withRouteTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, routeTimeout)
}

func isConnectionError(err error) bool {
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return network.Op == "dial" || !network.Timeout()
	}
	// net/http does not export its error for a connection that the server has closed while it was idle.
	var request *url.Error
	return errors.As(err, &request) && (errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) ||
		request.Err.Error() == "http: server closed idle connection")
}

// route needs the lock.
func (r *Router) route(key string) route {
	if r.options.Topic == "" {
		return r.table[key]
	}
	if r.partitions == 0 {
		return route{}
	}
	return r.table[strconv.Itoa(r.options.Hash.Partition(key, r.partitions))]
}

// find asks for a key that is not in the table, since it may be brand new.
func (r *Router) find(ctx context.Context, key string) (route, *transport.Failure) {
	r.mu.Lock()
	found, failure := r.route(key), r.failure
	r.mu.Unlock()
	if found != (route{}) || r.options.Topic != "" || ctx.Err() != nil {
		return found, failure
	}
	var response routes
	request := transport.Request{Method: http.MethodGet, Path: r.path + "key=" + url.QueryEscape(key), Timeout: transport.Attempt}
	if failure = r.client.Do(ctx, request, &response); len(response.Routes) > 0 {
		found = response.Routes[0]
	}
	if failure != nil && ctx.Err() != nil && r.client.NeedsSurvey() {
		// A survey that was cut short says less than the one before it.
		r.mu.Lock()
		defer r.mu.Unlock()
		return found, cmp.Or(r.failure, failure)
	}
	return found, failure
}

// wait returns when the condition holds under the lock, but after d at the latest.
func (r *Router) wait(ctx context.Context, d time.Duration, isReady func() bool) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		r.mu.Lock()
		ready, changed := isReady(), r.changed
		r.mu.Unlock()
		if ready {
			return
		}
		select {
		case <-changed:
			continue
		case <-timer.C:
		case <-ctx.Done():
		case <-r.ctx.Done():
		}
		return
	}
}

func (r *Router) follow() {
	defer r.client.Close()
	since, pause := "", routePauseMin
	for r.ctx.Err() == nil {
		// The revisions of another cluster mean something else.
		if r.client.FollowMajority() {
			since = ""
		}
		query, timeout := url.Values{}, routesPoll+min(pause/routePauseMin*routesResponseMin, routesResponseMax)
		if r.options.Topic != "" {
			query.Set("topic", r.options.Topic)
		}
		if since != "" {
			query.Set("since", since)
			query.Set("wait_ms", strconv.FormatInt(routesPoll.Milliseconds(), 10))
		}
		var response routes
		request := transport.Request{Method: http.MethodGet, Path: r.path + query.Encode(), Timeout: timeout}
		failure := r.client.Do(r.ctx, request, &response)
		if failure == nil && response.Routes == nil {
			failure = transport.NoAnswer(errors.New("the response did not come from Baton"))
		}
		r.apply(response, failure)
		if failure == nil {
			since, pause = strconv.FormatInt(response.Revision, 10), routePauseMin
			continue
		}
		if failure.Code == "UNKNOWN_GROUP" {
			since = ""
		}
		Sleep(r.ctx, pause)
		pause = min(2*pause, routePauseMax)
	}
}

func (r *Router) apply(response routes, failure *transport.Failure) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if response.Complete || (failure != nil && failure.Code == "UNKNOWN_GROUP") {
		clear(r.table)
	}
	for _, key := range response.Removed {
		delete(r.table, key)
	}
	for _, x := range response.Routes {
		if r.options.Topic == "" {
			r.table[x.Key] = x
		} else {
			r.table[strconv.Itoa(x.Partition)] = x
		}
	}
	if failure == nil {
		r.partitions = response.Partitions
	}
	r.hasPolled, r.failure = true, failure
	close(r.changed)
	r.changed = make(chan struct{})
}
