package transport

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"regexp"
	"time"
)

// ticketFormat matches a ticket in JSON.
var ticketFormat = regexp.MustCompile(`^"([0-9a-fA-F]{32})"$`)

// Change retries an administrative change until ctx ends. Once it has returned, no attempt can undo
// a later change, unless ctx is cancelled or the cluster issues no tickets.
//
// Each attempt carries a one-use ticket from the group's leader. Fetching the next ticket invalidates
// the last one. If the call fails instead, it waits until the last ticket has expired, which can be
// one round trip after the deadline.
func (c *Client) Change(ctx context.Context, ticketsPath string, r Request, result any) *Failure {
	patient, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() {
		if errors.Is(ctx.Err(), context.Canceled) {
			cancel()
		}
	})()
	call := change{client: c, ticketsPath: ticketsPath}
	failure := retry(ctx, r, func(r Request) *Failure { return call.attempt(ctx, patient, r, result) })
	select {
	case <-time.After(time.Until(call.unsettledUntil)):
	case <-patient.Done():
	}
	return failure
}

// A change is one call of [Client.Change].
type change struct {
	client      *Client
	ticketsPath string
	ticket      string
	// Until this time, an attempt that was sent may still take effect.
	unsettledUntil time.Time
}

// attempt sends a change that has a ticket with patient, which ignores the deadline of ctx.
func (c *change) attempt(ctx, patient context.Context, r Request, result any) *Failure {
	// The survey comes first, because the time that it takes is not left for the change.
	if err := c.client.chooseCluster(ctx); err != nil {
		return NoAnswer(err)
	}
	deadline, hasDeadline := ctx.Deadline()
	if hasDeadline {
		r.Timeout = min(r.Timeout, time.Until(deadline))
	}
	if failure := c.replaceTicket(ctx, r); failure != nil {
		return failure
	}
	if ctx.Err() != nil || hasDeadline && time.Until(deadline) <= 0 {
		return NoAnswer(cmp.Or(ctx.Err(), context.DeadlineExceeded))
	}
	if c.ticket == "" {
		return c.client.Do(ctx, r, result)
	}
	r.ticket = c.ticket
	c.unsettledUntil = time.Now().Add(r.Timeout)
	failure := c.client.Do(patient, r, result)
	hasExpired := failure != nil && failure.Code == "TICKET_EXPIRED"
	if failure == nil || !failure.Retriable || hasExpired {
		c.unsettledUntil = time.Time{}
	}
	if hasExpired {
		// An earlier attempt may have been carried out, which this code would deny.
		return NoAnswer(errors.New("the change did not arrive before its ticket expired"))
	}
	return failure
}

// replaceTicket leaves the call without a ticket only if the cluster has never issued it one.
func (c *change) replaceTicket(ctx context.Context, attempt Request) *Failure {
	// The ticket expires a tenth early, because clocks drift.
	body := map[string]any{"valid_for_ms": max(attempt.Timeout.Milliseconds()*9/10, 1)}
	if c.ticket != "" {
		body["replaces"] = c.ticket
	}
	var response struct{ Ticket json.RawMessage }
	request := attempt
	request.Method, request.Path, request.Body = http.MethodPost, c.ticketsPath, body
	failure := c.client.Do(ctx, request, &response)
	// A mock server may lack the route.
	hasNoRoute := failure != nil && failure.Status == http.StatusNotFound
	if failure != nil && !hasNoRoute {
		return failure
	}
	if c.ticket == "" && (hasNoRoute || string(response.Ticket) == "null") {
		return nil
	}
	match := ticketFormat.FindSubmatch(response.Ticket)
	if match == nil {
		return NoAnswer(errors.New("the node did not issue a ticket for the change"))
	}
	c.ticket = string(match[1])
	c.unsettledUntil = time.Time{}
	return nil
}
