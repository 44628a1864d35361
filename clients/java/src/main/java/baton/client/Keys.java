package baton.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import baton.client.internal.Client;
import baton.client.internal.Client.Request;
import baton.client.internal.Clock;
import baton.client.internal.Failure;
import baton.client.internal.Json;
import baton.client.internal.TicketedChange;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.OptionalLong;

/**
 * Changes and lists the keys of a group, in a program that need not be a member. Each change is
 * atomic, and is retried for 30 s before it throws a {@link BatonException}. It is thread-safe.
 *
 * <p>Once a call has ended, none of its attempts can undo a later change, unless it was
 * interrupted.
 */
public final class Keys {
  private static final long TIMEOUT_MS = 30_000;
  private static final long ATTEMPT_MS = 5_000;

  /**
   * A key with its details. An existing key keeps those that are null.
   *
   * @param key the name
   * @param value configuration for the key's owner: at most 1 KiB. A new value restarts the key,
   *     and an empty one removes the value
   * @param pool only members that serve it get the key. A new key is in the pool "default"
   * @param weight the key's load relative to the others
   */
  public record Spec(String key, String value, String pool, Integer weight) {
    /** Refuses a value that UTF-8 cannot represent. */
    public Spec {
      boolean isText = value == null || UTF_8.newEncoder().canEncode(value);
      Checks.require(isText, "a value must not contain half of a surrogate pair");
    }
  }

  /**
   * What a change did, and the number of keys after it. Each list has the first 1,000 names.
   * Existing keys are "changed" if they got another value, and "moved" if they got another pool.
   * Added keys are "restored" if they got back what they had when they were removed.
   */
  public record Change(
      long count, List<String> added, long addedCount, List<String> removed, long removedCount,
      List<String> reweighted, long reweightedCount, List<String> changed, long changedCount,
      List<String> moved, long movedCount, List<String> restored, long restoredCount) {}

  /**
   * A key with its owner. Without an owner, the member id and the address are null. So are a
   * missing value and the default pool. A credential in the value is masked if the caller may not
   * join the group.
   */
  public record Info(
      String key, long weight, String state, String memberId, String address, long token,
      OptionalLong offset, String value, String pool, boolean valueMasked) {}

  private final Client client;
  private final String groupPath;
  private final boolean restore;

  /** Takes the connection options from the environment variables. */
  public Keys(String group) {
    this(group, ConnectionOptions.getDefaultInstance());
  }

  /** Checks the settings, and does not connect yet. */
  public Keys(String group, ConnectionOptions connection) {
    groupPath = Client.groupPath(Checks.name("the group", group));
    client = connection.client(new Log(group));
    restore = true;
  }

  private Keys(Keys original, boolean restore) {
    groupPath = original.groupPath;
    client = original.client;
    this.restore = restore;
  }

  /**
   * Returns a {@code Keys} that shares these connections. By default, a key that is added within a
   * day of its removal gets its offset, value, pool, weight and suspension back. With false, it
   * starts fresh once its last owner has released it.
   */
  public Keys withRestore(boolean restore) {
    return new Keys(this, restore);
  }

  /** Adds or {@linkplain #withRestore restores} keys, and creates the group if necessary. */
  public Change add(Collection<String> names) throws InterruptedException {
    return addWith(names, null);
  }

  /** Like {@link #add(Collection)}, and sets the weight of both new and existing keys. */
  public Change add(Collection<String> names, int weight) throws InterruptedException {
    return addWith(names, weight);
  }

  /** Removes keys, which can be restored for a day. Unknown names are ignored. */
  public Change remove(Collection<String> names) throws InterruptedException {
    return change("PATCH", "", Json.object("remove", names), names);
  }

  /**
   * Replaces all keys, and {@linkplain #withRestore restores} those that return. Removing more than
   * half of the keys needs {@code force}.
   */
  public Change replace(Collection<String> names, boolean force) throws InterruptedException {
    return change("PUT", query(force), Json.object("keys", names), names);
  }

  /**
   * Like {@link #add(Collection)}, and sets values, pools and weights. Moving a working key to a
   * pool without members needs {@code force}. So does restoring a key with another value, if it has
   * an offset or an owner.
   */
  public Change addSpecs(Collection<Spec> keys, boolean force) throws InterruptedException {
    return changeSpecs("PATCH", "add", keys, force);
  }

  /**
   * Like {@link #replace}, for keys as in {@link #addSpecs}. Changing the values of more than half
   * of the keys needs {@code force} too.
   */
  public Change replaceSpecs(Collection<Spec> keys, boolean force) throws InterruptedException {
    return changeSpecs("PUT", "keys", keys, force);
  }

  /** Returns all keys, ordered by name. A group that does not exist has none. */
  public List<Info> list() throws InterruptedException {
    List<Info> all = new ArrayList<>();
    try {
      for (String query = ""; query != null; ) {
        Json page = readPage(query);
        for (Json k : page.list("items")) {
          all.add(new Info(
              k.text("key"), k.number("weight"), k.text("state"), k.text("member_id"),
              k.text("address"), k.number("token"),
              k.has("offset") ? OptionalLong.of(k.number("offset")) : OptionalLong.empty(),
              k.text("value"), k.text("pool"), k.is("value_masked")));
        }
        query = page.has("next") ? "?page=" + Client.escape(page.text("next")) : null;
      }
      return all;
    } catch (Failure failure) {
      if (failure.is("UNKNOWN_GROUP")) {
        return List.of();
      }
      throw new BatonException(failure);
    }
  }

  private Change addWith(Collection<String> names, Integer weight) throws InterruptedException {
    return addSpecs(names.stream().map(name -> new Spec(name, null, null, weight)).toList(), false);
  }

  private Change changeSpecs(String method, String field, Collection<Spec> keys, boolean force)
      throws InterruptedException {
    Object items = keys.stream()
        .map(k -> Json.object("key", k.key, "value", k.value, "pool", k.pool, "weight", k.weight))
        .toList();
    List<String> names = keys.stream().map(Spec::key).toList();
    return change(method, query(force), Json.object(field, items), names);
  }

  private String query(boolean force) {
    return "?restore=" + restore + (force ? "&force=true" : "");
  }

  private Change change(String method, String query, Object body, Collection<String> names)
      throws InterruptedException {
    names.forEach(name -> Checks.name("a key", name));
    long attemptMs = ATTEMPT_MS + names.size() / 4;
    Request request = new Request(method, groupPath + "/keys" + query, body, attemptMs, "count");
    long end = Clock.after(Duration.ofMillis(Math.max(TIMEOUT_MS, 2 * attemptMs)));
    client.followMajority();
    try {
      Json r = new TicketedChange(client, groupPath + "/tickets", request).run(end);
      Json restored = r.get("restored");
      return new Change(
          r.number("count"), r.texts("added"), r.number("added_count"), r.texts("removed"),
          r.number("removed_count"), r.texts("reweighted"), r.number("reweighted_count"),
          r.texts("changed"), r.number("changed_count"), r.texts("moved"), r.number("moved_count"),
          restored.list("keys").stream().map(key -> key.text("key")).toList(),
          restored.number("count"));
    } catch (Failure failure) {
      throw new BatonException(failure);
    }
  }

  private Json readPage(String query) throws Failure, InterruptedException {
    client.followMajority();
    Request request = new Request("GET", groupPath + "/keys" + query, null, ATTEMPT_MS, "items");
    return client.persist(request, Clock.after(Duration.ofMillis(TIMEOUT_MS)));
  }
}
