// Package transport sends requests to several servers: to the one that answered last, and to the
// next one after a failure.
package transport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// Attempt is the usual time limit of a request.
	Attempt = 1500 * time.Millisecond
	// RetryPause separates two attempts.
	RetryPause = 200 * time.Millisecond

	bodyMax = 64 << 20
	// hedgeFraction is the part of its timeout after which an urgent request goes to the next server.
	hedgeFraction = 4
	// tokenAttempts is the least that a rejected token gets: one address can lead to several nodes.
	tokenAttempts = 8
)

// Settings say how to reach a cluster.
type Settings struct {
	Servers []Server
	CA      *x509.CertPool
	// CAFile is read again when a TLS handshake fails.
	CAFile string
	Token  string
	// TokenFile is read before each request. While it is unreadable, the last token is used.
	TokenFile string
	// Cluster is the id of the only cluster to use, in lower case.
	Cluster string
	// Warn must not block.
	Warn func(error)
}

// A Request is a call of the API. A successful response is decoded into a value of the caller.
type Request struct {
	Method, Path string
	Body         any
	Timeout      time.Duration
	// Hedged sends copies to further servers if the first one does not answer soon.
	Hedged bool
	// IsHeartbeat gives the request a server and connections that other requests do not disturb.
	IsHeartbeat bool
	// ticket is set by [Client.Change].
	ticket string
	// connectTimeout is set by [Request.WithLimit].
	connectTimeout time.Duration
}

// A Failure is a node's problem document, or has the code NO_ANSWER. After that, it is unknown
// whether the request was carried out.
type Failure struct {
	Status       int    `json:"status"`
	Code         string `json:"code"`
	Detail       string `json:"detail"`
	Action       string `json:"action"`
	Retriable    bool   `json:"retriable"`
	RetryAfterMs int64  `json:"retry_after_ms"`
	Limit        string `json:"limit"`
	// Cause is nil if a node has answered.
	Cause error `json:"-"`
}

// NoAnswer is the failure of a request that no node answered.
func NoAnswer(cause error) *Failure {
	return &Failure{Code: "NO_ANSWER", Detail: cause.Error(), Retriable: true, Cause: cause}
}

// isOverload reports whether an overloaded node has refused the request.
func (f *Failure) isOverload() bool { return f != nil && f.Limit == "load" }

// Message is the detail with the advice.
func (f *Failure) Message() string {
	if f.Action == "" {
		return f.Detail
	}
	return f.Detail + ". " + f.Action
}

// A Client is safe for concurrent use.
//
// Responses name the leader of the group. The client goes there only if the user has given this
// address: a load balancer may stand in front of nodes that clients cannot reach.
type Client struct {
	*Identity
	settings  Settings
	endpoints map[Server]*endpoint
	turns     turns
	// isSurveyPatient is set if the last survey has only timed out.
	isSurveyPatient atomic.Bool
	// isRejected: all attempts of a request were rejected, and none has succeeded since.
	isRejected atomic.Bool

	tokenMu      sync.Mutex
	token        string
	tokenProblem bool
}

// New returns a client that has not connected yet.
func New(s Settings) *Client {
	c := &Client{Identity: newIdentity(s), settings: s, endpoints: map[Server]*endpoint{}, token: s.Token}
	for _, server := range s.Servers {
		c.endpoints[server] = newEndpoint(s)
	}
	return c
}

// Close closes the connections that are not in use.
func (c *Client) Close() {
	for _, e := range c.endpoints {
		e.closeIdle(true)
	}
}

// Persist retries a request that may be carried out twice, until ctx ends.
func (c *Client) Persist(ctx context.Context, r Request, result any) *Failure {
	return retry(ctx, r, func(r Request) *Failure { return c.Do(ctx, r, result) })
}

func retry(ctx context.Context, r Request, attempt func(Request) *Failure) *Failure {
	var last *Failure
	for {
		began := time.Now()
		failure := attempt(r)
		if failure == nil || !failure.Retriable {
			return failure
		}
		r = r.WithLimit(LimitAfterFailure(r.Timeout, began))
		// An attempt that was cut short says less than the one before it.
		if ctx.Err() == nil || last == nil {
			last = failure
		}
		select {
		case <-ctx.Done():
			return last
		case <-time.After(RetryPause):
		}
	}
}

// Do makes one attempt, and decodes a successful response into result unless that is nil. A survey
// before it is limited by ctx, not by the timeout of the request.
func (c *Client) Do(ctx context.Context, r Request, result any) *Failure {
	if err := c.chooseCluster(ctx); err != nil {
		return NoAnswer(err)
	}
	var content []byte
	if r.Body != nil {
		var err error
		if content, err = json.Marshal(r.Body); err != nil {
			return &Failure{Code: "INVALID_FIELD", Detail: err.Error(), Cause: err}
		}
	}
	var first int
	var a answer
	left := max(len(c.settings.Servers), tokenAttempts)
	if c.isRejected.Load() {
		left = 1
	}
	for ; left > 0; left-- {
		first = c.turns.next(r)
		if a = c.firstAnswer(ctx, r, content, first); a.failure == nil || a.failure.Code != "UNAUTHENTICATED" {
			break
		}
	}
	if left == 0 {
		c.isRejected.Store(true)
	}
	if a.err == nil && a.failure == nil && result != nil {
		a.err = json.Unmarshal(a.body, result)
	}
	if a.err == nil {
		return a.failure
	}
	if ctx.Err() == nil {
		c.endpoints[c.settings.Servers[first]].avoid(r.IsHeartbeat)
		c.turns.noteSilence(r, first, (first+1)%len(c.settings.Servers))
	}
	return NoAnswer(fmt.Errorf("no answer from %s: %w", c.settings.Servers[first], a.err))
}

// An answer has an error unless a node has responded.
type answer struct {
	body    []byte
	failure *Failure
	err     error
}

func (c *Client) firstAnswer(ctx context.Context, r Request, content []byte, first int) answer {
	ctx, cancel := r.attemptContext(ctx)
	defer cancel()
	if !r.Hedged {
		return c.ask(ctx, first, r, content)
	}
	size := len(c.settings.Servers)
	answers := make(chan answer, size)
	for n := range size {
		go func() {
			select {
			case <-time.After(time.Duration(n) * r.Timeout / hedgeFraction):
				answers <- c.ask(ctx, (first+n)%size, r, content)
			case <-ctx.Done():
				answers <- answer{err: ctx.Err()}
			}
		}()
	}
	var err error
	for range size {
		a := <-answers
		if a.err == nil {
			return a
		}
		err = cmp.Or(err, a.err)
	}
	return answer{err: err}
}

func (c *Client) ask(ctx context.Context, index int, r Request, content []byte) answer {
	server := c.settings.Servers[index]
	header := http.Header{"Content-Type": {"application/json"}}
	token := c.currentToken()
	if token != "" {
		header.Set("Authorization", "Bearer "+token)
	}
	if cluster := c.current(); cluster != "" {
		header.Set(clusterHeader, cluster)
	}
	if r.ticket != "" {
		header.Set("X-Baton-Ticket", r.ticket)
	}
	response, body, err := c.exchange(ctx, server, r, header, content)
	if err != nil {
		return answer{err: err}
	}
	a := interpret(r, response.StatusCode, body)
	if a.err == nil {
		a.err = c.check(server, response.Header.Get(clusterHeader), a.failure == nil)
	}
	if a.err == nil {
		c.turns.noteAnswer(r, index, c.chooseNext(index, r, response, a.failure), a.failure == nil)
	} else {
		c.endpoints[server].closeIdle(r.IsHeartbeat)
	}
	return a
}

// chooseNext returns the server for the next request, given a node's response.
func (c *Client) chooseNext(index int, r Request, response *http.Response, failure *Failure) int {
	servers := c.settings.Servers
	server, next := servers[index], index
	if response.StatusCode == http.StatusUnauthorized {
		c.endpoints[server].avoid(r.IsHeartbeat)
		return (index + 1) % len(servers)
	}
	// An overloaded node works, and a new connection would add to its load.
	if response.StatusCode >= 500 && !failure.isOverload() {
		c.endpoints[server].disconnect(r.IsHeartbeat)
		next = (index + 1) % len(servers)
	} else {
		c.isRejected.Store(false)
	}
	leader := slices.IndexFunc(servers, func(s Server) bool {
		return s.host == response.Header.Get("X-Baton-Leader") && s.scheme == server.scheme
	})
	if leader >= 0 && !c.endpoints[servers[leader]].isAvoided() {
		return leader
	}
	return next
}

func (c *Client) exchange(
	ctx context.Context, s Server, r Request, header http.Header, content []byte,
) (*http.Response, []byte, error) {
	address := s.scheme + "://" + s.host + s.prefix + r.Path
	request, err := http.NewRequestWithContext(ctx, r.Method, address, bytes.NewReader(content))
	if err != nil {
		return nil, nil, err
	}
	request.Header = header
	pool := c.endpoints[s].others
	if r.IsHeartbeat {
		pool = c.endpoints[s].heartbeats
	}
	response, err := pool.RoundTrip(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(io.LimitReader(response.Body, bodyMax+1))
	if len(body) > bodyMax {
		err = errors.New("the response is larger than 64 MiB")
	}
	return response, body, err
}

func (c *Client) currentToken() string {
	c.tokenMu.Lock()
	defer c.tokenMu.Unlock()
	if c.settings.TokenFile != "" {
		token, err := ReadToken(c.settings.TokenFile)
		if err != nil && !c.tokenProblem {
			c.settings.Warn(fmt.Errorf("cannot read the token file, using the last token: %w", err))
		}
		// A file that is being rewritten is empty for a moment.
		c.token, c.tokenProblem = cmp.Or(token, c.token), err != nil
	}
	return c.token
}
