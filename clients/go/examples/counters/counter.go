package main

import (
	"context"
	"sync"

	"baton"
)

// A counter is the state of one key.
type counter struct {
	store store
	// failure passes the first failed write to the handler.
	failure chan error

	mu        sync.Mutex
	count     int64
	hasFailed bool
}

// load runs while the previous owner may still be writing.
func load(ctx context.Context, s store, key string) (*counter, error) {
	count, err := s.read(ctx, key)
	if err != nil {
		return nil, err
	}
	return &counter{store: s, count: count, failure: make(chan error, 1)}, nil
}

// own is the handler. It runs while this process owns the key.
func own(ctx context.Context, tenant *baton.Guard, c *counter) error {
	// Lock out the previous owner, then catch up with its last writes.
	if err := c.store.register(ctx, tenant); err != nil {
		return err
	}
	count, err := c.store.read(ctx, tenant.Key())
	if err != nil {
		return err
	}
	c.count = count
	tenant.Publish(c)

	select {
	case <-ctx.Done():
		return nil
	case err := <-c.failure:
		// The library reports the error to Baton, and calls load and own again.
		return err
	}
}

func (c *counter) increment(ctx context.Context, tenant *baton.Guard) (int64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasFailed {
		return 0, baton.ErrNotOwner
	}
	// A client that disconnects must not abort the write, which would fail the handler.
	if err := c.store.write(context.WithoutCancel(ctx), tenant, c.count+1); err != nil {
		// The write may have been committed, so the count in memory may be wrong.
		c.hasFailed = true
		c.failure <- err
		return 0, err
	}
	c.count++
	return c.count, nil
}
