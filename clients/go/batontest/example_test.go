package batontest_test

import (
	"errors"
	"fmt"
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
