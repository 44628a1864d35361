package baton.client;

import baton.client.internal.Threads;
import java.lang.System.Logger.Level;
import java.util.Collection;
import java.util.Collections;
import java.util.Iterator;
import java.util.LinkedHashSet;
import java.util.Set;

/**
 * Notices that virtual threads get no turn, by starting one that does nothing. A thread's state
 * does not tell whether it runs or only could. It belongs to the loop.
 */
final class Starvation {
  /** Five seconds. Counting calls leaves out the time in which the whole process is paused. */
  private static final int WARN_AFTER_CALLS = 10;
  /** A thread that oversleeps is starved, or the JDK has lost it while the heap was full. */
  private static final long OVERSLEEP_MAX = 10_000_000_000L;
  /** The handlers take turns, so that a call costs the same however many there are. */
  static final int HANDLERS_PER_CALL = 500;

  /** The handlers that were found to oversleep. Each call checks them again. */
  final Set<Work> overslept = new LinkedHashSet<>();

  private Iterator<Work> unchecked = Collections.emptyIterator();
  private Thread probe;
  private int calls;

  void watch(Handlers handlers, Log log, long now) {
    Collection<Work> all = handlers.all.values();
    if (!unchecked.hasNext()) {
      unchecked = all.iterator();
    }
    for (int i = 0; i < HANDLERS_PER_CALL && unchecked.hasNext(); i++) {
      Work w = unchecked.next();
      if (oversleeps(w, now)) {
        overslept.add(w);
      }
    }
    for (Work w : overslept) {
      w.oversleptChecks = oversleeps(w, now) ? w.oversleptChecks + 1 : 0;
      if (w.oversleptChecks == WARN_AFTER_CALLS) {
        handlers.giveUp(w, "the handler has not woken from its sleep");
      }
    }
    overslept.removeIf(w -> w.oversleptChecks == 0 || w.isStopped);
    if (probe == null || !probe.isAlive()) {
      probe = Threads.HANDLERS.newThread(() -> {});
      probe.start();
      calls = 0;
    } else if (++calls == WARN_AFTER_CALLS) {
      var runnable = all.stream()
          .filter(w -> w.isRunnable() || w.guard.wakesAt < now)
          .map(w -> w.guard.place)
          .toList();
      log.about(runnable, Level.WARNING, "computing or starved: virtual threads have had no turn "
          + "for 5 s. Call the guard more often, or see setThreadFactory");
    }
  }

  private static boolean oversleeps(Work w, long now) {
    return now - w.guard.wakesAt > OVERSLEEP_MAX;
  }
}
