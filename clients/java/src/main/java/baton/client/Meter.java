package baton.client;

import baton.client.internal.Clock;
import baton.client.internal.Json;
import baton.client.internal.Partition;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.stream.Collectors;

/**
 * Builds the reports for the assignor "load". A virtual thread has no CPU time of its own, so
 * without addLoad a report then has that of the whole process. It belongs to the loop.
 */
final class Meter {
  private static final long SECOND = 1_000_000_000;
  private static final long INTERVAL = 10 * SECOND;
  private static final int NAMED_MAX = 1_000;
  /** The highest value that the coordinator accepts. */
  private static final double RATE_MAX = 1e12;

  private record Rate(Partition partition, double value) {}

  private boolean isOn;
  private boolean hasOwnUnit;
  /** The start of the period that the next report covers, and the process's CPU time then. */
  private long since, processCpu;

  /** Starts a period when the group begins to take reports. */
  void follow(boolean accepts, Collection<Work> all) {
    if (accepts && !isOn) {
      measure(all, Clock.now());
    }
    isOn = accepts;
  }

  /** The rates since the last report, if one is due. */
  Optional<Object> report(Collection<Work> all) {
    long now = Clock.now();
    return isOn && now - since >= INTERVAL ? Optional.of(measure(all, now)) : Optional.empty();
  }

  private Object measure(Collection<Work> all, long now) {
    hasOwnUnit |= all.stream().anyMatch(w -> w.guard.countsLoad);
    List<Rate> rates = new ArrayList<>();
    boolean lacksThreadCpu = false;
    double total = 0;
    for (Work w : all) {
      double amount = hasOwnUnit ? w.guard.load.sumThenReset() : takeCpuSeconds(w);
      lacksThreadCpu |= amount < 0;
      total += amount;
      // Work that has only just begun counts as a second old, or it would have a huge rate.
      long period = Math.max(now - Math.max(since, w.grantedAt), SECOND);
      if (!w.isStopped) {
        rates.add(new Rate(w.grant.partition(), amount * SECOND / period));
      }
    }
    long cpu = ProcessHandle.current().info().totalCpuDuration().orElse(Duration.ZERO).toNanos();
    double seconds = (double) (now - since) / SECOND;
    double used = (double) (cpu - processCpu) / SECOND;
    since = now;
    processCpu = cpu;
    if (lacksThreadCpu) {
      return body(List.of(), used / seconds);
    }
    // The rest is the CPU time of other threads, to which handlers may pass their work.
    return body(rates, hasOwnUnit ? 0 : Math.max(used - total, 0) / seconds);
  }

  /** Negative if the runtime does not measure the thread. */
  private static double takeCpuSeconds(Work w) {
    Thread thread = w.guard.interruption.thread();
    if (thread == null) {
      return 0;
    }
    var threads = ManagementFactory.getThreadMXBean();
    long id = thread.threadId();
    long cpu = threads.isThreadCpuTimeSupported() ? threads.getThreadCpuTime(id) : -1;
    if (cpu < 0) {
      return thread.isAlive() ? -1 : 0;
    }
    long used = cpu - w.cpu;
    w.cpu = cpu;
    return (double) used / SECOND;
  }

  private Object body(List<Rate> rates, double unnamed) {
    var sorted = rates.stream().sorted(Comparator.comparingDouble(r -> -r.value)).toList();
    List<Object> topics = new ArrayList<>();
    sorted.stream()
        .limit(NAMED_MAX)
        .collect(Collectors.groupingBy(r -> r.partition.topic()))
        .forEach((topic, named) -> topics.add(Json.object(
            "topic", topic,
            "partitions", named.stream().map(r -> r.partition.number()).toList(),
            "values", named.stream().map(r -> clamp(r.value)).toList())));
    double rest = unnamed + sorted.stream().skip(NAMED_MAX).mapToDouble(Rate::value).sum();
    return Json.object("unit", hasOwnUnit ? "own" : "cpu", "topics", topics, "rest", clamp(rest));
  }

  private static float clamp(double rate) {
    return (float) Math.clamp(rate, 0, RATE_MAX);
  }
}
