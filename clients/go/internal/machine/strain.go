package machine

import "time"

const (
	// hedgedMaxMs is how long hedged heartbeats may fail. It is longer than an election.
	hedgedMaxMs = 1_000
	// doublingsMax is how often the timeouts and pauses of a member without a lease double.
	doublingsMax = 2
)

// A strain tells an overloaded cluster from a failed node, so that retries do not add to an overload.
type strain struct {
	// joins counts those in a row that have timed out, or that an overloaded node has refused.
	joins int
	// hedgedMs is the time spent on hedged heartbeats since the last accepted one.
	hedgedMs int64
}

func (s strain) mayHedge() bool { return s.hedgedMs < hedgedMaxMs }

// factor multiplies timeouts and pauses. It is 1 while the member has a lease.
func (s strain) factor() int64 { return 1 << min(max(s.joins-1, 0), doublingsMax) }

func (m *Machine) recordStrain(t *ticket, outcome Outcome, now time.Duration) {
	tookMs := (now - t.sentAt).Milliseconds()
	if t.hedged {
		m.strain.hedgedMs += tookMs
	}
	switch {
	case outcome.Response != nil:
		m.strain = strain{}
	case m.deadline != Never:
	case outcome.Problem != nil && outcome.Problem.Limit != "load":
		m.strain.joins = 0
	case outcome.Problem != nil || tookMs >= m.usualTimeoutMs()/2:
		// A closed port says nothing about load.
		m.strain.joins++
	}
}
