package baton.client;

import baton.client.internal.Clock;
import baton.client.internal.Signals;
import baton.client.internal.Threads;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;

/** The calls of {@link Member#run} in this process, which share the signal handlers. */
final class Runs {
  /** A terminal and a wrapper such as Maven may both pass on one Ctrl-C. */
  private static final long DUPLICATE_SIGNAL = 500_000_000;
  /** After a signal, other threads may outlive the callers for at least this long. */
  private static final long LINGER_MS = 5_000;
  private static final int NAMES_MAX = 20;

  private static final Map<Thread, Member> MEMBERS = new HashMap<>();
  private static final Signals SIGNALS = new Signals();
  private static boolean isInstalled;
  private static long signalledAt;
  /** When the longest shutdown timeout after the signal ends. */
  private static volatile long timeoutAt;

  private Runs() {}

  static void untilSignal(Supplier<Member> starter) {
    try (Member member = enter(starter)) {
      member.awaitTermination();
      if (member.supervisor.lease.hasTimedOut) {
        throw new BatonException("SHUTDOWN_TIMEOUT", "a handler did not return in time");
      }
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } finally {
      exit();
    }
  }

  private static synchronized Member enter(Supplier<Member> starter) {
    if (MEMBERS.isEmpty()) {
      signalledAt = 0;
      isInstalled = SIGNALS.install(List.of("TERM", "INT"), Runs::stop);
    }
    Member member = starter.get();
    MEMBERS.put(Thread.currentThread(), member);
    if (!isInstalled) {
      Runtime.getRuntime().addShutdownHook(new Thread(member::close, "baton-shutdown"));
    } else if (signalledAt != 0) {
      requestStop(member);
    }
    return member;
  }

  private static synchronized void exit() {
    MEMBERS.remove(Thread.currentThread());
    if (MEMBERS.isEmpty()) {
      SIGNALS.restore();
    }
  }

  private static synchronized void stop(String signal) {
    boolean isCtrlC = signal.equals("INT");
    if (signalledAt == 0) {
      signalledAt = Clock.now();
      MEMBERS.values().forEach(Runs::requestStop);
      List<Thread> callers = List.copyOf(MEMBERS.keySet());
      int status = isCtrlC ? 130 : 143;
      Threads.daemons("baton-exit").newThread(() -> exitAfter(callers, status)).start();
    } else if (isCtrlC && Clock.now() - signalledAt > DUPLICATE_SIGNAL) {
      Runtime.getRuntime().halt(130);
    }
  }

  private static void requestStop(Member member) {
    timeoutAt = Math.max(timeoutAt, Clock.after(member.supervisor.lease.options.shutdownTimeout));
    member.supervisor.requestStop();
  }

  /** Without the library's handler, the signal would have ended the other threads too. */
  private static void exitAfter(List<Thread> callers, int status) {
    try {
      for (Thread caller : callers) {
        caller.join();
      }
      Thread.sleep(LINGER_MS);
      TimeUnit.NANOSECONDS.sleep(timeoutAt - Clock.now());
      // This throws if the JVM is exiting already.
      Runtime.getRuntime().removeShutdownHook(Thread.currentThread());
    } catch (InterruptedException | IllegalStateException e) {
      return;
    }
    String message = "exiting after a signal, with threads still running: " + nameThreads();
    System.getLogger("baton.client").log(System.Logger.Level.WARNING, message);
    System.exit(status);
  }

  /** The threads that keep the JVM alive. DestroyJavaVM only waits for them. */
  private static String nameThreads() {
    List<String> names = Thread.getAllStackTraces().keySet().stream()
        .filter(thread -> !thread.isDaemon() && !thread.getName().equals("DestroyJavaVM"))
        .map(thread -> Checks.printable(thread.getName()))
        .sorted()
        .toList();
    String listed = String.join(", ", names.subList(0, Math.min(names.size(), NAMES_MAX)));
    return names.size() > NAMES_MAX ? listed + ", ... (" + names.size() + " threads)" : listed;
  }
}
