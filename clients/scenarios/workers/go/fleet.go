package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"baton"
)

// runFleet runs one member for each group in FLEET.
func runFleet(ctx context.Context) error {
	for member, group := range strings.Fields(os.Getenv("FLEET")) {
		work := func(ctx context.Context, guard *baton.Guard) error {
			return workInFleet(ctx, group, member, guard)
		}
		options := baton.Options{Group: group, Keys: true}
		if os.Getenv("POOLS") != "" {
			options.Pools = []string{fmt.Sprint("pool-", member)}
		}
		if _, err := baton.Join(ctx, options, work); err != nil {
			return err
		}
	}
	<-ctx.Done()
	return nil
}

func workInFleet(ctx context.Context, group string, member int, guard *baton.Guard) error {
	fmt.Println("start", group)
	if os.Getenv("POOLS") != "" {
		<-ctx.Done()
	}
	for ctx.Err() == nil {
		before := time.Now().UnixMilli()
		token, err := guard.Check()
		if err != nil {
			return err
		}
		fmt.Println("use", group, member, guard, token, before, time.Now().UnixMilli())
		if _, err := os.Stat("flood"); err != nil || !strings.HasPrefix(group, "writer") {
			baton.Sleep(ctx, 500*time.Millisecond)
			continue
		}
		limited, cancel := context.WithTimeout(ctx, 5*time.Second)
		if guard.Commit(limited, 1) == nil {
			fmt.Println("commit", group)
		}
		cancel()
	}
	return nil
}
