import baton.client.BatonException;
import baton.client.FakeGuard;
import baton.client.Guard;
import baton.client.Handler;
import baton.client.Hash;
import baton.client.Member;
import baton.client.MemberOptions;
import baton.client.Upcoming;
import baton.client.WarmHandler;
import java.io.File;
import java.io.FileOutputStream;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.time.Duration;
import java.util.Arrays;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.ForkJoinPool;
import java.util.stream.Collectors;

/** The worker program of the scenarios: see README.md in clients/scenarios. */
public final class Worker {
  private static final Duration TURN = Duration.ofMillis(100);
  private static final Duration MONTH = Duration.ofDays(30);

  private Worker() {}

  public static void main(String[] arguments) throws InterruptedException {
    String name = arguments[0];
    Handler handler = guard -> {
      print("start", guard.partition(), guard.token());
      handle(name, guard);
    };
    variable("LINGER")
        .ifPresent(on -> new Thread(() -> waitWhile("never", false), "lingerer").start());
    try {
      switch (name) {
        case "ending" -> {
          Member member = Member.start(options(), guard -> {});
          print("ended", member.hasEnded());
          member.close();
          print("ended", member.hasEnded());
        }
        case "keys" -> Changes.start();
        case "fleet" -> Fleet.run();
        case "warm" -> Member.run(options(), new Warm());
        case "ready" -> reportReadiness();
        case "probe" -> probe(handler);
        case "serve" -> {
          Member member = Member.start(options(), handler);
          closeAtShutdown(member);
          Serving.acceptRequests(member);
        }
        default -> Member.run(options(), handler);
      }
      variable("LINGER").ifPresent(on -> print("returned", 0));
      variable("DRAIN").ifPresent(on -> new Thread(Worker::drain).start());
    } catch (BatonException e) {
      print("fatal", e.code(), e.getMessage());
      System.exit(1);
    }
  }

  private static void drain() {
    print("returned", 0);
    waitWhile("finish", false);
    print("drained", 0);
  }

  static void print(Object... words) {
    System.out.print(
        Arrays.stream(words).map(String::valueOf).collect(Collectors.joining(" ", "", "\n")));
  }

  static Optional<String> variable(String name) {
    return Optional.ofNullable(System.getenv(name)).filter(value -> !value.isEmpty());
  }

  static Optional<Duration> millis(String name) {
    return variable(name).map(Long::valueOf).map(Duration::ofMillis);
  }

  /** Ignores interruptions. */
  static void waitWhile(String file, boolean exists) {
    while (new File(file).exists() == exists) {
      try {
        Thread.sleep(50);
      } catch (InterruptedException e) {
        continue;
      }
    }
  }

  private static MemberOptions options() {
    MemberOptions.Builder b = MemberOptions.newBuilder().setGroup(System.getenv("GROUP"));
    variable("TOPIC").ifPresentOrElse(b::setTopics, () -> b.setKeys(true));
    variable("INSTANCE_ID").ifPresent(b::setInstanceId);
    variable("RACK").ifPresent(b::setRack);
    variable("ADDRESS").ifPresent(b::setAddress);
    variable("POOLS").map(names -> names.split(" ")).ifPresent(b::setPools);
    variable("ASSIGNOR").ifPresent(b::setAssignor);
    variable("MAX_PARTITIONS").map(Integer::valueOf).ifPresent(b::setMaxPartitions);
    variable("PREPARE_CONCURRENCY").map(Integer::valueOf).ifPresent(b::setPrepareConcurrency);
    variable("PLATFORM_THREADS")
        .ifPresent(_ -> b.setThreadFactory(Thread.ofPlatform().daemon().factory()));
    millis("PROGRESS_TIMEOUT_MS").ifPresent(b::setProgressTimeout);
    millis("SHUTDOWN_TIMEOUT_MS").ifPresent(b::setShutdownTimeout);
    millis("FINISH_TIMEOUT_MS").ifPresent(b::setFinishTimeout);
    millis("REBALANCE_TIMEOUT_MS").ifPresent(b::setRebalanceTimeout);
    millis("MAX_BACKOFF_MS").ifPresent(b::setMaxBackoff);
    return b.build();
  }

  private static void handle(String name, Guard guard) throws Exception {
    switch (name) {
      case "loop" -> loop(guard);
      case "monthly", "probe" -> repeat(guard, MONTH, Worker::use);
      case "return" -> {}
      case "crash" -> throw new Error("no configuration");
      case "blocking" -> {
        waitWhile("finish", false);
        print("end", guard.partition());
      }
      case "compute" -> {
        for (int turns = 1; guard.isActive(); turns++) {
          spin(Duration.ofMillis(5));
          if (turns == 10) {
            print("turns", guard.partition());
          }
        }
        print("end", guard.partition());
      }
      case "spin" -> repeat(guard, Duration.ofSeconds(2), g -> spin(MONTH));
      case "step" -> repeat(guard, TURN, g -> {
        print("inside", g.partition());
        while (!new File("finish").exists()) {
          Thread.sleep(50);
        }
        print("saved", g.partition());
      });
      case "serve" -> Serving.publish(guard);
      case "hog" -> hog(guard);
      case "cursor" -> cursor(guard);
      case "offsets" -> offsets(guard);
      case "burn" -> repeat(guard, TURN, Worker::burn);
      case "count" -> repeat(guard, TURN, g -> g.addLoad(g.partition() == 0 ? 100 : 1));
      case "fence" -> new Fencing(guard).run();
      default -> throw new IllegalArgumentException(name);
    }
  }

  private static void repeat(Guard guard, Duration pause, Handler turn) throws Exception {
    while (guard.sleep(pause)) {
      turn.handle(guard);
    }
    print("end", guard.partition());
  }

  static void loop(Guard guard) throws Exception {
    repeat(guard, millis("INTERVAL_MS").orElse(TURN), Worker::use);
  }

  private static void use(Guard guard) throws IOException {
    if (new File("outage").exists()) {
      throw new IOException("the database is down");
    }
    if (new File("fenced").exists()) {
      // Only the library can create a LostException.
      FakeGuard lost = FakeGuard.ofKey("group", "key", 1);
      lost.lose();
      lost.guard().check();
    }
    if (variable("JOURNAL").isPresent()) {
      try (var journal = new FileOutputStream(System.getenv("JOURNAL"), true)) {
        journal.write('.');
      }
    }
    print("use", guard.partition(), guard.token());
  }

  private static void spin(Duration time) {
    for (long start = System.nanoTime(); System.nanoTime() - start < time.toNanos(); ) {
      Thread.onSpinWait();
    }
  }

  private static void burn(Guard guard) {
    long start = cpuTime();
    while (guard.partition() == 0 && cpuTime() - start < 10_000_000) {
      Thread.onSpinWait();
    }
  }

  /** A virtual thread has none, and counts the elapsed time. */
  private static long cpuTime() {
    long cpu = ManagementFactory.getThreadMXBean().getCurrentThreadCpuTime();
    return cpu < 0 ? System.nanoTime() : cpu;
  }

  /** Occupies the common pool, which CompletableFuture and parallel streams share. */
  private static void hog(Guard guard) throws Exception {
    for (int i = 0; i < 4 * ForkJoinPool.getCommonPoolParallelism(); i++) {
      ForkJoinPool.commonPool().execute(() -> waitWhile("finish", false));
    }
    print("hogging", guard.partition());
    waitWhile("finish", false);
    loop(guard);
  }

  private static void offsets(Guard guard) throws Exception {
    OptionalLong committed = guard.committed();
    print("committed", guard.partition(), committed.isPresent() ? committed.getAsLong() : "none");
    guard.commit(committed.orElse(0) + 1);
    try {
      guard.commit(-5);
    } catch (BatonException e) {
      print("error", guard.partition(), e.code());
    }
    repeat(guard, MONTH, Worker::use);
  }

  private static void cursor(Guard guard) {
    printCursor(guard);
    guard.commit(1);
    printCursor(guard);
    guard.commit(2, "page-\u00e9");
    printCursor(guard);
  }

  private static void printCursor(Guard guard) {
    var last = guard.committedWithMetadata().map(found -> found.offset() + " " + found.metadata());
    print("cursor", guard.partition(), last.orElse("none"));
  }

  private static void closeAtShutdown(Member member) {
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      member.close();
      Runtime.getRuntime().halt(0);
    }));
  }

  private static void reportReadiness() throws InterruptedException {
    Member member = Member.start(options(), new Warm());
    closeAtShutdown(member);
    for (Boolean last = null; ; Thread.sleep(50)) {
      Boolean ready = member.isReady();
      if (!ready.equals(last)) {
        print("ready", ready);
      }
      last = ready;
    }
  }

  private static void probe(Handler handler) throws InterruptedException {
    Member member = Member.start(options(), handler);
    closeAtShutdown(member);
    for (Boolean last = null; ; Thread.sleep(50)) {
      Boolean connected = member.isConnected();
      if (!connected.equals(last)) {
        print("connected", connected);
      }
      last = connected;
      int partition = Hash.MURMUR2.partition("acme", 1);
      if (member.guards().stream().anyMatch(guard -> guard.partition() == partition)) {
        print("owns", partition);
      }
    }
  }

  private static final class Warm implements WarmHandler<Warm.State> {
    record State(int partition, long size) {}

    private static long journalSize() {
      return variable("JOURNAL").map(name -> new File(name).length()).orElse(0L);
    }

    @Override
    public State prepare(Upcoming next) throws IOException {
      State state = new State(next.partition(), journalSize());
      print("prepare", next.partition(), next.isStandby() ? "standby" : "move",
          next.source().orElse("none"), Objects.toString(next.key(), "none"));
      if (next.value() != null) {
        print("next", next.key(), next.value());
      }
      if (new File("broken").exists()) {
        throw new IOException("the snapshot is missing");
      }
      waitWhile("hold", true);
      if (new File("compute").exists()) {
        spin(MONTH);
      }
      print("prepared", state.partition, state.size);
      return state;
    }

    @Override
    public void handle(Guard guard, State state) throws Exception {
      print("start", guard.partition(), guard.token());
      print("state", guard.partition(), state.size, journalSize());
      if (guard.value() != null) {
        print("value", guard.key(), guard.value());
      }
      loop(guard);
    }

    @Override
    public void discard(State state) {
      print("discard", state.partition, state.size);
    }
  }
}
