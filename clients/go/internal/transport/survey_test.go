package transport

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// orders returns each distinct order of the words.
func orders(words []string) (all [][]string) {
	if len(words) == 0 {
		return [][]string{nil}
	}
	for n, word := range words {
		if slices.Index(words, word) == n {
			for _, rest := range orders(slices.Delete(slices.Clone(words), n, n+1)) {
				all = append(all, append(rest, word))
			}
		}
	}
	return all
}

func TestTheVerdictsAreAsPinnedInEveryOrder(t *testing.T) {
	text, err := os.ReadFile("../../../vectors/cluster-choice.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	meanings := map[string]finding{
		"a":       {isDone: true, cluster: "a"},
		"b":       {isDone: true, cluster: "b"},
		"unnamed": {isDone: true},
		"failed":  {isDone: true, err: errors.New("refused")},
		"pending": {},
	}
	for line := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n") {
		var pinned struct {
			Answers []string
			Verdict verdict
		}
		if err := json.Unmarshal([]byte(line), &pinned); err != nil {
			t.Fatal(err)
		}
		for _, order := range orders(pinned.Answers) {
			var findings []finding
			for _, word := range order {
				findings = append(findings, meanings[word])
			}
			if v, _ := judge(findings); v != pinned.Verdict {
				t.Errorf("%v: %s, expected %s", order, v, pinned.Verdict)
			}
		}
	}
}

// surveyed returns a client whose servers name these clusters, or never answer for "silent". It
// counts the requests that are not surveys.
func surveyed(t *testing.T, clusters ...string) (*Client, *atomic.Int32) {
	var settings Settings
	requests := new(atomic.Int32)
	for _, cluster := range clusters {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/healthz" {
				requests.Add(1)
			} else if cluster == "silent" {
				<-r.Context().Done()
			}
			w.Header().Set(clusterHeader, cluster)
		}))
		t.Cleanup(node.Close)
		server, err := ParseServer(node.URL, false)
		if err != nil {
			t.Fatal(err)
		}
		settings.Servers = append(settings.Servers, server)
	}
	return New(settings), requests
}

func TestAChangeFailsWithTheFindingsAndSendsNothing(t *testing.T) {
	client, requests := surveyed(t, "a", "", "b")
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
	defer cancel()
	failure := client.Change(ctx, "/tickets", Request{Method: http.MethodPatch, Timeout: time.Minute}, nil)
	s := client.servers
	expected := fmt.Sprintf("cannot choose a cluster: %s names cluster a; %s names no cluster; %s names "+
		"cluster b. At least half of the addresses must name one cluster, and none another: correct the "+
		"addresses, or set BATON_CLUSTER", s[0], s[1], s[2])
	if failure == nil || failure.Message() != expected || requests.Load() != 0 {
		t.Error(failure, requests.Load())
	}
}

func TestASurveyEndsWithItsCall(t *testing.T) {
	client, _ := surveyed(t, "a", "silent")
	// Without the deadline, the survey would succeed after the grace period.
	ctx, cancel := context.WithTimeout(context.Background(), 0)
	defer cancel()
	if err := client.chooseCluster(ctx); !errors.Is(err, context.DeadlineExceeded) || !client.NeedsSurvey() {
		t.Error(err)
	}
}

func TestTheFirstChoiceStands(t *testing.T) {
	client, _ := surveyed(t, "a", "b")
	client.adopt("a")
	client.adopt("b")
	if client.current() != "a" {
		t.Error(client.current())
	}
}
