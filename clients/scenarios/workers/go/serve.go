package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"baton"
)

var handlerCalls atomic.Int64

func publish(ctx context.Context, g *baton.Guard) error {
	call := handlerCalls.Add(1)
	waitWhile(func() bool { return exists("hold") })
	g.Publish(call)
	fmt.Println("published", g.Partition(), call)
	if exists("return") {
		return nil
	}
	return loop(ctx, g)
}

func acceptRequests(member *baton.Member) {
	for range time.Tick(50 * time.Millisecond) {
		files, _ := filepath.Glob("request-*[0-9]")
		for _, file := range files {
			if os.Remove(file) == nil {
				go serveRequest(member, strings.TrimPrefix(file, "request-"))
			}
		}
	}
}

func serveRequest(member *baton.Member, id string) {
	defer func() { _ = recover() }()
	err := baton.ServeOf(member, os.Getenv("TOPIC"), 0, func(g *baton.Guard, call int64) error {
		fmt.Println("admitted", id, call)
		waitWhile(func() bool { return !exists("finish-"+id) && !exists("raise-"+id) })
		if _, err := g.Check(); err != nil {
			fmt.Println("finished", id, "lost")
		} else {
			fmt.Println("finished", id, "ok")
		}
		if exists("raise-" + id) {
			panic("the request failed")
		}
		if exists("call-" + id) {
			return callRefusingOwner(id)
		}
		return nil
	})
	if errors.Is(err, baton.ErrNotOwner) || errors.Is(err, baton.ErrLost) {
		fmt.Println("refused", id)
	} else if err != nil {
		fmt.Println("failed", id)
	}
}

func callRefusingOwner(id string) error {
	router, err := baton.NewRouter(os.Getenv("GROUP"), baton.RouterOptions{Topic: os.Getenv("TOPIC")})
	if err != nil {
		return err
	}
	defer router.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	return router.Call(ctx, "acme", func(string) error {
		fmt.Println("attempt", id)
		return baton.ErrNotOwner
	})
}
