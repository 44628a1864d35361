// For the unit tests of a function that works on a partition. No server is needed.
import { Lost } from './errors.js';
import { Guard, type CommittedOffset, type Owner } from './guard.js';
import { KEYS_TOPIC } from './shared.js';
import { Upcoming } from './upcoming.js';

/** A key or partition that this process owns until `takeAway`. */
export class TestGuard extends Guard {
  readonly #owner: TestOwner;

  constructor(
    options: {
      key?: string;
      value?: string;
      topic?: string;
      partition?: number;
      token?: number;
      group?: string;
    } = {},
  ) {
    const owner = new TestOwner(options.group ?? 'group');
    const topic = options.key === undefined ? (options.topic ?? 'topic') : KEYS_TOPIC;
    super(owner, topic, options.partition ?? 0, options.token ?? 1, options.key, options.value);
    this.#owner = owner;
  }

  /** The sum of what was passed to `addLoad`. */
  get load(): number {
    return this.#owner.load;
  }

  /** Asks the handler to stop: `signal` aborts, and `check` still succeeds. */
  askBack(): void {
    this.stop(new Error('the partition must be released'));
  }

  /** Simulates a lost partition: `check` throws `Lost`. */
  takeAway(): void {
    this.#owner.owns = false;
    this.stop(new Lost('the partition is lost'));
  }
}

/** A key or partition to pass to `prepare`. `end()` aborts its signal. */
export class TestUpcoming extends Upcoming {
  constructor(
    options: {
      key?: string;
      value?: string;
      topic?: string;
      partition?: number;
      group?: string;
      standby?: boolean;
      source?: string;
    } = {},
  ) {
    const { key, partition = 0, group = 'group', standby = false, source } = options;
    const topic = key === undefined ? (options.topic ?? 'topic') : KEYS_TOPIC;
    super(group, topic, partition, key, standby, source, options.value);
  }
}

class TestOwner implements Owner {
  owns = true;
  load = 0;
  #committed: CommittedOffset | undefined;
  constructor(readonly group: string) {}
  endOf(): number {
    return this.owns ? Infinity : -1;
  }
  addLoad(_guard: Guard, n: number): void {
    this.load += n;
  }
  commit(guard: Guard, offset: number, metadata: string): Promise<void> {
    guard.check();
    this.#committed = { offset, metadata };
    return Promise.resolve();
  }
  committed(): Promise<number | undefined> {
    return Promise.resolve(this.#committed?.offset);
  }
  committedWithMetadata(): Promise<CommittedOffset | undefined> {
    return Promise.resolve(this.#committed && { ...this.#committed });
  }
}
