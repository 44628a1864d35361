package baton.client;

import baton.client.internal.Clock;
import baton.client.internal.Effect.Grant;
import java.io.InterruptedIOException;
import java.lang.System.Logger.Level;
import java.nio.channels.ClosedByInterruptException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Predicate;

/** Calls the handler for one grant, in a thread of its own. */
final class Work {
  /** A failure after this much work counts as the first one. */
  private static final long WORKED_MIN = 60_000_000_000L;
  private static final long RETRY_MIN = 1_000_000_000;
  /** A retry that waits longer for running requests counts as a failure. */
  private static final long REQUESTS_TIMEOUT = 10_000_000_000L;

  enum Phase { WAITING, RUNNING, OVER }

  /** The length of the last pause after a failure, without jitter, and its end. */
  record Backoff(long pause, long until) {}

  final Grant grant;
  final Guard guard;
  final long grantedAt = Clock.now();
  final AtomicReference<Phase> phase = new AtomicReference<>(Phase.WAITING);
  volatile boolean hasState;
  volatile Backoff backoff;
  /** Whether it has been loading or failing. Only then does the loop follow its calls. */
  volatile boolean hasStalled;

  // These belong to the loop.
  boolean isStopped, isLost, isGivingUp, hasWarned, hasEnded, isConfirmed, isReported;
  /** Whether the grant has ended and its last request has finished. */
  boolean isDrained;
  boolean isAskedToReturn;
  /** Why another member should get the partition. */
  String reason;
  /** The CPU time of the thread at the last load report. */
  long cpu;
  /** For how many checks in a row the end of the handler's sleep has been long past. */
  int oversleptChecks;

  private final Lease lease;
  /** Completes when neither this handler nor that of an earlier grant runs. */
  private final CompletableFuture<Void> done = new CompletableFuture<>();
  private CompletableFuture<Void> previous;
  /** The call of prepare whose state the handler has not received. */
  private Loading loading;
  /** When the running handler was called, or 0. */
  private volatile long calledAt;

  Work(Lease lease, Grant grant, Guard guard, Backoff backoff, Loading early) {
    this.lease = lease;
    this.grant = grant;
    this.guard = guard;
    this.backoff = backoff != null ? backoff : new Backoff(0, 0);
    loading = early;
    hasState = !lease.program.prepares();
  }

  static long nextPause(long last, Duration limit) {
    return Math.min(Math.max(2 * last, RETRY_MIN), limit.toNanos());
  }

  /** Up to a fifth shorter, so that partitions that failed together do not retry together. */
  static long withJitter(long pause) {
    return pause - ThreadLocalRandom.current().nextLong(pause / 5);
  }

  /** Whether requests may reach the partition. */
  boolean isReady() {
    return hasState && isKept();
  }

  /** Whether the grant is valid and its release has not begun. */
  private boolean isKept() {
    return !guard.admission.isClosed() && guard.mayContinue();
  }

  /** Whether the handler has a processor or waits for one. */
  boolean isRunnable() {
    Thread thread = guard.interruption.thread();
    return thread != null
        ? thread.getState() == Thread.State.RUNNABLE
        : phase.get() == Phase.WAITING && !isBlocked();
  }

  /** How long the handler has run in its current call. */
  long runningTime() {
    long at = calledAt;
    return at == 0 ? 0 : Clock.now() - at;
  }

  boolean isBlocked() {
    return !previous.isDone();
  }

  /** A handler must not run beside an earlier grant's handler or requests. */
  void startAfter(Work earlier) {
    previous = earlier == null
        ? CompletableFuture.completedFuture(null)
        : earlier.done.thenCompose(unused -> earlier.guard.admission.whenIdle());
    previous.thenRun(lease.watched(this::start));
  }

  private void start() {
    lease.spawn("baton " + guard, this::run, error -> {
      phase.set(Phase.OVER);
      lease.post(() -> lease.handlers.giveUpIdle(this, "cannot start a thread: " + error));
      finish();
    });
  }

  private void run() {
    lease.runningHandlers.incrementAndGet();
    try {
      if (phase.compareAndSet(Phase.WAITING, Phase.RUNNING)) {
        guard.interruption.enter();
        retry();
      }
    } finally {
      lease.runningHandlers.decrementAndGet();
      guard.interruption.exit();
      phase.set(Phase.OVER);
      finish();
    }
  }

  private void finish() {
    if (loading != null) {
      loading.cancel();
    }
    done.complete(null);
    lease.post(() -> lease.handlers.ended(this));
  }

  private void retry() {
    for (int failures = 1; ; failures++) {
      long began = Math.max(Clock.now(), backoff.until);
      try {
        // A pause is no lack of progress.
        guard.progressed = began;
        // The failed call may have left its thread interrupted.
        Thread.interrupted();
        guard.isConsulted = false;
        if (guard.pause(Duration.ofNanos(began - Clock.now())) && awaitRequests()) {
          call();
        }
        if (hasStalled && isKept()) {
          lease.post(() -> lease.stalls.noteSuccess(grant));
        }
        return;
      } catch (Throwable error) {
        guard.admission.withdrawState();
        hasState = !lease.program.prepares();
        if (!isKept()) {
          if (!isCancellation(error)) {
            String message = "the handler failed while stopping: " + error;
            lease.log.failure(guard.place, Level.WARNING, message, error);
          }
          return;
        }
        noteFailure(error);
        boolean hasWorked = Clock.now() - began > WORKED_MIN;
        failures = hasWorked ? 1 : failures;
        long pause = nextPause(hasWorked ? 0 : backoff.pause, lease.options.maxBackoff);
        long delay = withJitter(pause);
        backoff = new Backoff(pause, Clock.now() + delay);
        double seconds = Math.round(delay / 1e8) / 10.0;
        String message = "the handler failed, retrying in " + seconds + " s: " + error;
        lease.log.failure(guard.place, Level.ERROR, message, error);
        if (failures >= lease.options.maxFailures) {
          String why = "failed " + failures + " times: " + error;
          boolean isFenced = hasCause(error, LostException.class::isInstance);
          lease.post(() -> {
            // While heartbeats fail, no other member could get the partition.
            if (isFenced || !lease.machine.isCutOff()) {
              lease.handlers.giveUp(this, why);
            }
          });
        }
      }
    }
  }

  /** Waits for the requests that use a failed call's state. Returns whether a call may start. */
  private boolean awaitRequests()
      throws InterruptedException, ExecutionException, TimeoutException {
    // The wait does not count towards the progress timeout.
    guard.progressed = Clock.now() + REQUESTS_TIMEOUT;
    try {
      guard.admission.whenIdle().get(REQUESTS_TIMEOUT, TimeUnit.NANOSECONDS);
    } catch (TimeoutException e) {
      throw new TimeoutException("requests are still running after the handler failed");
    }
    guard.progress();
    return isKept();
  }

  /** Calls the handler once. A state is used once, so each further call has a new one. */
  private void call() throws Throwable {
    if (!lease.program.prepares()) {
      noteStart();
      lease.program.handler().handle(guard, null);
      return;
    }
    if (loading == null) {
      loading = new Loading(lease, new Upcoming(guard.place, false, null));
      loading.start(() -> {});
    }
    loading.upcoming.isStandby = false;
    // A revocation interrupts this: it does not wait for prepare, which has no side effects.
    loading.done.await();
    if (guard.mayContinue()) {
      Loading loaded = loading;
      loading = null;
      if (loaded.error != null) {
        throw loaded.error;
      }
      guard.progress();
      hasState = true;
      noteStart();
      try {
        loaded.state.handle(guard);
      } finally {
        lease.readiness.dropState(loaded);
      }
    }
  }

  private void noteStart() {
    guard.admission.expectState();
    calledAt = Clock.now();
    if (hasStalled) {
      lease.post(() -> lease.stalls.noteStart(grant, Clock.now()));
    }
  }

  private void noteFailure(Throwable error) {
    String text = String.valueOf(error.toString());
    long ran = runningTime();
    calledAt = 0;
    hasStalled = true;
    lease.post(() -> {
      lease.stalls.noteFailure(grant, text, ran);
      lease.handlers.watched.add(this);
    });
  }

  /** Whether an error only says that the partition is no longer to be used. */
  private static boolean isCancellation(Throwable error) {
    return hasCause(error, cause -> cause instanceof InterruptedException
        || cause instanceof LostException
        || cause instanceof InterruptedIOException
        || cause instanceof ClosedByInterruptException);
  }

  private static boolean hasCause(Throwable error, Predicate<Throwable> matches) {
    Throwable cause = error;
    for (int depth = 0; cause != null && depth < 10; depth++, cause = cause.getCause()) {
      if (matches.test(cause)) {
        return true;
      }
    }
    return false;
  }
}
