package baton.client;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Holds the state that a handler has published, and counts the requests that use it. It belongs to
 * one grant. It has no lock, because the loop must never wait for a starved virtual thread.
 */
final class Admission {
  private enum Mode {
    /** Before the handler's first call, and between a failed call and its retry. */
    PAUSED,
    /** The handler may publish. */
    OPEN,
    /** The release has begun. This is final. */
    CLOSED
  }

  /** The state is null while requests are refused. The last request completes {@code idle}. */
  private record Status(Mode mode, Object state, int running, CompletableFuture<Void> idle) {
    Status with(Mode newMode, Object newState) {
      return mode == Mode.CLOSED ? this : new Status(newMode, newState, running, idle);
    }

    Status entered() {
      return new Status(mode, state, running + 1, running == 0 ? new CompletableFuture<>() : idle);
    }

    Status left() {
      return new Status(mode, state, running - 1, idle);
    }
  }

  private final AtomicReference<Status> status = new AtomicReference<>(
      new Status(Mode.PAUSED, null, 0, CompletableFuture.completedFuture(null)));

  /** Lets the next call of the handler publish. */
  void expectState() {
    status.updateAndGet(s -> s.with(Mode.OPEN, null));
  }

  void publish(Object state) {
    status.updateAndGet(s -> s.mode == Mode.OPEN ? s.with(Mode.OPEN, state) : s);
  }

  /** Refuses requests until the handler's retry publishes. */
  void withdrawState() {
    status.updateAndGet(s -> s.with(Mode.PAUSED, null));
  }

  /** Refuses requests permanently. */
  void close() {
    status.updateAndGet(s -> s.with(Mode.CLOSED, null));
  }

  boolean isClosed() {
    return status.get().mode == Mode.CLOSED;
  }

  /** Returns the state for a request, which must then call {@link #leave}, or null to refuse it. */
  Object enter() {
    return status.updateAndGet(s -> s.state == null ? s : s.entered()).state;
  }

  void leave() {
    Status after = status.updateAndGet(Status::left);
    if (after.running == 0) {
      after.idle.complete(null);
    }
  }

  boolean hasRequests() {
    return status.get().running > 0;
  }

  /** Completes when no request is running. */
  CompletableFuture<Void> whenIdle() {
    return status.get().idle;
  }
}
