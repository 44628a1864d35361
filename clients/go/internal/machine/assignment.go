package machine

import "time"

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
		if o := m.owned[g.Partition]; o != nil && o.Token == g.Token && o.use == expected {
			delete(m.owned, g.Partition)
			stopped = append(stopped, g)
		}
	}
	if !wereLost && len(stopped) > 0 {
		m.emit(Effect{Kind: Stop, Grants: stopped})
	}
	m.confirmStopped(len(stopped) > 0, now)
	if m.phase == losing && len(m.owned) == 0 {
		m.scheduleJoin(now)
	} else if m.phase == joined {
		m.applyAssignmentStep(now)
	}
}

// GiveUp asks the coordinator to give a partition to another member. Unless its work has ended, it
// is revoked like others. The result is false, and nothing changes, if the coordinator does not
// support this or the member does not use the partition.
func (m *Machine) GiveUp(g Grant, reason string, hasEnded bool, now time.Duration) bool {
	o := m.owned[g.Partition]
	if !m.canState || m.phase != joined || o == nil || o.Token != g.Token || o.use != active {
		return false
	}
	m.givenUp[g.Partition] = giveUp{g.Partition, shorten(reason), g.Token}
	if hasEnded {
		delete(m.owned, g.Partition)
		m.emit(Effect{Kind: Stop, Grants: []Grant{g}})
	} else {
		m.emit(Effect{Kind: Revoke, Grants: m.mark(revoking, g.Partition)})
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
		if o := m.owned[p]; o != nil && o.cap == Never && o.use != lost {
			o.cap = at
			m.emit(Effect{Kind: Cap, Grants: []Grant{o.Grant}, At: at})
		}
	}
}

// loseUnlisted loses what a newer assignment's response does not list, even while the member leaves.
func (m *Machine) loseUnlisted(r *Response, now time.Duration) {
	listed := map[Partition]bool{}
	for _, t := range r.Assignment {
		for _, x := range t.Partitions {
			listed[Partition{t.Topic, x.Number}] = true
		}
	}
	for _, p := range flatten(r.Taken, r.PendingRevocation) {
		listed[p] = true
	}
	m.loseWhere("taken", now, func(o *owned) bool { return o.use != lost && !listed[o.Partition] })
}

// takeAssignment stores a newer assignment.
func (m *Machine) takeAssignment(r *Response) {
	m.seen = r.AssignmentRevision
	m.values = m.values.complete(r)
	if m.waitsUntil == Never {
		m.upcoming.take(r.Assignment, r.Upcoming)
	} else {
		m.upcoming.take(r.Assignment, nil)
	}
	clear(m.assignment)
	for _, t := range r.Assignment {
		for _, x := range t.Partitions {
			p := Partition{t.Topic, x.Number}
			m.assignment[p] = Grant{p, x.Token, x.Key, x.Value}
		}
	}
	for p, g := range m.givenUp {
		if current, ok := m.assignment[p]; !ok || current.Token != g.token {
			delete(m.givenUp, p)
		}
	}
}

// applyAssignmentStep revokes what is not in the newest assignment, and grants what is new in it.
func (m *Machine) applyAssignmentStep(now time.Duration) {
	m.revokeWhere(func(o *owned) bool { return o.use == active && !m.isAssigned(o) })
	added := sorted(m.assignment, func(g Grant) bool {
		former, isGivenUp := m.givenUp[g.Partition]
		return m.owned[g.Partition] == nil && (!isGivenUp || former.token != g.Token)
	})
	for _, p := range added {
		m.owned[p] = &owned{Grant: m.assignment[p], cap: Never}
	}
	if len(added) > 0 {
		m.emit(Effect{Kind: Granted, Grants: m.mark(active, added...)})
	}
	m.upcoming.start(func(p Partition) bool {
		_, isAssigned := m.assignment[p]
		return isAssigned || m.owned[p] != nil
	})
	// An assignment is applied when all revocations and losses are complete, or at once if the
	// coordinator learns of each of them alone.
	if isSettled := m.isSettled(); m.applied != m.seen && (isSettled || m.canState) {
		m.applied = m.seen
		// A revocation is confirmed at once. Otherwise the next long poll names the revision.
		if isSettled && (m.isRevoking || m.inFlight != nil) {
			m.reportNews(now)
		} else if isSettled {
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
	m.loseWhere(reason, at, func(o *owned) bool { return o.use != lost })
	if m.phase != leaving {
		m.phase = losing
		if len(m.owned) == 0 {
			m.scheduleJoin(now)
		}
	}
}

func (m *Machine) isAssigned(o *owned) bool {
	g, ok := m.assignment[o.Partition]
	return ok && g.Token == o.Token
}

func (m *Machine) isSettled() bool {
	return !m.ownsAny(func(o *owned) bool { return o.use != active || !m.isAssigned(o) })
}

func (m *Machine) ownsAny(condition func(*owned) bool) bool {
	for _, o := range m.owned {
		if condition(o) {
			return true
		}
	}
	return false
}

func (m *Machine) revokeWhere(condition func(*owned) bool) {
	if found := sorted(m.owned, condition); len(found) > 0 {
		m.emit(Effect{Kind: Revoke, Grants: m.mark(revoking, found...)})
	}
}

func (m *Machine) loseWhere(reason string, at time.Duration, condition func(*owned) bool) {
	if found := sorted(m.owned, condition); len(found) > 0 {
		m.emit(Effect{Kind: Lose, Grants: m.mark(lost, found...), Reason: reason, At: at})
	}
}

// mark sets the use of owned partitions and returns their grants.
func (m *Machine) mark(u use, partitions ...Partition) []Grant {
	grants := make([]Grant, len(partitions))
	for i, p := range partitions {
		m.owned[p].use = u
		grants[i] = m.owned[p].Grant
	}
	return grants
}
