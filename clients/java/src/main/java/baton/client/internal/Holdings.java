package baton.client.internal;

import baton.client.internal.Effect.Grant;
import baton.client.internal.Effect.Kind;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Consumer;
import java.util.function.Predicate;

/**
 * The part of the {@link Machine} that knows what is assigned, used and given up. A step visits
 * only the partitions that a response or a callback names, however many others the member has.
 */
final class Holdings {
  private static final int REASON_MAX = 200;

  private enum Use { ACTIVE, REVOKING, LOST }

  private static final class Owned {
    final Grant grant;
    Use use = Use.ACTIVE;

    Owned(Grant grant) {
      this.grant = grant;
    }
  }

  /** A grant that the member never starts again. */
  private record GivenUp(long token, String reason) {}

  private final Map<Partition, GivenUp> givenUp = new TreeMap<>();
  private final Map<Partition, Grant> assignment = new HashMap<>();
  private final Map<Partition, Owned> owned = new HashMap<>();
  /** The owned partitions that are not active. */
  private final Set<Partition> stopping = new TreeSet<>();
  /** When the use of each taken partition ends despite renewals, unless it is already lost. */
  private final Map<Partition, Long> caps = new TreeMap<>();
  /** The partitions that the next step may have to revoke, grant or prepare. */
  private final Set<Partition> unsettled = new TreeSet<>();
  private final Consumer<Effect> emit;

  Holdings(Consumer<Effect> emit) {
    this.emit = emit;
  }

  boolean isEmpty() {
    return owned.isEmpty();
  }

  boolean owns(Partition partition) {
    return owned.containsKey(partition);
  }

  boolean hasGrant(Grant grant) {
    Owned o = owned.get(grant.partition());
    return grant.equals(assignment.get(grant.partition())) || (o != null && grant.equals(o.grant));
  }

  boolean hasActive() {
    return owned.size() > stopping.size();
  }

  /** After a step: whether the member owns only what the newest assignment has. */
  boolean isSettled() {
    return stopping.isEmpty();
  }

  int stoppingCount() {
    return stopping.size();
  }

  int givenUpCount() {
    return givenUp.size();
  }

  long nextCap() {
    long next = Machine.NEVER;
    for (long at : caps.values()) {
      next = Math.min(next, at);
    }
    return next;
  }

  void moveCapsEarlier(long jump) {
    caps.replaceAll((partition, at) -> at - jump);
  }

  void expireCaps(long now) {
    if (now >= nextCap()) {
      for (Partition p : select(caps.keySet(), capped -> now >= caps.get(capped))) {
        lose(List.of(p), "taken", caps.get(p));
      }
    }
  }

  void cap(Set<Partition> taken, long at) {
    for (Partition p : select(taken, x -> isInUse(x) && !caps.containsKey(x))) {
      caps.put(p, at);
      emit.accept(Effect.of(Kind.CAP, List.of(owned.get(p).grant), at, null));
    }
  }

  /** Returns whether the use of any partition has ended. */
  boolean finish(List<Grant> grants, boolean wereLost) {
    List<Grant> stopped = new ArrayList<>();
    for (Grant grant : grants) {
      if (isIn(grant, wereLost ? Use.LOST : Use.REVOKING)) {
        remove(grant.partition());
        unsettled.add(grant.partition());
        stopped.add(grant);
      }
    }
    if (!wereLost && !stopped.isEmpty()) {
      emit.accept(Effect.of(Kind.STOP, stopped));
    }
    return !stopped.isEmpty();
  }

  boolean giveUp(Grant grant, String reason, boolean hasEnded) {
    if (!isIn(grant, Use.ACTIVE)) {
      return false;
    }
    givenUp.put(grant.partition(), new GivenUp(grant.token(), reason));
    if (hasEnded) {
      remove(grant.partition());
      emit.accept(Effect.of(Kind.STOP, List.of(grant)));
    } else {
      revoke(List.of(grant.partition()));
    }
    return true;
  }

  /** Lets the next step grant again what was given up. */
  void forgetGivenUp() {
    unsettled.addAll(givenUp.keySet());
    givenUp.clear();
  }

  /** Whether a difference leads to an assignment of the size that the coordinator states. */
  boolean addsUp(Json response) {
    long count = assignment.size();
    count -= Partition.named(response).stream().filter(assignment::containsKey).count();
    for (Json topic : response.list("granted")) {
      count += topic.list("partitions").size();
    }
    return response.has("granted") && response.has("assignment_count")
        && response.number("assignment_count") == count;
  }

  /** Loses what is neither in a newer assignment nor revoked, even while the member leaves. */
  void loseUnlisted(Json response, long now) {
    Set<Partition> named = Partition.named(response);
    // A difference does not repeat the partitions that stay.
    Collection<Partition> doubtful = response.has("assignment")
        ? owned.keySet()
        : select(stopping, p -> !assignment.containsKey(p));
    lose(select(doubtful, p -> !named.contains(p) && isInUse(p)), "taken", now);
  }

  /** Stores a newer assignment, which comes with new preparations for some partitions. */
  void take(Json response, Values values, List<Partition> toPrepare) {
    unsettled.addAll(toPrepare);
    if (response.has("assignment")) {
      unsettled.addAll(assignment.keySet());
      assignment.clear();
    }
    for (Partition p : Partition.withdrawn(response)) {
      assignment.remove(p);
      unsettled.add(p);
    }
    for (Json topic : Partition.grantedTopics(response)) {
      for (Json entry : topic.list("partitions")) {
        Partition p = Partition.of(topic, entry);
        long token = entry.number("token");
        assignment.put(p, new Grant(p, token, entry.text("key"), values.ofGrant(p, token)));
        unsettled.add(p);
      }
    }
    givenUp.entrySet().removeIf(e -> !isAssigned(e.getKey(), e.getValue().token));
  }

  /**
   * Revokes what is not in the newest assignment, and grants what is new in it. Returns the visited
   * partitions that are neither owned nor assigned, and so can be prepared.
   */
  List<Partition> apply() {
    List<Partition> unwanted = new ArrayList<>();
    List<Partition> absent = new ArrayList<>();
    List<Grant> added = new ArrayList<>();
    for (Partition p : unsettled) {
      Owned o = owned.get(p);
      Grant wanted = assignment.get(p);
      if (o != null) {
        if (o.use == Use.ACTIVE && !isAssigned(p, o.grant.token())) {
          unwanted.add(p);
        }
      } else if (wanted == null) {
        absent.add(p);
      } else if (!hasGivenUp(wanted)) {
        owned.put(p, new Owned(wanted));
        added.add(wanted);
      }
    }
    unsettled.clear();
    revoke(unwanted);
    if (!added.isEmpty()) {
      emit.accept(Effect.of(Kind.GRANT, added));
    }
    return absent;
  }

  void revokeAll() {
    assignment.clear();
    givenUp.clear();
    revoke(select(owned.keySet(), p -> !stopping.contains(p)));
  }

  void loseAll(String reason, long at) {
    assignment.clear();
    givenUp.clear();
    lose(select(owned.keySet(), this::isInUse), reason, at);
  }

  /** The field {@code owned} of a heartbeat. */
  List<Map<String, Object>> listStopping() {
    Map<String, List<Integer>> topics = new TreeMap<>();
    for (Partition p : stopping) {
      topics.computeIfAbsent(p.topic(), topic -> new ArrayList<>()).add(p.number());
    }
    return topics.entrySet().stream()
        .map(e -> Json.object("topic", e.getKey(), "partitions", e.getValue()))
        .toList();
  }

  /** The partitions that satisfy the condition, in order. */
  private static List<Partition> select(Collection<Partition> all, Predicate<Partition> condition) {
    return all.stream().filter(condition).sorted().toList();
  }

  private void revoke(List<Partition> partitions) {
    if (!partitions.isEmpty()) {
      emit.accept(Effect.of(Kind.REVOKE, stop(partitions, Use.REVOKING)));
    }
  }

  private void lose(List<Partition> partitions, String reason, long at) {
    if (!partitions.isEmpty()) {
      partitions.forEach(caps::remove);
      emit.accept(Effect.of(Kind.LOSE, stop(partitions, Use.LOST), at, reason));
    }
  }

  /** Marks owned partitions as revoking or lost, and returns their grants. */
  private List<Grant> stop(List<Partition> partitions, Use use) {
    List<Grant> grants = new ArrayList<>();
    for (Partition p : partitions) {
      Owned o = owned.get(p);
      o.use = use;
      stopping.add(p);
      grants.add(o.grant);
    }
    return grants;
  }

  private void remove(Partition partition) {
    owned.remove(partition);
    stopping.remove(partition);
    caps.remove(partition);
  }

  private boolean isInUse(Partition partition) {
    Owned o = owned.get(partition);
    return o != null && o.use != Use.LOST;
  }

  private boolean isIn(Grant grant, Use use) {
    Owned o = owned.get(grant.partition());
    return o != null && o.grant.token() == grant.token() && o.use == use;
  }

  private boolean hasGivenUp(Grant grant) {
    GivenUp former = givenUp.get(grant.partition());
    return former != null && former.token == grant.token();
  }

  private boolean isAssigned(Partition partition, long token) {
    Grant grant = assignment.get(partition);
    return grant != null && grant.token() == token;
  }

  List<Object> listGivenUp() {
    List<Object> entries = new ArrayList<>();
    givenUp.forEach((p, g) -> entries.add(
        Json.object("topic", p.topic(), "partition", p.number(), "reason", g.reason())));
    return entries;
  }

  static String shorten(String reason) {
    int[] characters = reason.codePoints().limit(REASON_MAX).toArray();
    return new String(characters, 0, characters.length);
  }
}
