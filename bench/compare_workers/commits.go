// The worker that ../compare_libraries.py describes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"baton"
)

func main() {
	for _, group := range strings.Fields(os.Getenv("GROUPS")) {
		options := baton.Options{Group: group, Keys: true}
		if _, err := baton.Join(context.Background(), options, work); err != nil {
			log.Fatal(err)
		}
	}
	select {}
}

func work(ctx context.Context, guard *baton.Guard) error {
	fmt.Println("start")
	turns, err := os.ReadFile("turns")
	for ; err != nil; turns, err = os.ReadFile("turns") {
		time.Sleep(50 * time.Millisecond)
	}
	var beginning, end, offset int64
	for _, turn := range strings.Split(strings.TrimSpace(string(turns)), "\n") {
		if _, err := fmt.Sscan(turn, &beginning, &end); err != nil {
			return err
		}
		time.Sleep(time.Until(time.UnixMilli(beginning)))
		words := []any{"turn", beginning}
		for time.Now().UnixMilli() < end {
			offset++
			began := time.Now()
			if err := guard.Commit(ctx, offset); err != nil {
				return err
			}
			words = append(words, time.Since(began).Microseconds())
		}
		fmt.Println(words...)
	}
	<-ctx.Done()
	return nil
}
