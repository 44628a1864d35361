package baton.client;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import baton.client.internal.Client;
import baton.client.internal.Client.Request;
import baton.client.internal.Clock;
import baton.client.internal.Failure;
import baton.client.internal.Json;
import baton.client.internal.Retries;
import baton.client.internal.Threads;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;

/**
 * Finds the owner of a key, for a program that sends requests to it. It follows the routes of a
 * group in the background until it is closed, and keeps them while Baton is down. It is
 * thread-safe.
 */
public final class Router implements AutoCloseable {
  /** Polls are short, so that a silent node is noticed within 2 s. */
  private static final long POLL_MS = 1_000;
  /** The time for the response grows with the pause after failures: it can have 100,000 routes. */
  private static final long RESPONSE_MIN_MS = 800;
  private static final long RESPONSE_MAX_MS = 10_000;
  private static final long PAUSE_MIN_MS = 50;
  private static final long PAUSE_MAX_MS = 1_000;

  /**
   * Sends a request to the owner of a key.
   *
   * @param <T> the result
   */
  @FunctionalInterface
  public interface Sender<T> {
    /** Throws {@link NotOwnerException} if the receiver says that it does not own the key. */
    T send(String address) throws IOException, InterruptedException;
  }

  /** The member id and the address are null while the key has no owner. */
  private record Route(String memberId, String address, boolean isSuspended) {
    Route(Json route) {
      this(route.text("member_id"), route.text("address"), route.is("suspended"));
    }
  }

  private static final Route UNKNOWN = new Route(null, null, false);

  private final Client client;
  private final String group;
  private final String path;
  private final String topic;
  private final Hash hash;
  private final Duration timeout;
  private final Thread follower;
  /** By name, or with a topic by the number of the partition. */
  private final Map<Object, Route> table = new HashMap<>();
  private int partitions;
  /** The part of the next poll's query that asks only for changes. */
  private String since = "";
  private volatile boolean hasPolled, isClosed;
  private volatile Failure lastFailure;
  /** Counted down and replaced after every response. */
  private volatile CountDownLatch changed = new CountDownLatch(1);

  private Router(Builder b) {
    group = b.group;
    path = Client.groupPath(b.group) + "/routes?";
    topic = b.topic;
    hash = b.hash;
    timeout = b.timeout;
    client = Objects.requireNonNullElseGet(b.connection, ConnectionOptions::getDefaultInstance)
        .client(new Log(b.group));
    follower = Threads.daemons("baton-router " + b.group).newThread(this::follow);
  }

  /** Returns a builder for a router to the named keys of a group. */
  public static Builder newBuilder(String group) {
    return new Builder(Checks.name("the group", group));
  }

  /**
   * Returns the address of the key's owner, and waits while the key has no owner.
   *
   * @throws BatonException with UNKNOWN_KEY, NO_OWNER, NO_ADDRESS or ROUTER_CLOSED
   */
  public String address(String key) throws InterruptedException {
    return findOwner(key, Clock.after(timeout)).address;
  }

  /**
   * Calls the sender with the address of the key's owner. After a {@link NotOwnerException} or a
   * connection error it is retried, so <b>a request can arrive twice</b>.
   *
   * @throws IOException if the sender fails in another way, such as a response timeout or a parse
   *     error
   * @throws BatonException as {@link #address} does
   */
  public <T> T call(String key, Sender<T> sender) throws IOException, InterruptedException {
    long end = Clock.after(timeout);
    Route tried = null;
    for (long pause = PAUSE_MIN_MS; ; pause = Math.min(2 * pause, PAUSE_MAX_MS)) {
      Route owner = findOwner(key, end);
      if (!owner.equals(tried)) {
        tried = owner;
        pause = PAUSE_MIN_MS;
      }
      String address = owner.address;
      try {
        return sender.send(address);
      } catch (IOException | RuntimeException e) {
        if (!(e instanceof NotOwnerException) && !Retries.isRetriable(e, sender.getClass())) {
          throw e;
        }
        await(pause, end, () -> !address.equals(Objects.toString(route(key).address, address)));
        if (Clock.now() >= end) {
          throw new BatonException("NO_OWNER", explainAttempt(key, owner, e), e);
        }
      }
    }
  }

  /** Stops following the routes. Pending and later calls fail with ROUTER_CLOSED. */
  @Override
  public synchronized void close() {
    isClosed = true;
    follower.interrupt();
    changed.countDown();
  }

  private Route findOwner(String key, long end) throws InterruptedException {
    if (topic == null) {
      Checks.name("a key", key);
    }
    await(Client.ATTEMPT_MS, end, () -> hasPolled);
    while (!isClosed) {
      Route route = route(key);
      Failure failure = lastFailure;
      boolean isNew = route == UNKNOWN && topic == null;
      try {
        route = isNew ? lookUp(key, end) : route;
      } catch (Failure e) {
        // A survey that was cut short says less than the one before it.
        boolean isCutShort = client.needsSurvey() && Clock.now() >= end;
        failure = isCutShort && lastFailure != null ? lastFailure : e;
      }
      if (route.address != null) {
        return route;
      } else if (route.memberId != null) {
        throw new BatonException("NO_ADDRESS", "the owner of " + key + " has no address: "
            + "start it with MemberOptions.Builder.setAddress");
      } else if (failure != null && failure.is("UNKNOWN_GROUP") && isNew) {
        throw new BatonException("UNKNOWN_KEY", "the group does not have the key " + key);
      } else if (failure != null && !failure.isRetriable() && !failure.is("UNKNOWN_GROUP")) {
        throw new BatonException(failure);
      } else if (Clock.now() >= end) {
        throw new BatonException("NO_OWNER", explainNoOwner(key, route, failure), failure);
      }
      await(PAUSE_MAX_MS, end, () -> route(key).memberId != null);
    }
    throw new BatonException("ROUTER_CLOSED", "the router is closed");
  }

  private String explainNoOwner(String key, Route route, Failure failure) {
    if (route.isSuspended) {
      return key + " is suspended: run `baton keys resume " + quoteForShell(group) + " "
          + quoteForShell(key) + "`";
    }
    if (failure != null && !failure.is("UNKNOWN_GROUP")) {
      return key + " has no owner that the router knows of, and it cannot read the routes: "
          + failure.getMessage();
    }
    return key + " has no owner: run `baton group why " + quoteForShell(group) + "`";
  }

  private String explainAttempt(String key, Route owner, Exception error) {
    // The route may have changed since the attempt.
    Route current = route(key);
    if (current.isSuspended || (current != UNKNOWN && current.memberId == null)) {
      return explainNoOwner(key, current, lastFailure);
    }
    if (current.memberId != null && !current.memberId.equals(owner.memberId)) {
      return key + " has moved to member " + current.memberId + " since the last attempt";
    }
    String subject = "member " + owner.memberId + " at " + owner.address + " owns " + key;
    if (error instanceof NotOwnerException) {
      return subject + " but refuses requests for it. Its handler may be loading or failing, or "
          + "its lease has expired: run `baton group why " + quoteForShell(group) + "`";
    }
    return subject + " but cannot be reached: " + error;
  }

  private static String quoteForShell(String word) {
    return word.matches("[\\w@%+=:,./-]+") ? word : "'" + word.replace("'", "'\\''") + "'";
  }

  private Route lookUp(String key, long end) throws Failure, InterruptedException {
    client.tryToChooseCluster(end);
    Json found = get("key=" + Client.escape(key), Client.ATTEMPT_MS);
    return found.list("routes").stream().map(Route::new).findFirst().orElse(UNKNOWN);
  }

  private Json get(String query, long limitMs) throws Failure, InterruptedException {
    return client.send(new Request("GET", path + query, null, limitMs, "routes"), false);
  }

  private synchronized Route route(String key) {
    if (topic == null) {
      return table.getOrDefault(key, UNKNOWN);
    }
    return partitions == 0 ? UNKNOWN : table.getOrDefault(hash.partition(key, partitions), UNKNOWN);
  }

  private void await(long limitMs, long end, BooleanSupplier isReady) throws InterruptedException {
    long until = Math.min(end, Clock.now() + MILLISECONDS.toNanos(limitMs));
    for (CountDownLatch next = changed; !isClosed && !isReady.getAsBoolean(); next = changed) {
      if (!next.await(until - Clock.now(), TimeUnit.NANOSECONDS)) {
        return;
      }
    }
  }

  private void follow() {
    try {
      for (long pause = PAUSE_MIN_MS; !isClosed; ) {
        try {
          if (poll(POLL_MS + Math.min(pause / PAUSE_MIN_MS * RESPONSE_MIN_MS, RESPONSE_MAX_MS))) {
            pause = PAUSE_MIN_MS;
            continue;
          }
        } catch (OutOfMemoryError e) {
          // The table may be half updated.
          since = "";
        }
        Thread.sleep(pause);
        pause = Math.min(2 * pause, PAUSE_MAX_MS);
      }
    } catch (InterruptedException e) {
      // The router is closed.
    } finally {
      close();
      client.disconnect();
    }
  }

  private boolean poll(long limitMs) throws InterruptedException {
    // The revisions of another cluster mean something else.
    since = client.followMajority() ? "" : since;
    try {
      Json routes = get((topic == null ? "" : "topic=" + topic + "&") + since, limitMs);
      apply(routes, null);
      since = "since=" + routes.number("revision") + "&wait_ms=" + POLL_MS;
      return true;
    } catch (Failure failure) {
      apply(new Json(null), failure);
      since = failure.is("UNKNOWN_GROUP") ? "" : since;
      return false;
    }
  }

  private synchronized void apply(Json response, Failure failure) {
    if (response.is("complete") || (failure != null && failure.is("UNKNOWN_GROUP"))) {
      table.clear();
    }
    response.texts("removed").forEach(table::remove);
    for (Json r : response.list("routes")) {
      table.put(topic == null ? r.text("key") : (Object) (int) r.number("partition"), new Route(r));
    }
    partitions = failure == null ? (int) response.number("partitions") : partitions;
    lastFailure = failure;
    hasPolled = true;
    CountDownLatch former = changed;
    changed = new CountDownLatch(1);
    former.countDown();
  }

  /** Builds a {@link Router}. */
  public static final class Builder {
    private final String group;
    private ConnectionOptions connection;
    private String topic;
    private Hash hash;
    private Duration timeout = Duration.ofSeconds(30);

    private Builder(String group) {
      this.group = group;
    }

    /** How to reach Baton. Default: the environment variables. */
    public Builder setConnection(ConnectionOptions value) {
      connection = value;
      return this;
    }

    /** Routes to the owners of a topic's partitions, by the hash of the key. */
    public Builder setTopic(String name, Hash partitioner) {
      topic = Checks.topic(name);
      hash = Objects.requireNonNull(partitioner);
      return this;
    }

    /** How long to look for an owner. Default: 30 s, longer than a crashed owner's session. */
    public Builder setTimeout(Duration value) {
      timeout = Checks.duration("timeout", value);
      return this;
    }

    /** Returns a router that has begun to follow the routes. It does not keep the JVM alive. */
    public Router build() {
      Router router = new Router(this);
      router.follower.start();
      return router;
    }
  }
}
