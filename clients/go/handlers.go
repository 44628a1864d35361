package baton

import (
	"cmp"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"baton/internal/clock"
	"baton/internal/compact"
	"baton/internal/hook"
	"baton/internal/machine"
)

const (
	// lostHandlerTimeout is the time after a loss at which the member joins again although a
	// handler has not returned. That is safe, because its guard has ended.
	lostHandlerTimeout = 10 * time.Second
	// An owned partition that waits longer than loadingWarning for its state is named in the log.
	loadingWarning = 30 * time.Second
	// giveUpMax partitions are given up at a time. With their reasons they fit into a heartbeat.
	giveUpMax = 500
)

var lossReasons = map[string]string{
	"lapsed":        "the lease has expired",
	"taken":         "taken by the coordinator",
	"fenced":        "the member is fenced",
	"removed":       "the member was removed",
	"unknownmember": "the coordinator does not know the member",
	"replaced":      "another process replaced the member",
	"refused":       "the cluster rejected the member",
}

// handlers starts and stops the work of each grant, and tells the machine. It belongs to the loop.
type handlers struct {
	*lease
	// all has the newest work of each partition, by idOf. published is its copy for other goroutines.
	all       map[hook.Place]*work
	published sync.Map
	// backoffs are kept for partitions that were given up, since they may come back at once.
	backoffs compact.Map[hook.Place, backoff]
	// watched has the work that can turn out to be stuck. A healthy handler is not among it, unless
	// there is a progress timeout.
	watched  []*work
	finished []*work
	givingUp []*work
}

func newHandlers(l *lease) *handlers {
	return &handlers{lease: l, all: map[hook.Place]*work{}}
}

// of returns the work of those grants that have one.
func (h *handlers) of(grants []machine.Grant) (found []*work) {
	for _, g := range grants {
		if w := h.all[idOf(h.place(g.Partition, g.Key, g.Value))]; w != nil && w.grant.Token == g.Token {
			found = append(found, w)
		}
	}
	return found
}

func placesOf(all ...*work) []hook.Place {
	places := make([]hook.Place, len(all))
	for i, w := range all {
		places[i] = w.guard.place
	}
	return places
}

func (h *handlers) start(grants []machine.Grant) {
	var started []*work
	for _, g := range grants {
		started = append(started, h.startOne(g, machine.Never))
	}
	h.log.about(placesOf(started...), slog.LevelInfo, "granted")
}

func (h *handlers) startOne(g machine.Grant, end time.Duration) *work {
	w := &work{lease: h.lease, grant: g, grantedAt: clock.Now(), done: make(chan struct{})}
	w.guard, w.cancel = newGuard(h.ctx, h.lease, h.place(g.Partition, g.Key, g.Value), g.Token)
	w.guard.end.Store(int64(end))
	w.guard.onExpiry = func() { h.post(func() { h.startWatching(w) }) }
	w.guard.load.isUsed = &h.meter.hasOwnUnit
	w.lacksState.Store(h.program.prepare != nil)
	id := idOf(w.guard.place)
	w.backoff = h.backoffs.Get(id)
	h.backoffs.Delete(id)
	early := h.preparations.take(g.Partition)
	w.hasStalled.Store(h.stalls.noteGrant(g, h.program.prepare != nil && !early.hasState()))
	go w.run(h.all[id], w.backoff, early)
	h.all[id] = w
	h.published.Store(id, w)
	h.startWatching(w)
	return w
}

func (h *handlers) setEnd(grants []machine.Grant, end time.Duration) {
	for _, w := range h.of(grants) {
		w.guard.end.Store(int64(end))
	}
}

// stop refuses new requests, and asks each handler to return once its running requests have
// finished. After a loss, it asks immediately.
func (h *handlers) stop(grants []machine.Grant, cause *Error) {
	for _, w := range h.of(grants) {
		w.stopped = cause
		w.guard.admission.close()
		if w.reason != "" {
			h.backoffs.Set(idOf(w.guard.place), w.backoff)
		}
		if !w.guard.admission.hasRequests() {
			h.stopHandler(w)
			continue
		}
		if cause == ErrLost {
			w.cancel(cause)
		}
		go func() {
			w.guard.admission.waitUntilIdle()
			h.post(func() { h.stopHandler(w) })
		}()
	}
}

// stopHandler continues a release that has no running requests.
func (h *handlers) stopHandler(w *work) {
	w.isDrained = true
	w.cancel(w.stopped)
	// A handler that has not begun will not begin.
	if w.hasEnded || w.phase.CompareAndSwap(waiting, skipped) {
		h.confirm(w)
	}
	h.forgetIfOver(w)
}

func (h *handlers) lose(grants []machine.Grant, reason string) {
	all := h.of(grants)
	h.setEnd(grants, 0)
	if len(all) > 0 {
		h.log.about(placesOf(all...), slog.LevelWarn, "lost", "reason", cmp.Or(lossReasons[reason], reason))
	}
	h.stop(grants, ErrLost)
	// Rejoining frees the partitions, so it waits for requests until the old lease expires.
	heldUntil := h.heldUntil
	if reason == "taken" {
		heldUntil = 0 // The partition's own lease has expired already.
	}
	h.after(lostHandlerTimeout, func() {
		for _, w := range all {
			switch {
			case w.isConfirmed:
			case w.guard.admission.hasRequests():
				h.log.about(placesOf(w), slog.LevelError, "a request is still running after the loss, which blocks a new grant")
				h.after(heldUntil-clock.Now(), func() { h.confirm(w) })
			default:
				h.log.about(placesOf(w), slog.LevelError, "the handler is still running after the loss, which blocks a new grant")
				h.confirm(w)
			}
		}
	})
}

// ended is posted by the goroutine of the work.
func (h *handlers) ended(w *work) {
	w.hasEnded = true
	if w.isDrained {
		h.confirm(w)
	}
	h.forgetIfOver(w)
}

func (h *handlers) confirm(w *work) {
	if !w.isConfirmed {
		w.isConfirmed = true
		h.finished = append(h.finished, w)
		h.scheduleReport()
	}
}

func (h *handlers) forgetIfOver(w *work) {
	if id := idOf(w.guard.place); w.hasEnded && w.isDrained && w.isReported && h.all[id] == w {
		delete(h.all, id)
		h.published.Delete(id)
	}
}

// giveUp asks that another member gets the partition.
func (h *handlers) giveUp(w *work, reason string) {
	if !w.isGivingUp && w.stopped == nil {
		w.isGivingUp, w.reason = true, printable(reason)
		h.givingUp = append(h.givingUp, w)
		h.scheduleReport()
	}
}

// giveUpIdle gives up a partition that is held without work, which counts as a failure.
func (h *handlers) giveUpIdle(w *work, reason string) {
	w.hasStalled.Store(true)
	h.stalls.noteFailure(w.grant, reason, w.runningTime())
	h.giveUp(w, reason)
}

// report tells the machine which handlers have returned, and which partitions to give up.
func (h *handlers) report(now time.Duration) {
	var lost, revoked []machine.Grant
	var released []*work
	for _, w := range h.finished {
		w.guard.end.Store(0)
		if w.stopped == ErrLost {
			lost = append(lost, w.grant)
		} else {
			revoked, released = append(revoked, w.grant), append(released, w)
		}
		w.isReported = true
		h.forgetIfOver(w)
	}
	h.finished = nil
	if len(lost) > 0 {
		h.machine.Finished(lost, true, now)
	}
	if len(revoked) > 0 {
		h.log.about(placesOf(released...), slog.LevelInfo, "released")
		h.machine.Finished(revoked, false, now)
	}
	h.applyEffects()
	for len(h.givingUp) > 0 && h.machine.GivenUp() < giveUpMax {
		h.tryToGiveUp(h.givingUp[0], now)
		h.givingUp = h.givingUp[1:]
	}
}

func (h *handlers) tryToGiveUp(w *work, now time.Duration) {
	switch {
	case w.stopped != nil:
	case h.machine.GiveUp(w.grant, w.reason, false, now):
		h.log.about(placesOf(w), slog.LevelError, "given up", "reason", w.reason)
	case w.guard.hasExpired.Load():
		// The grant is valid and stays here, so the work continues with a new guard.
		h.startOne(w.grant, time.Duration(w.guard.end.Load()))
	default:
		w.isGivingUp = false
		if !w.hasWarned {
			w.hasWarned = true
			h.log.about(placesOf(w), slog.LevelError, "this cluster cannot move a single partition", "reason", w.reason)
		}
	}
}

// startWatching is for work that has begun, failed or seen its guard expire.
func (h *handlers) startWatching(w *work) {
	if !w.isWatched {
		w.isWatched = true
		h.watched = append(h.watched, w)
	}
}

// watch gives up the partitions that are held without work, or names them in the log.
func (h *handlers) watch(now time.Duration) {
	// Keys come and go, so their pauses must not pile up.
	h.backoffs.DeleteFunc(func(_ hook.Place, b backoff) bool { return now >= b.until+backoffRetention })
	if len(h.givingUp) > 0 {
		h.scheduleReport()
	}
	h.watched = slices.DeleteFunc(h.watched, func(w *work) bool {
		w.isWatched = h.all[idOf(w.guard.place)] == w && h.inspect(w, now)
		return !w.isWatched
	})
}

// inspect reports whether the work needs further watching.
func (h *handlers) inspect(w *work, now time.Duration) bool {
	if w.stopped != nil {
		if w.guard.hasExpired.Load() {
			// An expired guard does not wait for requests, even if the lease was renewed later.
			w.cancel(ErrLost)
		}
		return false
	}
	if w.guard.remaining() == 0 {
		return true
	}
	idle, limit := now-time.Duration(w.guard.progressed.Load()), h.options.ProgressTimeout
	switch phase, lacksState := w.phase.Load(), w.lacksState.Load(); {
	case w.guard.hasExpired.Load():
		w.cancel(ErrLost)
		h.giveUpIdle(w, "the lease was renewed too late")
	case phase == waiting:
		if idle > lostHandlerTimeout {
			h.giveUpIdle(w, "a request or the handler from a previous grant has not returned")
		}
	case phase == running && lacksState:
		if idle > loadingWarning {
			// So the warning is repeated only after the same time.
			w.guard.Progress()
			h.log.about(placesOf(w), slog.LevelWarn, "stalled, Prepare has not returned")
		}
	case phase == running && limit > 0:
		if idle > limit {
			h.giveUpIdle(w, fmt.Sprintf("no progress for %s", limit))
		}
	default:
		return false
	}
	return true
}

// abandon ends all guards, and returns the partitions whose handlers or requests still run.
func (h *handlers) abandon() (left []hook.Place) {
	for _, w := range h.all {
		w.guard.end.Store(0)
		w.guard.admission.close()
		w.cancel(ErrLost)
		if w.phase.Load() == running || w.guard.admission.hasRequests() {
			left = append(left, w.guard.place)
		}
	}
	return left
}
