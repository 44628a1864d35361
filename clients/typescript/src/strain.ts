// Tells an overloaded cluster from a failed node, so that retries do not add to an overload.

/** Heartbeats are hedged until they have failed for this long, which is longer than an election. */
const HEDGED_MAX = 1_000;
/** How often the timeouts and pauses of a member without a lease double. */
const DOUBLINGS_MAX = 2;
const PAUSE = 200;
const BACKOFF_MAX = 2_000;
/** The longest pause that a node can ask for. Unless it is overloaded, another node may do better. */
const UNAVAILABLE_PAUSE_MAX = 1_000;
const OVERLOAD_PAUSE_MAX = 5_000;

interface Refusal {
  limit?: unknown;
  retry_after_ms?: unknown;
}

/** Whether an overloaded node has refused the request. */
export function isOverload(problem: Refusal | undefined): boolean {
  return problem?.limit === 'load';
}

/** What the heartbeats since the last accepted one have shown. */
export class Strain {
  /** Joins in a row that have timed out, or that an overloaded node has refused. */
  joins = 0;
  /** The time spent on hedged heartbeats. */
  hedgedFor = 0;

  get mayHedge(): boolean {
    return this.hedgedFor < HEDGED_MAX;
  }

  /** The factor for timeouts and pauses. It is 1 while the member has a lease. */
  get factor(): number {
    return 2 ** Math.min(Math.max(this.joins - 1, 0), DOUBLINGS_MAX);
  }
}

/** Spaces the attempts of commits or reads. Pauses double while nodes are silent or overloaded. */
export class Backoff {
  #longest = 0;

  reset(): void {
    this.#longest = 0;
  }

  /** How long to wait after a refusal, or without one after silence. */
  pause(problem: Refusal | undefined): number {
    if (problem && !isOverload(problem)) this.reset();
    this.#longest = Math.min(Math.max(2 * this.#longest, PAUSE), BACKOFF_MAX);
    const askedMax = isOverload(problem) ? OVERLOAD_PAUSE_MAX : UNAVAILABLE_PAUSE_MAX;
    const asked = Math.min(Number(problem?.retry_after_ms) || 0, askedMax);
    return Math.max(this.#longest * (1 - Math.random() / 2), asked);
  }
}
