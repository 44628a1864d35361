package baton.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;

class FailuresTest {
  @Test
  void pausesDoubleUpToTenSecondsAndJitterOnlyShortensThem() {
    Duration limit = MemberOptions.newBuilder().setGroup("g").build().maxBackoff;
    long last = 0;
    for (int seconds : new int[] {1, 2, 4, 8, 10, 10}) {
      long pause = Work.nextPause(last, limit);
      assertEquals(Duration.ofSeconds(seconds).toNanos(), pause);
      var delays = LongStream.generate(() -> Work.withJitter(pause)).limit(100).summaryStatistics();
      assertTrue(delays.getMin() >= pause / 5 * 4 && delays.getMax() <= pause);
      assertTrue(delays.getMin() < delays.getMax());
      last = pause;
    }
  }

  @Test
  void aFailureOfPrepareCountsOnlyWithoutAStateAndExpires() {
    Readiness readiness = new Readiness();
    readiness.noteSuccess("acme");
    readiness.noteFailure(0);
    assertFalse(readiness.isInDoubt(0));
    readiness.dropState("acme");
    assertTrue(readiness.isInDoubt(Readiness.FAILURE_RETENTION - 1));
    assertFalse(readiness.isInDoubt(Readiness.FAILURE_RETENTION));
    readiness.beginCall();
    assertTrue(readiness.isInDoubt(Readiness.FAILURE_RETENTION));
  }
}
