package baton.client;

import baton.client.internal.Clock;
import baton.client.internal.Machine;
import baton.client.internal.Signals;
import baton.client.internal.Threads;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;

/**
 * This process in a group. It calls a handler for each key or partition that it owns. It retries
 * while Baton is unreachable or refuses it, and logs why. It is thread-safe.
 *
 * <p>{@link #run} is for a program that is only a worker, and {@link #start} for a part of a larger
 * one. Both throw a {@link BatonException} with the code INVALID_SETTING if an option cannot work.
 */
public final class Member implements AutoCloseable {
  /** A terminal and a wrapper such as Maven may both pass on one Ctrl-C. */
  private static final long DUPLICATE_SIGNAL = 500_000_000;

  private final Lease lease;

  private Member(MemberOptions options, Program<?> program) {
    lease = new Lease(options, program);
    lease.start();
  }

  /**
   * Works until SIGTERM, Ctrl-C or an interruption, leaves the group and returns. A second Ctrl-C
   * ends the process at once.
   */
  public static void run(MemberOptions options, Handler handler) {
    untilSignal(() -> start(options, handler));
  }

  /** Is like {@link #run(MemberOptions, Handler)}, with state that is loaded ahead. */
  public static void run(MemberOptions options, WarmHandler<?> handler) {
    untilSignal(() -> start(options, handler));
  }

  /**
   * Is like {@link #run(MemberOptions, Handler)}, but the handler runs in exactly one process of
   * the group. It needs no keys or topics, and fails with INVALID_FIELD in a group that has
   * other keys.
   */
  public static void runSingleton(MemberOptions options, Handler handler) {
    untilSignal(() -> startSingleton(options, handler));
  }

  /** Joins in the background. The member keeps the JVM alive until it is closed. */
  public static Member start(MemberOptions options, Handler handler) {
    return new Member(options, Program.of(handler, false));
  }

  /** Is like {@link #start(MemberOptions, Handler)}, with state that is loaded ahead. */
  public static Member start(MemberOptions options, WarmHandler<?> handler) {
    return new Member(options, new Program<>(Objects.requireNonNull(handler), true, false));
  }

  /** Is like {@link #runSingleton}, but joins in the background. */
  public static Member startSingleton(MemberOptions options, Handler handler) {
    return new Member(options, Program.of(handler, true));
  }

  /** Returns whether the member has a valid lease, with or without partitions: for readiness. */
  public boolean isConnected() {
    return Clock.now() < lease.deadline();
  }

  /**
   * Returns the guard of a key, if this process owns it and has not been asked to give it back. A
   * {@link WarmHandler} must also have its state. The member does not wait for work outside
   * handlers when it gives a key back.
   */
  public Optional<Guard> guard(String key) {
    return Optional.ofNullable(key)
        .map(lease.handlers.all::get)
        .filter(Work::isReady)
        .map(w -> w.guard);
  }

  /** Returns the keys and partitions that this process works on, in no particular order. */
  public List<Guard> guards() {
    return lease.handlers.all.values().stream().filter(Work::isReady).map(w -> w.guard).toList();
  }

  /**
   * Waits until the member has ended.
   *
   * @throws BatonException if it has ended by itself
   */
  public void awaitTermination() throws InterruptedException {
    lease.done.await();
    if (lease.error != null) {
      throw lease.error;
    }
  }

  /**
   * Stops the handlers and leaves the group. It waits for that, at most for the shutdown timeout
   * and despite interruptions. Inside a handler it only starts the leave.
   */
  @Override
  public void close() {
    lease.requestStop();
    if (Lease.CALLER.get() != lease) {
      Threads.await(lease.done, Machine.NEVER);
    }
  }

  private static void untilSignal(Supplier<Member> starter) {
    CompletableFuture<Member> started = new CompletableFuture<>();
    AtomicLong firstAt = new AtomicLong();
    Signals signals = new Signals();
    boolean isInstalled = signals.install(List.of("TERM", "INT"), name -> {
      if (firstAt.compareAndSet(0, Clock.now())) {
        started.thenAccept(member -> member.lease.requestStop());
      } else if (name.equals("INT") && Clock.now() - firstAt.get() > DUPLICATE_SIGNAL) {
        Runtime.getRuntime().halt(130);
      }
    });
    try (Member member = starter.get()) {
      started.complete(member);
      if (!isInstalled) {
        Runtime.getRuntime().addShutdownHook(new Thread(member::close, "baton-shutdown"));
      }
      member.awaitTermination();
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
    } finally {
      signals.restore();
    }
  }
}
