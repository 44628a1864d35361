package baton

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"time"

	"baton/internal/clock"
	"baton/internal/machine"
	"baton/internal/transport"
)

const leaveTimeout = 5 * time.Second

// heartbeats is what the loop remembers of its requests.
type heartbeats struct {
	// awaited is the ticket of the heartbeat whose response counts.
	awaited int
	// causes are the failures that are in the log since the last accepted heartbeat.
	causes  []string
	notices []string
}

func (l *lease) memberPath() string {
	id, _ := l.machine.Identity()
	return transport.GroupPath(l.options.Group) + "/members/" + url.PathEscape(id)
}

// send leaves a long poll that this heartbeat replaces open until the server ends it: a closed
// connection looks like a crash.
func (l *lease) send(h *machine.Heartbeat) {
	l.heartbeats.awaited = h.Ticket
	wait := time.Duration(h.Body.WaitMs) * time.Millisecond
	l.due.CompareAndSwap(int64(machine.Never), int64(clock.Now()+wait+lateAfter))
	joins := h.Body.Join != nil
	if !joins {
		if report := l.meter.report(l.handlers.all, clock.Now()); report != nil {
			h.Body.Load = report
		}
	}
	if entries := l.stalls.report(l.machine.HasGrant, clock.Now()); entries != nil && h.Body.ObeysTaken {
		h.Body.Stalled = entries
	}
	request := transport.Request{
		Method:      http.MethodPost,
		Path:        l.memberPath() + "/heartbeat",
		Body:        h.Body,
		Timeout:     time.Duration(h.TimeoutMs+h.Body.WaitMs) * time.Millisecond,
		Hedged:      h.Hedged,
		IsHeartbeat: true,
	}
	go func() {
		var response machine.Response
		failure := l.client.Do(l.ctx, request, &response)
		if failure == nil && (response.LeaseMs == 0 || response.Taken == nil) {
			failure = transport.NoAnswer(errors.New("the heartbeat response did not come from Baton"))
		}
		l.post(func() { l.receive(h.Ticket, joins, &response, failure) })
	}()
}

func (l *lease) receive(ticket int, joins bool, r *machine.Response, f *transport.Failure) {
	if ticket != l.heartbeats.awaited {
		return
	}
	var outcome machine.Outcome
	switch {
	case f == nil:
		outcome.Response = r
		l.due.Store(int64(machine.Never))
		l.logSuccess(r)
		l.stalls.isAccepted = slices.Contains(r.Accepts, "stalled")
		l.meter.follow(slices.Contains(r.Accepts, "load"), l.handlers.all, clock.Now())
	case joins && l.program.isSingleton && f.Code == "INVALID_FIELD":
		l.err = errorOf(f)
		return
	case !joins && f.Code == "UNAUTHENTICATED":
		// Another node may accept the token before the lease expires.
		l.logFailure(f)
	case f.Cause == nil:
		outcome.Problem = &machine.Problem{Code: f.Code, Retriable: f.Retriable, RetryAfterMs: f.RetryAfterMs, Limit: f.Limit}
		fallthrough
	default:
		l.logFailure(f)
	}
	l.noteJumps()
	l.machine.HandleOutcome(ticket, outcome, clock.Now())
	if f != nil && joins {
		l.followMajority()
	} else if f != nil && l.machine.Epoch() > 0 {
		l.stopIfReplaced()
	}
	l.applyEffects()
	l.stepAt = 0
}

// followMajority is for a failed join, when the member has no lease and has stopped all partitions.
func (l *lease) followMajority() {
	if !l.client.FollowMajority() {
		return
	}
	// Revisions belong to one cluster.
	if l.machine.Seen() > 0 {
		l.machine.ResetIncarnation(true)
	}
	l.machine.HurryRetry(clock.Now())
}

// stopIfReplaced ends a lease that a new cluster does not know: it grants the partitions to others.
func (l *lease) stopIfReplaced() {
	if l.client.IsReplaced() {
		l.log.write(slog.LevelError, "the cluster has been replaced, so this member drops its lease")
		l.client.StayUntil(l.heldUntil)
		l.machine.Expire(clock.Now())
	} else if l.client.SuspectsReplacement() {
		l.machine.HurryRetry(clock.Now())
	}
}

// logFailure logs each cause once.
func (l *lease) logFailure(f *transport.Failure) {
	// The detail of a problem, and the local port in a network error, can differ each time.
	cause, level := f.Code, slog.LevelError
	if network := new(net.OpError); errors.As(f.Cause, &network) {
		cause = fmt.Sprint(network.Addr, network.Err)
	} else if f.Cause != nil {
		cause = f.Detail
	}
	if f.Retriable {
		level = slog.LevelWarn
	}
	if !slices.Contains(l.heartbeats.causes, cause) {
		l.heartbeats.causes = append(l.heartbeats.causes, cause)
		l.log.write(level, "heartbeat failed, retrying", "code", f.Code, "error", f.Message())
	}
}

func (l *lease) logSuccess(r *machine.Response) {
	if len(l.heartbeats.causes) > 0 {
		l.log.write(slog.LevelInfo, "connected: heartbeats succeed again")
	}
	var notices []string
	for _, n := range r.Notices {
		notices = append(notices, n.Detail)
		// A revocation that is not confirmed yet is usual while a handler finishes.
		if n.Code == "REVOCATION_UNCONFIRMED" || slices.Contains(l.heartbeats.notices, n.Detail) {
			continue
		}
		level := slog.LevelWarn
		if n.Code == "NO_KEYS" {
			level = slog.LevelInfo
		}
		l.log.write(level, "notice", "code", n.Code, "detail", n.Detail)
	}
	l.heartbeats.causes, l.heartbeats.notices = nil, notices
}

func (l *lease) leave(ctx context.Context) {
	if l.client.NeedsSurvey() {
		return // No join was sent.
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	f := l.sendLeave(ctx, l.machine.Seen())
	// The leave of a static member must name the newest revision, which a heartbeat tells.
	if f != nil && f.Code == "STALE_LEAVE" && l.machine.Epoch() > 0 {
		_, incarnation := l.machine.Identity()
		body := machine.Request{
			MemberEpoch:        l.machine.Epoch(),
			Incarnation:        incarnation,
			AssignmentRevision: l.machine.Seen(),
			Owned:              &[]machine.TopicPartitions{},
		}
		path := l.memberPath() + "/heartbeat"
		request := transport.Request{Method: http.MethodPost, Path: path, Body: body, Timeout: transport.Attempt}
		if r := new(machine.Response); l.client.Persist(ctx, request, r) == nil {
			f = l.sendLeave(ctx, r.AssignmentRevision)
		}
	}
	if f != nil && f.Code != "UNKNOWN_MEMBER" && f.Code != "UNKNOWN_GROUP" {
		l.Warn("could not leave the group, so the member stays until its session expires", "code", f.Code, "error", f.Message())
	}
}

func (l *lease) sendLeave(ctx context.Context, revision int64) *transport.Failure {
	_, incarnation := l.machine.Identity()
	path := fmt.Sprintf("%s?incarnation=%s&assignment_revision=%d", l.memberPath(), incarnation, revision)
	if l.options.InstanceID != "" {
		path += "&static=true"
	}
	request := transport.Request{Method: http.MethodDelete, Path: path, Timeout: transport.Attempt, IsHeartbeat: true}
	return l.client.Persist(ctx, request, nil)
}
