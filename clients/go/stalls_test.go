package baton

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"baton/internal/machine"
)

func testGrant(number int, token int64) machine.Grant {
	return machine.Grant{Partition: machine.Partition{Topic: "t", Number: number}, Token: token}
}

func reportAt(s *stalls, now time.Duration, hasGrant bool) []stallEntry {
	s.isAccepted = true
	return s.report(func(machine.Grant) bool { return hasGrant }, now)
}

func TestAStallReportIsBoundedAndListsFailuresFirst(t *testing.T) {
	s := newStalls()
	for n := range 10_200 {
		if s.noteGrant(testGrant(n, 1), true); n >= 10_000 {
			s.noteFailure(testGrant(n, 1), fmt.Sprint(n, strings.Repeat("é", 200)), 0)
		}
	}
	r := reportAt(s, 0, true)
	sizes := [...]int{len(r), len(r[0].Error), len(r[98].Partitions), len(r[99].Partitions), len(r[99].Error)}
	if want := [...]int{100, 255, 102, 9_800, 0}; sizes != want {
		t.Errorf("got the sizes %v, want %v", sizes, want)
	}
}

func TestAFailureOutlastsItsGrantUntilACallHasRunLongEnough(t *testing.T) {
	s := newStalls()
	s.noteFailure(testGrant(0, 1), "", 20*time.Second)
	if reportAt(s, 0, false) != nil {
		t.Error("a released partition is reported")
	}
	s.noteGrant(testGrant(0, 2), false)
	s.noteStart(testGrant(0, 2), 0)
	s.noteSuccess(testGrant(0, 1))
	if reportAt(s, 39*time.Second, true) == nil || reportAt(s, 40*time.Second, true) != nil {
		t.Error("the failure does not clear after 40 s")
	}
}

func TestOnlyTheFirstFailureCausesAHeartbeat(t *testing.T) {
	s := newStalls()
	s.isAccepted = true
	for _, now := range []time.Duration{time.Second, 2 * time.Second} {
		s.noteFailure(testGrant(0, 1), "down", 0)
		if isDue := s.takeDue(now); isDue != (now == time.Second) {
			t.Errorf("a heartbeat is due after %v: %v", now, isDue)
		}
	}
}
