import { inspect } from 'node:util';
import { Admission } from './admission.js';
import { leaseNow, STEP } from './clock.js';
import { hasMark, invalidSetting, Lost, mark, rejectedOffset } from './errors.js';

// Shared by the ESM and the CommonJS build.
const GUARD = Symbol.for('baton-client.Guard');
const GUARD_OF_SIGNAL = Symbol.for('baton-client.guardOfSignal');
/** `setTimeout` fires at once for a longer time. @internal */
export const TIMER_MAX = 2 ** 31 - 1;

/** An offset, and the metadata of the same commit. */
export interface CommittedOffset {
  offset: number;
  /** Empty if the commit had none. */
  metadata: string;
}

/** What a guard needs of its member. */
export interface Owner {
  readonly group: string;
  /** Until when the partition may be used. */
  endOf(guard: Guard): number;
  commit(guard: Guard, offset: number, metadata: string, timeout: number): Promise<void>;
  committed(guard: Guard, timeout: number): Promise<number | undefined>;
  committedWithMetadata?(guard: Guard, timeout: number): Promise<CommittedOffset | undefined>;
  addLoad?(guard: Guard, n: number): void;
  warn?(text: string): void;
  /** The guard has found that its time is over. @internal */
  noteExpiry?(guard: Guard): void;
}

/**
 * Permission to use one key or partition, under one grant.
 *
 * Call `check` before every side effect. The token grows with each grant, so a store that remembers
 * the highest one can refuse every former owner.
 */
export class Guard {
  readonly #owner: Owner;
  readonly #ending = new AbortController();
  /** When the work made progress last, as `performance.now`. @internal */
  progressed = performance.now();
  /** Final, even if a late renewal extends the lease: the handler may have quit. @internal */
  hasExpired = false;
  /** @internal */
  readonly admission = new Admission();

  constructor(
    owner: Owner,
    readonly topic: string,
    readonly partition: number,
    readonly token: number,
    /** The name of the key; undefined for a partition of a topic. */
    readonly key?: string,
    /** The key's value, if it has one. It is fixed for this grant: a change restarts the handler. */
    readonly value?: string,
  ) {
    this.#owner = owner;
    mark(this, GUARD);
    mark(this.#ending.signal, GUARD_OF_SIGNAL, this);
  }

  /** @internal */
  static [Symbol.hasInstance](value: unknown): boolean {
    if (this === Guard) return hasMark(value, GUARD);
    return Function.prototype[Symbol.hasInstance].call(this, value);
  }

  /**
   * The fencing token, if this process may use the partition now. Otherwise it throws `Lost`, and so
   * does every later call.
   */
  check(): number {
    if (!this.#isValid()) throw new Lost(`this process no longer owns ${this.toString()}`);
    return this.token;
  }

  /** False as soon as the handler must stop. */
  get active(): boolean {
    return !this.signal.aborted && this.#isValid();
  }

  /**
   * Lets `Member.serve` admit requests, and gives them `state`. Call it in the handler, once the
   * state is up to date. Another call replaces the state for later requests. The state stays
   * published until the handler fails or a release begins.
   */
  publish(state: unknown): void {
    this.admission.publish(state);
  }

  /**
   * Reports that the work continues. Without it, another process gets the partition after the
   * member's `progressTimeout`.
   */
  progress(): void {
    this.progressed = performance.now();
  }

  /**
   * Counts work on this partition for the assignor `load`: bytes, rows or requests. From the first
   * call on, the member reports these counts instead of CPU time. After the grant has ended, calls
   * are ignored.
   */
  addLoad(n = 1): void {
    if (!(Number.isFinite(n) && n >= 0)) {
      throw invalidSetting(`addLoad requires a finite, non-negative number, not ${inspect(n)}`);
    }
    this.#owner.addLoad?.(this, n);
  }

  /** Aborted when the handler must stop. Pass it to anything that can be cancelled. */
  get signal(): AbortSignal {
    return this.#ending.signal;
  }

  /** The name of the key or partition in a fence. Each group has its own fencing tokens. */
  get resource(): string {
    // No topic starts with `@`, and the last slash always ends the group's name.
    const name = this.key?.replaceAll('%', '%25').replaceAll('/', '%2F');
    return `${this.#owner.group}/${name === undefined ? this.toString() : `@${name}`}`;
  }

  /**
   * Stores the handler's position. Throws `Lost` if another process owns the partition.
   *
   * `metadata` is up to 4,096 bytes of text. A commit without it clears the stored text.
   */
  commit(offset: number, options: { metadata?: string; timeout?: number } = {}): Promise<void> {
    const metadata = options.metadata ?? '';
    // Commits share a request, which one malformed value would fail for all of them.
    const code = refusalOf(offset, metadata);
    if (code !== undefined) return Promise.reject(rejectedOffset(this, offset, code));
    return this.#owner.commit(this, offset, metadata, options.timeout ?? 5_000);
  }

  /** The last offset that any owner has committed, or undefined. */
  committed(options: { timeout?: number } = {}): Promise<number | undefined> {
    return this.#owner.committed(this, options.timeout ?? 5_000);
  }

  /** Like `committed`, with the metadata of the same commit. */
  async committedWithMetadata(
    options: { timeout?: number } = {},
  ): Promise<CommittedOffset | undefined> {
    if (this.#owner.committedWithMetadata) {
      return this.#owner.committedWithMetadata(this, options.timeout ?? 5_000);
    }
    const offset = await this.committed(options);
    return offset === undefined ? undefined : { offset, metadata: '' };
  }

  toString(): string {
    return this.key ?? `${this.topic}:${this.partition}`;
  }

  /** Asks the handler to return. */
  stop(reason: Error): void {
    this.admission.close();
    this.#ending.abort(reason);
  }

  /** Writes to the member's log. @internal */
  warn(text: string): void {
    this.#owner.warn?.(text);
  }

  #isValid(): boolean {
    if (!this.hasExpired && leaseNow() + STEP >= this.#owner.endOf(this)) {
      this.hasExpired = true;
      this.#owner.noteExpiry?.(this);
    }
    return !this.hasExpired;
  }
}

/**
 * Waits for any length of time, waking early if the signal aborts. With `guard.signal`, it resolves
 * to `guard.active`. With any other signal, it resolves to `!signal.aborted`.
 */
export function sleep(ms: number, signal: AbortSignal): Promise<boolean> {
  const guard = (signal as { [GUARD_OF_SIGNAL]?: Guard })[GUARD_OF_SIGNAL];
  return new Promise((resolve) => {
    let timer: NodeJS.Timeout | undefined;
    const end = (): void => {
      clearTimeout(timer);
      signal.removeEventListener('abort', end);
      resolve(guard ? guard.active : !signal.aborted);
    };
    const wait = (left: number): void => {
      timer =
        left > TIMER_MAX ? setTimeout(wait, TIMER_MAX, left - TIMER_MAX) : setTimeout(end, left);
    };
    if (signal.aborted) end();
    else {
      signal.addEventListener('abort', end);
      wait(ms);
    }
  });
}

const METADATA_BYTES = 4_096;

/** The code with which the server refuses such a commit from any member. */
function refusalOf(offset: number, metadata: unknown): string | undefined {
  if (!Number.isInteger(offset) || offset < 0 || offset >= 2 ** 63) return 'INVALID_OFFSET';
  if (typeof metadata !== 'string' || /\p{Cs}/u.test(metadata)) return 'INVALID_FIELD';
  return Buffer.byteLength(metadata) > METADATA_BYTES ? 'OFFSET_METADATA_TOO_LARGE' : undefined;
}
