package machine

import (
	"maps"
	"time"

	"baton/internal/compact"
)

// reportsMax limits the reports in one heartbeat. The server refuses more than 1,000, or a body
// above 1 MiB.
const reportsMax = 400

// upcoming has the partitions that the member prepares while others own them, and what it has to
// report about them.
type upcoming struct {
	entries map[Partition]*entry
	// reports has what the coordinator has not accepted yet.
	reports compact.Map[Partition, *report]
	emit    func(Effect)
}

type entry struct {
	Preparation
	topicID string
	// hasStarted: an effect has named it. That waits while the member still has the partition.
	hasStarted bool
}

// isFor is needed because a topic can be created again, and a key's number can get another name
// or value.
func (e *entry) isFor(topicID, key, value string) bool {
	return e != nil && e.topicID == topicID && e.Key == key && e.Value == value
}

// Prepared reports that a preparation has succeeded, or why it has failed. It can still succeed
// after a failure. Nothing happens if the preparation was used or discarded.
func (m *Machine) Prepared(p Partition, id int64, failure *string, now time.Duration) {
	if e := m.upcoming.entries[p]; e == nil || !e.hasStarted || e.ID != id {
		return
	}
	if failure != nil {
		short := shorten(*failure)
		failure = &short
	}
	m.upcoming.reports.Set(p, &report{Partition: p, ID: id, Error: failure})
	m.reportNews(now)
}

func (u *upcoming) sendReports(ticket int) []report {
	all := sorted(u.reports.All(), nil)
	var sent []report
	for _, p := range all[:min(len(all), reportsMax)] {
		u.reports.Get(p).sentIn = ticket
		sent = append(sent, *u.reports.Get(p))
	}
	return sent
}

// noteAccepted forgets the reports of this heartbeat, and returns whether others are left.
func (u *upcoming) noteAccepted(ticket int) bool {
	u.reports.DeleteFunc(func(_ Partition, r *report) bool { return r.sentIn == ticket })
	return u.reports.Len() > 0
}

// take follows the preparations that come with a newer assignment, before its grants are applied.
func (u *upcoming) take(granted, listed []listedTopic) {
	old := u.takeStarted()
	used, urgent := map[Partition]*entry{}, map[Partition]*entry{}
	for _, t := range granted {
		for _, x := range t.Partitions {
			if p := (Partition{t.Topic, x.Number}); old[p].isFor(t.TopicID, x.Key, x.Value) {
				used[p] = old[p]
				delete(old, p)
			}
		}
	}
	for _, t := range listed {
		for _, x := range t.Partitions {
			p := Partition{t.Topic, x.Number}
			former := old[p]
			isKept := former.isFor(t.TopicID, x.Key, x.Value) && former.ID == x.ID
			u.entries[p] = &entry{Preparation{p, x.ID, x.Key, x.Value, x.Standby, x.From}, t.TopicID, isKept}
			if isKept {
				delete(old, p)
			}
			if isKept && former.Standby && !x.Standby {
				urgent[p] = u.entries[p]
			}
		}
	}
	u.reports.DeleteFunc(func(p Partition, _ *report) bool {
		return u.entries[p] == nil || !u.entries[p].hasStarted
	})
	u.announce(Discard, old)
	u.announce(Use, used)
	u.announce(Prepare, urgent)
}

// start begins the preparations of these partitions, if they have any.
func (u *upcoming) start(partitions []Partition) {
	started := map[Partition]*entry{}
	for _, p := range partitions {
		if e := u.entries[p]; e != nil && !e.hasStarted {
			e.hasStarted = true
			started[p] = e
		}
	}
	u.announce(Prepare, started)
}

// discard ends all preparations. A join does the same at the coordinator.
func (u *upcoming) discard() {
	u.reports.Clear()
	u.announce(Discard, u.takeStarted())
}

// takeStarted removes all entries, and returns those that have started.
func (u *upcoming) takeStarted() map[Partition]*entry {
	entries := u.entries
	u.entries = map[Partition]*entry{}
	maps.DeleteFunc(entries, func(_ Partition, e *entry) bool { return !e.hasStarted })
	return entries
}

func (u *upcoming) announce(kind Kind, entries map[Partition]*entry) {
	var all []Preparation
	for _, p := range sorted(maps.All(entries), nil) {
		all = append(all, entries[p].Preparation)
	}
	if len(all) > 0 {
		u.emit(Effect{Kind: kind, Preparations: all})
	}
}
