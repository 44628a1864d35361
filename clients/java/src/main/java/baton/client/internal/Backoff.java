package baton.client.internal;

import static java.lang.Math.max;
import static java.lang.Math.min;

import java.util.concurrent.ThreadLocalRandom;

/** Spaces the attempts of commits or reads. Pauses double while nodes are silent or overloaded. */
public final class Backoff {
  private static final long BACKOFF_MAX_MS = 2_000;
  /** The longest pause that a node can ask for. Unless it is overloaded, another may do better. */
  private static final long UNAVAILABLE_PAUSE_MAX_MS = 1_000;
  private static final long OVERLOAD_PAUSE_MAX_MS = 5_000;

  private long longestMs;

  public void reset() {
    longestMs = 0;
  }

  /** How long to wait after a refusal, or with null after silence. */
  public long pauseMs(Json problem) {
    boolean isOverload = Strain.isOverload(problem);
    if (problem != null && !isOverload) {
      reset();
    }
    longestMs = min(max(2 * longestMs, Client.RETRY_PAUSE_MS), BACKOFF_MAX_MS);
    long askedMax = isOverload ? OVERLOAD_PAUSE_MAX_MS : UNAVAILABLE_PAUSE_MAX_MS;
    long asked = problem == null ? 0 : min(problem.number("retry_after_ms"), askedMax);
    return max(ThreadLocalRandom.current().nextLong(longestMs / 2, longestMs), asked);
  }
}
