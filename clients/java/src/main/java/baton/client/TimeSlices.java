package baton.client;

import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/**
 * Shares the processors among virtual threads, which are not preempted. It belongs to one handler.
 *
 * <p>Thread.yield is not enough: a carrier serves one queue until it is empty, and threads that
 * yield keep that queue full. So a handler pauses instead, for as long as it would have queued.
 */
final class TimeSlices {
  private static final long SLICE = 10_000_000;
  private static final long PAUSE_MIN = 50_000;
  private static final long PAUSE_MAX = 2_000_000_000;

  private long began = System.nanoTime();
  private long pause = PAUSE_MIN;

  /** The handler's own sleep counts as a pause, if it is long enough. */
  void noteSleep(Duration duration) {
    if (TimeUnit.NANOSECONDS.convert(duration) >= Math.max(pause, SLICE)) {
      began = System.nanoTime();
      pause = PAUSE_MIN;
    }
  }

  /** Pauses at the end of a slice, unless the handler has to stop. */
  void yieldIfDue(CountDownLatch stopped) {
    long now = System.nanoTime();
    if (now - began < SLICE || !Thread.currentThread().isVirtual()) {
      return;
    }
    try {
      stopped.await(pause, TimeUnit.NANOSECONDS);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    }
    began = System.nanoTime();
    long queued = began - now - pause;
    pause = queued > SLICE ? Math.min(pause + queued, PAUSE_MAX) : Math.max(pause / 2, PAUSE_MIN);
  }
}
