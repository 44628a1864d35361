package baton.client.internal;

import static baton.client.internal.Holdings.shorten;
import static baton.client.internal.MemberIds.hex;
import static java.lang.Math.max;
import static java.lang.Math.min;

import baton.client.internal.Effect.Grant;
import baton.client.internal.Effect.Kind;
import java.math.BigInteger;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;

/**
 * The member's side of the group protocol, without a clock or I/O. It does the same as the state
 * machine of the Rust library, step by step. Times are nanoseconds of {@link Clock#now}.
 */
public final class Machine {
  public static final long NEVER = Long.MAX_VALUE;
  private static final long MS = 1_000_000;
  private static final long RETRY_MIN_MS = 50;
  private static final long RETRY_MAX_MS = 1_000;
  private static final long HURRIED_RETRY_MS = 200;
  private static final long RETRY_AFTER_MAX_MS = 15_000;
  private static final long REFUSED_RETRY_MS = 5_000;
  // Several failed nodes in a row and the election of a leader must fit into one lease.
  private static final int LONG_POLL_FRACTION = 5;
  private static final int TIMEOUT_FRACTION = 8;
  private static final int FAILED_POLLS_MAX = 2;
  private static final int LONG_POLL_MIN_MS = 50;
  private static final int FAILURES_BEFORE_LEAVE = 3;
  /** The statements about single partitions. They are sent only if `accepts` lists them. */
  private static final List<String> STATEMENTS = List.of("obeys_taken", "leaving_ms", "give_up");

  /** {@code join} has the fields that only a join states. */
  public record Config(
      Map<String, Object> join, String memberId, boolean isRandomId, long pollMs, long timeoutMs) {}

  /** A request to send. A hedged one goes to further nodes if the first does not answer soon. */
  public record Heartbeat(long ticket, long timeoutMs, boolean hedged, Map<String, Object> body) {}

  private record Ticket(long number, long sentAt, long jumps, long waitMs, long news,
      boolean hedged, boolean states, boolean leaves, boolean differences) {}

  private enum Phase { JOINING, JOINED, LOSING, LEAVING }

  private final List<Effect> effects = new ArrayList<>();
  private final Holdings holdings = new Holdings(effects::add);
  private final Upcomings upcomings = new Upcomings(effects::add);
  private final Values values = new Values();
  private final Config config;
  private final Supplier<BigInteger> entropy;
  private String memberId;
  private String incarnation;
  private Phase phase = Phase.JOINING;
  private long epoch;
  /** The revisions of the newest assignment received, and of the newest one carried out. */
  private long seen, applied;
  private long deadline = NEVER;
  private long jumps;
  private long intervalMs = 1_000, leaseMs, rejoinAfterMs;
  private Ticket inFlight;
  private Strain strain = new Strain();
  private long lastTicket, due, failures, failedPolls;
  /** Counts what the coordinator has to know: applied assignments and stopped partitions. */
  private long news;
  private boolean unconfirmed, isRevoking, canState, acceptsDifferences, hasSaidThatItLeaves;
  /** A response did not fit the assignment, so the member asks for the whole one. */
  private boolean doubtsAssignment;
  /** When a member that stops exits at the latest, and how long it waits for its successors. */
  private long worksUntil = NEVER, waitsUntil = NEVER, handsOverUntil;

  /** {@code entropy} returns 128 random bits. */
  public Machine(Config config, Supplier<BigInteger> entropy) {
    this.config = config;
    this.entropy = entropy;
    memberId = config.memberId;
    incarnation = hex(entropy.get());
  }

  public String memberId() {
    return memberId;
  }

  public String incarnation() {
    return incarnation;
  }

  /** 0 while the member is not in the group. */
  public long epoch() {
    return epoch;
  }

  public long seen() {
    return seen;
  }

  public int givenUp() {
    return holdings.givenUpCount();
  }

  /** The number of partitions that the program has yet to stop. */
  public int stopping() {
    return holdings.stoppingCount();
  }

  /**
   * The sum of the wall clock's jumps that is accounted for. The time of an effect plus this sum is
   * a time of the lease clock.
   */
  public long jumps() {
    return jumps;
  }

  /**
   * Counts the wall clock's new forward jumps against the lease, and renews it at once. The effects
   * must be carried out first, because their times go with the former sum.
   */
  public void noteJumps(long total, long now) {
    long jump = total - jumps;
    if (jump <= 0) {
      return;
    }
    jumps = total;
    holdings.moveCapsEarlier(jump);
    if (deadline != NEVER) {
      deadline -= jump;
      reportNews(now);
    }
  }

  public List<Effect> takeEffects() {
    List<Effect> taken = List.copyOf(effects);
    effects.clear();
    return taken;
  }

  /** When {@link #tick} or {@link #nextHeartbeat} has something to do. */
  public long nextWakeup() {
    long next = min(min(deadline, waitsUntil), holdings.nextCap());
    return inFlight == null && shouldHeartbeat() ? min(next, due) : next;
  }

  /** Does what is due: the expiry of the lease, the caps, and the end of a hand-over. */
  public void tick(long now) {
    if (now >= deadline) {
      loseAll("lapsed", deadline, now, 0);
    }
    holdings.expireCaps(now);
    continueHandOver(now);
  }

  /** The heartbeat that is due, or null. A confirmation replaces a long poll in flight. */
  public Heartbeat nextHeartbeat(long now) {
    tick(now);
    boolean mustWait =
        inFlight != null && (inFlight.waitMs == 0 || !unconfirmed || inFlight.news == news);
    if (mustWait || !shouldHeartbeat() || now < due) {
      return null;
    }
    // Up to a tenth shorter, so that members that started together do not stay in step.
    long waitMs = max(0, longPollMs() - random(longPollMs() / 10 + 1));
    boolean states = epoch > 0 && canState;
    boolean leaves = states && phase == Phase.LEAVING && worksUntil != NEVER;
    boolean atRisk = deadline != NEVER && (failures > 0 || leaseLeftMs(now) < leaseMs / 2);
    boolean hedged = waitMs == 0 && atRisk && strain.mayHedge();
    boolean differences =
        states && acceptsDifferences && phase == Phase.JOINED && !doubtsAssignment;
    inFlight =
        new Ticket(++lastTicket, now, jumps, waitMs, news, hedged, states, leaves, differences);
    long timeout = usualTimeoutMs() * strain.factor();
    return new Heartbeat(lastTicket, timeout, hedged, request(inFlight, timeout));
  }

  private long usualTimeoutMs() {
    return min(config.timeoutMs, leaseMs > 0 ? max(leaseMs / TIMEOUT_FRACTION, 100) : NEVER);
  }

  private Map<String, Object> request(Ticket t, long timeoutMs) {
    Map<String, Object> body = Json.object(
        "member_epoch", epoch, "incarnation", incarnation, "wait_ms", t.waitMs,
        "assignment_revision", epoch == 0 ? seen : applied, "timeout_ms", timeoutMs);
    List<Object> reports = upcomings.sendReports(t.number);
    if (!reports.isEmpty()) {
      body.put("prepared", reports);
    }
    if (t.waitMs == 0 || isRevoking || givenUp() > 0) {
      // No revocation up to this revision concerns an active partition.
      body.put("owned", holdings.listStopping());
    }
    if (epoch == 0) {
      body.putAll(config.join);
    }
    if (t.states) {
      body.putAll(Json.object(
          "obeys_taken", true,
          "differences", t.differences ? true : null,
          "handing_over", waitsUntil != NEVER ? true : null,
          "give_up", givenUp() == 0 ? null : holdings.listGivenUp(),
          "leaving_ms", t.leaves ? max(worksUntil - t.sentAt, 0) / MS : null));
    }
    return body;
  }

  /** Takes a response or a problem. Both are null if no node responded. */
  public void handleOutcome(long ticket, Json response, Json problem, long now) {
    tick(now);
    Ticket t = inFlight;
    if (t == null || t.number != ticket) {
      return;
    }
    inFlight = null;
    if (t.waitMs > 0) {
      failedPolls = response != null ? 0 : failedPolls + (problem != null ? 1 : FAILED_POLLS_MAX);
    }
    if (response != null) {
      strain = new Strain();
      accepted(t, response, now);
      return;
    }
    long tookMs = (now - t.sentAt) / MS;
    if (t.hedged) {
      strain.recordHedge(tookMs);
    }
    if (deadline == NEVER) {
      strain.recordFailedJoin(problem, tookMs >= usualTimeoutMs() / 2);
    }
    if (problem != null) {
      refused(t, problem, now);
    } else {
      scheduleRetry(now, 0);
    }
  }

  private void accepted(Ticket t, Json r, long now) {
    // The lease counts from the time at which the heartbeat was sent, and so do jumps.
    long renewed = t.sentAt - (jumps - t.jumps) + r.number("lease_ms") * MS;
    long revision = r.number("assignment_revision");
    boolean isNewer = revision > seen;
    if (now >= renewed) {
      scheduleRetry(now, 0);
      return;
    }
    if (isNewer && !r.has("assignment") && !(t.differences && holdings.addsUp(r))) {
      doubtsAssignment = true;
      scheduleRetry(now, 0);
      return;
    }
    failures = 0;
    intervalMs = max(r.number("heartbeat_interval_ms"), 1);
    leaseMs = r.number("lease_ms");
    if (phase == Phase.JOINING) {
      phase = Phase.JOINED;
      // The statement was about the processes before this join.
      config.join.remove("predecessor_dead");
      effects.add(Effect.of(Kind.JOINED, List.of()));
    }
    if (phase == Phase.LEAVING && epoch == 0) {
      // The member starts nothing of what its join has brought.
      seen = max(seen, revision);
    }
    boolean epochChanged = r.number("member_epoch") > epoch;
    epoch = max(epoch, r.number("member_epoch"));
    unconfirmed &= t.news != news;
    isRevoking = !r.list("pending_revocation").isEmpty() || !r.list("taken").isEmpty();
    boolean hasStopped = noteAcceptedFields(t, r);
    // The caps of taken partitions come before the lease, because the renewal excludes them.
    holdings.cap(Partition.listed(r, "taken"), deadline == NEVER ? now : deadline);
    if (renewed != deadline) {
      deadline = renewed;
      effects.add(Effect.of(Kind.LEASE, List.of(), deadline, null));
    }
    due = max(t.sentAt + (intervalMs - random(intervalMs / 10 + 1)) * MS, now);
    if (isNewer) {
      holdings.loseUnlisted(r, now);
    }
    if (phase == Phase.JOINED) {
      if (isNewer) {
        takeAssignment(r);
      }
      applyAssignment(now);
    }
    confirmStopped(hasStopped, now);
    if (upcomings.noteAccepted(t.number)) {
      reportNews(now);
    }
    if (unconfirmed || shouldLongPoll(t, epochChanged, now)) {
      due = now;
    }
  }

  private void takeAssignment(Json r) {
    seen = r.number("assignment_revision");
    doubtsAssignment &= !r.has("assignment");
    values.take(r);
    List<Json> listed = waitsUntil == NEVER ? r.list("upcoming") : List.of();
    holdings.take(r, values, upcomings.take(Partition.grantedTopics(r), listed, values));
  }

  /** Returns whether the coordinator waits for a partition that the member no longer uses. */
  private boolean noteAcceptedFields(Ticket t, Json r) {
    if (!r.texts("accepts").containsAll(STATEMENTS)) {
      stopStatements();
      return false;
    }
    canState = true;
    acceptsDifferences = r.texts("accepts").contains("differences");
    if (phase == Phase.LEAVING) {
      // The member starts nothing any more, so it has applied every assignment.
      seen = max(seen, r.number("assignment_revision"));
      applied = seen;
      hasSaidThatItLeaves |= t.leaves;
    }
    return !Partition.withdrawn(r).stream().allMatch(holdings::owns);
  }

  private void stopStatements() {
    canState = false;
    holdings.forgetGivenUp();
  }

  private void refused(Ticket t, Json problem, long now) {
    String code = problem.text("code");
    if (code.equals("INVALID_FIELD") && t.states) {
      // The node does not know a statement. The protocol says to retry without them.
      stopStatements();
      scheduleRetry(now, 0);
      return;
    }
    switch (code) {
      case "FENCED_MEMBER_EPOCH" -> rejoin("fenced", now);
      case "FENCED_REMOVED" -> rejoin("removed", now);
      case "UNKNOWN_MEMBER", "UNKNOWN_GROUP" -> rejoin("unknownmember", now);
      case "FENCED_INCARNATION" -> {
        loseAll("replaced", now, now, RETRY_MAX_MS);
        resetIncarnation(false);
      }
      case "MEMBER_ID_IN_USE" -> {
        if (epoch == 0) {
          // The other process may exit before its session expires.
          scheduleRetry(now, min(problem.number("retry_after_ms"), RETRY_MAX_MS));
        } else {
          loseAll("replaced", now, now, RETRY_MAX_MS);
        }
      }
      default -> {
        if (problem.is("retriable")) {
          scheduleRetry(now, problem.number("retry_after_ms"));
          return;
        }
        effects.add(Effect.of(Kind.REFUSED, List.of(), 0, code));
        loseAll("refused", now, now, REFUSED_RETRY_MS);
        // The coordinator may have rejected the claimed revision. A new incarnation claims none.
        if (seen > 0) {
          resetIncarnation(false);
        }
      }
    }
  }

  /** A join that is itself refused backs off, because it can be refused for a whole session. */
  private void rejoin(String reason, long now) {
    if (epoch == 0) {
      scheduleRetry(now, 0);
    } else {
      loseAll(reason, now, now, 0);
    }
  }

  /** Makes the member a new process, which has seen no revision. */
  public void resetIncarnation(boolean keepsId) {
    incarnation = hex(entropy.get());
    if (config.isRandomId && !keepsId) {
      memberId = MemberIds.renew(memberId, entropy.get());
    }
    config.join.remove("predecessor_dead");
    seen = applied = 0;
    effects.add(Effect.of(Kind.INCARNATION, List.of()));
  }

  /** The program has stopped these partitions after a revocation or a loss. */
  public void finished(List<Grant> grants, boolean wereLost, long now) {
    tick(now);
    confirmStopped(holdings.finish(grants, wereLost), now);
    if (phase == Phase.LOSING && holdings.isEmpty()) {
      scheduleJoin(now);
    } else if (phase == Phase.JOINED) {
      applyAssignment(now);
    }
  }

  /** Asks that another member gets a partition. False if that is not possible now. */
  public boolean giveUp(Grant grant, String reason, boolean hasEnded, long now) {
    if (!canState || phase != Phase.JOINED || !holdings.giveUp(grant, shorten(reason), hasEnded)) {
      return false;
    }
    reportNews(now);
    return true;
  }

  /** A preparation has succeeded, or has failed with {@code error}. */
  public void prepared(Partition partition, long id, String error, long now) {
    if (upcomings.report(partition, id, error == null ? null : shorten(error))) {
      reportNews(now);
    }
  }

  /** Whether the grant is in the newest assignment, or is still being stopped. */
  public boolean hasGrant(Grant grant) {
    return holdings.hasGrant(grant);
  }

  /** Makes a heartbeat due now, unless the member is backing off. */
  public void hurryHeartbeat(long now) {
    if (phase == Phase.JOINED && failures == 0) {
      reportNews(now);
    }
  }

  /** Whether the last heartbeat has failed. */
  public boolean isCutOff() {
    return failures > 0;
  }

  /** Shortens the pause after a failed heartbeat. */
  public void hurryRetry(long now) {
    due = min(due, now + HURRIED_RETRY_MS * MS);
  }

  /** Ends the lease early. The member joins again when it has stopped all partitions. */
  public void expire(long now) {
    loseAll("lapsed", now, now, 0);
  }

  /** Starts to leave. The lease is renewed until the program has stopped all partitions. */
  public void leave() {
    phase = Phase.LEAVING;
    waitsUntil = NEVER;
    upcomings.discard();
    holdings.revokeAll();
  }

  /** Also tells the coordinator, so that each partition is free as soon as its use has ended. */
  public void leaveWithin(long limit, long now) {
    leave();
    worksUntil = now + limit;
    if (canState) {
      reportNews(now);
    }
  }

  /** Keeps each partition until its next owner is prepared, or only {@code finish} is left. */
  public void handOver(long limit, long finish, long now) {
    waitsUntil = now + max(limit - finish, 0);
    handsOverUntil = now + limit;
    upcomings.discard();
    if (continueHandOver(now)) {
      reportNews(now);
    }
  }

  /** Whether the leave can be sent. One that overtakes the join would not end the membership. */
  public boolean canLeave() {
    boolean joins = epoch == 0 && inFlight != null;
    return phase == Phase.LEAVING && holdings.isEmpty() && !joins && !mustSayThatItLeaves();
  }

  /** Leaves if there is nothing to wait for, and returns whether it still waits. */
  private boolean continueHandOver(long now) {
    if (waitsUntil == NEVER) {
      return false;
    }
    boolean waits = now < waitsUntil && phase == Phase.JOINED && canState && holdings.hasActive();
    if (!waits) {
      leaveWithin(max(handsOverUntil - now, 0) / MS * MS, now);
    }
    return waits;
  }

  /** Until the coordinator knows, the member could get a partition that it never learns of. */
  private boolean mustSayThatItLeaves() {
    return canState && worksUntil != NEVER && !hasSaidThatItLeaves && epoch > 0
        && failures < FAILURES_BEFORE_LEAVE;
  }

  private void confirmStopped(boolean hasStopped, long now) {
    if (hasStopped && canState && (phase == Phase.JOINED || phase == Phase.LEAVING) && epoch > 0) {
      reportNews(now);
    }
  }

  private void applyAssignment(long now) {
    upcomings.start(holdings.apply());
    // An assignment is applied when all revocations and losses are complete, or at once if the
    // coordinator learns of each of them alone.
    if (applied != seen && (holdings.isSettled() || canState)) {
      applied = seen;
      // A revocation is confirmed at once. Otherwise the next long poll names the revision.
      if (holdings.isSettled() && (isRevoking || inFlight != null)) {
        reportNews(now);
      } else {
        due = now;
      }
    }
  }

  private void loseAll(String reason, long at, long now, long pauseMs) {
    inFlight = null;
    epoch = 0;
    deadline = NEVER;
    unconfirmed = false;
    rejoinAfterMs = pauseMs;
    upcomings.discard();
    holdings.loseAll(reason, at);
    if (phase != Phase.LEAVING) {
      phase = Phase.LOSING;
      if (holdings.isEmpty()) {
        scheduleJoin(now);
      }
    }
  }

  private boolean shouldHeartbeat() {
    // A member whose lease expires while it leaves does not join again.
    if (phase == Phase.LEAVING) {
      return epoch > 0 && (!holdings.isEmpty() || mustSayThatItLeaves());
    }
    return phase != Phase.LOSING;
  }

  private long longPollMs() {
    boolean isUrgent = epoch == 0 || unconfirmed || phase != Phase.JOINED || failures > 0;
    return isUrgent ? 0 : min(config.pollMs, leaseMs / LONG_POLL_FRACTION);
  }

  /** Not after one that returned early without a change: that could become a busy loop. */
  private boolean shouldLongPoll(Ticket t, boolean epochChanged, long now) {
    // 90 % of the wait is enough: the server has another clock.
    boolean waited = t.waitMs >= LONG_POLL_MIN_MS && now >= t.sentAt + t.waitMs * MS / 10 * 9;
    return failedPolls < FAILED_POLLS_MAX && longPollMs() > 0 && applied == seen
        && (holdings.isSettled() || canState) && (t.waitMs == 0 || epochChanged || waited);
  }

  private void scheduleJoin(long now) {
    phase = Phase.JOINING;
    applied = seen;
    due = now + (rejoinAfterMs + random(rejoinAfterMs / 4 + 20)) * MS;
  }

  /** Pauses longer after each failure, but shorter towards the end of the lease. */
  private void scheduleRetry(long now, long askedMs) {
    failures++;
    long backoffMax = min(RETRY_MAX_MS, max(leaseLeftMs(now) / TIMEOUT_FRACTION, RETRY_MIN_MS));
    long askedMax = deadline == NEVER ? RETRY_AFTER_MAX_MS : backoffMax;
    long half = min(RETRY_MIN_MS << min(failures, 6), backoffMax) * strain.factor() / 2;
    due = now + max(half + random(half + 1), min(askedMs, askedMax)) * MS;
  }

  /** Makes the next heartbeat due now. It replaces a long poll in flight. */
  private void reportNews(long now) {
    news++;
    unconfirmed = true;
    due = now;
  }

  private long leaseLeftMs(long now) {
    return max(deadline - now, 0) / MS;
  }

  private long random(long limit) {
    return entropy.get().mod(BigInteger.valueOf(max(limit, 1))).longValue();
  }
}
