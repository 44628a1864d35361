package baton.client;

import baton.client.internal.Clock;
import java.lang.System.Logger.Level;
import java.util.concurrent.CountDownLatch;

/** One call of prepare. It has a state or an error when it is done. */
final class Loading {
  final Upcoming upcoming;
  final CountDownLatch done = new CountDownLatch(1);
  volatile Program.State<?> state;
  volatile Throwable error;
  /** The error as text. Its methods are code of the user, which the loop must not call. */
  volatile String reason;

  private final Lease lease;
  private final Interruption interruption = new Interruption();
  private volatile boolean isCancelled;

  Loading(Lease lease, Upcoming upcoming) {
    this.lease = lease;
    this.upcoming = upcoming;
  }

  /** The loop runs {@code finished} when the call has returned. */
  void start(Runnable finished) {
    lease.readiness.beginCall();
    lease.spawnPreemptible(
        "baton-prepare " + upcoming, () -> run(finished), e -> finish(null, e, finished));
  }

  /** Ends the call, and discards its state as soon as there is one. */
  synchronized void cancel() {
    interruption.request(() -> isCancelled = true);
    lease.readiness.dropState(this);
    discard();
  }

  private void run(Runnable finished) {
    Program.State<?> result = null;
    Throwable failure = null;
    interruption.enter();
    try {
      result = isCancelled ? null : lease.program.prepare(upcoming);
    } catch (Throwable e) {
      failure = e;
    }
    interruption.exit();
    finish(result, failure, finished);
  }

  private void finish(Program.State<?> result, Throwable failure, Runnable finished) {
    error = failure;
    reason = failure == null ? null : Checks.printable(failure.toString());
    synchronized (this) {
      state = result;
      if (isCancelled) {
        discard();
      } else if (failure == null) {
        lease.readiness.noteSuccess(this);
      } else {
        lease.readiness.noteFailure(Clock.now());
      }
    }
    lease.readiness.endCall();
    done.countDown();
    lease.post(finished);
  }

  private void discard() {
    Program.State<?> unused = state;
    if (unused == null) {
      return;
    }
    state = null;
    CountDownLatch discarded = new CountDownLatch(1);
    lease.preparations.discarding.add(discarded);
    Runnable call = () -> {
      try {
        unused.discard();
      } catch (Throwable e) {
        lease.log.failure(upcoming.place, Level.ERROR, "discard failed: " + e, e);
      }
      lease.preparations.discarding.remove(discarded);
      discarded.countDown();
    };
    lease.spawn("baton-discard " + upcoming, call, noThread -> call.run());
  }
}
