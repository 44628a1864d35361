package baton.client;

import baton.client.Work.Backoff;
import baton.client.Work.Phase;
import baton.client.internal.Clock;
import baton.client.internal.Effect.Grant;
import baton.client.internal.Machine;
import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Starts and stops the work of each grant, and tells the machine. It belongs to the loop. */
final class Handlers {
  /** So long after a loss the member joins again, even if a handler with an ended guard runs. */
  private static final long LOST_HANDLER_TIMEOUT = 10_000_000_000L;

  /** A partition that returns within this time after its pause continues its backoff. */
  private static final long BACKOFF_RETENTION = 60_000_000_000L;

  private static final long IDLE_CHECK_MIN = 50_000_000;
  private static final long IDLE_CHECK_PER_HANDLER = 1_000_000;

  /** An owned partition that waits longer for its state is named in the log. */
  private static final long LOADING_WARNING = 30_000_000_000L;
  /** So many partitions are given up at a time. With their reasons they fit into a heartbeat. */
  private static final int GIVE_UP_MAX = 500;
  private static final Map<String, String> LOSS_REASONS = Map.of(
      "lapsed", "the lease has expired",
      "taken", "taken by the coordinator",
      "fenced", "the member is fenced",
      "removed", "the member was removed",
      "unknownmember", "the coordinator does not know the member",
      "replaced", "another process replaced the member",
      "refused", "the cluster rejected the member");

  /** The newest work of each partition, by {@link Place#id}. Any thread may read it. */
  final Map<Object, Work> all = new ConcurrentHashMap<>();
  /**
   * The work that can turn out to be stuck: it has begun, failed or seen its guard expire. A
   * healthy handler drops out, unless there is a progress timeout.
   */
  final Set<Work> watched = new LinkedHashSet<>();

  private final Lease lease;
  /** Kept for partitions that were given up, since they may come back at once. */
  private final Map<Object, Backoff> backoffs = new LinkedHashMap<>();
  private final List<Work> finished = new ArrayList<>();
  private final Queue<Work> givingUp = new ArrayDeque<>();

  Handlers(Lease lease) {
    this.lease = lease;
  }

  void start(List<Grant> grants) {
    lease.log.about(grants.stream().map(this::place).toList(), Level.INFO, "granted");
    grants.forEach(grant -> startOne(grant, Machine.NEVER));
  }

  void setEnd(List<Grant> grants, long end) {
    of(grants).forEach(w -> w.guard.end = end);
  }

  /**
   * Refuses new requests, and asks each handler to return once its running requests have finished.
   * After a loss, it asks immediately.
   */
  void stop(List<Grant> grants, boolean areLost) {
    List<Work> due = new ArrayList<>();
    for (Work w : of(grants)) {
      w.isStopped = true;
      w.isLost = areLost;
      if (w.reason != null) {
        backoffs.put(w.guard.place.id(), w.backoff);
      }
      w.guard.admission.close();
      w.isDrained = !w.guard.admission.hasRequests();
      if (!w.isDrained) {
        w.guard.admission.whenIdle().thenRun(lease.watched(() -> lease.post(() -> drained(w))));
      }
      if (w.isDrained || areLost) {
        due.add(w);
      }
    }
    askToReturn(due);
  }

  private void drained(Work w) {
    w.isDrained = true;
    if (!w.isAskedToReturn) {
      askToReturn(List.of(w));
    }
    if (w.hasEnded) {
      ended(w);
    }
  }

  private void askToReturn(List<Work> works) {
    List<Work> finishing = new ArrayList<>();
    for (Work w : works) {
      w.isAskedToReturn = true;
      if (w.guard.isConsulted && w.guard.mayContinue() && !w.isLost && !w.isGivingUp) {
        w.guard.stopGracefully();
        finishing.add(w);
      } else {
        w.guard.stop();
      }
      // A handler that has not begun will not begin.
      if ((w.hasEnded && w.isDrained) || w.phase.compareAndSet(Phase.WAITING, Phase.OVER)) {
        confirm(w);
      }
    }
    if (!finishing.isEmpty()) {
      Duration grace = lease.options.gracePeriod(lease.program.prepares());
      lease.after(grace.toNanos(), () -> interrupt(finishing, grace));
      interruptIdle(new ArrayList<>(finishing));
    }
  }

  /** Interrupts each handler once it only waits for its next job. Reading stacks is slow. */
  private void interruptIdle(List<Work> finishing) {
    lease.io.execute(() -> {
      finishing.removeIf(w -> !w.guard.interruption.enforceIf(w.guard.code::isIdle));
      if (!finishing.isEmpty()) {
        long pause = Math.max(IDLE_CHECK_MIN, finishing.size() * IDLE_CHECK_PER_HANDLER);
        lease.post(() -> lease.after(pause, () -> interruptIdle(finishing)));
      }
    });
  }

  private void interrupt(List<Work> finishing, Duration grace) {
    finishing.removeIf(w -> !w.guard.interruption.enforce());
    lease.log.about(places(finishing), Level.WARNING, "interrupted after the grace period of "
        + grace.toMillis() + " ms, which may abort a write. See setGracePeriod");
  }

  void lose(List<Grant> grants, String reason) {
    List<Work> lost = of(grants);
    setEnd(grants, 0);
    lease.log.about(places(lost), Level.WARNING, "lost: " + LOSS_REASONS.get(reason));
    stop(grants, true);
    // Rejoining frees the partitions, so it waits for requests until the old lease expires. A taken
    // partition's own lease has expired already.
    long heldUntil = reason.equals("taken") ? 0 : lease.heldUntil;
    lease.after(LOST_HANDLER_TIMEOUT, () -> {
      List<Work> hung = lost.stream().filter(w -> !w.isConfirmed && w.isDrained).toList();
      lease.log.about(places(hung), Level.ERROR,
          "the handler is still running after the loss, which blocks a new grant");
      hung.forEach(this::confirm);
      List<Work> serving = lost.stream().filter(w -> !w.isConfirmed).toList();
      lease.log.about(places(serving), Level.ERROR,
          "a request is still running after the loss, which blocks a new grant");
      if (!serving.isEmpty()) {
        lease.after(Math.max(heldUntil - Clock.now(), 0), () -> serving.forEach(this::confirm));
      }
    });
  }

  void ended(Work w) {
    w.hasEnded = true;
    if (w.isDrained) {
      confirm(w);
    }
    forgetIfOver(w);
  }

  /** Asks that another member gets the partition. */
  void giveUp(Work w, String reason) {
    if (!w.isGivingUp && !w.isStopped) {
      w.isGivingUp = true;
      w.reason = Checks.printable(reason);
      givingUp.add(w);
      lease.scheduleReport();
    }
  }

  /** Gives up a partition that is held without work, which counts as a failure. */
  void giveUpIdle(Work w, String reason) {
    w.hasStalled = true;
    lease.stalls.noteFailure(w.grant, reason, w.runningTime());
    giveUp(w, reason);
  }

  /** Tells the machine which handlers have returned, and which partitions to give up. */
  void report(long now) {
    List<Work> lost = new ArrayList<>();
    List<Work> released = new ArrayList<>();
    for (Work w : finished) {
      w.guard.end = 0;
      w.isReported = true;
      (w.isLost ? lost : released).add(w);
      forgetIfOver(w);
    }
    finished.clear();
    lease.log.about(places(released), Level.INFO, "released");
    for (List<Work> works : List.of(lost, released)) {
      if (!works.isEmpty()) {
        lease.machine.finished(works.stream().map(w -> w.grant).toList(), works == lost, now);
      }
    }
    lease.applyEffects();
    while (!givingUp.isEmpty() && lease.machine.givenUp() < GIVE_UP_MAX) {
      Work w = givingUp.remove();
      if (!w.isStopped) {
        tryToGiveUp(w, now);
      }
    }
  }

  /** Gives up the partitions that are held without work. */
  void watch(long now) {
    // Keys come and go, so their pauses must not pile up.
    backoffs.values().removeIf(backoff -> now >= backoff.until() + BACKOFF_RETENTION);
    if (!givingUp.isEmpty()) {
      lease.scheduleReport();
    }
    watched.removeIf(w -> all.get(w.guard.place.id()) != w || !inspect(w, now));
  }

  /** Returns whether the work needs further watching. */
  private boolean inspect(Work w, long now) {
    if (w.isStopped) {
      if (!w.isAskedToReturn && w.guard.hasExpired) {
        // An expired guard does not wait for requests, even if the lease was renewed later.
        askToReturn(List.of(w));
      }
      return false;
    }
    if (w.isGivingUp || w.guard.nanosLeft() == 0) {
      return true;
    }
    Duration limit = lease.options.progressTimeout;
    long idle = now - w.guard.progressed;
    Phase phase = w.phase.get();
    if (w.guard.hasExpired) {
      w.guard.stop();
      giveUpIdle(w, "the lease was renewed too late");
      return true;
    }
    if (w.isBlocked() && idle > LOST_HANDLER_TIMEOUT) {
      giveUpIdle(w, "a request or the handler from a previous grant has not returned");
    } else if (phase == Phase.RUNNING && w.hasState && limit != null && idle > limit.toNanos()) {
      giveUpIdle(w, "no progress for " + limit.toMillis() + " ms");
    } else if (phase == Phase.RUNNING && !w.hasState && idle > LOADING_WARNING) {
      // So the warning is repeated only after the same time.
      w.guard.progressed = now;
      lease.log.about(places(List.of(w)), Level.WARNING, "stalled, prepare has not returned");
    }
    return phase == Phase.WAITING || (phase == Phase.RUNNING && (!w.hasState || limit != null));
  }

  boolean hasRequests() {
    return all.values().stream().anyMatch(w -> w.guard.admission.hasRequests());
  }

  /** Ends all guards, and returns the partitions whose handlers or requests still run. */
  List<Place> abandon() {
    all.values().forEach(w -> w.guard.end = 0);
    all.values().forEach(w -> w.guard.admission.close());
    var running = all.values().stream()
        .filter(w -> w.phase.get() == Phase.RUNNING || w.guard.admission.hasRequests())
        .toList();
    all.values().forEach(w -> w.guard.stop());
    return places(running);
  }

  private void startOne(Grant grant, long end) {
    Place place = place(grant);
    Guard guard = new Guard(lease, place, grant.token());
    guard.end = end;
    Loading early = lease.preparations.take(grant.partition());
    Work w = new Work(lease, grant, guard, backoffs.remove(place.id()), early);
    boolean isCold = lease.program.prepares() && (early == null || early.state == null);
    w.hasStalled = lease.stalls.noteGrant(grant, isCold);
    guard.onExpiry = lease.watched(() -> lease.post(() -> watched.add(w)));
    watched.add(w);
    w.startAfter(all.put(place.id(), w));
  }

  private void tryToGiveUp(Work w, long now) {
    List<Place> place = List.of(w.guard.place);
    if (lease.machine.giveUp(w.grant, w.reason, false, now)) {
      lease.log.about(place, Level.ERROR, "given up: " + w.reason);
    } else if (w.guard.hasExpired) {
      // The grant is valid and stays here, so the work continues with a new guard.
      w.guard.admission.close();
      w.guard.stop();
      startOne(w.grant, w.guard.end);
    } else {
      w.isGivingUp = false;
      if (!w.hasWarned) {
        w.hasWarned = true;
        lease.log.about(
            place, Level.ERROR, "this cluster cannot move a single partition: " + w.reason);
      }
    }
  }

  private void confirm(Work w) {
    if (!w.isConfirmed) {
      w.isConfirmed = true;
      finished.add(w);
      lease.scheduleReport();
    }
  }

  private void forgetIfOver(Work w) {
    if (w.hasEnded && w.isDrained && w.isReported) {
      all.remove(w.guard.place.id(), w);
    }
  }

  private Place place(Grant grant) {
    return new Place(lease.options.group, grant.partition(), grant.key(), grant.value());
  }

  private List<Work> of(List<Grant> grants) {
    List<Work> found = new ArrayList<>();
    for (Grant grant : grants) {
      Work w = all.get(place(grant).id());
      if (w != null && w.grant.token() == grant.token() && !w.isReported) {
        found.add(w);
      }
    }
    return found;
  }

  private static List<Place> places(List<Work> works) {
    return works.stream().map(w -> w.guard.place).toList();
  }
}
