package main

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"time"

	"baton"
)

// A fleet is a set of members that use the Go library.
type fleet struct {
	setup      setup
	ledger     *ledger
	connection baton.Connection
	// leaves has a function for each member that makes it leave, oldest first.
	leaves []func()
}

func startFleet(s setup, l *ledger) *fleet {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))
	f := &fleet{setup: s, ledger: l, connection: baton.Connection{Servers: s.Servers, CA: s.CA, Logger: logger}}
	for range s.Members {
		f.join()
	}
	if s.Router {
		must(baton.NewRouter(s.Group, baton.RouterOptions{Connection: f.connection}))
	}
	return f
}

// join adds a member, and returns a channel that is closed when its first handler runs.
func (f *fleet) join() <-chan struct{} {
	options := baton.Options{Connection: f.connection, Group: f.setup.Group, Keys: true, Address: "127.0.0.1:1"}
	if f.setup.Pools {
		options.Pools = pools
	}
	working := make(chan struct{})
	noteWork := sync.OnceFunc(func() { close(working) })
	handler := func(ctx context.Context, guard *baton.Guard) error {
		f.ledger.noteGrant(guard.Key())
		defer f.ledger.noteRelease(guard.Key())
		noteWork()
		<-ctx.Done()
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	var member *baton.Member
	if f.setup.Warm {
		member = must(baton.Warm[struct{}]{
			Prepare: func(context.Context, *baton.Upcoming) (struct{}, error) { return struct{}{}, nil },
			Work:    func(ctx context.Context, guard *baton.Guard, _ struct{}) error { return handler(ctx, guard) },
		}.Join(ctx, options))
	} else {
		member = must(baton.Join(ctx, options, handler))
	}
	f.leaves = append(f.leaves, func() {
		cancel()
		check(member.Wait())
	})
	return working
}

// replaceUntil is a rolling deployment: the oldest member leaves as soon as a new one works.
func (f *fleet) replaceUntil(end time.Time) {
	for time.Now().Before(end) {
		<-f.join()
		f.leaves[0]()
		f.leaves = f.leaves[1:]
	}
}
