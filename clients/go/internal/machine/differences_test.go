package machine

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

const acceptsAll = `"accepts": ["obeys_taken", "leaving_ms", "give_up", "differences"]`

// newOwner returns a member that owns the first partitions of the topic t.
func newOwner(t *testing.T, count int) *Machine {
	var grants []string
	for i := range count {
		grants = append(grants, fmt.Sprintf(`{"partition": %d, "token": 1}`, i))
	}
	m := newPlainMachine()
	respond(t, m, m.NextHeartbeat(0), fmt.Sprintf(`"assignment_revision": 1,
		"assignment": [{"topic": "t", "partitions": [%s]}]`, strings.Join(grants, ",")))
	return m
}

func respond(t *testing.T, m *Machine, h *Heartbeat, fields string) []Effect {
	m.HandleOutcome(h.Ticket, acceptedWith(t, "{"+acceptsAll+","+fields+"}"), 0)
	return m.TakeEffects()
}

func TestARemovalNamesOnlyItsPartition(t *testing.T) {
	m := newOwner(t, 1_000)
	effects := respond(t, m, m.NextHeartbeat(0), `"assignment_revision": 2, "granted": [], "assignment_count": 999,
		"pending_revocation": [{"topic": "t", "partitions": [7]}]`)
	removed := []Grant{{Partition: Partition{"t", 7}, Token: 1}}
	if !reflect.DeepEqual(effects, []Effect{{Kind: Revoke, Grants: removed}}) {
		t.Fatal(effects)
	}
	poll := m.NextHeartbeat(0).Body
	if poll.WaitMs == 0 || !poll.Differences || !reflect.DeepEqual(*poll.Owned, []TopicPartitions{{"t", []int{7}}}) {
		t.Fatal(poll)
	}
	m.Finished(removed, false, 0)
	if confirmation := m.NextHeartbeat(0).Body; confirmation.WaitMs != 0 || len(*confirmation.Owned) != 0 {
		t.Error(confirmation)
	}
}

func TestAWrongCountRenewsNothing(t *testing.T) {
	m := newOwner(t, 3)
	m.HandleOutcome(m.NextHeartbeat(millis(1)).Ticket, acceptedWith(t, `{"assignment_revision": 2, "assignment_count": 3,
		"granted": [{"topic": "t", "partitions": [{"partition": 3, "token": 2}]}]}`), millis(1))
	if effects := m.TakeEffects(); len(effects) > 0 {
		t.Fatal(effects)
	}
	if retry := m.NextHeartbeat(m.NextWakeup()).Body; retry.Differences || retry.AssignmentRevision != 1 {
		t.Error(retry)
	}
}
