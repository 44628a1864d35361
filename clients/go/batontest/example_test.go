package batontest_test

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"baton"
	"baton/batontest"
)

func ExampleGrant() {
	grant := batontest.NewGrant(batontest.Options{Group: "billing", Key: "a/b", Token: 7})
	ctx := grant.Context()
	fmt.Println(grant.Resource(), baton.Sleep(ctx, 0))

	// A handler that is asked to return can still store its last offset.
	grant.AskBack()
	fmt.Println(baton.Sleep(ctx, time.Hour), grant.Commit(ctx, 42))
	fmt.Println(grant.Check())

	grant.TakeAway()
	_, err := grant.Check()
	fmt.Println(errors.Is(err, baton.ErrLost), errors.Is(grant.Commit(ctx, 43), baton.ErrLost))
	fmt.Println(grant.Committed(ctx))
	// Output:
	// billing/@a%2Fb true
	// false <nil>
	// 7 <nil>
	// true true
	// 42 true <nil>
}

func ExampleGrant_metadata() {
	grant := batontest.NewGrant(batontest.Options{Key: "acme"})
	ctx := grant.Context()
	fmt.Println(grant.CommitWithMetadata(ctx, 1, "cursor"))
	fmt.Println(grant.CommittedWithMetadata(ctx))

	// A commit without metadata clears it.
	fmt.Println(grant.Commit(ctx, 2))
	fmt.Println(grant.CommittedWithMetadata(ctx))
	// Output:
	// <nil>
	// 1 cursor true <nil>
	// <nil>
	// 2  true <nil>
}

// A grant refuses the commits that the server would refuse.
func ExampleGrant_refusals() {
	grant := batontest.NewGrant(batontest.Options{})
	ctx := grant.Context()
	fmt.Println(grant.Commit(ctx, -1))
	fmt.Println(grant.CommitWithMetadata(ctx, 1, strings.Repeat("x", 4_097)))
	fmt.Println(grant.CommitWithMetadata(ctx, 1, "\xff"))
	fmt.Println(grant.Committed(ctx))
	// Output:
	// baton: INVALID_OFFSET: an offset must not be negative
	// baton: OFFSET_METADATA_TOO_LARGE: metadata must not exceed 4,096 bytes
	// baton: INVALID_FIELD: metadata must be UTF-8
	// 0 false <nil>
}
