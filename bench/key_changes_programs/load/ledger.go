package main

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

type totals struct{ changes, granted int }

// A ledger knows which keys exist, and which of them the members hold. It is safe for concurrent use.
type ledger struct {
	mu      sync.Mutex
	changed sync.Cond
	// hasMembers is false if this process sees no grants. A key then arrives when it is added.
	hasMembers bool
	// keys are roughly in the order of their creation.
	keys    []string
	created int
	// awaited has the keys that no member has had yet, and held counts the holders of each key.
	awaited     map[string]bool
	held        map[string]int
	lastArrival time.Time
	sums        totals
}

func newLedger(hasMembers bool) *ledger {
	l := &ledger{hasMembers: hasMembers, awaited: map[string]bool{}, held: map[string]int{}}
	l.changed.L = &l.mu
	return l
}

func (l *ledger) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return fmt.Sprintf("%d keys, %d held, %d never granted", len(l.keys), len(l.held), len(l.awaited))
}

func (l *ledger) totals() totals {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sums
}

// create returns the names of new keys. They are scattered over the order of names, as ids are.
func (l *ledger) create(count int) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	names := make([]string, count)
	for i := range names {
		l.created++
		names[i] = fmt.Sprintf("doc-%04x-%07d", rand.N(1<<16), l.created)
		if l.hasMembers {
			l.awaited[names[i]] = true
		} else {
			l.sums.granted++
		}
	}
	return names
}

// noteAdded lets retire choose these keys. Before that, a removal could overtake their addition.
func (l *ledger) noteAdded(names []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.keys = append(l.keys, names...)
	l.sums.changes += len(names)
}

// retire chooses random keys to remove, from the older half.
func (l *ledger) retire(count int) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	names := make([]string, count)
	for i := range names {
		chosen := rand.N((len(l.keys) + 1) / 2)
		names[i], l.keys[chosen] = l.keys[chosen], l.keys[0]
		l.keys = l.keys[1:]
		delete(l.awaited, names[i])
	}
	l.sums.changes += count
	return names
}

func (l *ledger) noteGrant(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.held[name]++
	if l.awaited[name] {
		delete(l.awaited, name)
		l.sums.granted++
		l.lastArrival = time.Now()
	}
	l.changed.Broadcast()
}

func (l *ledger) noteRelease(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held[name]--; l.held[name] == 0 {
		delete(l.held, name)
	}
	l.changed.Broadcast()
}

func (l *ledger) waitUntil(condition func() bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for l.hasMembers && !condition() {
		l.changed.Wait()
	}
}

// waitForArrivals returns when the last new key has arrived.
func (l *ledger) waitForArrivals() (at time.Time) {
	l.waitUntil(func() bool {
		at = l.lastArrival
		return len(l.awaited) == 0
	})
	return at
}

func (l *ledger) waitForRelease(name string) {
	l.waitUntil(func() bool { return l.held[name] == 0 })
}

func (l *ledger) waitUntilSettled() {
	l.waitUntil(func() bool { return len(l.awaited) == 0 && len(l.held) == len(l.keys) })
}
