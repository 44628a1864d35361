package baton.client;

import static java.lang.Math.max;
import static java.lang.Math.min;
import static java.nio.charset.StandardCharsets.UTF_8;

import baton.client.internal.Effect.Grant;
import baton.client.internal.Json;
import baton.client.internal.Machine;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;

/** Tracks the granted partitions that are loading or failing. It belongs to the loop. */
final class Stalls {
  private static final int ENTRIES_MAX = 100;
  private static final int PARTITIONS_MAX = 10_000;
  private static final int ERROR_BYTES_MAX = 256;
  private static final String OTHER_ERRORS =
      "too many different errors to report; see the worker's log";
  private static final long MS = 1_000_000;
  /** A handler has recovered once it has run twice as long as its failed call, within limits. */
  private static final long RECOVERY_MIN = 5_000 * MS;
  private static final long RECOVERY_MAX = 60_000 * MS;
  /** A failure is kept this long after its grant, because the partition can return. */
  private static final long RETENTION = 900_000 * MS;
  private static final long SWEEP_INTERVAL = 60_000 * MS;
  /**
   * The end of loading causes a heartbeat. The delay batches partitions, and keeps the long poll
   * open while the handler starts, so that quick takeover notices a crash.
   */
  private static final long HURRY_DELAY = 50 * MS;
  private static final long HURRY_INTERVAL = 250 * MS;

  /** The error is null while the partition is loading. */
  private record Stall(Grant grant, String error, long recovery, long expiresAt) {
    Stall until(long time) {
      return new Stall(grant, error, recovery, time);
    }

    Kind kind() {
      return new Kind(grant.partition().topic(), error);
    }

    /** The entry that lists the partition if there is no room for its error. */
    Kind fallback() {
      return new Kind(grant.partition().topic(), error == null ? null : OTHER_ERRORS);
    }
  }

  private record Kind(String topic, String error) {}

  boolean isAccepted;
  /** When an extra heartbeat is due. */
  long due = Machine.NEVER;

  private final Map<Object, Stall> current = new LinkedHashMap<>();
  private final Map<Object, Stall> former = new LinkedHashMap<>();
  private long nextHurry;
  private long nextSweep;

  int size() {
    return current.size();
  }

  /** Returns whether the partition is stalled from the start. */
  boolean noteGrant(Grant grant, boolean isCold) {
    Object id = id(grant);
    Stall old = current.getOrDefault(id, former.remove(id));
    if (old != null && old.error != null) {
      current.put(id, new Stall(grant, old.error, old.recovery, Machine.NEVER));
    } else if (isCold) {
      current.put(id, new Stall(grant, null, 0, Machine.NEVER));
    } else {
      current.remove(id);
    }
    return current.containsKey(id);
  }

  void noteStart(Grant grant, long now) {
    Stall stall = current.get(id(grant));
    if (stall != null && stall.grant.token() == grant.token()) {
      current.put(id(grant), stall.until(now + stall.recovery));
      if (stall.error == null && isAccepted) {
        due = min(due, max(now + HURRY_DELAY, nextHurry));
      }
    }
  }

  void noteSuccess(Grant grant) {
    current.computeIfPresent(id(grant), (id, s) -> s.grant.token() == grant.token() ? null : s);
  }

  void noteFailure(Grant grant, String error, long ran) {
    Stall stall = current.get(id(grant));
    if (stall == null || stall.grant.token() == grant.token()) {
      // Baton must learn of a new failure before it moves more partitions.
      if ((stall == null || stall.error == null) && isAccepted) {
        due = nextHurry;
      }
      long recovery = min(max(ran < RECOVERY_MAX ? 2 * ran : 0, RECOVERY_MIN), RECOVERY_MAX);
      current.put(id(grant), new Stall(grant, shorten(error), recovery, Machine.NEVER));
    }
  }

  /** Whether to send an extra heartbeat now. */
  boolean takeDue(long now) {
    if (now < due) {
      return false;
    }
    due = Machine.NEVER;
    nextHurry = now + HURRY_INTERVAL + current.size() * Lease.REPORT_DELAY_PER_PARTITION;
    return true;
  }

  /** The entries for a heartbeat that is sent now. */
  List<Map<String, Object>> report(Predicate<Grant> hasGrant, long now) {
    due = Machine.NEVER;
    if (now >= nextSweep) {
      nextSweep = now + SWEEP_INTERVAL;
      former.values().removeIf(stall -> now >= stall.expiresAt);
    }
    for (Stall stall : List.copyOf(current.values())) {
      if (now >= stall.expiresAt || !hasGrant.test(stall.grant)) {
        current.remove(id(stall.grant));
        if (now < stall.expiresAt && stall.error != null) {
          former.put(id(stall.grant), stall.until(now + RETENTION));
        }
      }
    }
    return isAccepted && !current.isEmpty() ? group() : List.of();
  }

  private List<Map<String, Object>> group() {
    List<Stall> failingFirst = current.values().stream()
        .sorted(Comparator.comparing(stall -> stall.error == null)).limit(PARTITIONS_MAX).toList();
    long room = ENTRIES_MAX;
    if (failingFirst.stream().map(Stall::kind).distinct().count() > room) {
      room -= failingFirst.stream().map(Stall::fallback).distinct().count();
    }
    Map<Kind, List<Integer>> entries = new LinkedHashMap<>();
    for (Stall stall : failingFirst) {
      boolean fits = entries.size() < room || entries.containsKey(stall.kind());
      entries.computeIfAbsent(fits ? stall.kind() : stall.fallback(), kind -> new ArrayList<>())
          .add(stall.grant.partition().number());
    }
    return entries.keySet().stream().limit(ENTRIES_MAX)
        .map(k -> Json.object("topic", k.topic, "partitions", entries.get(k), "error", k.error))
        .toList();
  }

  /** As {@link Place#id}. */
  private static Object id(Grant grant) {
    return grant.key() != null ? grant.key() : grant.partition();
  }

  /** Cuts an error between two characters. Encoding it replaces lone surrogates. */
  private static String shorten(String error) {
    byte[] bytes = error.substring(0, min(error.length(), ERROR_BYTES_MAX)).getBytes(UTF_8);
    int end = min(bytes.length, ERROR_BYTES_MAX);
    while (end < bytes.length && (bytes[end] & 0xc0) == 0x80) {
      end--;
    }
    return new String(bytes, 0, end, UTF_8);
  }
}
