package baton.client;

import baton.client.internal.Client;
import baton.client.internal.Client.Request;
import baton.client.internal.Failure;
import baton.client.internal.Json;
import baton.client.internal.Partition;
import baton.client.internal.Threads;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import java.util.function.UnaryOperator;

/**
 * Commits and reads offsets. One request of each kind runs at a time and carries all that wait, so
 * that thousands of partitions do not open thousands of connections.
 */
final class Offsets {
  /** Half of the server's limit for a body. */
  private static final int BATCH_BYTES = 512 << 10;
  private static final int BATCH_COMMITS = 500;
  /** With more waiting partitions, the offsets of the whole topic are read. */
  private static final int SINGLE_READS_MAX = 8;
  private static final long TOPIC_READ_MS = 4_000;

  private static final class Call {
    final Place place;
    final Map<String, Object> commit;
    final CountDownLatch done = new CountDownLatch(1);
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
  private final Batcher commits = new Batcher(Offsets::chooseCommits, this::commitRequest);
  private final Batcher reads = new Batcher(Offsets::chooseReads, this::readRequest);
  /** Lets the server refuse a late copy of an earlier request. */
  private final AtomicLong sequence = new AtomicLong();
  private volatile Map<String, Object> identity;
  private volatile boolean isClosed;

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

  OptionalLong committed(Place place, long end) {
    Json result = reads.call(new Call(place, null), end);
    return result.has("offset") ? OptionalLong.of(result.number("offset")) : OptionalLong.empty();
  }

  /** The oldest commit of each partition, as far as they fit into a request. */
  private static List<Call> chooseCommits(List<Call> waiting) {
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

  private static List<Call> chooseReads(List<Call> waiting) {
    String topic = waiting.get(0).place.partition().topic();
    var batch = waiting.stream().filter(c -> c.place.partition().topic().equals(topic)).toList();
    return batch.size() > SINGLE_READS_MAX ? batch : batch.subList(0, 1);
  }

  private Request commitRequest(List<Call> batch) {
    Map<String, Object> body = Json.object(
        "commit_seq", sequence.incrementAndGet(),
        "timeout_ms", Client.ATTEMPT_MS,
        "offsets", batch.stream().map(call -> call.commit).toList());
    body.putAll(identity);
    return new Request("PUT", path, body, Client.ATTEMPT_MS, "results");
  }

  private Request readRequest(List<Call> batch) {
    Place first = batch.get(0).place;
    String topic = path + "?topic=" + Client.escape(first.partition().topic());
    if (batch.size() > 1) {
      return new Request("GET", topic, null, TOPIC_READ_MS, "offsets");
    }
    String single = first.key() != null
        ? path + "?key=" + Client.escape(first.key())
        : topic + "&partition=" + first.partition().number();
    return new Request("GET", single, null, Client.ATTEMPT_MS, "offsets");
  }

  /** Serves calls in order and in batches, and retries each until its time is over. */
  private final class Batcher {
    private final UnaryOperator<List<Call>> choose;
    private final Function<List<Call>, Request> request;
    private final List<Call> waiting = new ArrayList<>();
    private boolean isRunning;
    private volatile String lastFailure;

    Batcher(UnaryOperator<List<Call>> choose, Function<List<Call>, Request> request) {
      this.choose = choose;
      this.request = request;
    }

    Json call(Call call, long end) {
      synchronized (this) {
        if (!isRunning) {
          io.execute(this::run);
          isRunning = true;
        }
        waiting.add(call);
      }
      if (!Threads.await(call.done, end)) {
        call.done.countDown();
        String why = lastFailure;
        throw new BatonException("NO_ANSWER", why != null ? why : "no node responded in time");
      } else if (call.failure != null) {
        throw new BatonException(call.failure);
      } else if (call.result == null) {
        throw new BatonException("MEMBER_ENDED", "the member has ended");
      }
      return call.result;
    }

    private synchronized List<Call> next() {
      if (isClosed) {
        waiting.forEach(call -> call.done.countDown());
      }
      waiting.removeIf(call -> call.done.getCount() == 0);
      isRunning = !waiting.isEmpty();
      return isRunning ? choose.apply(waiting) : null;
    }

    private void run() {
      for (List<Call> batch = next(); batch != null; batch = next()) {
        try {
          send(batch);
          lastFailure = null;
        } catch (Failure | InterruptedException | RuntimeException | Error e) {
          lastFailure = e.getMessage();
          LockSupport.parkNanos(Client.RETRY_PAUSE_MS * 1_000_000);
        }
      }
    }

    /** Throws if the batch has to be retried. */
    private void send(List<Call> batch) throws Failure, InterruptedException {
      Map<Object, Json> found = new HashMap<>();
      Request r = request.apply(batch);
      try {
        for (Json result : client.send(r, false).list(r.expected())) {
          found.put(new Partition(result.text("topic"), (int) result.number("partition")), result);
          found.put(result.text("key"), result);
        }
      } catch (Failure failure) {
        if (failure.isRetriable()) {
          throw failure;
        }
        batch.forEach(call -> call.failure = failure);
      }
      for (Call call : batch) {
        call.result = found.getOrDefault(call.id(), new Json(null));
        call.done.countDown();
      }
    }
  }
}
