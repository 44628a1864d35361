// Counters is an HTTP service that keeps a counter for each key in memory, and a program that
// calls it.
//
//	baton keys add counters acme bolt cato
//	go run . serve 8001            # start several, each with its own port
//	go run . call acme bolt cato
//
// With DATABASE_URL, the counts are stored in PostgreSQL. The library's README explains how to add
// the driver and create the tables.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
)

var group = cmp.Or(os.Getenv("GROUP"), "counters")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	err := errors.New("usage: counters serve PORT | call KEY [KEY ...]")
	if args := os.Args[1:]; len(args) == 2 && args[0] == "serve" {
		err = serve(ctx, args[1])
	} else if len(args) > 1 && args[0] == "call" {
		err = call(ctx, args[1:])
	}
	if err != nil {
		log.Fatal(err)
	}
}
