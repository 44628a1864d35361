package baton.client;

import java.util.HashSet;
import java.util.Set;

/** What the calls of prepare say about the process, for a readiness probe. It is thread-safe. */
final class Readiness {
  /**
   * A failure counts this long if no call follows. It outlasts the time for which the coordinator
   * avoids a failing member, so a broken process is retried before its failure expires.
   */
  static final long FAILURE_RETENTION = 900_000_000_000L;

  /** The calls whose states wait for their grant or are in use. */
  private final Set<Object> states = new HashSet<>();
  private int running;
  /** Describes the last call that was not cancelled. */
  private boolean hasSucceeded;
  private long failsUntil = Long.MIN_VALUE;

  synchronized void beginCall() {
    running++;
  }

  /** Follows the success or the failure, unless the call was cancelled. */
  synchronized void endCall() {
    running--;
  }

  synchronized void noteSuccess(Object call) {
    hasSucceeded = true;
    states.add(call);
  }

  synchronized void dropState(Object call) {
    states.remove(call);
  }

  synchronized void noteFailure(long now) {
    hasSucceeded = false;
    failsUntil = now + FAILURE_RETENTION;
  }

  /** Whether the process has yet to show that it can prepare a partition. */
  synchronized boolean isInDoubt(long now) {
    return !hasSucceeded && states.isEmpty() && (running > 0 || now < failsUntil);
  }
}
