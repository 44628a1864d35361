// Package machine is the member's side of the group protocol as a pure state machine: it has no
// clock and does no I/O.
//
// It does the same as the state machine of the Rust library, step by step, and its test replays
// recorded steps of that one. Times are readings of clock.Now.
//
// A step visits only the partitions that a response or a callback names, so its cost does not grow
// with the assignment.
package machine

import (
	"fmt"
	"math"
	"math/bits"
	"time"
)

// Never is a time that is not reached.
const Never time.Duration = math.MaxInt64

// Config describes a member.
type Config struct {
	Join     Join
	MemberID string
	// RandomID lets a member that was replaced take a new id.
	RandomID         bool
	LongPollMs       int64
	RequestTimeoutMs int64
}

// Random is a random number of 128 bits.
type Random struct{ High, Low uint64 }

// String returns 32 hexadecimal digits, as the API writes random numbers.
func (r Random) String() string { return fmt.Sprintf("%016x%016x", r.High, r.Low) }

type phase int

const (
	joining phase = iota
	joined
	losing
	leaving
)

// A Machine is a member of a group. It is not safe for concurrent use.
type Machine struct {
	config      Config
	entropy     func() Random
	incarnation Random
	phase       phase
	// epoch is 0 while the member is not in the group.
	epoch int
	// seen is the revision of the newest assignment received, and applied that of the newest one
	// that is completely carried out.
	seen, applied int64
	assignment    map[Partition]Grant
	// doubtsAssignment: a response did not fit the assignment, so the member asks for the whole one.
	doubtsAssignment bool
	owned            holdings
	// unsettled has the partitions that the next step may have to revoke, grant or prepare. It can
	// repeat them.
	unsettled []Partition
	// givenUp has the grants that the member never starts again.
	givenUp  map[Partition]giveUp
	upcoming upcoming
	values   values
	effects  []Effect

	// jumps is the sum of the wall clock's jumps that is accounted for.
	jumps time.Duration
	// deadline is the end of the lease, or Never without one.
	deadline                           time.Duration
	intervalMs, leaseMs, rejoinAfterMs int64
	inFlight                           *ticket
	lastTicket                         int
	due                                time.Duration
	failures, failedPolls              int
	strain                             strain

	// news counts what the coordinator has to know: applied assignments and stopped partitions.
	news        int
	unconfirmed bool
	// isRevoking: the last response listed partitions whose revocation has to be confirmed.
	isRevoking bool
	// canState: the last response accepts statements about single partitions.
	canState, acceptsDifferences bool
	// worksUntil is when a member that stops exits at the latest, or Never.
	worksUntil time.Duration
	// waitsUntil is how long a member that hands over waits for its successors, or Never.
	waitsUntil, handsOverUntil time.Duration
	hasSaidThatItLeaves        bool
}

// New returns a member that is about to join.
func New(config Config, entropy func() Random) *Machine {
	m := &Machine{
		config:      config,
		entropy:     entropy,
		incarnation: entropy(),
		assignment:  map[Partition]Grant{},
		owned:       holdings{all: map[Partition]*holding{}},
		givenUp:     map[Partition]giveUp{},
		deadline:    Never,
		intervalMs:  1_000,
		worksUntil:  Never,
		waitsUntil:  Never,
	}
	m.upcoming = upcoming{emit: m.emit}
	return m
}

// Identity returns the member id and the incarnation.
func (m *Machine) Identity() (memberID, incarnation string) {
	return m.config.MemberID, m.incarnation.String()
}

// Epoch is 0 while the member is not in the group.
func (m *Machine) Epoch() int { return m.epoch }

// Seen is the revision of the newest assignment received. A leave carries it.
func (m *Machine) Seen() int64 { return m.seen }

// GivenUp is the number of partitions that each heartbeat names as given up.
func (m *Machine) GivenUp() int { return len(m.givenUp) }

// Stopping is the number of partitions that the program has yet to stop.
func (m *Machine) Stopping() int { return m.owned.stopping.Len() }

// HasGrant reports whether the grant is in the newest assignment, or is still being stopped.
func (m *Machine) HasGrant(g Grant) bool {
	h := m.owned.all[g.Partition]
	return m.assignment[g.Partition].Token == g.Token || (h != nil && h.Token == g.Token)
}

// HurryHeartbeat makes a heartbeat due now, unless the member is backing off.
func (m *Machine) HurryHeartbeat(now time.Duration) {
	if m.phase == joined && m.failures == 0 {
		m.reportNews(now)
	}
}

// IsCutOff reports whether the last heartbeat has failed.
func (m *Machine) IsCutOff() bool { return m.failures > 0 }

// HurryRetry shortens the pause after a failed heartbeat.
func (m *Machine) HurryRetry(now time.Duration) { m.due = min(m.due, now+millis(hurriedRetryMs)) }

// Expire ends the lease early. The member joins again when it has stopped all partitions.
func (m *Machine) Expire(now time.Duration) { m.loseAll("lapsed", now, now, 0) }

// Jumps is the sum of the wall clock's jumps that is accounted for. The time of an effect plus this
// sum is a time of the lease clock.
func (m *Machine) Jumps() time.Duration { return m.jumps }

// NoteJumps counts the wall clock's new forward jumps against the lease, and renews it at once. The
// effects must be carried out first, because their times go with the former sum.
func (m *Machine) NoteJumps(total, now time.Duration) {
	jump := total - m.jumps
	if jump <= 0 {
		return
	}
	m.jumps = total
	for p, at := range m.owned.caps.All() {
		m.owned.caps.Set(p, at-jump)
	}
	if m.deadline != Never {
		m.deadline -= jump
		m.reportNews(now)
	}
}

// TakeEffects returns what the driver has to carry out, in order.
func (m *Machine) TakeEffects() []Effect {
	effects := m.effects
	m.effects = nil
	return effects
}

// NextWakeup is when Tick or NextHeartbeat has something to do.
func (m *Machine) NextWakeup() time.Duration {
	next := min(m.deadline, m.waitsUntil)
	if m.inFlight == nil && m.shouldHeartbeat() {
		next = min(next, m.due)
	}
	for _, at := range m.owned.caps.All() {
		next = min(next, at)
	}
	return next
}

// Tick does what is due: the expiry of the lease, the caps, and the end of a hand-over.
func (m *Machine) Tick(now time.Duration) {
	if now >= m.deadline {
		m.loseAll("lapsed", m.deadline, now, 0)
	}
	for _, p := range sorted(m.owned.caps.All(), func(at time.Duration) bool { return now >= at }) {
		m.lose([]Partition{p}, "taken", m.owned.caps.Get(p))
	}
	m.continueHandOver(now)
}

func (m *Machine) emit(effect Effect) { m.effects = append(m.effects, effect) }

// reportNews makes the next heartbeat due now. It replaces a long poll in flight.
func (m *Machine) reportNews(now time.Duration) {
	m.news++
	m.unconfirmed = true
	m.due = now
}

func (m *Machine) random(limit int64) int64 {
	r := m.entropy()
	return int64(bits.Rem64(r.High, r.Low, uint64(max(limit, 1))))
}

func millis(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }
