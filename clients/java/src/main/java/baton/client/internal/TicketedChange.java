package baton.client.internal;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import baton.client.internal.Client.Request;
import java.util.Map;
import java.util.regex.Pattern;

/**
 * One administrative change, of which no attempt undoes a change that begins after the call.
 *
 * <p>Each attempt carries a one-use ticket from the group's leader. Fetching the next ticket
 * invalidates the last one. If the call fails instead, it waits until the last ticket has expired.
 */
public final class TicketedChange {
  /** A mock server may lack the route for tickets. */
  private static final Long NOT_FOUND = 404L;
  private static final Pattern FORMAT = Pattern.compile("[0-9a-fA-F]{32}");

  private final Client client;
  private final String ticketsPath;
  private final Request request;
  private String ticket;
  /** Until this time, an attempt that was sent may still take effect. */
  private long unsettledUntil;

  public TicketedChange(Client client, String ticketsPath, Request request) {
    this.client = client;
    this.ticketsPath = ticketsPath;
    this.request = request;
  }

  /** Retries until the clock reaches the end. An interrupt ends the call at once. */
  public Json run(long end) throws Failure, InterruptedException {
    client.chooseCluster(end);
    try {
      return Client.retry(limitMs -> attempt(limitMs, end), request.timeoutMs(), end);
    } catch (Failure failure) {
      NANOSECONDS.sleep(unsettledUntil - Clock.now());
      throw failure;
    }
  }

  private Json attempt(long limitMs, long end) throws Failure, InterruptedException {
    replaceTicket(limitMs);
    if (Clock.now() >= end) {
      throw new Failure("no time was left to send the change");
    }
    if (ticket != null) {
      unsettledUntil = Clock.now() + MILLISECONDS.toNanos(limitMs);
    }
    try {
      return client.send(request.forAttempt(limitMs, ticket), false);
    } catch (Failure failure) {
      boolean hasExpired = failure.is("TICKET_EXPIRED");
      if (hasExpired || !failure.isRetriable()) {
        unsettledUntil = 0;
      }
      if (hasExpired) {
        // An earlier attempt may have been carried out, which this code would deny.
        throw new Failure("the change did not arrive before its ticket expired");
      }
      throw failure;
    }
  }

  /** The call has no ticket afterwards only if the cluster has never issued it one. */
  private void replaceTicket(long limitMs) throws Failure, InterruptedException {
    // The ticket expires a tenth early, because clocks drift.
    Object body = Json.object("valid_for_ms", Math.max(limitMs * 9 / 10, 1), "replaces", ticket);
    String issued = null;
    boolean hasNoTickets;
    try {
      Request order = new Request("POST", ticketsPath, body, request.connectMs(), null);
      Json response = client.send(order.forAttempt(limitMs, null), false);
      issued = response.text("ticket");
      // A proxy's JSON lacks the field.
      boolean hasField = ((Map<?, ?>) response.value()).containsKey("ticket");
      hasNoTickets = hasField && !response.has("ticket");
    } catch (Failure failure) {
      if (failure.problem() == null || !NOT_FOUND.equals(failure.problem().number("status"))) {
        throw failure;
      }
      hasNoTickets = true;
    }
    if (hasNoTickets && ticket == null) {
      return;
    }
    if (issued == null || !FORMAT.matcher(issued).matches()) {
      throw new Failure("the node did not issue a ticket for the change");
    }
    ticket = issued;
    unsettledUntil = 0;
  }
}
