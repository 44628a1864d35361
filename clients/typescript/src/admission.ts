// Admits requests to the state that a handler has published, and tracks the running ones.
import { NotOwner } from './errors.js';

/** The requests of one grant. */
export class Admission {
  /** `open` from a call of the handler until it fails. `closed` is final. */
  #phase: 'waiting' | 'open' | 'closed' = 'waiting';
  #published: { state: unknown } | undefined;
  #running = 0;
  readonly #waiters: (() => void)[] = [];

  /** Whether the release has begun. */
  get isClosed(): boolean {
    return this.#phase === 'closed';
  }

  get hasRequests(): boolean {
    return this.#running > 0;
  }

  /** Lets the next call of the handler publish. */
  expectState(): void {
    if (!this.isClosed) this.#phase = 'open';
  }

  publish(state: unknown): void {
    if (this.#phase === 'open') this.#published = { state };
  }

  withdrawState(): void {
    this.#published = undefined;
    if (!this.isClosed) this.#phase = 'waiting';
  }

  close(): void {
    this.#published = undefined;
    this.#phase = 'closed';
  }

  async admit<T>(name: string, request: (state: unknown) => T | PromiseLike<T>): Promise<T> {
    if (!this.#published) throw notServing(name);
    this.#running += 1;
    try {
      return await request(this.#published.state);
    } finally {
      this.#running -= 1;
      if (!this.hasRequests) for (const wake of this.#waiters.splice(0)) wake();
    }
  }

  /** Calls `then` when no request is running, which may be at once. */
  afterRequests(then: () => void): void {
    if (this.hasRequests) this.#waiters.push(then);
    else then();
  }

  drained(): Promise<void> {
    return new Promise((resolve) => {
      this.afterRequests(resolve);
    });
  }
}

export function notServing(name: string): NotOwner {
  return new NotOwner(`this process is not serving ${name}`);
}
