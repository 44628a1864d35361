package baton.client;

import java.lang.System.Logger.Level;
import java.util.concurrent.CountDownLatch;

/**
 * Runs a member's lease, and replaces it after an OutOfMemoryError. That error can strike halfway
 * through any change, so nothing of the old lease can be trusted.
 */
final class Supervisor {
  private static final long RETRY_MS = 500;

  final CountDownLatch done = new CountDownLatch(1);
  volatile Lease lease;

  private volatile boolean isStopping;
  /** What has ended the lease, until it is replaced. */
  private volatile Throwable failure;

  Supervisor(MemberOptions options, Program<?> program) {
    lease = new Lease(options, program);
    Thread loop = new Thread(this::run, "baton-lease " + options.group);
    loop.setDaemon(false);
    loop.start();
  }

  void requestStop() {
    isStopping = true;
    lease.requestStop();
  }

  /** Returns why the member has ended by itself, or null. */
  BatonException error() {
    return failure == null
        ? lease.error
        : new BatonException("MEMBER_ENDED", "the lease thread failed: " + failure, failure);
  }

  private void run() {
    try {
      do {
        try {
          if (isStopping) {
            lease.requestStop();
          }
          lease.run();
        } catch (InterruptedException | RuntimeException | Error e) {
          failure = e;
        }
      } while (failure != null && recover());
    } finally {
      done.countDown();
    }
  }

  /** Waits until there is memory again. Everything that could allocate is inside the try block. */
  private boolean recover() {
    for (long pause = 0; pause == 0 || !isStopping; pause = RETRY_MS) {
      try {
        Thread.sleep(pause);
        return replaceLease();
      } catch (OutOfMemoryError e) {
        continue;
      } catch (InterruptedException e) {
        break;
      }
    }
    return false;
  }

  private boolean replaceLease() throws InterruptedException {
    if (!lease.abort() || !(failure instanceof OutOfMemoryError) || isStopping) {
      lease.log.write(Level.ERROR, "the member has ended: " + error().getMessage());
      lease.log.flush();
      return false;
    }
    Lease next = new Lease(lease.options, lease.program);
    next.log.write(Level.ERROR, "lost all partitions after an OutOfMemoryError, joining again");
    lease = next;
    failure = null;
    return true;
  }
}
