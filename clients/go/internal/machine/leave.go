package machine

import "time"

// failuresBeforeLeave is the number of failures in a row after which a member leaves without
// having announced it.
const failuresBeforeLeave = 3

// Leave starts to leave. The lease is renewed until the program has stopped all partitions.
func (m *Machine) Leave() {
	m.phase = leaving
	m.waitsUntil = Never
	m.upcoming.discard()
	clear(m.assignment)
	clear(m.givenUp)
	m.revoke(m.owned.search(isActive))
}

// LeaveWithin is like Leave, and tells the coordinator how long the process can still work. The
// member then gets nothing more, and each partition is free as soon as its use has ended.
func (m *Machine) LeaveWithin(limit, now time.Duration) {
	m.Leave()
	m.worksUntil = now + limit
	if m.canState {
		m.reportNews(now)
	}
}

// HandOver is like LeaveWithin, but keeps each partition until its next owner is prepared. It stops
// waiting at limit minus finish.
func (m *Machine) HandOver(limit, finish, now time.Duration) {
	m.waitsUntil, m.handsOverUntil = now+max(limit-finish, 0), now+limit
	m.upcoming.discard()
	if m.continueHandOver(now) {
		m.reportNews(now)
	}
}

// CanLeave reports whether the leave can be sent. One that overtakes the join would not end the
// membership.
func (m *Machine) CanLeave() bool {
	joins := m.epoch == 0 && m.inFlight != nil
	return m.phase == leaving && m.owned.isEmpty() && !joins && !m.mustSayThatItLeaves()
}

// continueHandOver leaves if there is nothing to wait for, and reports whether it still waits.
func (m *Machine) continueHandOver(now time.Duration) bool {
	if m.waitsUntil == Never {
		return false
	}
	waits := now < m.waitsUntil && m.phase == joined && m.canState && m.owned.hasActive()
	if !waits {
		m.LeaveWithin(max(m.handsOverUntil-now, 0).Truncate(time.Millisecond), now)
	}
	return waits
}

// mustSayThatItLeaves is true until the coordinator knows. Before that, the member could be given a
// partition that it never learns of.
func (m *Machine) mustSayThatItLeaves() bool {
	return m.canState && m.worksUntil != Never && !m.hasSaidThatItLeaves && m.epoch > 0 &&
		m.failures < failuresBeforeLeave
}
