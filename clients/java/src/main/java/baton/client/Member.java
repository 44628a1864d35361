package baton.client;

import baton.client.internal.Clock;
import baton.client.internal.Machine;
import baton.client.internal.Partition;
import baton.client.internal.Threads;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/**
 * This process in a group. It calls a handler for each key or partition that it owns. It retries
 * while Baton is unreachable or refuses it, and logs why. It is thread-safe.
 *
 * <p>{@link #run} is for a program that is only a worker, and {@link #start} for a part of a larger
 * one. Both throw a {@link BatonException} with the code INVALID_SETTING if an option is invalid.
 */
public final class Member implements AutoCloseable {
  final Supervisor supervisor;

  private Member(MemberOptions options, Program<?> program) {
    supervisor = new Supervisor(options, program);
  }

  /**
   * Works until SIGTERM, Ctrl-C or an interruption, leaves the group and returns. A second Ctrl-C
   * exits immediately. After a signal, the process exits even if other threads are running, once
   * the shutdown timeout has passed and 5 s have passed since the calling thread ended.
   *
   * @throws BatonException with SHUTDOWN_TIMEOUT if a handler has not returned in time
   */
  public static void run(MemberOptions options, Handler handler) {
    Runs.untilSignal(() -> start(options, handler));
  }

  /**
   * Like {@link #run(MemberOptions, Handler)}, with state that is loaded before a partition moves.
   */
  public static void run(MemberOptions options, WarmHandler<?> handler) {
    Runs.untilSignal(() -> start(options, handler));
  }

  /**
   * Like {@link #run(MemberOptions, Handler)}, but the handler runs in exactly one process of the
   * group. It needs no keys or topics, and fails with INVALID_FIELD in a group that has other keys.
   */
  public static void runSingleton(MemberOptions options, Handler handler) {
    Runs.untilSignal(() -> startSingleton(options, handler));
  }

  /** Joins in the background. The member keeps the JVM alive until it is closed. */
  public static Member start(MemberOptions options, Handler handler) {
    return new Member(options, Program.of(handler, false));
  }

  /**
   * Like {@link #start(MemberOptions, Handler)}, with state that is loaded before a partition
   * moves.
   */
  public static Member start(MemberOptions options, WarmHandler<?> handler) {
    return new Member(options, new Program<>(Objects.requireNonNull(handler), true, false));
  }

  /** Like {@link #runSingleton}, but joins in the background. */
  public static Member startSingleton(MemberOptions options, Handler handler) {
    return new Member(options, Program.of(handler, true));
  }

  /** Returns whether the member has a valid lease, with or without partitions. */
  public boolean isConnected() {
    return Clock.leaseNow() < supervisor.lease.deadline();
  }

  /**
   * Returns whether the member is connected and able to take partitions. Use it for a readiness
   * probe.
   *
   * <p>A member that has no working or prepared partition is not ready during its first calls of
   * {@link WarmHandler#prepare}, or after prepare has failed. It is ready again when a call
   * succeeds, or 15 minutes after the last failure if it has nothing left to prepare.
   */
  public boolean isReady() {
    boolean isInDoubt = supervisor.lease.readiness.isInDoubt(Clock.now());
    return isConnected() && (!isInDoubt || !guards().isEmpty());
  }

  /** Returns whether the member has left or failed. Use it for a liveness probe. */
  public boolean hasEnded() {
    return supervisor.done.getCount() == 0;
  }

  /**
   * Admits one request for a key, with the state that its handler has {@linkplain Guard#publish
   * published}. It never blocks. Requests run concurrently, so the state must be thread-safe.
   *
   * <pre>{@code
   * try (var request = member.serve(key, Counter.class)) {
   *   return request.state().increment(request.guard());
   * }
   * }</pre>
   *
   * <p>A release waits for running requests before it asks the handler to return, and a failed
   * handler's retry waits for them too. A loss does not wait, so call {@link Guard#check} or use a
   * fence for every side effect. An exception in a request does not fail the handler.
   *
   * @throws NotOwnerException if this process does not own the key, no state is published, or the
   *     key's release has begun. An HTTP service should then respond with 421
   * @throws BatonException with INVALID_SETTING if the state has a different type
   */
  public <S> AdmittedRequest<S> serve(String key, Class<S> type) {
    Objects.requireNonNull(type);
    return new AdmittedRequest<>(guardOf(key).orElseThrow(NotOwnerException::new), type);
  }

  /** Like {@link #serve(String, Class)}, for a partition of a topic. */
  public <S> AdmittedRequest<S> serve(String topic, int partition, Class<S> type) {
    Objects.requireNonNull(type);
    Optional<Guard> guard = guardOf(new Partition(topic, partition));
    return new AdmittedRequest<>(guard.orElseThrow(NotOwnerException::new), type);
  }

  /**
   * Returns whether this process owns the key and its release has not begun. A {@link WarmHandler}
   * must also have its state.
   *
   * <p>The answer can change at any time. Use {@link #serve(String, Class)} for requests.
   */
  public boolean owns(String key) {
    return guardOf(key).isPresent();
  }

  private Optional<Guard> guardOf(Object id) {
    return Optional.ofNullable(id)
        .map(supervisor.lease.handlers.all::get)
        .filter(Work::isReady)
        .map(w -> w.guard);
  }

  /**
   * Returns the keys and partitions that this process works on, in no particular order. A release
   * does not wait for callers of this method: use {@link #serve(String, Class)} for requests.
   */
  public List<Guard> guards() {
    var all = supervisor.lease.handlers.all.values();
    return all.stream().filter(Work::isReady).map(w -> w.guard).toList();
  }

  /**
   * Waits until the member has ended.
   *
   * @throws BatonException if the member has failed
   */
  public void awaitTermination() throws InterruptedException {
    supervisor.done.await();
    if (supervisor.error() != null) {
      throw supervisor.error();
    }
  }

  /**
   * Stops the handlers and leaves the group. It blocks for up to the shutdown timeout, even if the
   * thread is interrupted. Inside a handler it only starts the leave. Do not call it inside a
   * request, because it would wait for that request.
   *
   * <p>If no node accepts the leave, it logs a warning and returns normally. The partitions may
   * then stall until the session expires.
   */
  @Override
  public void close() {
    supervisor.requestStop();
    if (Lease.CALLER.get() != supervisor.lease) {
      Threads.await(supervisor.done, Machine.NEVER);
    }
  }
}
