package baton.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import baton.client.internal.Clock;
import baton.client.internal.Machine;
import baton.client.internal.WallClock;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;

class GuardTest {
  private final FakeGuard fake = FakeGuard.ofKey("billing", "a/b%", 7);
  private final Guard guard = fake.guard();

  @Test
  void aRevocationInterruptsABlockedHandlerAndLeavesTheGuardValid() {
    assertThrows(InterruptedException.class, () -> fake.run(tenant -> {
      fake.revoke();
      new CountDownLatch(1).await();
    }));
    assertFalse(guard.isActive());
    guard.commit(guard.check());
    assertEquals(OptionalLong.of(7), guard.committed());
  }

  @Test
  void metadataBelongsToOneCommit() {
    assertEquals(Optional.empty(), guard.committedWithMetadata());
    guard.commit(1, "cursor");
    assertEquals(Optional.of(new CommittedOffset(1, "cursor")), guard.committedWithMetadata());
    guard.commit(2);
    assertEquals(Optional.of(new CommittedOffset(2, "")), guard.committedWithMetadata());
  }

  @Test
  void sleepTakesThePlaceOfTheInterruption() throws Exception {
    fake.run(tenant -> {
      assertTrue(tenant.sleep(Duration.ZERO));
      fake.revoke();
      while (!Thread.currentThread().isInterrupted()) {
        Thread.yield();
      }
      assertFalse(tenant.sleep(ChronoUnit.FOREVER.getDuration()));
      assertFalse(Thread.currentThread().isInterrupted());
    });
  }

  @Test
  void sleepPassesOnAnInterruptionOfTheProgram() {
    Thread.currentThread().interrupt();
    assertThrows(InterruptedException.class, () -> guard.sleep(Duration.ofDays(1)));
  }

  @Test
  void aLossIsFinalEvenIfTheLeaseIsRenewedLate() {
    fake.lose();
    assertThrows(LostException.class, guard::check);
    guard.end = Machine.NEVER;
    assertThrows(LostException.class, () -> guard.commit(1));
  }

  @Test
  void theFirstCheckAfterAJumpOfTheWallClockFails() {
    guard.end = Clock.leaseNow() + Duration.ofMinutes(60).toNanos();
    for (int minutes : new int[] {30, -120}) {
      WallClock.step(Duration.ofMinutes(minutes));
      assertEquals(30, guard.remaining().toSeconds() / 60.0, 1);
    }
    WallClock.step(Duration.ofMinutes(31));
    assertThrows(LostException.class, guard::check);
  }

  @Test
  void resourcesHaveTheNamesOfTheOtherLibraries() {
    assertEquals("billing/@a%2Fb%25", guard.resource());
    assertEquals("g/orders:3", FakeGuard.ofPartition("g", "orders", 3, 1).guard().resource());
  }
}
