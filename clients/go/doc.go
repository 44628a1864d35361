// Package baton makes a Go program a member of a Baton group. The members of a group share its keys
// or the partitions of its topics, and no two of them own the same one.
//
// [Run] calls a [Handler] in a goroutine of its own for each key that this process owns. The
// handler's context is cancelled when the key must be released:
//
//	options := baton.Options{Group: "billing", Keys: true}
//	err := baton.Run(ctx, options, func(ctx context.Context, tenant *baton.Guard) error {
//		for baton.Sleep(ctx, time.Second) {
//			fmt.Println("working on", tenant)
//		}
//		return nil
//	})
//
// A process can be paused at any point, so only a store that compares fencing tokens can refuse the
// late write of a previous owner. Package [baton/postgres] does that for PostgreSQL.
//
// [Join] starts a member inside a larger program, [Warm] loads state before a key moves, [Keys]
// changes the keys of a group, a [Router] finds their owners, and [Serve] runs a request in the
// owner. Package [baton/batontest] has guards for unit tests.
package baton
