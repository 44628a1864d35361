package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"time"

	"baton"
)

var client = http.Client{Timeout: 30 * time.Second}

// call sends one request at a time, each to its key's owner.
func call(ctx context.Context, keys []string) error {
	timeout, err := time.ParseDuration(cmp.Or(os.Getenv("TIMEOUT_MS"), "30000") + "ms")
	if err != nil {
		return fmt.Errorf("TIMEOUT_MS: %w", err)
	}
	router, err := baton.NewRouter(group, baton.RouterOptions{})
	if err != nil {
		return err
	}
	defer router.Close()
	for i := 0; baton.Sleep(ctx, 10*time.Millisecond); i++ {
		key := keys[i%len(keys)]
		callCtx, cancel := context.WithTimeout(ctx, timeout)
		err := router.Call(callCtx, key, func(address string) error { return send(address, key) })
		cancel()
		if err != nil && ctx.Err() == nil {
			return err
		}
	}
	return nil
}

func send(address, key string) error {
	query := url.Values{"key": {key}, "delay_ms": {cmp.Or(os.Getenv("DELAY_MS"), "0")}}
	response, err := client.Post("http://"+address+"/count?"+query.Encode(), "", nil)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return err
	case response.StatusCode == http.StatusMisdirectedRequest:
		return baton.ErrNotOwner
	case response.StatusCode != http.StatusOK:
		return fmt.Errorf("%s responded with %s: %s", address, response.Status, body)
	}
	fmt.Printf("%s\n", bytes.TrimSpace(body))
	return nil
}
