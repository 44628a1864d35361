package baton.client;

import baton.client.internal.Client;
import baton.client.internal.Client.Request;
import baton.client.internal.Clock;
import baton.client.internal.Failure;
import baton.client.internal.Json;
import baton.client.internal.Machine;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/** Sends the heartbeats and the leave, and logs what they tell. It belongs to the loop. */
final class Heartbeats {
  private static final Duration LEAVE_TIMEOUT = Duration.ofSeconds(5);

  private final Lease lease;
  private final Meter meter = new Meter();
  /** The failures that are in the log since the last accepted heartbeat. */
  private final Set<String> causes = new HashSet<>();
  private Set<String> notices = Set.of();
  /** The ticket of the heartbeat whose response counts. */
  private long awaited;
  /** The deadline of a lease that has ended early. The member does not move before it. */
  private long staysUntil;

  Heartbeats(Lease lease) {
    this.lease = lease;
  }

  /** A long poll that this one replaces stays open: a closed connection looks like a crash. */
  void send(Machine.Heartbeat h) {
    awaited = h.ticket();
    boolean joins = lease.machine.epoch() == 0;
    if (!joins) {
      meter.report(lease.handlers.all.values()).ifPresent(load -> h.body().put("load", load));
    }
    var stalled = lease.stalls.report(lease.machine::hasGrant, Clock.now());
    if (!stalled.isEmpty() && new Json(h.body()).is("obeys_taken")) {
      h.body().put("stalled", stalled);
    }
    long timeoutMs = h.timeoutMs() + new Json(h.body()).number("wait_ms");
    var request = new Request("POST", path() + "/heartbeat", h.body(), timeoutMs, "lease_ms");
    lease.io.execute(() -> {
      try {
        Json response = lease.client.send(request, h.hedged());
        lease.post(() -> receive(h.ticket(), joins, response, null));
      } catch (Failure | InterruptedException | RuntimeException e) {
        Failure failure = e instanceof Failure own ? own : new Failure(e.toString());
        lease.post(() -> receive(h.ticket(), joins, null, failure));
      }
    });
  }

  void leave(long limit) {
    if (lease.client.needsSurvey()) {
      return; // No join was sent.
    }
    long end = Math.min(limit, Clock.after(LEAVE_TIMEOUT));
    Machine machine = lease.machine;
    try {
      try {
        sendLeave(machine.seen(), end);
      } catch (Failure failure) {
        if (!failure.is("STALE_LEAVE") || machine.epoch() == 0) {
          throw failure;
        }
        // The leave of a static member must name the newest revision, which a heartbeat tells.
        Object body = Json.object(
            "member_epoch", machine.epoch(), "incarnation", machine.incarnation(),
            "assignment_revision", machine.seen(), "owned", List.of());
        var request =
            new Request("POST", path() + "/heartbeat", body, Client.ATTEMPT_MS, "lease_ms");
        sendLeave(lease.client.persist(request, end).number("assignment_revision"), end);
      }
    } catch (Failure | InterruptedException e) {
      if (!(e instanceof Failure f && (f.is("UNKNOWN_MEMBER") || f.is("UNKNOWN_GROUP")))) {
        lease.log.warn("could not leave the group, so the member stays until its session expires: "
            + e.getMessage());
      }
    }
  }

  private void sendLeave(long revision, long end) throws Failure, InterruptedException {
    String query = "?incarnation=" + lease.machine.incarnation()
        + "&assignment_revision=" + revision
        + (lease.options.instanceId == null ? "" : "&static=true");
    lease.client.persist(new Request("DELETE", path() + query, null, Client.ATTEMPT_MS, null), end);
  }

  private String path() {
    String id = Client.escape(lease.machine.memberId());
    return Client.groupPath(lease.options.group) + "/members/" + id;
  }

  private void receive(long ticket, boolean joins, Json response, Failure failure) {
    if (ticket != awaited) {
      return;
    }
    if (failure == null) {
      logSuccess(response);
      lease.stalls.isAccepted = response.texts("accepts").contains("stalled");
      meter.follow(response.texts("accepts").contains("load"), lease.handlers.all.values());
    } else if (joins && lease.program.isSingleton() && failure.is("INVALID_FIELD")) {
      lease.error = new BatonException(failure);
      return;
    } else if (causes.add(failure.problem() == null ? failure.getMessage() : failure.code())) {
      lease.log.write(
          failure.isRetriable() ? Level.WARNING : Level.ERROR,
          "heartbeat failed, retrying: " + failure.code() + ": " + failure.getMessage());
    }
    // Another node may accept the token before the lease expires.
    boolean isRefused = failure != null && (joins || !failure.is("UNAUTHENTICATED"));
    Json problem = isRefused ? failure.problem() : null;
    lease.noteJumps();
    lease.machine.handleOutcome(ticket, response, problem, Clock.now());
    if (failure != null && joins) {
      followMajority();
    } else if (failure != null && lease.machine.epoch() > 0) {
      stopIfReplaced();
    }
    lease.applyEffects();
    lease.scheduleStep();
  }

  /** After a failed join, when the member has no lease and has stopped all partitions. */
  private void followMajority() {
    if (Clock.now() < staysUntil || !lease.client.followMajority()) {
      return;
    }
    // Revisions belong to one cluster.
    if (lease.machine.seen() > 0) {
      lease.machine.resetIncarnation(true);
    }
    lease.machine.hurryRetry(Clock.now());
  }

  /** A new cluster does not know this lease, and grants the partitions to others. */
  private void stopIfReplaced() {
    if (lease.client.replacement().isConfirmed()) {
      lease.log.write(Level.ERROR, "the cluster has been replaced, so this member drops its lease");
      staysUntil = lease.heldUntil;
      lease.machine.expire(Clock.now());
    } else if (lease.client.replacement().isSuspected()) {
      lease.machine.hurryRetry(Clock.now());
    }
  }

  private void logSuccess(Json response) {
    if (!causes.isEmpty()) {
      lease.log.write(Level.INFO, "connected: heartbeats succeed again");
      causes.clear();
    }
    Set<String> current = new HashSet<>();
    for (Json notice : response.list("notices")) {
      String code = notice.text("code");
      String text = code + ": " + notice.text("detail");
      current.add(text);
      // A revocation that is not confirmed yet is usual while a handler finishes.
      if (!notices.contains(text) && !"REVOCATION_UNCONFIRMED".equals(code)) {
        lease.log.write("NO_KEYS".equals(code) ? Level.INFO : Level.WARNING, text);
      }
    }
    notices = current;
  }
}
