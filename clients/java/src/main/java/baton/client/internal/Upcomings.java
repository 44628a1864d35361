package baton.client.internal;

import baton.client.internal.Effect.Kind;
import baton.client.internal.Effect.Preparation;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.function.Consumer;

/** The part of the {@link Machine} that follows the partitions to prepare, and reports on them. */
final class Upcomings {
  /** The server refuses more than 1,000 reports in a heartbeat, or a body above 1 MiB. */
  private static final int REPORTS_MAX = 400;

  /** An entry starts when an effect names it. That waits while the member has the partition. */
  private record Entry(Preparation preparation, String topicId, boolean hasStarted) {}

  /** {@code sentIn} is the ticket of the last heartbeat that contained it. */
  private record Report(long id, String error, long sentIn) {}

  private final Map<Partition, Entry> entries = new TreeMap<>();
  /** What the coordinator has not accepted yet. */
  private final Map<Partition, Report> reports = new TreeMap<>();
  private final Consumer<Effect> emit;

  Upcomings(Consumer<Effect> emit) {
    this.emit = emit;
  }

  boolean report(Partition partition, long id, String error) {
    boolean isCurrent = hasStarted(partition) && entries.get(partition).preparation.id() == id;
    if (isCurrent) {
      reports.put(partition, new Report(id, error, 0));
    }
    return isCurrent;
  }

  List<Object> sendReports(long ticket) {
    List<Object> sent = new ArrayList<>();
    for (Map.Entry<Partition, Report> e : reports.entrySet()) {
      if (sent.size() == REPORTS_MAX) {
        break;
      }
      Partition p = e.getKey();
      Report r = e.getValue();
      e.setValue(new Report(r.id, r.error, ticket));
      sent.add(
          Json.object("topic", p.topic(), "partition", p.number(), "id", r.id, "error", r.error));
    }
    return sent;
  }

  /** Forgets the reports of this heartbeat, and returns whether others are left. */
  boolean noteAccepted(long ticket) {
    reports.values().removeIf(report -> report.sentIn == ticket);
    return !reports.isEmpty();
  }

  /**
   * Follows the preparations that come with a newer assignment, before its grants are applied.
   * Returns the partitions whose preparations have yet to start.
   */
  List<Partition> take(List<Json> granted, List<Json> listed, Values values) {
    Map<Partition, Entry> old = takeStarted();
    Map<Partition, Entry> used = new TreeMap<>();
    Map<Partition, Entry> urgent = new TreeMap<>();
    for (Json topic : granted) {
      for (Json x : topic.list("partitions")) {
        Partition p = Partition.of(topic, x);
        if (isFor(old.get(p), topic, x, values.ofGrant(p, x.number("token")))) {
          used.put(p, old.remove(p));
        }
      }
    }
    for (Json topic : listed) {
      for (Json x : topic.list("partitions")) {
        Partition p = Partition.of(topic, x);
        long id = x.number("id");
        String value = values.ofPreparation(p, id);
        var next = new Preparation(p, id, x.text("key"), value, x.is("standby"), x.text("from"));
        boolean isKept = isFor(old.get(p), topic, x, value) && old.get(p).preparation.id() == id;
        entries.put(p, new Entry(next, topic.text("topic_id"), isKept));
        if (isKept && old.remove(p).preparation.standby() && !next.standby()) {
          urgent.put(p, entries.get(p));
        }
      }
    }
    reports.keySet().removeIf(p -> !hasStarted(p));
    announce(Kind.DISCARD, old);
    announce(Kind.USE, used);
    announce(Kind.PREPARE, urgent);
    return entries.keySet().stream().filter(p -> !hasStarted(p)).toList();
  }

  /** Begins the preparations of these partitions, if they have any. */
  void start(Collection<Partition> partitions) {
    Map<Partition, Entry> started = new TreeMap<>();
    for (Partition p : partitions) {
      Entry e = entries.get(p);
      if (e != null && !e.hasStarted) {
        started.put(p, new Entry(e.preparation, e.topicId, true));
      }
    }
    entries.putAll(started);
    announce(Kind.PREPARE, started);
  }

  /** Ends all preparations. A join does the same at the coordinator. */
  void discard() {
    reports.clear();
    announce(Kind.DISCARD, takeStarted());
  }

  /** A topic can be created again, and a key's number can get another name or value. */
  private static boolean isFor(Entry e, Json topic, Json listed, String value) {
    return e != null
        && Objects.equals(e.topicId, topic.text("topic_id"))
        && Objects.equals(e.preparation.key(), listed.text("key"))
        && Objects.equals(e.preparation.value(), value);
  }

  private boolean hasStarted(Partition partition) {
    return entries.containsKey(partition) && entries.get(partition).hasStarted;
  }

  private Map<Partition, Entry> takeStarted() {
    Map<Partition, Entry> started = new TreeMap<>(entries);
    entries.clear();
    started.values().removeIf(e -> !e.hasStarted);
    return started;
  }

  private void announce(Kind kind, Map<Partition, Entry> all) {
    if (!all.isEmpty()) {
      List<Preparation> preparations = all.values().stream().map(Entry::preparation).toList();
      emit.accept(new Effect(kind, List.of(), preparations, 0, null));
    }
  }
}
