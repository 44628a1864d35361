package machine

import (
	"maps"
	"slices"
	"time"
)

// Finished tells the machine that the program has stopped these partitions after a [Revoke] or,
// with wereLost, after a [Lose].
func (m *Machine) Finished(grants []Grant, wereLost bool, now time.Duration) {
	m.Tick(now)
	expected := revoking
	if wereLost {
		expected = lost
	}
	var stopped []Grant
	for _, g := range grants {
		if m.owned.isIn(g, expected) {
			m.owned.remove(g.Partition)
			m.unsettled = append(m.unsettled, g.Partition)
			stopped = append(stopped, g)
		}
	}
	if !wereLost && len(stopped) > 0 {
		m.emit(Effect{Kind: Stop, Grants: stopped})
	}
	m.confirmStopped(len(stopped) > 0, now)
	if m.phase == losing && m.owned.isEmpty() {
		m.scheduleJoin(now)
	} else if m.phase == joined {
		m.applyAssignmentStep(now)
	}
}

// GiveUp asks the coordinator to give a partition to another member. Unless its work has ended, it
// is revoked like others. The result is false, and nothing changes, if the coordinator does not
// support this or the member does not use the partition.
func (m *Machine) GiveUp(g Grant, reason string, hasEnded bool, now time.Duration) bool {
	if !m.canState || m.phase != joined || !m.owned.isIn(g, active) {
		return false
	}
	m.givenUp[g.Partition] = giveUp{g.Partition, shorten(reason), g.Token}
	if hasEnded {
		m.owned.remove(g.Partition)
		m.emit(Effect{Kind: Stop, Grants: []Grant{g}})
	} else {
		m.revoke([]Partition{g.Partition})
	}
	m.reportNews(now)
	return true
}

// confirmStopped confirms each partition when its own use has ended, if the coordinator accepts it.
func (m *Machine) confirmStopped(hasStopped bool, now time.Duration) {
	if hasStopped && m.canState && (m.phase == joined || m.phase == leaving) && m.epoch > 0 {
		m.reportNews(now)
	}
}

// capTaken ends the use of taken partitions at the deadline before this renewal.
func (m *Machine) capTaken(r *Response, now time.Duration) {
	at := m.deadline
	if at == Never {
		at = now
	}
	for _, p := range flatten(r.Taken) {
		if m.owned.setCap(p, at) {
			m.emit(Effect{Kind: Cap, Grants: []Grant{m.owned.all[p].Grant}, At: at})
		}
	}
}

// addsUp reports whether a difference leads to an assignment of the size that the coordinator states.
func (m *Machine) addsUp(r *Response) bool {
	count := len(m.assignment)
	for p := range r.named() {
		if m.isAssigned(p) {
			count--
		}
	}
	for range r.grants() {
		count++
	}
	return r.Granted != nil && r.AssignmentCount != nil && *r.AssignmentCount == count
}

// loseUnlisted loses what is neither in a newer assignment nor revoked, even while the member leaves.
func (m *Machine) loseUnlisted(r *Response, now time.Duration) {
	named := r.named()
	isUnlisted := func(h *holding) bool { return isInUse(h) && !named[h.Partition] }
	if r.Assignment != nil {
		m.lose(m.owned.search(isUnlisted), "taken", now)
		return
	}
	// A difference does not repeat the partitions that stay.
	unlisted := sorted(m.owned.stopping.All(), isUnlisted)
	m.lose(slices.DeleteFunc(unlisted, m.isAssigned), "taken", now)
}

// takeAssignment stores a newer assignment.
func (m *Machine) takeAssignment(r *Response) {
	m.seen = r.AssignmentRevision
	m.values.complete(r)
	if m.waitsUntil == Never {
		m.upcoming.take(r.grantedTopics(), r.Upcoming)
	} else {
		m.upcoming.take(r.grantedTopics(), nil)
	}
	for p, e := range m.upcoming.entries {
		if !e.hasStarted {
			m.unsettled = append(m.unsettled, p)
		}
	}
	if r.Assignment != nil {
		m.doubtsAssignment = false
		m.unsettled = slices.AppendSeq(m.unsettled, maps.Keys(m.assignment))
		clear(m.assignment)
	}
	for _, p := range r.withdrawn() {
		delete(m.assignment, p)
		m.unsettled = append(m.unsettled, p)
	}
	for g := range r.grants() {
		m.assignment[g.Partition] = g
		m.unsettled = append(m.unsettled, g.Partition)
	}
	maps.DeleteFunc(m.givenUp, func(p Partition, g giveUp) bool {
		current, isAssigned := m.assignment[p]
		return !isAssigned || current.Token != g.token
	})
}

// applyAssignmentStep revokes what is not in the newest assignment, and grants what is new in it.
func (m *Machine) applyAssignmentStep(now time.Duration) {
	slices.SortFunc(m.unsettled, Partition.Compare)
	unsettled := slices.Compact(m.unsettled)
	m.unsettled = nil
	var unwanted []Partition
	var added []Grant
	for _, p := range unsettled {
		wanted, isAssigned := m.assignment[p]
		switch h := m.owned.all[p]; {
		case h != nil && isActive(h) && (!isAssigned || wanted.Token != h.Token):
			unwanted = append(unwanted, p)
		case h == nil && isAssigned && !m.hasGivenUp(wanted):
			m.owned.add(wanted)
			added = append(added, wanted)
		}
	}
	m.revoke(unwanted)
	if len(added) > 0 {
		m.emit(Effect{Kind: Granted, Grants: added})
	}
	m.upcoming.start(slices.DeleteFunc(unsettled, func(p Partition) bool {
		return m.isAssigned(p) || m.owned.has(p)
	}))
	// An assignment is applied when all revocations and losses are complete, or at once if the
	// coordinator learns of each of them alone.
	if isSettled := m.isSettled(); m.applied != m.seen && (isSettled || m.canState) {
		m.applied = m.seen
		// A revocation is confirmed at once. Otherwise the next long poll names the revision.
		if isSettled && (m.isRevoking || m.inFlight != nil) {
			m.reportNews(now)
		} else {
			m.due = now
		}
	}
}

func (m *Machine) loseAll(reason string, at, now time.Duration, rejoinAfterMs int64) {
	m.inFlight, m.epoch, m.deadline, m.unconfirmed = nil, 0, Never, false
	clear(m.assignment)
	clear(m.givenUp)
	m.upcoming.discard()
	m.rejoinAfterMs = rejoinAfterMs
	m.lose(m.owned.search(isInUse), reason, at)
	if m.phase != leaving {
		m.phase = losing
		if m.owned.isEmpty() {
			m.scheduleJoin(now)
		}
	}
}

func (m *Machine) isAssigned(p Partition) bool {
	_, found := m.assignment[p]
	return found
}

func (m *Machine) hasGivenUp(g Grant) bool {
	former, found := m.givenUp[g.Partition]
	return found && former.token == g.Token
}

// isSettled reports, after a step, whether the member owns only what the newest assignment has.
func (m *Machine) isSettled() bool { return m.Stopping() == 0 }

// revoke asks the program to stop these active partitions.
func (m *Machine) revoke(partitions []Partition) {
	if len(partitions) > 0 {
		m.emit(Effect{Kind: Revoke, Grants: m.owned.stop(revoking, partitions)})
	}
}

// lose ends the use of these owned partitions.
func (m *Machine) lose(partitions []Partition, reason string, at time.Duration) {
	if len(partitions) > 0 {
		m.emit(Effect{Kind: Lose, Grants: m.owned.stop(lost, partitions), Reason: reason, At: at})
	}
}
