package baton.client;

import baton.client.internal.Effect.Preparation;
import baton.client.internal.Partition;
import baton.client.internal.Threads;
import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;

/**
 * Calls prepare for upcoming partitions, a few at a time, and keeps each state until a handler gets
 * it or it is discarded. It belongs to the loop.
 */
final class Preparations {
  private static final class Entry {
    Preparation preparation;
    /** The call that runs or has succeeded. */
    Loading loading;
    long pause;
  }

  private record Report(Preparation preparation, String error) {}

  /** The calls of discard that have not returned. Any thread may change it. */
  final Set<CountDownLatch> discarding = ConcurrentHashMap.newKeySet();

  private final Lease lease;
  private final Map<Partition, Entry> entries = new HashMap<>();
  private final Set<Entry> moves = new LinkedHashSet<>();
  private final Set<Entry> standbys = new LinkedHashSet<>();
  /** The calls that count towards the limit. A cancelled one counts until it returns. */
  private final Set<Loading> running = new HashSet<>();
  /** The calls for the next grant. */
  private final Map<Partition, Loading> used = new HashMap<>();
  private final List<Report> reports = new ArrayList<>();

  Preparations(Lease lease) {
    this.lease = lease;
  }

  int size() {
    return entries.size();
  }

  /** Queues preparations. One that is known already is a standby that a move now waits for. */
  void add(List<Preparation> all) {
    List<Place> added = new ArrayList<>();
    for (Preparation p : all) {
      boolean isNew = !entries.containsKey(p.partition());
      Entry e = entries.computeIfAbsent(p.partition(), partition -> new Entry());
      e.preparation = p;
      if (isNew) {
        added.add(place(p));
      }
      if (isNew || standbys.remove(e)) {
        enqueue(e);
      }
      if (e.loading != null) {
        e.loading.upcoming.isStandby = p.standby();
        e.loading.upcoming.source = p.from();
      }
    }
    lease.log.about(added, Level.INFO, "preparing");
    startNext();
  }

  /** Keeps the calls that run or have succeeded for {@link #take}, outside the limit. */
  void use(List<Preparation> all) {
    for (Preparation p : all) {
      Loading loading = remove(p.partition());
      if (loading != null) {
        running.remove(loading);
        cancel(used.put(p.partition(), loading));
      }
    }
    startNext();
  }

  void discard(List<Preparation> all) {
    all.forEach(p -> cancel(remove(p.partition())));
  }

  /** The call that was made for a partition before its grant, or null. */
  Loading take(Partition partition) {
    return used.remove(partition);
  }

  void report(long now) {
    for (Report r : reports) {
      lease.machine.prepared(r.preparation.partition(), r.preparation.id(), r.error, now);
    }
    reports.clear();
  }

  void abandon() {
    List.copyOf(entries.keySet()).forEach(partition -> cancel(remove(partition)));
    used.values().forEach(Loading::cancel);
  }

  /** Waits for the states that exist, not for calls of prepare that still run. */
  void awaitDiscards(long end) {
    discarding.forEach(discarded -> Threads.await(discarded, end));
  }

  private void enqueue(Entry e) {
    (e.preparation.standby() ? standbys : moves).add(e);
  }

  private Loading remove(Partition partition) {
    Entry e = entries.remove(partition);
    moves.remove(e);
    standbys.remove(e);
    return e == null ? null : e.loading;
  }

  private static void cancel(Loading loading) {
    if (loading != null) {
      loading.cancel();
    }
  }

  private void startNext() {
    for (Set<Entry> queue : List.of(moves, standbys)) {
      while (!queue.isEmpty() && running.size() < lease.options.prepareConcurrency) {
        Entry e = queue.iterator().next();
        queue.remove(e);
        Preparation p = e.preparation;
        Loading loading = new Loading(lease, new Upcoming(place(p), p.standby(), p.from()));
        e.loading = loading;
        running.add(loading);
        loading.start(() -> {
          running.remove(loading);
          if (isCurrent(e)) {
            finished(e, loading);
          }
          startNext();
        });
      }
    }
  }

  private void finished(Entry e, Loading loading) {
    Place place = loading.upcoming.place;
    if (loading.error == null) {
      lease.log.about(List.of(place), Level.INFO, "prepared");
    } else {
      lease.log.failure(place, Level.ERROR, "prepare failed: " + loading.reason, loading.error);
      e.loading = null;
      e.pause = Work.nextPause(e.pause, lease.options.maxBackoff);
      lease.after(Work.withJitter(e.pause), () -> {
        if (isCurrent(e)) {
          enqueue(e);
          startNext();
        }
      });
    }
    reports.add(new Report(e.preparation, loading.reason));
    lease.scheduleReport();
  }

  private boolean isCurrent(Entry e) {
    return entries.get(e.preparation.partition()) == e;
  }

  private Place place(Preparation p) {
    return new Place(lease.options.group, p.partition(), p.key(), p.value());
  }
}
