package baton.client;

import static java.lang.Math.min;

import baton.client.internal.Client;
import baton.client.internal.Clock;
import baton.client.internal.Effect;
import baton.client.internal.Machine;
import baton.client.internal.MemberIds;
import baton.client.internal.Threads;
import java.lang.System.Logger.Level;
import java.math.BigInteger;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedTransferQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/**
 * Drives the state machine. One platform thread, the loop, owns the machine, the handlers and the
 * preparations, and never runs code of the user. Other threads reach it through {@link #post}.
 */
final class Lease implements Guard.Owner {
  /** The member whose handler the current thread runs. */
  static final ThreadLocal<Lease> CALLER = new ThreadLocal<>();

  /** Bounds how late the loop notices a jump of the wall clock or a suspension. */
  private static final long TICK_INTERVAL = 250_000_000;
  private static final long WATCH_INTERVAL = 500_000_000;
  /**
   * A report causes a heartbeat, which lists all stopping and stalled partitions, and whose
   * response can list all upcoming ones. So it waits in proportion to their number.
   */
  static final long REPORT_DELAY_PER_PARTITION = 25_000;

  /** Cold starts are not limited by the prepare concurrency, but platform threads are scarce. */
  private static final int PREPARE_THREADS = 512;

  private record Timer(long at, Runnable task) {}

  final MemberOptions options;
  final Program<?> program;
  final Log log;
  final Client client;
  final Machine machine;
  final Handlers handlers = new Handlers(this);
  final Preparations preparations = new Preparations(this);
  final Readiness readiness = new Readiness();
  final Stalls stalls = new Stalls();
  final Executor io = task -> Threads.IO.execute(watched(task));
  final AtomicInteger runningHandlers = new AtomicInteger();
  volatile BatonException error;
  /** A handler was still running at the end. */
  volatile boolean hasTimedOut;
  /**
   * Until when the cluster may hold the partitions. A jump does not move it: after a mere step of
   * the wall clock, the cluster's lease is still running.
   */
  long heldUntil;

  private final Heartbeats heartbeats = new Heartbeats(this);
  private final Starvation starvation = new Starvation();
  private final Offsets offsets;
  private final BlockingQueue<Runnable> posted = new LinkedTransferQueue<>();
  private final Queue<Timer> timers = new PriorityQueue<>(Comparator.comparingLong(Timer::at));
  private final Executor starter = Threads.serial("baton-starter");
  private final Executor preparers;
  private volatile long deadline;
  private volatile boolean hasVirtualThreads;
  private volatile Error fault;
  private long stepAt;
  private long watchAt;
  private long reportAt = Machine.NEVER;
  /** The end of the shutdown timeout. */
  private long abandonAt = Machine.NEVER;

  Lease(MemberOptions options, Program<?> program) {
    this.options = options;
    this.program = program;
    int threads = Math.max(PREPARE_THREADS, options.prepareConcurrency);
    preparers = Threads.pool("baton-prepare", threads);
    SecureRandom random = new SecureRandom();
    boolean isRandomId = options.memberId == null;
    String id = isRandomId ? MemberIds.generate(random) : options.memberId;
    var join = options.join(program.isSingleton(), program.prepares());
    var config = new Machine.Config(join, id, isRandomId, 2_000, Client.ATTEMPT_MS);
    machine = new Machine(config, () -> new BigInteger(128, random));
    log = new Log(options.group);
    client = options.connection.client(log);
    offsets = new Offsets(client, io, options.group);
    offsets.identify(machine.memberId(), machine.incarnation());
  }

  @Override
  public long deadline() {
    return deadline;
  }

  @Override
  public void commit(Place place, long token, long offset, String metadata, long end) {
    offsets.commit(place, token, offset, metadata, end);
  }

  @Override
  public Optional<CommittedOffset> committed(Place place, long end) {
    return offsets.committed(place, end);
  }

  @Override
  public Log log() {
    return log;
  }

  void post(Runnable task) {
    posted.add(task);
  }

  void requestStop() {
    post(this::stop);
  }

  /** Runs the user's code in a new thread. Starting thousands would take the loop too long. */
  void spawn(String name, Runnable task, Consumer<Throwable> ifNoThread) {
    starter.execute(watched(() -> {
      try {
        Thread thread = options.threadFactory.newThread(watched(() -> {
          CALLER.set(this);
          task.run();
        }));
        hasVirtualThreads = thread.isVirtual();
        thread.setName(name);
        thread.start();
      } catch (OutOfMemoryError | RuntimeException e) {
        ifNoThread.accept(e);
      }
    }));
  }

  /** For code without a guard at which to yield. As a virtual thread, it could starve handlers. */
  void spawnPreemptible(String name, Runnable task, Consumer<Throwable> ifNoThread) {
    if (options.threadFactory != Threads.HANDLERS) {
      spawn(name, task, ifNoThread);
      return;
    }
    starter.execute(watched(() -> {
      try {
        preparers.execute(watched(() -> {
          CALLER.set(this);
          Thread.currentThread().setName(name);
          task.run();
        }));
      } catch (OutOfMemoryError noPlatformThread) {
        spawn(name, task, ifNoThread);
      }
    }));
  }

  /** An error in the library's own code would leave the loop waiting for the task. */
  Runnable watched(Runnable task) {
    return () -> {
      try {
        task.run();
      } catch (Error e) {
        fault = e;
      }
    };
  }

  /** Only for the loop, as are the following methods. */
  void after(long delay, Runnable task) {
    timers.add(new Timer(Clock.now() + delay, task));
  }

  void runPosted() {
    List<Runnable> tasks = new ArrayList<>();
    posted.drainTo(tasks);
    tasks.forEach(Runnable::run);
  }

  void scheduleReport() {
    long listed = machine.stopping() + stalls.size() + preparations.size();
    reportAt = min(reportAt, Clock.now() + listed * REPORT_DELAY_PER_PARTITION);
  }

  void scheduleStep() {
    stepAt = 0;
  }

  void noteJumps() {
    long total = Clock.jumps();
    if (total > machine.jumps()) {
      applyEffects();
      machine.noteJumps(total, Clock.now());
      scheduleStep();
    }
  }

  void applyEffects() {
    for (Effect e : machine.takeEffects()) {
      switch (e.kind()) {
        case LEASE -> {
          deadline = e.at() + machine.jumps();
          heldUntil = e.at();
        }
        case GRANT -> handlers.start(e.grants());
        case REVOKE -> handlers.stop(e.grants(), false);
        case STOP -> handlers.setEnd(e.grants(), 0);
        case LOSE -> handlers.lose(e.grants(), e.reason());
        case CAP -> handlers.setEnd(e.grants(), e.at() + machine.jumps());
        case INCARNATION -> offsets.identify(machine.memberId(), machine.incarnation());
        case PREPARE -> preparations.add(e.preparations());
        case USE -> preparations.use(e.preparations());
        case DISCARD -> preparations.discard(e.preparations());
        case JOINED, REFUSED -> {}
      }
    }
    // A member that was removed has no lease, even if it had no partition to lose.
    if (machine.epoch() == 0) {
      deadline = 0;
    }
  }

  /** Is the loop. If it throws, the guards have expired, and only {@link #abort} may follow. */
  void run() throws InterruptedException {
    try {
      while (!turn() && error == null && Clock.now() < abandonAt) {
        long next = min(min(min(stepAt, stalls.due), reportAt), min(watchAt, abandonAt));
        next = timers.isEmpty() ? next : min(next, timers.peek().at);
        Runnable task = posted.poll(min(next - Clock.now(), TICK_INTERVAL), TimeUnit.NANOSECONDS);
        if (task != null) {
          task.run();
        }
        if (fault != null) {
          throw fault;
        }
      }
    } finally {
      deadline = 0;
    }
    end();
  }

  /** Stops the handlers and leaves. Returns false if one does not return. It can be repeated. */
  boolean abort() throws InterruptedException {
    offsets.close();
    handlers.abandon();
    preparations.abandon();
    long end = min(abandonAt, Clock.after(options.shutdownTimeout));
    while (runningHandlers.get() > 0 || handlers.hasRequests()) {
      if (Clock.now() > end) {
        log.about(handlers.abandon(), Level.ERROR, "lost, and a request or handler still runs");
        return false;
      }
      Thread.sleep(50);
    }
    heartbeats.leave(abandonAt);
    client.disconnect();
    return true;
  }

  /** Does what is due, and returns whether the member is ready to leave. */
  private boolean turn() {
    runPosted();
    noteJumps();
    long now = Clock.now();
    while (!timers.isEmpty() && timers.peek().at <= now) {
      timers.remove().task.run();
    }
    if (now >= watchAt) {
      watchAt = now + WATCH_INTERVAL;
      handlers.watch(now);
      if (hasVirtualThreads) {
        starvation.watch(handlers, log, now);
      }
    }
    if (now >= reportAt) {
      reportAt = Machine.NEVER;
      scheduleStep();
      // A lease that expires now turns revocations into losses.
      machine.tick(now);
      applyEffects();
      handlers.report(now);
      preparations.report(now);
    }
    if (stalls.takeDue(now)) {
      machine.hurryHeartbeat(now);
      scheduleStep();
    }
    if (now < stepAt || error != null) {
      return false;
    }
    Machine.Heartbeat heartbeat = machine.nextHeartbeat(Clock.now());
    applyEffects();
    if (heartbeat != null) {
      heartbeats.send(heartbeat);
    }
    stepAt = machine.nextWakeup();
    return machine.canLeave();
  }

  private void stop() {
    if (abandonAt != Machine.NEVER) {
      return;
    }
    long now = Clock.now();
    long limit = options.shutdownTimeout.toNanos();
    log.write(Level.INFO, "stopping within " + options.shutdownTimeout.toMillis() + " ms");
    abandonAt = now + limit;
    scheduleStep();
    if (options.instanceId != null) {
      // The statement that a member leaves would move its partitions to others.
      machine.leave();
    } else if (program.prepares()) {
      machine.handOver(limit, options.finishTimeout.toNanos(), now);
    } else {
      machine.leaveWithin(limit, now);
    }
    applyEffects();
  }

  private void end() {
    offsets.close();
    List<Place> running = handlers.abandon();
    hasTimedOut = !running.isEmpty();
    log.about(running, Level.WARNING,
        "lost: the member stopped before the handler returned or its requests finished");
    preparations.abandon();
    if (error != null) {
      log.write(Level.ERROR, "the member has ended: " + error.getMessage());
    } else if (machine.canLeave()) {
      heartbeats.leave(abandonAt);
    } else {
      log.warn("stopped without leaving the group, so its partitions wait for the session timeout");
    }
    preparations.awaitDiscards(error == null ? abandonAt : Clock.after(options.shutdownTimeout));
    client.disconnect();
    log.flush();
  }
}
