package baton

import (
	"testing"
	"time"

	"baton/internal/clock"
)

func TestAnOverdueHeartbeatPausesCallersOnlyInTheLastMinute(t *testing.T) {
	var l lease
	l.due.Store(int64(time.Second))
	l.deadline.Store(int64(300*time.Second + clock.Jumps()))
	for seconds, expected := range map[time.Duration]bool{2: false, 239: false, 241: true, 301: false} {
		if l.isInDanger(seconds*time.Second) != expected {
			t.Errorf("after %d s: expected %t", seconds, expected)
		}
	}
}
