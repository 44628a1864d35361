package baton.client;

import baton.client.internal.Threads;
import java.lang.System.Logger.Level;
import java.util.Collection;

/**
 * Notices that virtual threads get no turn, by starting one that does nothing. A thread's state
 * does not tell whether it runs or only could. It belongs to the loop.
 */
final class Starvation {
  /** Five seconds. Counting calls leaves out the time in which the whole process is paused. */
  private static final int WARN_AFTER_CALLS = 10;

  private Thread probe;
  private int calls;

  void watch(Collection<Work> all, Log log) {
    if (probe == null || !probe.isAlive()) {
      probe = Threads.HANDLERS.newThread(() -> {});
      probe.start();
      calls = 0;
    } else if (++calls == WARN_AFTER_CALLS) {
      var runnable = all.stream().filter(Work::isRunnable).map(w -> w.guard.place).toList();
      log.about(runnable, Level.WARNING, "computing or starved: virtual threads have had no turn "
          + "for 5 s. Call the guard more often, or see setThreadFactory");
    }
  }
}
