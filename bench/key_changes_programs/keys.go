// The worker that ../key_changes_groups.py describes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"baton"
)

func main() {
	log.Fatal(baton.Run(context.Background(), baton.Options{Group: os.Getenv("GROUP"), Keys: true}, work))
}

func work(ctx context.Context, _ *baton.Guard) error {
	fmt.Println("+")
	<-ctx.Done()
	fmt.Println("-")
	return nil
}
