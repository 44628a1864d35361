package main

import (
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strings"
)

var (
	pools = []string{"east", "west"}
	value = strings.Repeat("v", 200)
)

// A batonCaller sends what the libraries do: a request for a ticket, and then the change.
type batonCaller struct{ *httpClient }

func newBatonCaller(s setup) caller { return batonCaller{newHTTPClient(s)} }

func (c batonCaller) add(names []string) {
	type key struct {
		Key   string `json:"key"`
		Value string `json:"value,omitempty"`
		Pool  string `json:"pool,omitempty"`
	}
	keys := make([]key, len(names))
	for i, name := range names {
		keys[i].Key = name
		if c.setup.Values {
			keys[i].Value = value
		}
		if c.setup.Pools {
			keys[i].Pool = pools[rand.N(len(pools))]
		}
	}
	c.change("/keys?restore=true", map[string][]key{"add": keys}, len(names))
}

func (c batonCaller) remove(names []string) {
	c.change("/keys", map[string][]string{"remove": names}, len(names))
}

func (c batonCaller) change(path string, body any, count int) {
	request := struct {
		ValidForMs int    `json:"valid_for_ms"`
		Replaces   string `json:"replaces,omitempty"`
	}{ValidForMs: (5_000 + count/4) * 9 / 10}
	var response struct{ Ticket string }
	for !c.call("POST", "/tickets", "", request, &response) || !c.call("PATCH", path, response.Ticket, body, nil) {
		request.Replaces = response.Ticket
	}
}

type heartbeat struct {
	MemberEpoch        int    `json:"member_epoch"`
	Incarnation        string `json:"incarnation"`
	AssignmentRevision int64  `json:"assignment_revision"`
	WaitMs             int    `json:"wait_ms"`
	// Owned is nil or empty, because a bare member stops a key at once.
	Owned       []struct{} `json:"owned,omitzero"`
	Keys        bool       `json:"keys,omitempty"`
	ObeysTaken  bool       `json:"obeys_taken,omitempty"`
	Differences bool       `json:"differences,omitempty"`
}

type grant struct {
	Partition int    `json:"partition"`
	Token     int64  `json:"token"`
	Key       string `json:"key"`
}

type topic[T any] struct {
	Partitions []T `json:"partitions"`
}

type heartbeatResponse struct {
	MemberEpoch        int            `json:"member_epoch"`
	AssignmentRevision int64          `json:"assignment_revision"`
	Assignment         []topic[grant] `json:"assignment"`
	Granted            []topic[grant] `json:"granted"`
	AssignmentCount    int            `json:"assignment_count"`
	PendingRevocation  []topic[int]   `json:"pending_revocation"`
	Taken              []topic[int]   `json:"taken"`
	Accepts            []string       `json:"accepts"`
}

// runBareMember follows the protocol, and does no work. It ends the process if it is fenced.
func runBareMember(s setup, number int, l *ledger) {
	client, path := newHTTPClient(s), fmt.Sprintf("/members/m%d/heartbeat", number)
	incarnation := fmt.Sprintf("%016x%016x", rand.Uint64(), rand.Uint64())
	request := heartbeat{Incarnation: incarnation, Keys: true, Owned: []struct{}{}}
	for held := (holdings{l, map[int]grant{}}); ; {
		var r heartbeatResponse
		if !client.call("POST", path, "", request, &r) {
			continue
		}
		if r.AssignmentRevision > request.AssignmentRevision {
			held.apply(&r)
		}
		request = heartbeat{
			MemberEpoch:        r.MemberEpoch,
			Incarnation:        incarnation,
			AssignmentRevision: r.AssignmentRevision,
			// The libraries shorten each poll by up to a tenth.
			WaitMs:      2_000 - rand.N(200),
			ObeysTaken:  slices.Contains(r.Accepts, "obeys_taken"),
			Differences: slices.Contains(r.Accepts, "differences"),
		}
		if len(r.PendingRevocation)+len(r.Taken) > 0 {
			request.WaitMs, request.Owned = 0, []struct{}{}
		}
	}
}

// holdings are the keys of one bare member, by number.
type holdings struct {
	ledger *ledger
	grants map[int]grant
}

func (h *holdings) apply(r *heartbeatResponse) {
	if r.Assignment != nil {
		h.replace(r.Assignment)
		return
	}
	for _, t := range slices.Concat(r.PendingRevocation, r.Taken) {
		for _, partition := range t.Partitions {
			h.release(partition)
		}
	}
	h.take(r.Granted)
	if len(h.grants) != r.AssignmentCount {
		log.Fatalf("a member has %d keys, but assignment_count is %d", len(h.grants), r.AssignmentCount)
	}
}

func (h *holdings) replace(assignment []topic[grant]) {
	listed := map[int]bool{}
	for _, t := range assignment {
		for _, g := range t.Partitions {
			listed[g.Partition] = true
		}
	}
	for partition := range h.grants {
		if !listed[partition] {
			h.release(partition)
		}
	}
	h.take(assignment)
}

func (h *holdings) take(topics []topic[grant]) {
	for _, t := range topics {
		for _, g := range t.Partitions {
			if h.grants[g.Partition] != g {
				h.release(g.Partition)
				h.grants[g.Partition] = g
				h.ledger.noteGrant(g.Key)
			}
		}
	}
}

func (h *holdings) release(partition int) {
	if g, isHeld := h.grants[partition]; isHeld {
		delete(h.grants, partition)
		h.ledger.noteRelease(g.Key)
	}
}
