package baton

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// keysWithSilentNode gets tickets, and never a response to a change.
func keysWithSilentNode(t *testing.T, onChange func()) *Keys {
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if strings.HasSuffix(r.URL.Path, "/tickets") {
			fmt.Fprintf(w, `{"ticket": "%032x"}`, 1)
			return
		}
		onChange()
		<-r.Context().Done()
	}))
	t.Cleanup(node.Close)
	return must(NewKeys("g", Connection{Servers: []string{node.URL}, Logger: quiet}))
}

func TestACancelledChangeDoesNotWaitForItsTicket(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	began := time.Now()
	_, err := keysWithSilentNode(t, cancel).Remove(ctx, "acme")
	if !errors.Is(err, context.Canceled) || time.Since(began) >= keysAttempt {
		t.Fatal(err, time.Since(began))
	}
}

func TestAChangeReportsItsDeadline(t *testing.T) {
	ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
	defer cancel()
	_, err := keysWithSilentNode(t, func() {}).Remove(ctx, "acme")
	if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, ErrNoAnswer) {
		t.Fatal(err)
	}
}
