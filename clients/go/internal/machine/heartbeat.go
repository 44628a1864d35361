package machine

import (
	"maps"
	"time"
)

const (
	retryMinMs     = 50
	retryMaxMs     = 1_000
	hurriedRetryMs = 200
	// retryAfterMaxMs is the longest pause that the coordinator can ask of a member without a lease.
	retryAfterMaxMs = 15_000
	// A long poll takes at most a fifth of the lease, and a request an eighth. So several failed
	// nodes in a row and the election of a leader fit into one lease.
	longPollFraction = 5
	timeoutFraction  = 8
	// failedPollsMax is the score at which a long poll follows only after the interval.
	failedPollsMax = 2
	longPollMinMs  = 50
)

// A Heartbeat is a request to send.
type Heartbeat struct {
	Ticket    int    `json:"ticket"`
	MemberID  string `json:"member_id"`
	TimeoutMs int64  `json:"timeout_ms"`
	// Hedged asks for copies to further nodes if the first one does not answer soon.
	Hedged bool    `json:"hedged"`
	Body   Request `json:"body"`
}

// A ticket is what the machine remembers of the heartbeat in flight.
type ticket struct {
	number int
	sentAt time.Duration
	// jumps is the sum that was accounted for when it was sent.
	jumps  time.Duration
	waitMs int64
	news   int
	hedged bool
	// states: it has statements. leaves: it says that the member leaves.
	states, leaves bool
	// differences: its response may list only the new grants.
	differences bool
}

// NextHeartbeat returns a heartbeat if one is due. A confirmation replaces a long poll in flight.
func (m *Machine) NextHeartbeat(now time.Duration) *Heartbeat {
	m.Tick(now)
	former := m.inFlight
	mustWait := former != nil && (former.waitMs == 0 || !m.unconfirmed || former.news == m.news)
	if mustWait || !m.shouldHeartbeat() || now < m.due {
		return nil
	}
	// Up to a tenth shorter, so that members that started together do not stay in step.
	longest := m.longPollMs()
	m.lastTicket++
	t := &ticket{
		number: m.lastTicket,
		sentAt: now,
		jumps:  m.jumps,
		waitMs: max(0, longest-m.random(longest/10+1)),
		news:   m.news,
		states: m.epoch > 0 && m.canState,
	}
	t.leaves = t.states && m.phase == leaving && m.worksUntil != Never
	t.differences = t.states && m.acceptsDifferences && m.phase == joined && !m.doubtsAssignment
	m.inFlight = t
	timeout := m.usualTimeoutMs() * m.strain.factor()
	atRisk := m.deadline != Never && (m.failures > 0 || m.leaseLeftMs(now) < m.leaseMs/2)
	t.hedged = t.waitMs == 0 && atRisk && m.strain.mayHedge()
	return &Heartbeat{
		Ticket:    t.number,
		MemberID:  m.config.MemberID,
		TimeoutMs: timeout,
		Hedged:    t.hedged,
		Body:      m.request(t, timeout),
	}
}

func (m *Machine) usualTimeoutMs() int64 {
	if m.leaseMs == 0 {
		return m.config.RequestTimeoutMs
	}
	return min(m.config.RequestTimeoutMs, max(m.leaseMs/timeoutFraction, 100))
}

func (m *Machine) request(t *ticket, timeoutMs int64) Request {
	r := Request{
		MemberEpoch:        m.epoch,
		Incarnation:        m.incarnation.String(),
		AssignmentRevision: m.applied,
		WaitMs:             t.waitMs,
		TimeoutMs:          timeoutMs,
		Prepared:           m.upcoming.sendReports(t.number),
	}
	if t.waitMs == 0 || m.isRevoking || len(m.givenUp) > 0 {
		// No revocation up to this revision concerns an active partition.
		r.Owned = m.stoppingByTopic()
	}
	if m.epoch == 0 {
		join := m.config.Join
		r.Join, r.AssignmentRevision = &join, m.seen
	}
	if t.states {
		r.ObeysTaken, r.Differences, r.HandingOver = true, t.differences, m.waitsUntil != Never
		for _, p := range sorted(maps.All(m.givenUp), nil) {
			r.GiveUp = append(r.GiveUp, m.givenUp[p])
		}
	}
	if t.leaves {
		left := max(m.worksUntil-t.sentAt, 0).Milliseconds()
		r.LeavingMs = &left
	}
	return r
}

func (m *Machine) stoppingByTopic() *[]TopicPartitions {
	topics := []TopicPartitions{}
	for _, p := range sorted(m.owned.stopping.All(), nil) {
		if len(topics) == 0 || topics[len(topics)-1].Topic != p.Topic {
			topics = append(topics, TopicPartitions{Topic: p.Topic})
		}
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, p.Number)
	}
	return &topics
}

func (m *Machine) shouldHeartbeat() bool {
	// A member whose lease expires while it leaves does not join again.
	if m.phase == leaving {
		return m.epoch > 0 && (!m.owned.isEmpty() || m.mustSayThatItLeaves())
	}
	return m.phase != losing
}

func (m *Machine) leaseLeftMs(now time.Duration) int64 {
	return max(m.deadline-now, 0).Milliseconds()
}

// longPollMs is the longest wait of the next heartbeat, or 0 if it must be answered at once.
func (m *Machine) longPollMs() int64 {
	if m.epoch == 0 || m.unconfirmed || m.phase != joined || m.failures > 0 {
		return 0
	}
	return min(m.config.LongPollMs, m.leaseMs/longPollFraction)
}

// shouldLongPoll reports whether a long poll follows at once. One that returned early and without
// a change is an exception: a server without long polls would otherwise cause a busy loop.
func (m *Machine) shouldLongPoll(t *ticket, epochChanged bool, now time.Duration) bool {
	// 90 % of the wait is enough: the server has another clock.
	waited := t.waitMs >= longPollMinMs && now >= t.sentAt+millis(t.waitMs)/10*9
	return m.failedPolls < failedPollsMax && m.longPollMs() > 0 && m.applied == m.seen &&
		(m.isSettled() || m.canState) && (t.waitMs == 0 || epochChanged || waited)
}

func (m *Machine) scheduleHeartbeat(t *ticket, now time.Duration) {
	m.due = max(t.sentAt+millis(m.intervalMs-m.random(m.intervalMs/10+1)), now)
}

func (m *Machine) scheduleJoin(now time.Duration) {
	m.phase = joining
	m.applied = m.seen
	m.due = now + millis(m.rejoinAfterMs+m.random(m.rejoinAfterMs/4+20))
}

// scheduleRetry pauses longer after each failure, but shorter towards the end of the lease.
func (m *Machine) scheduleRetry(now time.Duration, askedMs int64) {
	m.failures++
	var backoffMax, askedMax int64 = retryMaxMs, retryAfterMaxMs
	if m.deadline != Never {
		backoffMax = min(retryMaxMs, max(m.leaseLeftMs(now)/timeoutFraction, retryMinMs))
		askedMax = backoffMax
	}
	half := min(retryMinMs<<min(m.failures, 6), backoffMax) * m.strain.factor() / 2
	m.due = now + millis(max(half+m.random(half+1), min(askedMs, askedMax)))
}
