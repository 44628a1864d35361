package baton

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"baton/internal/hook"
	"baton/internal/transport"
)

const (
	// The number of single reads in flight.
	readersMax = 4
	// A topic has a backlog if more than backlogMax reads are still waiting after backlogDelay.
	backlogMax   = 32
	backlogDelay = time.Second
	// Above this many reads, skip backlogDelay.
	largeBacklog = 1_000
	// How often to check the size of a backlog, or whether single reads may resume.
	backlogPoll = 200 * time.Millisecond
	// If the read of a whole topic takes longer, the single reads continue without it.
	topicReadTimeout = 4 * time.Second
)

// An offsetReader reads single offsets, a few at a time. To clear a backlog, it also reads all
// offsets of the topic.
type offsetReader struct {
	// ctx ends with the member.
	ctx    context.Context
	client *transport.Client
	path   string
	turns  chan struct{}
	// failure is the outcome of the last single read.
	failure atomic.Pointer[transport.Failure]
	// Single reads would only slow down the read of a large backlog, so they pause for it.
	// After a failure they no longer do, because a busy node may keep refusing large reads.
	isPaused, hasTopicReadFailed atomic.Bool

	mu         sync.Mutex
	waiting    map[offsetRead]bool
	isWatching bool
}

type offsetRead struct {
	place hook.Place
	// found gets the result from a read of the whole topic.
	found chan offsetEntry
}

func newOffsetReader(ctx context.Context, client *transport.Client, path string) *offsetReader {
	turns := make(chan struct{}, readersMax)
	return &offsetReader{ctx: ctx, client: client, path: path, turns: turns, waiting: map[offsetRead]bool{}}
}

// read retries until ctx ends.
func (r *offsetReader) read(ctx context.Context, place hook.Place) (offsetEntry, error) {
	read := offsetRead{place, make(chan offsetEntry, 1)}
	r.add(read)
	defer r.remove(read)
	var backoff transport.Backoff
	limit := transport.Attempt
	for ctx.Err() == nil && r.ctx.Err() == nil {
		select {
		case entry := <-read.found:
			return entry, nil
		case r.turns <- struct{}{}:
			entry, failure := r.attempt(ctx, place, &limit, &backoff)
			<-r.turns
			if failure == nil || !failure.Retriable {
				return entry, errorOf(failure)
			}
		case <-ctx.Done():
		case <-r.ctx.Done():
		}
	}
	if r.ctx.Err() != nil {
		return offsetEntry{}, ErrMemberEnded
	}
	return offsetEntry{}, ErrNoAnswer.with("%w", errors.Join(ctx.Err(), errorOf(r.failure.Load())))
}

// attempt reads one offset. If that has to be retried, it updates the limit and pauses.
func (r *offsetReader) attempt(
	ctx context.Context, place hook.Place, limit *time.Duration, backoff *transport.Backoff,
) (offsetEntry, *transport.Failure) {
	for r.isPaused.Load() && ctx.Err() == nil {
		time.Sleep(backlogPoll)
	}
	query := url.Values{"key": {place.Key}}
	if place.Key == "" {
		query = url.Values{"topic": {place.Topic}, "partition": {strconv.Itoa(place.Partition)}}
	}
	began := time.Now()
	found, failure := r.fetch(ctx, query, transport.Attempt, *limit)
	*limit = transport.LimitAfterFailure(*limit, began)
	if ctx.Err() == nil {
		r.failure.Store(failure)
	}
	if failure != nil && failure.Retriable {
		select {
		case <-time.After(backoff.Pause(failure)):
		case <-ctx.Done():
		}
	}
	return found[idOf(place)], failure
}

func (r *offsetReader) fetch(
	ctx context.Context, query url.Values, first, limit time.Duration,
) (map[hook.Place]offsetEntry, *transport.Failure) {
	var response struct{ Offsets []offsetEntry }
	request := transport.Request{Method: http.MethodGet, Path: r.path + "?" + query.Encode(), Timeout: first}
	failure := r.client.Do(ctx, request.WithLimit(limit), &response)
	if failure == nil && response.Offsets == nil {
		failure = transport.NoAnswer(errors.New("the response did not come from Baton"))
	}
	found := map[hook.Place]offsetEntry{}
	for _, entry := range response.Offsets {
		found[entry.id()] = entry
	}
	return found, failure
}

func (r *offsetReader) add(read offsetRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting[read] = true
	r.watchBacklog()
}

func (r *offsetReader) remove(read offsetRead) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiting, read)
}

func (r *offsetReader) size() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.waiting)
}

// watchBacklog needs the lock.
func (r *offsetReader) watchBacklog() {
	if len(r.waiting) > backlogMax && !r.isWatching {
		r.isWatching = true
		go r.clearBacklog()
	}
}

// clearBacklog answers only reads that began before its request, so none misses an earlier commit.
func (r *offsetReader) clearBacklog() {
	for range backlogDelay / backlogPoll {
		time.Sleep(backlogPoll)
		if r.size() > largeBacklog {
			break
		}
	}
	for topic, reads := range r.waitingByTopic() {
		if len(reads) <= backlogMax {
			continue
		}
		r.isPaused.Store(len(reads) > largeBacklog && !r.hasTopicReadFailed.Load())
		found, failure := r.fetch(r.ctx, url.Values{"topic": {topic}}, topicReadTimeout, topicReadTimeout)
		r.isPaused.Store(false)
		r.hasTopicReadFailed.Store(failure != nil)
		if failure == nil {
			for _, read := range reads {
				r.remove(read)
				read.found <- found[idOf(read.place)]
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isWatching = false
	r.watchBacklog()
}

func (r *offsetReader) waitingByTopic() map[string][]offsetRead {
	r.mu.Lock()
	defer r.mu.Unlock()
	byTopic := map[string][]offsetRead{}
	for read := range r.waiting {
		byTopic[read.place.Topic] = append(byTopic[read.place.Topic], read)
	}
	return byTopic
}
