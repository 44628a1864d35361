package baton.client.internal;

import baton.client.internal.Effect.Grant;
import baton.client.internal.Effect.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Consumer;
import java.util.function.Predicate;

/** The part of the {@link Machine} that knows what is assigned, used and given up. */
final class Holdings {
  private static final int REASON_MAX = 200;

  private enum Use { ACTIVE, REVOKING, LOST }

  private static final class Owned {
    final Grant grant;
    Use use = Use.ACTIVE;
    /** Ends the use even if the lease is renewed. */
    long cap = Machine.NEVER;

    Owned(Grant grant) {
      this.grant = grant;
    }
  }

  /** A grant that the member never starts again. */
  record GivenUp(long token, String reason) {}

  final Map<Partition, GivenUp> givenUp = new TreeMap<>();
  private final Map<Partition, Grant> assignment = new TreeMap<>();
  private final Map<Partition, Owned> owned = new TreeMap<>();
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

  boolean ownsOrIsAssigned(Partition partition) {
    return owns(partition) || assignment.containsKey(partition);
  }

  boolean hasGrant(Grant grant) {
    Owned o = owned.get(grant.partition());
    return grant.equals(assignment.get(grant.partition())) || (o != null && grant.equals(o.grant));
  }

  boolean hasActive() {
    return owned.values().stream().anyMatch(o -> o.use == Use.ACTIVE);
  }

  boolean isSettled() {
    return owned.values().stream().allMatch(o -> o.use == Use.ACTIVE && isAssigned(o));
  }

  long nextCap() {
    long next = Machine.NEVER;
    for (Owned o : owned.values()) {
      next = o.use == Use.LOST ? next : Math.min(next, o.cap);
    }
    return next;
  }

  void moveCapsEarlier(long jump) {
    for (Owned o : owned.values()) {
      o.cap = o.cap == Machine.NEVER ? o.cap : o.cap - jump;
    }
  }

  void expireCaps(long now) {
    for (Owned o : owned.values()) {
      if (o.use != Use.LOST && now >= o.cap) {
        o.use = Use.LOST;
        emit.accept(Effect.of(Kind.LOSE, List.of(o.grant), o.cap, "taken"));
      }
    }
  }

  void cap(Set<Partition> taken, long at) {
    for (Partition partition : new TreeSet<>(taken)) {
      Owned o = owned.get(partition);
      if (o != null && o.cap == Machine.NEVER && o.use != Use.LOST) {
        o.cap = at;
        emit.accept(Effect.of(Kind.CAP, List.of(o.grant), at, null));
      }
    }
  }

  /** Returns whether the use of any partition has ended. */
  boolean finish(List<Grant> grants, boolean wereLost) {
    List<Grant> stopped = new ArrayList<>();
    for (Grant grant : grants) {
      if (isIn(grant, wereLost ? Use.LOST : Use.REVOKING)) {
        owned.remove(grant.partition());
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
      owned.remove(grant.partition());
    } else {
      owned.get(grant.partition()).use = Use.REVOKING;
    }
    emit.accept(Effect.of(hasEnded ? Kind.STOP : Kind.REVOKE, List.of(grant)));
    return true;
  }

  /** Loses what a newer assignment's response does not list, even while the member leaves. */
  void loseUnlisted(Json response, long now) {
    Set<Partition> listed = Partition.listed(response, "taken", "pending_revocation");
    for (Json topic : response.list("assignment")) {
      topic.list("partitions").forEach(entry -> listed.add(Partition.of(topic, entry)));
    }
    lose("taken", now, o -> !listed.contains(o.grant.partition()));
  }

  /** Stores a newer assignment. */
  void take(Json response, Values values) {
    assignment.clear();
    for (Json topic : response.list("assignment")) {
      for (Json entry : topic.list("partitions")) {
        Partition p = Partition.of(topic, entry);
        long token = entry.number("token");
        assignment.put(p, new Grant(p, token, entry.text("key"), values.get(p, token)));
      }
    }
    givenUp.entrySet().removeIf(e -> !isAssigned(e.getKey(), e.getValue().token));
  }

  /** Revokes what is not in the newest assignment, and grants what is new in it. */
  void apply() {
    List<Grant> revoked = mark(Use.REVOKING, o -> o.use == Use.ACTIVE && !isAssigned(o));
    if (!revoked.isEmpty()) {
      emit.accept(Effect.of(Kind.REVOKE, revoked));
    }
    List<Grant> added = new ArrayList<>();
    for (Grant grant : assignment.values()) {
      GivenUp former = givenUp.get(grant.partition());
      if (!owns(grant.partition()) && (former == null || former.token != grant.token())) {
        owned.put(grant.partition(), new Owned(grant));
        added.add(grant);
      }
    }
    if (!added.isEmpty()) {
      emit.accept(Effect.of(Kind.GRANT, added));
    }
  }

  void revokeAll() {
    assignment.clear();
    givenUp.clear();
    apply();
  }

  void loseAll(String reason, long at) {
    assignment.clear();
    givenUp.clear();
    lose(reason, at, o -> true);
  }

  /** The field {@code owned} of a heartbeat. */
  List<Map<String, Object>> byTopic() {
    Map<String, List<Integer>> topics = new TreeMap<>();
    for (Partition p : owned.keySet()) {
      topics.computeIfAbsent(p.topic(), topic -> new ArrayList<>()).add(p.number());
    }
    return topics.entrySet().stream()
        .map(e -> Json.object("topic", e.getKey(), "partitions", e.getValue()))
        .toList();
  }

  private void lose(String reason, long at, Predicate<Owned> condition) {
    List<Grant> lost = mark(Use.LOST, condition.and(o -> o.use != Use.LOST));
    if (!lost.isEmpty()) {
      emit.accept(Effect.of(Kind.LOSE, lost, at, reason));
    }
  }

  private List<Grant> mark(Use use, Predicate<Owned> condition) {
    List<Grant> grants = new ArrayList<>();
    for (Owned o : owned.values()) {
      if (condition.test(o)) {
        o.use = use;
        grants.add(o.grant);
      }
    }
    return grants;
  }

  private boolean isIn(Grant grant, Use use) {
    Owned o = owned.get(grant.partition());
    return o != null && o.grant.token() == grant.token() && o.use == use;
  }

  private boolean isAssigned(Owned o) {
    return isAssigned(o.grant.partition(), o.grant.token());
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
