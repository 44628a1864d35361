package baton

import (
	queues "container/list"
	"context"
	"log/slog"
	"sync"
	"time"

	"baton/internal/clock"
	"baton/internal/hook"
	"baton/internal/machine"
)

// A loading is one call of Prepare. state and err are set when done is closed.
type loading struct {
	upcoming *Upcoming
	cancel   context.CancelFunc
	done     chan struct{}
	state    any
	err      error
}

// hasState reports whether there is a call, and it has succeeded.
func (l *loading) hasState() bool {
	if l == nil {
		return false
	}
	select {
	case <-l.done:
		return l.err == nil
	default:
		return false
	}
}

type preparation struct {
	machine.Preparation
	// load is the call that runs or has succeeded.
	load *loading
	// queued is its element while it waits for its turn.
	queued *queues.Element
	pause  time.Duration
	retry  *time.Timer
}

type preparedReport struct {
	of      machine.Preparation
	failure *string
}

// preparations calls Prepare for upcoming partitions, a few at a time, and keeps each state until a
// handler gets it or it is discarded. Except for call and cancel, it belongs to the loop.
type preparations struct {
	lease           *lease
	entries         map[machine.Partition]*preparation
	moves, standbys queues.List
	// running has the calls that count towards the limit. A cancelled one counts until it returns.
	running map[*loading]bool
	// used has the calls for the next grant.
	used    map[machine.Partition]*loading
	reports []preparedReport
	// discarding maps each cancelled call to a channel that is closed when Discard has returned.
	discarding sync.Map
}

func newPreparations(l *lease) *preparations {
	return &preparations{
		lease:   l,
		entries: map[machine.Partition]*preparation{},
		running: map[*loading]bool{},
		used:    map[machine.Partition]*loading{},
	}
}

// add queues preparations. One that is known already is a standby that a move now waits for.
func (p *preparations) add(all []machine.Preparation) {
	var added []hook.Place
	for _, x := range all {
		e := p.entries[x.Partition]
		mustQueue := e == nil || e.queued != nil
		if e == nil {
			e = &preparation{}
			p.entries[x.Partition] = e
			added = append(added, p.lease.place(x.Partition, x.Key, x.Value))
		}
		p.dequeue(e)
		e.Preparation = x
		if mustQueue {
			p.enqueue(e)
		}
		if e.load != nil {
			e.load.upcoming.update(x.Standby, x.From)
		}
	}
	if len(added) > 0 {
		p.lease.log.about(added, slog.LevelInfo, "preparing")
	}
	p.startNext()
}

// use keeps the calls that run or have succeeded for take, outside the limit.
func (p *preparations) use(all []machine.Preparation) {
	for _, x := range all {
		if load := p.remove(x.Partition); load != nil {
			delete(p.running, load)
			p.used[x.Partition] = load
		}
	}
	p.startNext()
}

func (p *preparations) discard(all []machine.Preparation) {
	for _, x := range all {
		p.cancel(p.remove(x.Partition))
	}
}

// take returns the call that was made for a partition before its grant, if there is one.
func (p *preparations) take(partition machine.Partition) *loading {
	defer delete(p.used, partition)
	return p.used[partition]
}

func (p *preparations) abandon() {
	for partition := range p.entries {
		p.cancel(p.remove(partition))
	}
	for partition := range p.used {
		p.cancel(p.take(partition))
	}
}

func (p *preparations) queueOf(e *preparation) *queues.List {
	if e.Standby {
		return &p.standbys
	}
	return &p.moves
}

func (p *preparations) enqueue(e *preparation) { e.queued = p.queueOf(e).PushBack(e) }

func (p *preparations) dequeue(e *preparation) {
	if e.queued != nil {
		p.queueOf(e).Remove(e.queued)
		e.queued = nil
	}
}

func (p *preparations) remove(partition machine.Partition) *loading {
	e := p.entries[partition]
	if e == nil {
		return nil
	}
	delete(p.entries, partition)
	p.dequeue(e)
	if e.retry != nil {
		e.retry.Stop()
	}
	return e.load
}

func (p *preparations) startNext() {
	for _, queue := range []*queues.List{&p.moves, &p.standbys} {
		for queue.Len() > 0 && len(p.running) < p.lease.options.PrepareConcurrency {
			e := queue.Front().Value.(*preparation)
			p.dequeue(e)
			upcoming := newUpcoming(p.lease.place(e.Partition, e.Key, e.Value), e.Standby, e.From)
			e.load = p.call(upcoming, func(load *loading) { p.finished(e, load) })
			p.running[e.load] = true
		}
	}
}

func (p *preparations) finished(e *preparation, load *loading) {
	defer p.startNext()
	delete(p.running, load)
	if p.entries[e.Partition] != e {
		return
	}
	report, places := preparedReport{of: e.Preparation}, []hook.Place{load.upcoming.place}
	if load.err == nil {
		p.lease.log.about(places, slog.LevelInfo, "prepared")
	} else {
		text := printable(load.err.Error())
		report.failure, e.load, e.pause = &text, nil, nextPause(e.pause, p.lease.options.MaxBackoff)
		delay := withJitter(e.pause)
		e.retry = p.lease.after(delay, func() {
			if p.entries[e.Partition] == e {
				p.enqueue(e)
				p.startNext()
			}
		})
		p.lease.log.about(places, slog.LevelError, "prepare failed", append(errorAttributes(load.err), "retry_in", delay)...)
	}
	p.reports = append(p.reports, report)
	p.lease.scheduleReport()
}

func (p *preparations) report(now time.Duration) {
	for _, r := range p.reports {
		p.lease.machine.Prepared(r.of.Partition, r.of.ID, r.failure, now)
	}
	p.reports = nil
}

// call starts Prepare. When that has returned, the loop calls finished, if it is set.
func (p *preparations) call(upcoming *Upcoming, finished func(*loading)) *loading {
	ctx, cancel := context.WithCancel(p.lease.ctx)
	load := &loading{upcoming: upcoming, cancel: cancel, done: make(chan struct{})}
	readiness := &p.lease.readiness
	readiness.beginCall()
	go func() {
		load.err = protect(func() (err error) {
			load.state, err = p.lease.program.prepare(ctx, upcoming)
			return err
		})
		switch {
		case ctx.Err() != nil:
			// A cancelled call says nothing about the process.
		case load.err != nil:
			readiness.noteFailure(clock.Now())
			cancel()
		default:
			readiness.noteSuccess()
			context.AfterFunc(ctx, readiness.dropState)
		}
		readiness.endCall()
		close(load.done)
		if finished != nil {
			p.lease.post(func() { finished(load) })
		}
	}()
	return load
}

// cancel ends a call, and discards its state as soon as there is one.
func (p *preparations) cancel(load *loading) {
	if load == nil {
		return
	}
	load.cancel()
	discard, discarded := p.lease.program.discard, make(chan struct{})
	if discard == nil {
		return
	}
	p.discarding.Store(load, discarded)
	go func() {
		defer close(discarded)
		defer p.discarding.Delete(load)
		if <-load.done; load.err != nil {
			return
		}
		if err := protect(func() error { discard(load.state); return nil }); err != nil {
			p.lease.log.about([]hook.Place{load.upcoming.place}, slog.LevelError, "discard failed", errorAttributes(err)...)
		}
	}()
}

// waitForDiscards waits for the states that exist, not for calls of Prepare that still run.
func (p *preparations) waitForDiscards(ctx context.Context) {
	p.discarding.Range(func(load, discarded any) bool {
		select {
		case <-load.(*loading).done:
		default:
			return true
		}
		select {
		case <-discarded.(chan struct{}):
		case <-ctx.Done():
		}
		return true
	})
}
