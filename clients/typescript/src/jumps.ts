// Sums the forward jumps of the wall clock relative to another clock. Times are milliseconds.

/** A larger change of the wall clock's lead is a jump. */
const JUMP_MIN = 50;
/** A measurement of the lead that takes longer was interrupted. */
const MEASUREMENT_MAX = 10;
/**
 * The lead after the last jump is FORWARD - BACKWARD. Each jump adds to only one of them, so
 * threads need no lock: if two of them race, the next call corrects the lead.
 */
const [FORWARD, BACKWARD] = [0, 1];

export class Jumps {
  /** Another thread can set it to this one's, to share the sum. */
  memory: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(16));

  constructor(
    private readonly clock: () => number,
    private readonly wall: () => number,
  ) {
    this.memory[BACKWARD] = BigInt(-this.#measureLead());
  }

  /** Includes every jump before this call, and never decreases. `time` is the clock's reading. */
  total(time = this.clock()): number {
    for (; ; time = this.clock()) {
      const forward = Atomics.load(this.memory, FORWARD);
      const backward = Atomics.load(this.memory, BACKWARD);
      const reference = Number(forward - backward);
      // A pause between the two readings makes the lead larger, so it hides no forward jump.
      if (Math.abs(this.wall() - time - reference) <= JUMP_MIN) return Number(forward);
      const jump = this.#measureLead() - reference;
      if (Math.abs(jump) <= JUMP_MIN) return Number(forward);
      const [index, known] = jump > 0 ? [FORWARD, forward] : [BACKWARD, backward];
      Atomics.compareExchange(this.memory, index, known, known + BigInt(Math.abs(jump)));
    }
  }

  #measureLead(): number {
    for (;;) {
      const [before, wall, after] = [this.clock(), this.wall(), this.clock()];
      if (after - before <= MEASUREMENT_MAX) return Math.round(wall - after);
    }
  }
}
