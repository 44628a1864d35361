package baton.client.internal;

import static java.lang.Math.max;
import static java.lang.Math.min;

/** Tells an overloaded cluster from a failed node, so that heartbeats do not add to an overload. */
final class Strain {
  /** How long hedged heartbeats may fail. It is longer than an election. */
  private static final long HEDGED_MAX_MS = 1_000;
  /** How often the timeouts and pauses of a member without a lease double. */
  private static final int DOUBLINGS_MAX = 2;

  /** Joins in a row that have timed out, or that an overloaded node has refused. */
  private long joins;
  /** The time spent on hedged heartbeats since the last accepted one. */
  private long hedgedMs;

  /** Whether an overloaded node has refused the request. */
  static boolean isOverload(Json problem) {
    return problem != null && "load".equals(problem.text("limit"));
  }

  boolean mayHedge() {
    return hedgedMs < HEDGED_MAX_MS;
  }

  /** The factor for timeouts and pauses. It is 1 while the member has a lease. */
  long factor() {
    return 1L << min(max(joins - 1, 0), DOUBLINGS_MAX);
  }

  void recordHedge(long tookMs) {
    hedgedMs += tookMs;
  }

  /** The problem is null if no node responded. A closed port says nothing about load. */
  void recordFailedJoin(Json problem, boolean wasSlow) {
    if (problem != null && !isOverload(problem)) {
      joins = 0;
    } else if (problem != null || wasSlow) {
      joins++;
    }
  }
}
