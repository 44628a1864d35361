package baton.client;

import static java.util.stream.Collectors.groupingBy;

import baton.client.internal.Backoff;
import baton.client.internal.Client;
import baton.client.internal.Client.Request;
import baton.client.internal.Clock;
import baton.client.internal.Failure;
import baton.client.internal.Json;
import baton.client.internal.Partition;
import baton.client.internal.Threads;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;

/**
 * Commits and reads offsets. Commits share requests, and reads run a few at a time, so that
 * thousands of partitions do not open thousands of connections.
 */
final class Offsets {
  /** Half of the server's limit for a body. */
  private static final int BATCH_BYTES = 512 << 10;
  private static final int BATCH_COMMITS = 500;
  private static final int READERS_MAX = 4;
  /** A topic has a backlog if more than this many reads are still waiting after this time. */
  private static final int BACKLOG_MAX = 32;
  private static final long BACKLOG_MS = 1_000;
  /** Above this many reads, skip the wait of BACKLOG_MS. */
  private static final int LARGE_BACKLOG = 1_000;
  private static final long BACKLOG_POLL_MS = 200;
  private static final long TOPIC_READ_MS = 4_000;

  private static final class Call {
    final Place place;
    final Map<String, Object> commit;
    final CountDownLatch done = new CountDownLatch(1);
    /** The limit of its next attempt, and when its caller stops waiting. */
    volatile long limitMs = Client.ATTEMPT_MS;
    long end;
    boolean isSending;
    Json result;
    Failure failure;

    Call(Place place, Map<String, Object> commit) {
      this.place = place;
      this.commit = commit;
    }

    /** The results of commits name numbers, not keys. */
    Object id() {
      return commit == null ? place.id() : place.partition();
    }
  }

  private final Client client;
  private final Executor io;
  private final String path;
  private final Batcher commits = new Batcher(1, Offsets::chooseCommits, this::commitRequest);
  private final Batcher reads = new Batcher(READERS_MAX, Offsets::chooseRead, this::readRequest);
  private final AtomicBoolean isWatching = new AtomicBoolean();
  /** Lets the server refuse a late copy of an earlier request. */
  private final AtomicLong sequence = new AtomicLong();
  private volatile Map<String, Object> identity;
  private volatile boolean isClosed;
  private volatile boolean hasTopicReadFailed;

  Offsets(Client client, Executor io, String group) {
    this.io = io;
    this.client = client;
    path = Client.groupPath(group) + "/offsets";
  }

  void identify(String memberId, String incarnation) {
    identity = Json.object("member_id", memberId, "incarnation", incarnation);
  }

  void close() {
    isClosed = true;
  }

  void commit(Place place, long token, long offset, String metadata, long end) {
    Map<String, Object> commit = Json.object(
        "topic", place.partition().topic(), "partition", place.partition().number(),
        "token", token, "offset", offset, "metadata", metadata);
    String code = commits.call(new Call(place, commit), end).text("code");
    if ("STALE_TOKEN".equals(code)) {
      throw new LostException("another process owns " + place);
    } else if (code != null) {
      throw new BatonException(code, "the offset " + offset + " of " + place + " is refused");
    }
  }

  Optional<CommittedOffset> committed(Place place, long end) {
    if (reads.size() >= BACKLOG_MAX && isWatching.compareAndSet(false, true)) {
      io.execute(this::clearBacklogs);
    }
    Json result = reads.call(new Call(place, null), end);
    if (!result.has("offset")) {
      return Optional.empty();
    }
    String metadata = Objects.requireNonNullElse(result.text("metadata"), "");
    return Optional.of(new CommittedOffset(result.number("offset"), metadata));
  }

  /** The oldest commit of each partition, as far as they fit into a request. */
  private static List<Call> chooseCommits(Set<Call> waiting) {
    List<Call> batch = new ArrayList<>();
    Set<Object> ids = new HashSet<>();
    int bytes = 0;
    for (Call call : waiting) {
      if (ids.add(call.id())) {
        // JSON needs up to six bytes for one character.
        bytes += 400 + 6 * call.commit.get("metadata").toString().length();
        if (bytes > BATCH_BYTES || batch.size() == BATCH_COMMITS) {
          break;
        }
        batch.add(call);
      }
    }
    return batch;
  }

  private static List<Call> chooseRead(Set<Call> waiting) {
    return waiting.stream().filter(call -> !call.isSending).limit(1).toList();
  }

  private void clearBacklogs() {
    try {
      do {
        for (long waited = 0; waited < BACKLOG_MS; waited += BACKLOG_POLL_MS) {
          Thread.sleep(BACKLOG_POLL_MS);
          if (reads.size() > LARGE_BACKLOG) {
            break;
          }
        }
        for (var backlog : reads.byTopic().entrySet()) {
          if (backlog.getValue().size() > BACKLOG_MAX) {
            readTopic(backlog.getKey(), backlog.getValue());
          }
        }
      } while (reads.size() > BACKLOG_MAX);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } finally {
      isWatching.set(false);
    }
  }

  /** Answers only reads that began before its request, so none misses an earlier commit. */
  private void readTopic(String topic, List<Call> backlog) throws InterruptedException {
    String query = "?topic=" + Client.escape(topic);
    // Single reads would only slow down the read of a large backlog, so they pause for it.
    // After a failure they no longer do, because a busy node may keep refusing large reads.
    reads.isPaused = backlog.size() > LARGE_BACKLOG && !hasTopicReadFailed;
    try {
      reads.send(backlog, new Request("GET", path + query, null, TOPIC_READ_MS, "offsets"));
      hasTopicReadFailed = false;
    } catch (Failure | RuntimeException | OutOfMemoryError e) {
      hasTopicReadFailed = true;
    } finally {
      reads.isPaused = false;
    }
  }

  /** The limit of a shared attempt: the longest that one of its callers can use. */
  private static long timeLimitMs(List<Call> batch) {
    long now = Clock.now();
    return batch.stream()
        .mapToLong(call -> Math.min(call.limitMs, (call.end - now) / 1_000_000))
        .reduce(Client.ATTEMPT_MS, Math::max);
  }

  private Request commitRequest(List<Call> batch) {
    Map<String, Object> body = Json.object(
        "commit_seq", sequence.incrementAndGet(),
        "timeout_ms", timeLimitMs(batch),
        "offsets", batch.stream().map(call -> call.commit).toList());
    body.putAll(identity);
    return new Request("PUT", path, body, Client.ATTEMPT_MS, "results");
  }

  private Request readRequest(List<Call> batch) {
    Place first = batch.get(0).place;
    String topic = path + "?topic=" + Client.escape(first.partition().topic());
    String single = first.key() != null
        ? path + "?key=" + Client.escape(first.key())
        : topic + "&partition=" + first.partition().number();
    return new Request("GET", single, null, Client.ATTEMPT_MS, "offsets");
  }

  /** Serves calls in order and in batches, and retries each until its time is over. */
  private final class Batcher {
    /** How many requests run at a time. */
    private final int runnersMax;
    private final Function<Set<Call>, List<Call>> choose;
    private final Function<List<Call>, Request> request;
    private final Set<Call> waiting = new LinkedHashSet<>();
    private int runners;
    private volatile String lastFailure;
    private volatile boolean isPaused;

    Batcher(
        int runnersMax,
        Function<Set<Call>, List<Call>> choose,
        Function<List<Call>, Request> request) {
      this.runnersMax = runnersMax;
      this.choose = choose;
      this.request = request;
    }

    synchronized int size() {
      return waiting.size();
    }

    synchronized Map<String, List<Call>> byTopic() {
      return waiting.stream().collect(groupingBy(call -> call.place.partition().topic()));
    }

    Json call(Call call, long end) {
      synchronized (this) {
        if (runners < runnersMax) {
          io.execute(this::run);
          runners++;
        }
        call.end = end;
        waiting.add(call);
      }
      if (!Threads.await(call.done, end)) {
        finish(call, null, null);
        String why = lastFailure;
        throw new BatonException("NO_ANSWER", why != null ? why : "no node responded in time");
      } else if (call.failure != null) {
        throw new BatonException(call.failure);
      } else if (call.result == null) {
        throw new BatonException("MEMBER_ENDED", "the member has ended");
      }
      return call.result;
    }

    /** Only the first outcome of a call counts. */
    private synchronized void finish(Call call, Json result, Failure failure) {
      if (waiting.remove(call)) {
        call.result = result;
        call.failure = failure;
        call.done.countDown();
      }
    }

    /** A runner ends when its batch is empty. */
    private synchronized List<Call> next(List<Call> previous) {
      previous.forEach(call -> call.isSending = false);
      if (isClosed) {
        List.copyOf(waiting).forEach(call -> finish(call, null, null));
      }
      List<Call> batch = choose.apply(waiting);
      batch.forEach(call -> call.isSending = true);
      if (batch.isEmpty()) {
        runners--;
      }
      return batch;
    }

    private void run() {
      Backoff backoff = new Backoff();
      for (List<Call> batch = next(List.of()); !batch.isEmpty(); batch = next(batch)) {
        try {
          while (isPaused) {
            Thread.sleep(BACKLOG_POLL_MS);
          }
          attempt(batch);
          lastFailure = null;
          backoff.reset();
        } catch (Failure | InterruptedException | RuntimeException | Error e) {
          lastFailure = e.getMessage();
          Json problem = e instanceof Failure failure ? failure.problem() : null;
          LockSupport.parkNanos(backoff.pauseMs(problem) * 1_000_000);
        }
      }
    }

    private void attempt(List<Call> batch) throws Failure, InterruptedException {
      long began = Clock.now();
      try {
        send(batch, request.apply(batch).forAttempt(timeLimitMs(batch), null));
      } catch (Failure failure) {
        batch.forEach(call -> call.limitMs = Client.limitAfterFailure(call.limitMs, began));
        throw failure;
      }
    }

    /** Throws if the batch has to be retried. */
    void send(List<Call> batch, Request r) throws Failure, InterruptedException {
      Map<Object, Json> found = new HashMap<>();
      try {
        for (Json result : client.send(r, false).list(r.expected())) {
          found.put(new Partition(result.text("topic"), (int) result.number("partition")), result);
          found.put(result.text("key"), result);
        }
      } catch (Failure failure) {
        if (failure.isRetriable()) {
          throw failure;
        }
        batch.forEach(call -> finish(call, null, failure));
        return;
      }
      for (Call call : batch) {
        finish(call, found.getOrDefault(call.id(), new Json(null)), null);
      }
    }
  }
}
