package clock

import (
	"testing"
	"time"
)

// Both clocks advance by the next of the pauses before each reading.
type fakeClocks struct {
	time, lead time.Duration
	pauses     []time.Duration
}

func (c *fakeClocks) now() time.Duration {
	if len(c.pauses) > 0 {
		c.time, c.pauses = c.time+c.pauses[0], c.pauses[1:]
	}
	return c.time
}

func (c *fakeClocks) wall() time.Duration { return c.now() + c.lead }

func TestOnlyForwardJumpsAreSummed(t *testing.T) {
	clocks := &fakeClocks{lead: time.Hour}
	counter := newJumpCounter(clocks.now, clocks.wall)
	for _, ms := range [][2]time.Duration{{50, 0}, {1, 51}, {-3_600_000, 51}, {20_000, 20_051}, {-50, 20_051}} {
		clocks.lead += ms[0] * time.Millisecond
		if total := counter.total(); total != ms[1]*time.Millisecond {
			t.Errorf("after a step of %d ms: %s", ms[0], total)
		}
	}
}

func TestAPauseBetweenTwoReadingsIsNoJump(t *testing.T) {
	for _, step := range []time.Duration{0, -time.Second, time.Second} {
		for readings := range 6 {
			clocks := &fakeClocks{lead: time.Hour}
			counter := newJumpCounter(clocks.now, clocks.wall)
			clocks.lead += step
			clocks.pauses = make([]time.Duration, readings+3)
			clocks.pauses[1], clocks.pauses[readings+2] = time.Second, time.Second
			for range 5 {
				if total := counter.total(); total != max(step, 0) {
					t.Errorf("a step of %s, and a pause after %d readings: %s", step, readings, total)
				}
			}
		}
	}
}
