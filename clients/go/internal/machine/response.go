package machine

import (
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	replacedRetryMs = 1_000
	refusedRetryMs  = 5_000
)

// statements are the fields in which a member speaks about single partitions.
var statements = []string{"obeys_taken", "leaving_ms", "give_up"}

// HandleOutcome takes the result of a heartbeat. It is ignored unless that one is in flight.
func (m *Machine) HandleOutcome(number int, outcome Outcome, now time.Duration) {
	m.Tick(now)
	t := m.inFlight
	if t == nil || t.number != number {
		return
	}
	m.inFlight = nil
	if t.waitMs > 0 {
		m.scorePoll(outcome)
	}
	m.recordStrain(t, outcome, now)
	switch {
	case outcome.Response != nil:
		m.accepted(t, outcome.Response, now)
	case outcome.Problem != nil:
		m.refused(t, outcome.Problem, now)
	default:
		m.scheduleRetry(now, 0)
	}
}

func (m *Machine) scorePoll(outcome Outcome) {
	switch {
	case outcome.Response != nil:
		m.failedPolls = 0
	case outcome.Problem != nil:
		m.failedPolls++
	default:
		m.failedPolls += failedPollsMax
	}
}

func (m *Machine) accepted(t *ticket, r *Response, now time.Duration) {
	// The lease counts from the time at which the heartbeat was sent, and so do jumps.
	deadline := t.sentAt - (m.jumps - t.jumps) + millis(r.LeaseMs)
	isNewer := r.AssignmentRevision > m.seen
	if now >= deadline {
		m.scheduleRetry(now, 0)
		return
	}
	if isNewer && r.Assignment == nil && !(t.differences && m.addsUp(r)) {
		m.doubtsAssignment = true
		m.scheduleRetry(now, 0)
		return
	}
	m.failures = 0
	m.intervalMs, m.leaseMs = max(r.HeartbeatIntervalMs, 1), r.LeaseMs
	if m.phase == joining {
		m.phase = joined
		// The statement was about the processes before this join.
		m.config.Join.PredecessorDead = false
		m.emit(Effect{Kind: Joined})
	}
	if m.phase == leaving && m.epoch == 0 {
		// The member starts nothing of what its join has brought.
		m.seen = max(m.seen, r.AssignmentRevision)
	}
	epochChanged := r.MemberEpoch > m.epoch
	m.epoch = max(m.epoch, r.MemberEpoch)
	if t.news == m.news {
		m.unconfirmed = false
	}
	m.isRevoking = len(r.PendingRevocation)+len(r.Taken) > 0
	hasStopped := m.noteAcceptedFields(t, r)
	// The caps of taken partitions come before the lease, because the renewal excludes them.
	m.capTaken(r, now)
	// The new lease can be shorter. An earlier membership under the same id does not lengthen it.
	if deadline != m.deadline {
		m.deadline = deadline
		m.emit(Effect{Kind: Lease, At: deadline})
	}
	m.scheduleHeartbeat(t, now)
	if isNewer {
		m.loseUnlisted(r, now)
	}
	if m.phase == joined {
		if isNewer {
			m.takeAssignment(r)
		}
		m.applyAssignmentStep(now)
	}
	m.confirmStopped(hasStopped, now)
	if m.upcoming.noteAccepted(t.number) {
		m.reportNews(now)
	}
	if m.unconfirmed || m.shouldLongPoll(t, epochChanged, now) {
		m.due = now
	}
}

// noteAcceptedFields reports whether the coordinator waits for a partition that the member no
// longer uses.
func (m *Machine) noteAcceptedFields(t *ticket, r *Response) bool {
	if slices.ContainsFunc(statements, func(f string) bool { return !slices.Contains(r.Accepts, f) }) {
		m.stopStatements()
		return false
	}
	m.canState, m.acceptsDifferences = true, slices.Contains(r.Accepts, "differences")
	if m.phase == leaving {
		// The member starts nothing any more, so it has applied every assignment.
		m.seen = max(m.seen, r.AssignmentRevision)
		m.applied = m.seen
		m.hasSaidThatItLeaves = m.hasSaidThatItLeaves || t.leaves
	}
	return slices.ContainsFunc(r.withdrawn(), func(p Partition) bool { return !m.owned.has(p) })
}

// stopStatements is for a coordinator that does not accept them. What was given up is granted again.
func (m *Machine) stopStatements() {
	m.canState = false
	m.unsettled = slices.AppendSeq(m.unsettled, maps.Keys(m.givenUp))
	clear(m.givenUp)
}

func (m *Machine) refused(t *ticket, p *Problem, now time.Duration) {
	switch {
	case p.Code == "INVALID_FIELD" && t.states:
		// The node does not know a statement. The protocol says to retry without them.
		m.stopStatements()
		m.scheduleRetry(now, 0)
	case p.Code == "FENCED_MEMBER_EPOCH":
		m.rejoin("fenced", now)
	case p.Code == "FENCED_REMOVED":
		m.rejoin("removed", now)
	case p.Code == "UNKNOWN_MEMBER" || p.Code == "UNKNOWN_GROUP":
		m.rejoin("unknownmember", now)
	case p.Code == "FENCED_INCARNATION":
		m.loseAll("replaced", now, now, replacedRetryMs)
		m.ResetIncarnation(false)
	case p.Code == "MEMBER_ID_IN_USE" && m.epoch == 0:
		// The other process may exit before its session expires.
		m.scheduleRetry(now, min(p.RetryAfterMs, retryMaxMs))
	case p.Code == "MEMBER_ID_IN_USE":
		// This member used the id, so another process has replaced it.
		m.loseAll("replaced", now, now, replacedRetryMs)
	case p.Retriable:
		m.scheduleRetry(now, p.RetryAfterMs)
	default:
		m.emit(Effect{Kind: Refused, Reason: p.Code})
		m.loseAll("refused", now, now, refusedRetryMs)
		// The coordinator may have rejected the revision that the member claims to have seen. A
		// new incarnation claims none.
		if m.seen > 0 {
			m.ResetIncarnation(false)
		}
	}
}

// rejoin joins again as soon as the member has stopped. A join that is itself refused backs off,
// because it can be refused for a whole session.
func (m *Machine) rejoin(reason string, now time.Duration) {
	if m.epoch == 0 {
		m.scheduleRetry(now, 0)
	} else {
		m.loseAll(reason, now, now, 0)
	}
}

// ResetIncarnation makes the member a new process, which has seen no revision.
func (m *Machine) ResetIncarnation(keepsID bool) {
	m.incarnation = m.entropy()
	if m.config.RandomID && !keepsID {
		id := m.entropy().String()
		if end := strings.LastIndex(m.config.MemberID, "-"); end >= 0 {
			id = m.config.MemberID[:end+1] + id[:12]
		}
		m.config.MemberID = id
	}
	// The process that replaced this one is alive.
	m.config.Join.PredecessorDead = false
	m.seen, m.applied = 0, 0
	m.emit(Effect{Kind: Incarnation})
}
