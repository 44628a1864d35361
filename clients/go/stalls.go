package baton

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"baton/internal/compact"
	"baton/internal/hook"
	"baton/internal/machine"
)

const (
	stallEntriesMax    = 100
	stallPartitionsMax = 10_000
	errorBytesMax      = 256
	otherErrors        = "too many different errors to report; see the worker's log"
	// A handler has recovered once it has run twice as long as its failed call, within these limits.
	recoveryMin, recoveryMax = 5 * time.Second, time.Minute
	// A failure is kept for failureRetention after its grant, because the partition can return.
	failureRetention, sweepInterval = 15 * time.Minute, time.Minute
	// The end of loading causes a heartbeat. The delay batches partitions, and keeps the long poll
	// open while the handler starts, so that quick takeover notices a crash.
	hurryDelay, hurryInterval = 50 * time.Millisecond, 250 * time.Millisecond
)

type stall struct {
	grant machine.Grant
	// failure is empty while the partition is loading.
	failure             string
	recovery, expiresAt time.Duration
}

type stallKind struct {
	Topic string `json:"topic"`
	Error string `json:"error,omitempty"`
}

type stallEntry struct {
	stallKind
	Partitions []int `json:"partitions"`
}

// stalls tracks the granted partitions that are loading or failing. It belongs to the loop.
type stalls struct {
	isAccepted      bool
	current, former compact.Map[hook.Place, *stall]
	// due is when an extra heartbeat is due.
	due, nextHurry, nextSweep time.Duration
}

func newStalls() *stalls {
	return &stalls{due: machine.Never}
}

func idOfGrant(g machine.Grant) hook.Place {
	return idOf(hook.Place{Topic: g.Partition.Topic, Partition: g.Partition.Number, Key: g.Key})
}

// noteGrant reports whether the partition is stalled from the start.
func (s *stalls) noteGrant(g machine.Grant, isCold bool) bool {
	id := idOfGrant(g)
	old := cmp.Or(s.current.Get(id), s.former.Get(id), &stall{})
	s.current.Delete(id)
	s.former.Delete(id)
	if isCold || old.failure != "" {
		s.current.Set(id, &stall{g, old.failure, old.recovery, machine.Never})
	}
	return s.current.Has(id)
}

func (s *stalls) noteStart(g machine.Grant, now time.Duration) {
	if x := s.current.Get(idOfGrant(g)); x != nil && x.grant == g {
		x.expiresAt = now + x.recovery
		if x.failure == "" && s.isAccepted {
			s.due = min(s.due, max(now+hurryDelay, s.nextHurry))
		}
	}
}

func (s *stalls) noteSuccess(g machine.Grant) {
	if x := s.current.Get(idOfGrant(g)); x != nil && x.grant == g {
		x.expiresAt = 0
	}
}

func (s *stalls) noteFailure(g machine.Grant, text string, ran time.Duration) {
	x := s.current.Get(idOfGrant(g))
	if x != nil && x.grant != g {
		return
	}
	// Baton must learn of a new failure before it moves more partitions.
	if (x == nil || x.failure == "") && s.isAccepted {
		s.due = s.nextHurry
	}
	recovery := recoveryMin
	if ran < recoveryMax {
		recovery = min(max(2*ran, recoveryMin), recoveryMax)
	}
	text = strings.Clone(strings.ToValidUTF8(text[:min(len(text), errorBytesMax)], ""))
	s.current.Set(idOfGrant(g), &stall{g, cmp.Or(text, "an error without a message"), recovery, machine.Never})
}

// takeDue reports whether to send an extra heartbeat now.
func (s *stalls) takeDue(now time.Duration) bool {
	if now < s.due {
		return false
	}
	s.due = machine.Never
	s.nextHurry = now + hurryInterval + time.Duration(s.current.Len())*reportDelayPerPartition
	return true
}

// report returns the entries for a heartbeat that is sent now.
func (s *stalls) report(hasGrant func(machine.Grant) bool, now time.Duration) []stallEntry {
	s.due = machine.Never
	if now >= s.nextSweep {
		s.nextSweep = now + sweepInterval
		s.former.DeleteFunc(func(_ hook.Place, x *stall) bool { return now >= x.expiresAt })
	}
	var all []*stall
	for id, x := range s.current.All() {
		if now < x.expiresAt && hasGrant(x.grant) {
			all = append(all, x)
			continue
		}
		s.current.Delete(id)
		if now < x.expiresAt && x.failure != "" {
			x.expiresAt = now + failureRetention
			s.former.Set(id, x)
		}
	}
	if !s.isAccepted || len(all) == 0 {
		return nil
	}
	// Failing partitions come first. With a fixed order, each heartbeat omits the same partitions.
	slices.SortFunc(all, func(a, b *stall) int {
		return cmp.Or(cmp.Compare(b.fallback().Error, a.fallback().Error), a.grant.Partition.Compare(b.grant.Partition))
	})
	return groupStalls(all[:min(len(all), stallPartitionsMax)])
}

func (x *stall) kind() stallKind { return stallKind{x.grant.Partition.Topic, x.failure} }

// fallback is the entry that lists the partition if there is no room for its error.
func (x *stall) fallback() stallKind {
	if x.failure == "" {
		return x.kind()
	}
	return stallKind{x.grant.Partition.Topic, otherErrors}
}

func groupStalls(all []*stall) (entries []stallEntry) {
	kinds, fallbacks := map[stallKind]bool{}, map[stallKind]bool{}
	for _, x := range all {
		kinds[x.kind()], fallbacks[x.fallback()] = true, true
	}
	room, indexes := stallEntriesMax, map[stallKind]int{}
	if len(kinds) > room {
		room -= len(fallbacks)
	}
	for _, x := range all {
		kind := x.kind()
		if _, found := indexes[kind]; !found && len(entries) >= room {
			kind = x.fallback()
		}
		if _, found := indexes[kind]; !found {
			indexes[kind] = len(entries)
			entries = append(entries, stallEntry{stallKind: kind})
		}
		entry := &entries[indexes[kind]]
		entry.Partitions = append(entry.Partitions, x.grant.Partition.Number)
	}
	return entries[:min(len(entries), stallEntriesMax)]
}
