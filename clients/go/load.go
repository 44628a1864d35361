package baton

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"baton/internal/clock"
	"baton/internal/hook"
)

const (
	loadInterval = 10 * time.Second
	// namedLoadsMax is the number of partitions that a report names.
	namedLoadsMax = 1_000
	// rateMax is the highest value that the coordinator accepts.
	rateMax = 1e12
)

// A loadCounter sums the calls of AddLoad since the last report.
type loadCounter struct {
	bits atomic.Uint64
	// isUsed is shared by the guards of a member, and nil in a test.
	isUsed *atomic.Bool
}

func (c *loadCounter) add(n float64) {
	if c.isUsed != nil && !c.isUsed.Load() {
		c.isUsed.Store(true)
	}
	for {
		old := c.bits.Load()
		if c.bits.CompareAndSwap(old, math.Float64bits(math.Float64frombits(old)+n)) {
			return
		}
	}
}

func (c *loadCounter) take() float64 { return math.Float64frombits(c.bits.Swap(0)) }

type loadReport struct {
	Unit   string       `json:"unit"`
	Topics []topicLoads `json:"topics"`
	Rest   float32      `json:"rest"`
}

type topicLoads struct {
	Topic      string    `json:"topic"`
	Partitions []int     `json:"partitions"`
	Values     []float32 `json:"values"`
}

// A meter builds the reports for the assignor "load". Go has no CPU time for a goroutine, so without
// AddLoad a report has that of the whole process.
type meter struct {
	hasOwnUnit atomic.Bool
	isOn       bool
	// since is the start of the period that the next report covers, and cpu the CPU time then.
	since, cpu time.Duration
}

// follow starts a period when the group begins to take reports.
func (m *meter) follow(isOn bool, all map[hook.Place]*work, now time.Duration) {
	if isOn && !m.isOn {
		m.since, m.cpu = now, clock.CPU()
		for _, w := range all {
			w.guard.load.take()
		}
	}
	m.isOn = isOn
}

// report returns the rates since the last report, if one is due.
func (m *meter) report(all map[hook.Place]*work, now time.Duration) *loadReport {
	since, cpu := m.since, m.cpu
	if !m.isOn || now-since < loadInterval {
		return nil
	}
	m.since, m.cpu = now, clock.CPU()
	if m.hasOwnUnit.Load() {
		return ownReport(all, since, now)
	}
	return &loadReport{"cpu", []topicLoads{}, rate((m.cpu - cpu).Seconds() / (now - since).Seconds())}
}

func ownReport(all map[hook.Place]*work, since, now time.Duration) *loadReport {
	type measured struct {
		hook.Place
		rate float64
	}
	var rates []measured
	for _, w := range all {
		if w.stopped == nil {
			// Work that has only just begun counts as a second old, or it would have a huge rate.
			period := max(now-max(since, w.grantedAt), time.Second)
			rates = append(rates, measured{w.guard.place, w.guard.load.take() / period.Seconds()})
		}
	}
	slices.SortFunc(rates, func(a, b measured) int { return cmp.Compare(b.rate, a.rate) })
	report, rest := &loadReport{Unit: "own", Topics: []topicLoads{}}, 0.0
	for i, x := range rates {
		if i >= namedLoadsMax {
			rest += x.rate
			continue
		}
		at := slices.IndexFunc(report.Topics, func(t topicLoads) bool { return t.Topic == x.Topic })
		if at < 0 {
			at, report.Topics = len(report.Topics), append(report.Topics, topicLoads{Topic: x.Topic})
		}
		t := &report.Topics[at]
		t.Partitions, t.Values = append(t.Partitions, x.Partition), append(t.Values, rate(x.rate))
	}
	report.Rest = rate(rest)
	return report
}

func rate(value float64) float32 { return float32(min(max(value, 0), rateMax)) }
