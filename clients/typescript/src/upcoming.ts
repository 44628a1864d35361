import { hasMark, mark } from './errors.js';

// Shared by the ESM and the CommonJS build.
const UPCOMING = Symbol.for('baton-client.Upcoming');

/**
 * A key or partition that this process prepares while another process may still own it. It is not a
 * guard: it has no fencing token, and the loaded state is stale by the time the handler starts.
 */
export class Upcoming {
  readonly #ending = new AbortController();

  constructor(
    readonly group: string,
    readonly topic: string,
    readonly partition: number,
    /** The name of the key; undefined for a partition of a topic. */
    readonly key: string | undefined,
    /** True while no move is planned: this process gets it only if the owner disappears. */
    public standby: boolean,
    /** The `address` of the process that works on it, to copy state from. */
    public source: string | undefined,
    /** The key's value, if it has one. The state is discarded if the value changes. */
    readonly value?: string,
  ) {
    mark(this, UPCOMING);
  }

  /** @internal */
  static [Symbol.hasInstance](value: unknown): boolean {
    if (this === Upcoming) return hasMark(value, UPCOMING);
    return Function.prototype[Symbol.hasInstance].call(this, value);
  }

  /**
   * Aborted when `prepare` has failed, when the state is discarded, or when the handler that got the
   * state has returned. Tie background work on the state to it.
   */
  get signal(): AbortSignal {
    return this.#ending.signal;
  }

  toString(): string {
    return this.key ?? `${this.topic}:${this.partition}`;
  }

  /** Aborts `signal`. */
  end(): void {
    this.#ending.abort();
  }
}
