package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"

	"baton"
)

// changeKeys makes all of CHANGES at the same time.
func changeKeys(ctx context.Context) {
	var running sync.WaitGroup
	for request := range strings.FieldsSeq(os.Getenv("CHANGES")) {
		running.Go(func() {
			if result, err := change(ctx, strings.Split(request, ":")); err != nil {
				fmt.Println("changed", request, codeOf(err))
			} else {
				fmt.Println("restored", request, result.RestoredCount, strings.Join(result.Restored, " "))
				fmt.Println("changed", request, "ok")
			}
		})
	}
	running.Wait()
}

func change(ctx context.Context, words []string) (baton.KeysChange, error) {
	keys, err := baton.NewKeys(words[0], baton.Connection{})
	if err != nil {
		return baton.KeysChange{}, err
	}
	if len(words) > 2 {
		keys = keys.WithRestore(false)
	}
	if timeout := millis("TIMEOUT_MS"); timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	red, blue := "red", "blue"
	switch words[1] {
	case "add-spec":
		return keys.AddSpecs(ctx, []baton.KeySpec{{Key: "acme", Value: &red, Pool: "eu", Weight: 2}}, true)
	case "replace-spec":
		return keys.ReplaceSpecs(ctx, []baton.KeySpec{{Key: "acme", Value: &blue}, {Key: "bolt"}}, true)
	case "add":
		return keys.Add(ctx, "acme")
	case "remove":
		return keys.Remove(ctx, "acme")
	default:
		return keys.Replace(ctx, []string{"acme", "bolt"}, false)
	}
}
