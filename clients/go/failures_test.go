package baton

import (
	"testing"
	"time"
)

func TestPausesDoubleUpToTenSecondsAndJitterOnlyShortensThem(t *testing.T) {
	var pause time.Duration
	for _, seconds := range []time.Duration{1, 2, 4, 8, 10, 10} {
		pause = nextPause(pause, Options{}.withDefaults().MaxBackoff)
		if pause != seconds*time.Second {
			t.Fatalf("the pause is %s instead of %d s", pause, seconds)
		}
		delays := map[time.Duration]bool{}
		for range 100 {
			delay := withJitter(pause)
			if delay < pause/5*4 || delay > pause {
				t.Fatalf("jitter turns %s into %s", pause, delay)
			}
			delays[delay] = true
		}
		if len(delays) == 1 {
			t.Fatalf("%s has no jitter", pause)
		}
	}
}

func TestAFailureOfPrepareCountsOnlyWithoutAStateAndExpires(t *testing.T) {
	var r readiness
	r.noteSuccess()
	r.noteFailure(0)
	if r.isInDoubt(0) {
		t.Error("a prepared state does not count")
	}
	r.dropState()
	if !r.isInDoubt(failureRetention-1) || r.isInDoubt(failureRetention) {
		t.Error("the failure does not last until it expires")
	}
	r.beginCall()
	if !r.isInDoubt(failureRetention) {
		t.Error("the failure expires during a call")
	}
}
