package machine

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"testing"
	"time"
)

// A walk is a recorded run of the Rust library's state machine.
type walk struct {
	Seed   int
	Random []uint64
	Steps  []step
	Config struct {
		Join
		Topics           []string
		MemberID         string `json:"member_id"`
		RandomID         bool   `json:"member_id_is_random"`
		LongPollMs       int64  `json:"long_poll_ms"`
		RequestTimeoutMs int64  `json:"request_timeout_ms"`
	}
}

type step struct {
	Do, Callback, Reason string
	Now                  time.Duration
	Random               []uint64
	Ticket               int
	Outcome              Outcome
	Granted, Preparation []any
	Ended                bool
	Error                *string
	CanWorkMs            *int64 `json:"can_work_ms"`
	FinishMs             int64  `json:"finish_ms"`

	Returns, Effects any
	Values           []string
	Wakeup           *time.Duration
	CanLeave         bool `json:"can_leave"`
}

func grant(triple any) Grant {
	x := triple.([]any)
	return Grant{Partition: Partition{x[0].(string), int(x[1].(float64))}, Token: int64(x[2].(float64))}
}

func carryOut(m *Machine, s step) any {
	switch s.Do {
	case "tick":
		m.Tick(s.Now)
	case "heartbeat":
		return m.NextHeartbeat(s.Now)
	case "response":
		m.HandleOutcome(s.Ticket, s.Outcome, s.Now)
	case "finished":
		var grants []Grant
		for _, triple := range s.Granted {
			grants = append(grants, grant(triple))
		}
		m.Finished(grants, s.Callback == "lost", s.Now)
	case "give_up":
		return m.GiveUp(grant(s.Granted), s.Reason, s.Ended, s.Now)
	case "prepared":
		g := grant(s.Preparation)
		m.Prepared(g.Partition, g.Token, s.Error, s.Now)
	case "hand_over":
		m.HandOver(millis(*s.CanWorkMs), millis(s.FinishMs), s.Now)
	default:
		if s.CanWorkMs == nil {
			m.Leave()
		} else {
			m.LeaveWithin(millis(*s.CanWorkMs), s.Now)
		}
	}
	return nil
}

func orNil(text string) any {
	if text == "" {
		return nil
	}
	return text
}

// recorded returns an effect in the form of the vectors.
func recorded(m *Machine, e Effect) []any {
	var items [][]any
	for _, g := range e.Grants {
		items = append(items, []any{g.Topic, g.Number, g.Token})
	}
	for _, p := range e.Preparations {
		item := []any{p.Topic, p.Number, p.ID}
		if e.Kind == Prepare {
			item = append(item, orNil(p.Key), p.Standby, orNil(p.From))
			if p.Value != "" {
				item = append(item, p.Value)
			}
		}
		items = append(items, item)
	}
	switch e.Kind {
	case Joined:
		return []any{e.Kind}
	case Lease:
		return []any{e.Kind, e.At}
	case Refused:
		return []any{e.Kind, e.Reason}
	case Incarnation:
		id, incarnation := m.Identity()
		return []any{e.Kind, id, incarnation}
	case Lose:
		return []any{e.Kind, items, e.Reason, e.At}
	case Cap:
		return []any{e.Kind, items, e.At}
	}
	return []any{e.Kind, items}
}

// plain returns a value as decoded JSON, and a heartbeat without the fields that have their default.
func plain(t *testing.T, value any) (decoded any) {
	text, err := json.Marshal(value)
	if err != nil || json.Unmarshal(text, &decoded) != nil {
		t.Fatalf("%v is not JSON: %v", value, err)
	}
	if heartbeat, ok := decoded.(map[string]any); ok {
		maps.DeleteFunc(heartbeat["body"].(map[string]any), func(name string, value any) bool {
			return value == nil || value == false || (name == "wait_ms" && value == 0.0)
		})
	}
	return decoded
}

func replay(t *testing.T, w walk) {
	draws, c := w.Random, w.Config
	c.Join.Topics = c.Topics
	m := New(Config{c.Join, c.MemberID, c.RandomID, c.LongPollMs, c.RequestTimeoutMs}, func() Random {
		next := draws[0]
		draws = draws[1:]
		return Random{Low: next}
	})
	for number, s := range w.Steps {
		draws = s.Random
		returned, effects, wakeup := carryOut(m, s), []any{}, Never
		var values []string
		for _, e := range m.TakeEffects() {
			effects = append(effects, recorded(m, e))
			for _, g := range e.Grants {
				if e.Kind == Granted && g.Value != "" {
					values = append(values, g.Value)
				}
			}
		}
		if s.Wakeup != nil {
			wakeup = *s.Wakeup
		}
		got := []any{plain(t, returned), plain(t, effects), m.NextWakeup(), m.CanLeave(), len(draws), values}
		want := []any{plain(t, s.Returns), s.Effects, wakeup, s.CanLeave, 0, s.Values}
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("seed %d, step %d (%s):\n got %v\nwant %v", w.Seed, number, s.Do, got, want)
		}
	}
}

func TestStepsEqualThoseOfTheRustLibrary(t *testing.T) {
	for _, name := range []string{
		"member", "member-partitions", "member-upcoming", "member-values", "member-errors", "member-differences",
	} {
		t.Run(name, func(t *testing.T) {
			file, err := os.Open(fmt.Sprintf("../../../vectors/%s.jsonl.gz", name))
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()
			lines, err := gzip.NewReader(file)
			if err != nil {
				t.Fatal(err)
			}
			for decoder, isFirst := json.NewDecoder(lines), true; isFirst || decoder.More(); isFirst = false {
				var w walk
				if err := decoder.Decode(&w); err != nil {
					t.Fatal(err)
				}
				replay(t, w)
			}
		})
	}
}
