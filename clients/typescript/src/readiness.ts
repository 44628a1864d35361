// What the calls of `prepare` say about the process, for a readiness probe.

/**
 * A failure counts for this many milliseconds if no call follows. That outlasts the time for which
 * the coordinator avoids a failing member, so a broken process is retried before its failure
 * expires.
 */
export const FAILURE_RETENTION = 900_000;

export class Readiness {
  #running = 0;
  /** The prepared states that wait for their grant or are in use. */
  #states = 0;
  /** Describes the last call that was not cancelled. */
  #hasSucceeded = false;
  #failsUntil = -Infinity;

  beginCall(): void {
    this.#running += 1;
  }

  /** `signal` aborts when the call is cancelled, or when its state is no longer in use. */
  endCall(signal: AbortSignal, hasSucceeded: boolean, now: number): void {
    this.#running -= 1;
    if (signal.aborted) return;
    this.#hasSucceeded = hasSucceeded;
    if (hasSucceeded) {
      this.#states += 1;
      signal.addEventListener('abort', () => (this.#states -= 1), { once: true });
    } else {
      this.#failsUntil = now + FAILURE_RETENTION;
    }
  }

  /** Whether the process has yet to show that it can prepare a partition. */
  isInDoubt(now: number): boolean {
    if (this.#hasSucceeded || this.#states > 0) return false;
    return this.#running > 0 || now < this.#failsUntil;
  }
}
