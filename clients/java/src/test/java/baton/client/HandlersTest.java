package baton.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import baton.client.internal.Clock;
import baton.client.internal.Json;
import baton.client.internal.Partition;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/** Which handlers the loop looks at. The test takes the place of the loop, and sends nothing. */
class HandlersTest {
  private static final long HOUR = Duration.ofHours(1).toNanos();

  private Lease lease;

  @AfterEach
  void stopHandlers() {
    lease.handlers.abandon();
  }

  @Test
  void aHandlerIsWatchedOnlyAfterItsGuardHasExpired() throws InterruptedException {
    start(100, MemberOptions.newBuilder());
    lease.handlers.watch(Clock.now());
    assertEquals(0, lease.handlers.watched.size());

    // The handler checks its guard just before a late renewal.
    Work work = lease.handlers.all.get(new Partition("t", 7));
    work.guard.end = 0;
    assertFalse(work.guard.isActive());
    work.guard.end = Long.MAX_VALUE;
    lease.runPosted();
    lease.handlers.watch(Clock.now());
    assertEquals(1, lease.handlers.watched.size());
    assertTrue(work.isGivingUp);
  }

  @Test
  void aProgressTimeoutKeepsHandlersWatched() throws InterruptedException {
    start(3, MemberOptions.newBuilder().setProgressTimeout(Duration.ofHours(1)));
    lease.handlers.watch(Clock.now());
    lease.handlers.watch(Clock.now() + 2 * HOUR);
    assertTrue(lease.handlers.all.values().stream().allMatch(w -> w.isGivingUp));
  }

  @Test
  void handlersAreCheckedForOversleepingInTurns() throws InterruptedException {
    start(2 * Starvation.HANDLERS_PER_CALL, MemberOptions.newBuilder());
    lease.handlers.all.values().forEach(w -> w.guard.wakesAt = 0);
    Starvation starvation = new Starvation();
    starvation.watch(lease.handlers, lease.log, HOUR);
    assertEquals(Starvation.HANDLERS_PER_CALL, starvation.overslept.size());
    for (int call = 0; call < 10; call++) {
      starvation.watch(lease.handlers, lease.log, HOUR);
    }
    assertTrue(lease.handlers.all.values().stream().allMatch(w -> w.isGivingUp));
  }

  /** Grants some partitions under a long lease, and waits until their handlers run. */
  private void start(int count, MemberOptions.Builder options) throws InterruptedException {
    CountDownLatch running = new CountDownLatch(count);
    Handler handler = guard -> {
      running.countDown();
      new CountDownLatch(1).await();
    };
    lease = new Lease(options.setGroup("g").setTopics("t").build(), Program.of(handler, false));
    var grants = IntStream.range(0, count).mapToObj(n -> Json.object("partition", n, "token", 1));
    Json response = Json.parse("""
        {"member_epoch": 1, "lease_ms": 3600000, "assignment_revision": 1,
         "assignment": [{"topic": "t", "partitions": %s}]}
        """.formatted(new Json(grants.toList())));
    lease.noteJumps();
    long now = Clock.now();
    lease.machine.handleOutcome(lease.machine.nextHeartbeat(now).ticket(), response, null, now);
    lease.applyEffects();
    running.await();
  }
}
