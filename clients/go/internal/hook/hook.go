// Package hook lets the other packages of this module reach what package baton does not export.
// That package sets the variables.
package hook

import (
	"context"
	"time"
)

// An Owner stands behind a guard: a member, or a fake in a test.
type Owner interface {
	// Deadline is the end of the lease, on the lease clock.
	Deadline() time.Duration
	Commit(ctx context.Context, place Place, token, offset int64, metadata string) error
	Committed(ctx context.Context, place Place) (offset int64, metadata string, found bool, err error)
	// Warn writes to the member's log.
	Warn(message string, attributes ...any)
}

// A Place is a key or a partition of a group.
type Place struct {
	Group, Topic string
	Partition    int
	Key, Value   string
}

var (
	// NewGuard returns a *baton.Guard and the function that ends its context.
	NewGuard func(context.Context, Owner, Place, int64) (any, context.CancelCauseFunc)
	// OwnerOf returns the owner of a *baton.Guard.
	OwnerOf func(guard any) Owner
	// NewUpcoming returns a *baton.Upcoming.
	NewUpcoming func(place Place, standby bool, source string) any
)
