// Counters is an HTTP service that keeps a counter for each key in memory, and a program that
// calls it.
//
//	baton keys add counters acme bolt cato
//	go run . serve 8001            # start more of them, on other ports
//	go run . call acme bolt cato
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"baton"
)

var group = cmp.Or(os.Getenv("GROUP"), "counters")

func serve(ctx context.Context, port string) error {
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		return err
	}
	// A counter exists while this process owns its key.
	var counters sync.Map
	options := baton.Options{Group: group, Keys: true, Address: listener.Addr().String()}
	member, err := baton.Join(ctx, options, func(ctx context.Context, tenant *baton.Guard) error {
		counters.Store(tenant, new(atomic.Int64))
		defer counters.Delete(tenant)
		<-ctx.Done()
		return nil
	})
	if err != nil {
		return err
	}
	http.HandleFunc("POST /count", func(w http.ResponseWriter, r *http.Request) {
		tenant := member.Guard(r.URL.Query().Get("key"))
		counter, ok := counters.Load(tenant)
		if !ok {
			// The caller's route is out of date.
			w.WriteHeader(http.StatusMisdirectedRequest)
			return
		}
		count := counter.(*atomic.Int64).Add(1)
		_ = json.NewEncoder(w).Encode(map[string]any{"key": tenant.Key(), "count": count, "token": tenant.Token()})
	})
	go func() { log.Fatal(http.Serve(listener, nil)) }()
	return member.Wait()
}

func count(address, key string) error {
	response, err := http.Post("http://"+address+"/count?key="+url.QueryEscape(key), "", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusMisdirectedRequest {
		return baton.ErrNotOwner
	} else if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s answered %s", address, response.Status)
	}
	body, err := io.ReadAll(response.Body)
	if err == nil {
		fmt.Println(strings.TrimSpace(string(body)))
	}
	return err
}

func call(ctx context.Context, keys []string) error {
	router, err := baton.NewRouter(group, baton.RouterOptions{})
	if err != nil {
		return err
	}
	defer router.Close()
	for i := 0; baton.Sleep(ctx, 10*time.Millisecond); i++ {
		key := keys[i%len(keys)]
		err := router.Call(ctx, key, func(address string) error { return count(address, key) })
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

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
