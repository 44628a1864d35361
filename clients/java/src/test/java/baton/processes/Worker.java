package baton.processes;

import static java.nio.charset.StandardCharsets.UTF_8;

import baton.client.BatonException;
import baton.client.ConnectionOptions;
import baton.client.Guard;
import baton.client.LostException;
import baton.client.Member;
import baton.client.MemberOptions;
import baton.client.Upcoming;
import baton.client.WarmHandler;
import baton.client.internal.Signals;
import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Collectors;

/**
 * A worker for the process tests of {@code chaos-tests/processes}, as {@code worker.rs} there.
 *
 * <p>Its members write to a sink and log their beliefs. On SIGTERM they leave, and it exits with 0.
 * SIGUSR2 blocks the handlers. The JVM itself uses that signal, unless the variable {@code
 * _JAVA_SR_SIGNUM} names another one.
 */
public final class Worker implements WarmHandler<Long> {
  private static final Map<String, String> OPTIONS = new HashMap<>(Map.of(
      "members", "1", "turn-ms", "200", "commit-every-ms", "1000", "slow-write-ms", "0",
      "block-ms", "4000"));
  private static final CountDownLatch STOP = new CountDownLatch(1);
  /** The number of the last commit. Those of one partition are in order. */
  private static final AtomicLong CALLS = new AtomicLong();
  private static FileOutputStream file;
  private static long offset;
  private static volatile long blockedUntil;

  private final String label;
  private final Socket sink;
  private final BufferedReader answers;
  /** The socket's own thread, because interrupting a virtual one would close it. */
  private final ExecutorService turns = Executors.newSingleThreadExecutor();

  private Worker(String label) throws IOException {
    this.label = label;
    String[] address = OPTIONS.get("sink").split(":");
    sink = new Socket(address[0], Integer.parseInt(address[1]));
    sink.setTcpNoDelay(true);
    answers = new BufferedReader(new InputStreamReader(sink.getInputStream(), UTF_8));
  }

  public static void main(String[] arguments) throws IOException, InterruptedException {
    for (int i = 0; i < arguments.length; i += 2) {
      OPTIONS.put(arguments[i].substring(2), arguments[i + 1]);
    }
    new Signals().install(List.of("TERM"), name -> STOP.countDown());
    if (System.getenv("_JAVA_SR_SIGNUM") != null) {
      new Signals().install(List.of("USR2"), name -> {
        System.err.println("blocked for " + number("block-ms") + " ms");
        blockedUntil = time() + millis("block-ms").toNanos();
      });
    }
    file = new FileOutputStream(OPTIONS.get("file"), true);
    offset = clockOffset();
    List<Thread> closers = new ArrayList<>();
    for (int i = 0; i < number("members"); i++) {
      closers.add(new Thread(new Worker(OPTIONS.get("name") + "-" + i).join()::close));
    }
    STOP.await();
    closers.forEach(Thread::start);
    for (Thread closer : closers) {
      closer.join();
    }
    System.exit(0);
  }

  private Member join() {
    MemberOptions.Builder b = MemberOptions.newBuilder()
        .setConnection(ConnectionOptions.newBuilder().setServers(OPTIONS.get("servers")).build())
        .setGroup(OPTIONS.get("group"))
        .setTopics(OPTIONS.get("topic"))
        .setRebalanceTimeout(Duration.ofSeconds(20));
    if (OPTIONS.containsKey("max-partitions")) {
      b.setMaxPartitions(number("max-partitions"));
    }
    return OPTIONS.containsKey("prepare-ms")
        ? Member.start(b.build(), this)
        : Member.start(b.build(), guard -> handle(guard, 0L));
  }

  /** The state is the number of writes in the sink. */
  @Override
  public Long prepare(Upcoming upcoming) throws Exception {
    String answer = inTurn(() -> send("read ", upcoming + " " + label));
    Thread.sleep(number("prepare-ms"));
    return Long.valueOf(answer.substring(3));
  }

  /** Counts in the sink: each write depends on the value before it. */
  @Override
  public void handle(Guard guard, Long prepared) throws Exception {
    // The count is stale until the answer to the registration replaces it.
    long count = prepared;
    long committed = 0;
    boolean isRegistered = false;
    AtomicLong used = new AtomicLong(time());
    long commitAt = time() + millis("commit-every-ms").toNanos();
    // The lease may have expired since the grant, if the process was suspended.
    log("grant", used, label, guard, guard.check());
    try {
      do {
        while (time() < blockedUntil) {
          Thread.onSpinWait();
        }
        Long value = isRegistered ? count + 1 : null;
        String answer = inTurn(() -> write(guard, value, used));
        if (answer.startsWith("ok ")) {
          count = Long.parseLong(answer.substring(3));
          isRegistered = true;
        }
        if (isRegistered && count > committed && time() >= commitAt) {
          committed = commit(guard, count) ? count : committed;
          commitAt = time() + millis("commit-every-ms").toNanos();
        }
      } while (guard.sleep(millis("turn-ms")));
    } finally {
      // After a loss, others may have the partition for some time already.
      long at = time();
      boolean isLost = guard.remaining().isZero();
      if (isLost) {
        log("fenced", at, label, "lost");
      }
      log("stop", isLost ? used : at, label, guard, guard.token());
    }
  }

  /** Registers the token if the value is null. */
  private String write(Guard guard, Long value, AtomicLong used) throws Exception {
    // The time is taken before the check, so the write began under the lease.
    long at = time();
    long deadline = at + guard.remaining().toNanos();
    long token = guard.check();
    used.set(at);
    log("lease", at, label, deadline);
    log("use", at, label, guard, token);
    return value == null
        ? send("register " + guard + " ", token + " " + label)
        : send("write " + guard + " ", token + " " + label + " " + value);
  }

  private String send(String first, String second) throws IOException, InterruptedException {
    sink.getOutputStream().write(first.getBytes(UTF_8));
    STOP.await(number("slow-write-ms"), TimeUnit.MILLISECONDS);
    sink.getOutputStream().write((second + "\n").getBytes(UTF_8));
    return answers.readLine();
  }

  /** Waits despite interruptions: a handler must not return while its write is under way. */
  private String inTurn(Callable<String> request) throws ExecutionException {
    for (var answer = turns.submit(request); ; ) {
      try {
        return answer.get();
      } catch (InterruptedException e) {
        continue;
      } catch (ExecutionException e) {
        if (e.getCause() instanceof LostException lost) {
          throw lost;
        }
        throw e;
      }
    }
  }

  private boolean commit(Guard guard, long count) throws IOException {
    long call = CALLS.incrementAndGet();
    log("commit", time(), label, call, guard, guard.token(), call, count);
    try {
      guard.commit(count, "", Duration.ofSeconds(2));
    } catch (BatonException e) {
      System.err.println(label + ": commit: " + e);
      return false;
    }
    log("response", time(), label, call, guard, "accepted");
    log("acked", time(), label, guard, guard.token(), count);
    return true;
  }

  /** Each record is one write, so a kill loses no event. */
  private static void log(Object... fields) throws IOException {
    String line = Arrays.stream(fields).map(String::valueOf).collect(Collectors.joining(" "));
    file.write((line + "\n").getBytes(UTF_8));
  }

  /** Nanoseconds of the clock that all workers use. /proc/uptime has it in steps of 10 ms. */
  private static long time() {
    return System.nanoTime() + offset;
  }

  /** The difference between both clocks, seen when the slow one moves on. */
  private static long clockOffset() throws IOException {
    long largest = Long.MIN_VALUE;
    for (int sample = 0; sample < 5; sample++) {
      long before = uptime();
      long now = before;
      while (now == before) {
        now = uptime();
      }
      // A pause between both readings makes it smaller.
      largest = Math.max(largest, now - System.nanoTime());
    }
    return largest;
  }

  private static long uptime() throws IOException {
    String seconds = Files.readString(Path.of("/proc/uptime")).split(" ")[0];
    return Math.round(Double.parseDouble(seconds) * 1_000) * 1_000_000;
  }

  private static int number(String name) {
    return Integer.parseInt(OPTIONS.get(name));
  }

  private static Duration millis(String name) {
    return Duration.ofMillis(number(name));
  }
}
