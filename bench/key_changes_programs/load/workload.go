package main

import (
	"log"
	"sync"
	"time"
)

// A caller changes keys over a connection of its own.
type caller interface {
	add(names []string)
	remove(names []string)
}

// A workload makes the same changes in both systems.
type workload struct {
	ledger    *ledger
	newCaller func() caller
	callers   []caller
	// fillBatch is the number of keys per call while the group is filled.
	fillBatch int
	// deployed is nil unless members are replaced during each step command.
	deployed *fleet
}

func newWorkload(s setup) *workload {
	w := &workload{ledger: newLedger(s.Members > 0)}
	if s.System == "etcd" {
		w.newCaller, w.fillBatch = func() caller { return newEtcdCaller(s) }, 100
		if s.Members > 0 {
			startWatcher(s, w.ledger)
		}
		return w
	}
	w.newCaller, w.fillBatch = func() caller { return newBatonCaller(s) }, 5_000
	if !s.Library {
		for number := range s.Members {
			go runBareMember(s, number, w.ledger)
		}
	} else if f := startFleet(s, w.ledger); s.Deploys {
		w.deployed = f
	}
	return w
}

func (w *workload) carryOut(c command) (r result) {
	for len(w.callers) < max(c.Callers, 1) {
		w.callers = append(w.callers, w.newCaller())
	}
	before, began := w.ledger.totals(), time.Now()
	end := began.Add(time.Duration(c.Seconds * float64(time.Second)))
	switch c.Do {
	case "fill":
		for left := c.Keys; left > 0; left -= w.fillBatch {
			w.add(w.callers[0], min(left, w.fillBatch))
		}
	case "churn":
		w.churn(c, end)
	case "step":
		r.Latencies = w.step(end)
	default:
		log.Fatalf("unknown command %q", c.Do)
	}
	w.ledger.waitUntilSettled()
	after := w.ledger.totals()
	r.Changes, r.Granted = after.changes-before.changes, after.granted-before.granted
	r.Seconds = time.Since(began).Seconds()
	return r
}

func (w *workload) add(c caller, count int) {
	names := w.ledger.create(count)
	c.add(names)
	w.ledger.noteAdded(names)
}

// churn lets each caller add and remove keys in turn, without waiting for the members.
func (w *workload) churn(c command, end time.Time) {
	var all sync.WaitGroup
	for _, caller := range w.callers[:c.Callers] {
		all.Go(func() {
			for time.Now().Before(end) {
				w.add(caller, c.Batch)
				caller.remove(w.ledger.retire(c.Batch))
			}
		})
	}
	all.Wait()
}

// step adds and removes one key at a time, and waits for the members after each change.
func (w *workload) step(end time.Time) (latencies []float64) {
	if w.deployed != nil {
		var deployment sync.WaitGroup
		defer deployment.Wait()
		deployment.Go(func() { w.deployed.replaceUntil(end) })
	}
	for time.Now().Before(end) {
		began := time.Now()
		w.add(w.callers[0], 1)
		latencies = append(latencies, w.ledger.waitForArrivals().Sub(began).Seconds())
		removed := w.ledger.retire(1)
		w.callers[0].remove(removed)
		w.ledger.waitForRelease(removed[0])
	}
	return latencies
}
