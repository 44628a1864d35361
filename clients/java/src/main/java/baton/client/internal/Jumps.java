package baton.client.internal;

import java.util.concurrent.atomic.AtomicReference;
import java.util.function.LongSupplier;

/** Sums the forward jumps of the wall clock relative to another clock. It takes no lock. */
final class Jumps {
  /** A larger change of the wall clock's lead is a jump. */
  private static final long JUMP_MIN = 50_000_000;
  /** A measurement of the lead that takes longer was interrupted. */
  private static final long MEASUREMENT_MAX = 10_000_000;

  /** {@code reference} is the wall clock's lead after the last jump in either direction. */
  private record State(long reference, long total) {}

  private final LongSupplier clock;
  private final LongSupplier wall;
  private final AtomicReference<State> state;

  /** Both clocks return nanoseconds. */
  Jumps(LongSupplier clock, LongSupplier wall) {
    this.clock = clock;
    this.wall = wall;
    state = new AtomicReference<>(new State(measureLead(), 0));
  }

  /** Includes every jump before this call, and never decreases. */
  long total() {
    while (true) {
      State known = state.get();
      // A pause between the two readings makes the lead larger, so it hides no forward jump.
      long now = clock.getAsLong();
      if (Math.abs(wall.getAsLong() - now - known.reference) <= JUMP_MIN) {
        return known.total;
      }
      long lead = measureLead();
      if (Math.abs(lead - known.reference) <= JUMP_MIN) {
        return known.total;
      }
      State updated = new State(lead, known.total + Math.max(lead - known.reference, 0));
      if (state.compareAndSet(known, updated)) {
        return updated.total;
      }
    }
  }

  /** Has the effect of a step of the wall clock. It is for tests. */
  void simulateStep(long step) {
    state.updateAndGet(known -> new State(known.reference - step, known.total));
  }

  private long measureLead() {
    while (true) {
      long before = clock.getAsLong();
      long time = wall.getAsLong();
      long after = clock.getAsLong();
      if (after - before <= MEASUREMENT_MAX) {
        return time - after;
      }
    }
  }
}
