// Reconciler is a controller that runs as several replicas. Each one reconciles only the objects
// whose key it owns, instead of one elected leader doing all the work.
//
// The objects are files: DIR/spec/NAMESPACE/NAME is the desired state, and the controller makes
// DIR/status/NAMESPACE/NAME equal to it. Each namespace is a key. In a Kubernetes controller, list
// and reconcile use the informer's cache instead.
//
//	mkdir -p data/spec/shop data/spec/mail && echo 3 > data/spec/shop/web
//	go run . data                  # start it twice
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"baton"
)

const resync = 200 * time.Millisecond

type controller struct{ dir string }

func (c controller) list(namespace string) (names []string, err error) {
	entries, err := os.ReadDir(filepath.Join(c.dir, "spec", namespace))
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names, err
}

// own runs while this replica owns the namespace. It starts with a full list, so it finds what
// changed during the move.
func (c controller) own(ctx context.Context, namespace *baton.Guard) error {
	for ok := true; ok; ok = baton.Sleep(ctx, resync) {
		names, err := c.list(namespace.Key())
		if err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
		for _, name := range names {
			if err := c.reconcile(namespace, name); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c controller) reconcile(namespace *baton.Guard, name string) error {
	desired, err := os.ReadFile(filepath.Join(c.dir, "spec", namespace.Key(), name))
	if err != nil {
		return err
	}
	status := filepath.Join(c.dir, "status", namespace.Key(), name)
	if actual, err := os.ReadFile(status); err == nil && bytes.Equal(actual, desired) {
		return nil
	}
	// A replica that was paused stops here. Should it be paused after the check, the owner's next
	// pass repairs its late write.
	if _, err := namespace.Check(); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(status), 0o755); err != nil {
		return err
	}
	fmt.Println("reconciling", namespace, name)
	return os.WriteFile(status, desired, 0o644)
}

// declare adds a key for each namespace. Every replica may do that.
func (c controller) declare(ctx context.Context, keys *baton.Keys) {
	var declared []string
	for ok := true; ok; ok = baton.Sleep(ctx, resync) {
		namespaces, err := c.list("")
		if err == nil && !slices.Equal(namespaces, declared) {
			_, err = keys.Add(ctx, namespaces...)
		}
		if err == nil {
			declared = namespaces
		} else if ctx.Err() == nil {
			log.Print(err)
		}
	}
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: reconciler DIR")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	c, options := controller{os.Args[1]}, baton.Options{Group: "reconciler", Keys: true}
	keys, err := baton.NewKeys(options.Group, options.Connection)
	if err != nil {
		log.Fatal(err)
	}
	go c.declare(ctx, keys)
	if err := baton.Run(ctx, options, c.own); err != nil {
		log.Fatal(err)
	}
}
