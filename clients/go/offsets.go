package baton

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"baton/internal/hook"
	"baton/internal/transport"
)

const (
	// batchBytes is half of the server's limit for a body.
	batchBytes = 512 << 10
	// batchCommits take the server only a fraction of an attempt's time.
	batchCommits = 500
)

// An offsetEntry is a commit, or a part of a response.
type offsetEntry struct {
	Topic     string `json:"topic"`
	Partition int    `json:"partition"`
	Key       string `json:"key,omitempty"`
	Token     int64  `json:"token"`
	Offset    *int64 `json:"offset"`
	Metadata  string `json:"metadata"`
	Code      string `json:"code,omitempty"`
}

func (e offsetEntry) id() hook.Place {
	return idOf(hook.Place{Topic: e.Topic, Partition: e.Partition, Key: e.Key})
}

// offsets commits and reads offsets. One commit request runs at a time and carries all that wait, so
// that thousands of partitions do not open thousands of connections.
type offsets struct {
	commits  batcher
	reads    *offsetReader
	identity atomic.Pointer[[2]string]
	// sequence lets the server refuse a late copy of an earlier request.
	sequence atomic.Int64
}

func newOffsets(ctx context.Context, client *transport.Client, group string) *offsets {
	o, path := &offsets{}, transport.GroupPath(group)+"/offsets"
	o.commits.ctx = ctx
	o.commits.send = func(batch []offsetEntry, limit time.Duration) ([]offsetEntry, *transport.Failure) {
		identity := o.identity.Load()
		body := map[string]any{
			"member_id":   identity[0],
			"incarnation": identity[1],
			"commit_seq":  o.sequence.Add(1),
			"timeout_ms":  limit.Milliseconds(),
			"offsets":     batch,
		}
		var response struct{ Results []offsetEntry }
		request := transport.Request{Method: http.MethodPut, Path: path, Body: body, Timeout: transport.Attempt}
		failure := client.Do(ctx, request.WithLimit(limit), &response)
		for i := range response.Results {
			response.Results[i].Key = ""
		}
		return response.Results, failure
	}
	o.reads = newOffsetReader(ctx, client, path)
	return o
}

func (o *offsets) identify(memberID, incarnation string) {
	o.identity.Store(&[2]string{memberID, incarnation})
}

// Commit stores an offset under a token.
func (o *offsets) Commit(ctx context.Context, p hook.Place, token, offset int64, metadata string) error {
	commit := offsetEntry{Topic: p.Topic, Partition: p.Partition, Token: token, Offset: &offset, Metadata: metadata}
	switch result, err := o.commits.do(ctx, commit); {
	case err != nil:
		return err
	case result.Code == "STALE_TOKEN":
		return ErrLost.with("another process owns %s", nameOf(p))
	case result.Code != "":
		return (&Error{Code: result.Code}).with("the offset %d of %s was rejected", offset, nameOf(p))
	}
	return nil
}

// Committed reads an offset and its metadata.
func (o *offsets) Committed(ctx context.Context, p hook.Place) (int64, string, bool, error) {
	result, err := o.reads.read(ctx, p)
	if err != nil || result.Offset == nil {
		return 0, "", false, err
	}
	return *result.Offset, result.Metadata, true, nil
}

// chooseCommits takes the oldest commit of each partition, as far as they fit into a request.
func chooseCommits(waiting []*offsetCall) (batch []*offsetCall) {
	has, bytes := map[hook.Place]bool{}, 0
	for _, c := range waiting {
		if has[c.entry.id()] {
			continue
		}
		// JSON needs up to six bytes for one.
		if bytes += 128 + len(c.entry.Topic) + 6*len(c.entry.Metadata); bytes > batchBytes || len(batch) == batchCommits {
			break
		}
		has[c.entry.id()], batch = true, append(batch, c)
	}
	return batch
}

// A batcher sends commits in order and in batches, and retries each until its context ends.
type batcher struct {
	// ctx ends with the member.
	ctx  context.Context
	send func([]offsetEntry, time.Duration) ([]offsetEntry, *transport.Failure)

	mu        sync.Mutex
	waiting   []*offsetCall
	isRunning bool
	// failure is why the last attempt has to be retried.
	failure atomic.Pointer[transport.Failure]
}

type offsetCall struct {
	entry, result offsetEntry
	err           error
	done          chan struct{}
	isOver        atomic.Bool
	// limit is that of its next attempt. deadline is zero if its context has none.
	limit    time.Duration
	deadline time.Time
}

// timeLimit is the limit of a shared attempt: the longest that one of its callers can use.
func timeLimit(batch []*offsetCall) time.Duration {
	longest := transport.Attempt
	for _, call := range batch {
		usable := call.limit
		if !call.deadline.IsZero() {
			usable = min(usable, time.Until(call.deadline))
		}
		longest = max(longest, usable)
	}
	return longest
}

func (b *batcher) do(ctx context.Context, entry offsetEntry) (offsetEntry, error) {
	call := &offsetCall{entry: entry, done: make(chan struct{}), limit: transport.Attempt}
	call.deadline, _ = ctx.Deadline()
	defer call.isOver.Store(true)
	b.mu.Lock()
	b.waiting = append(b.waiting, call)
	if !b.isRunning {
		b.isRunning = true
		go b.run()
	}
	b.mu.Unlock()
	select {
	case <-call.done:
		return call.result, call.err
	case <-b.ctx.Done():
		return offsetEntry{}, ErrMemberEnded
	case <-ctx.Done():
		return offsetEntry{}, ErrNoAnswer.with("%w", errors.Join(ctx.Err(), errorOf(b.failure.Load())))
	}
}

// next returns nothing when no call waits, and the goroutine has to end.
func (b *batcher) next() []*offsetCall {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = slices.DeleteFunc(b.waiting, func(c *offsetCall) bool { return c.isOver.Load() || b.ctx.Err() != nil })
	if b.isRunning = len(b.waiting) > 0; !b.isRunning {
		return nil
	}
	return chooseCommits(b.waiting)
}

func (b *batcher) run() {
	var backoff transport.Backoff
	for batch := b.next(); batch != nil; batch = b.next() {
		entries := make([]offsetEntry, len(batch))
		for i, call := range batch {
			entries[i] = call.entry
		}
		began := time.Now()
		results, failure := b.send(entries, timeLimit(batch))
		if failure == nil && results == nil {
			failure = transport.NoAnswer(errors.New("the response did not come from Baton"))
		}
		if failure != nil && failure.Retriable {
			b.failure.Store(failure)
			for _, call := range batch {
				call.limit = transport.LimitAfterFailure(call.limit, began)
			}
			time.Sleep(backoff.Pause(failure))
			continue
		}
		b.failure.Store(nil)
		backoff = transport.Backoff{}
		found := map[hook.Place]offsetEntry{}
		for _, result := range results {
			found[result.id()] = result
		}
		for _, call := range batch {
			call.result, call.err = found[call.entry.id()], errorOf(failure)
			call.isOver.Store(true)
			close(call.done)
		}
	}
}
