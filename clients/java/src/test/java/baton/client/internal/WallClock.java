package baton.client.internal;

import java.time.Duration;

/** Lets the tests of other packages step the wall clock, as the library sees it. */
public final class WallClock {
  private WallClock() {}

  public static void step(Duration step) {
    Clock.JUMPS.simulateStep(step.toNanos());
  }
}
