package machine

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"
)

func newPlainMachine() *Machine {
	return New(Config{LongPollMs: 2_000, RequestTimeoutMs: 1_500}, func() Random { return Random{} })
}

func acceptedWith(t *testing.T, fields string) Outcome {
	r := &Response{MemberEpoch: 1, HeartbeatIntervalMs: 1_000, LeaseMs: 10_000}
	if err := json.Unmarshal([]byte(fields), r); err != nil {
		t.Fatal(err)
	}
	return Outcome{Response: r}
}

func TestAJumpMovesTheDeadlineTheCapsAndTheHeartbeatInFlight(t *testing.T) {
	const s = time.Second
	m := newPlainMachine()
	m.HandleOutcome(m.NextHeartbeat(0).Ticket, acceptedWith(t, `{"assignment_revision": 1, "assignment":
		[{"topic": "t", "partitions": [{"partition": 0, "token": 1}, {"partition": 1, "token": 1}]}]}`), 0)
	if m.NextHeartbeat(0).Body.WaitMs == 0 {
		t.Fatal("no long poll")
	}
	m.TakeEffects()

	m.NoteJumps(3*s, s)
	h := m.NextHeartbeat(s)
	if h == nil || h.Body.WaitMs != 0 || m.NextWakeup() != 7*s {
		t.Fatal(h, m.NextWakeup())
	}

	m.NoteJumps(5*s, s)
	m.HandleOutcome(h.Ticket, acceptedWith(t, `{"assignment_revision": 2, "taken": [{"topic": "t", "partitions": [1]}],
		"assignment": [{"topic": "t", "partitions": [{"partition": 0, "token": 1}]}]}`), s)
	m.NoteJumps(6*s, s)
	m.Tick(4 * s)
	m.Tick(8 * s)
	kept, taken := []Grant{{Partition: Partition{"t", 0}, Token: 1}}, []Grant{{Partition: Partition{"t", 1}, Token: 1}}
	expected := []Effect{
		{Kind: Cap, Grants: taken, At: 5 * s},
		{Kind: Lease, At: 9 * s},
		{Kind: Revoke, Grants: taken},
		{Kind: Lose, Grants: taken, At: 4 * s, Reason: "taken"},
		{Kind: Lose, Grants: kept, At: 8 * s, Reason: "lapsed"},
	}
	if effects := m.TakeEffects(); !reflect.DeepEqual(effects, expected) {
		t.Error(effects)
	}
}

func TestAJumpDoesNotShortenThePauseBeforeAJoin(t *testing.T) {
	m := newPlainMachine()
	m.HandleOutcome(m.NextHeartbeat(0).Ticket, Outcome{}, 0)
	due := m.NextWakeup()
	m.NoteJumps(time.Second, 0)
	if due == 0 || m.NextWakeup() != due {
		t.Error(due, m.NextWakeup())
	}
}
