// Calls `prepare` for upcoming partitions, a few at a time, and keeps each state until a handler gets
// it or it is discarded.
import { describe } from './errors.js';
import type { Guard } from './guard.js';
import { list, printable, type Log } from './log.js';
import { key as nameOf, REASON_CHARS } from './machine/partition.js';
import type { Preparation, PreparationId } from './machine/upcoming.js';
import { describePause, nextPause, reportDelay, withJitter } from './pauses.js';
import { Readiness } from './readiness.js';
import type { Grant, Prepared, ToThread } from './shared.js';
import { Upcoming } from './upcoming.js';

interface Context {
  group: string;
  prepare: (upcoming: Upcoming) => unknown;
  discard: ((state: unknown) => unknown) | undefined;
  concurrency: number;
  maxBackoff: number;
  log: Log;
  post: (message: ToThread) => void;
}

/** One call of `prepare`. Its result never rejects. */
export interface Load {
  upcoming: Upcoming;
  result: Promise<{ state: unknown } | { error: unknown }>;
}

interface Entry {
  preparation: Preparation;
  /** The call that runs or has succeeded. */
  load?: Load | undefined;
  /** The length of the last pause after a failure, and its timer. */
  pause: number;
  retry?: NodeJS.Timeout;
}

/** First in, first out, with removal from the middle, all in constant time. */
class Queue {
  readonly entries = new Set<Entry>();
  // A new iterator would have to skip the deleted entries each time.
  #next: Iterator<Entry, undefined> | undefined;

  shift(): Entry | undefined {
    const { value } = (this.#next ??= this.entries.values()).next();
    if (value) this.entries.delete(value);
    else this.#next = undefined;
    return value;
  }
}

export class Preparations {
  readonly readiness = new Readiness();
  readonly #entries = new Map<string, Entry>();
  readonly #moves = new Queue();
  readonly #standbys = new Queue();
  /** The calls that count towards the limit. A cancelled one counts until it returns. */
  readonly #running = new Set<Load>();
  /** The calls for the next grant. */
  readonly #used = new Map<string, Load>();
  readonly #discarding = new Set<Promise<void>>();
  /** What was prepared since the queues were last empty. */
  #prepared: Grant[] = [];
  #reports: Prepared[] = [];
  #timer: NodeJS.Timeout | undefined;

  constructor(private readonly context: Context) {}

  /** Queues preparations. One that is known already is a standby that a move now waits for. */
  add(all: Preparation[]): void {
    const added: Grant[] = [];
    for (const preparation of all) {
      const name = nameOf(preparation[0], preparation[1]);
      const known = this.#entries.get(name);
      const entry = known ?? { preparation, pause: 0 };
      entry.preparation = preparation;
      this.#entries.set(name, entry);
      if (!known) added.push(forLog(preparation));
      if (!known || this.#standbys.entries.delete(entry)) this.#enqueue(entry);
      if (!entry.load) continue;
      entry.load.upcoming.standby = preparation[4];
      entry.load.upcoming.source = preparation[5] ?? undefined;
    }
    if (added.length > 0) this.context.log.write('info', `${list(added)}: preparing`);
    this.#startNext();
  }

  /** Keeps the calls that run or have succeeded for `take`, outside the limit. */
  use(ids: PreparationId[]): void {
    for (const name of ids.map((id) => nameOf(id[0], id[1]))) {
      const load = this.#remove(name);
      if (!load) continue;
      this.#running.delete(load);
      this.#used.set(name, load);
    }
    this.#startNext();
  }

  discard(ids: PreparationId[]): void {
    for (const id of ids) this.cancel(this.#remove(nameOf(id[0], id[1])));
  }

  /** The call that was made for a partition before its grant. The caller owns it. */
  take({ topic, partition }: Guard): Load | undefined {
    const load = this.#used.get(nameOf(topic, partition));
    this.#used.delete(nameOf(topic, partition));
    return load;
  }

  /**
   * Calls `work` with the state of a granted partition: that of `early`, or else a new one. Rejects
   * if either fails. A revocation does not wait for `prepare`, which has no side effects.
   */
  async withState(
    guard: Guard,
    early: Load | undefined,
    work: (state: unknown) => unknown,
  ): Promise<unknown> {
    const { topic, partition, key, value } = guard;
    const load = early ?? this.#call([topic, partition, 0, key ?? null, false, null, value]);
    load.upcoming.standby = false;
    const result = await new Promise<Awaited<Load['result']> | undefined>((resolve) => {
      const stop = (): void => {
        resolve(undefined);
      };
      if (guard.signal.aborted) stop();
      guard.signal.addEventListener('abort', stop, { signal: load.upcoming.signal });
      void load.result.then(resolve);
    });
    if (!result || !guard.active) {
      this.cancel(load);
      return undefined;
    }
    try {
      if ('error' in result) throw result.error;
      return await work(result.state);
    } finally {
      load.upcoming.end();
    }
  }

  /** Cancels a call, and discards its state as soon as there is one. */
  cancel(load: Load | undefined): void {
    load?.upcoming.end();
    void load?.result.then(async (result) => {
      if ('error' in result) return;
      const done = this.#discardState(load.upcoming, result.state);
      this.#discarding.add(done);
      await done;
      this.#discarding.delete(done);
    });
  }

  /** Resolves when the calls of `discard` that run now have returned. */
  async discarded(): Promise<void> {
    await Promise.all(this.#discarding);
  }

  /** The member has ended. */
  abandon(): void {
    for (const name of this.#entries.keys()) this.cancel(this.#remove(name));
    for (const load of this.#used.values()) this.cancel(load);
    this.#used.clear();
    clearTimeout(this.#timer);
  }

  #enqueue(entry: Entry): void {
    (entry.preparation[4] ? this.#standbys : this.#moves).entries.add(entry);
  }

  #remove(name: string): Load | undefined {
    const entry = this.#entries.get(name);
    if (!entry) return undefined;
    this.#entries.delete(name);
    this.#moves.entries.delete(entry);
    this.#standbys.entries.delete(entry);
    clearTimeout(entry.retry);
    const { load } = entry;
    entry.load = undefined;
    return load;
  }

  #startNext(): void {
    while (this.#running.size < this.context.concurrency) {
      const entry = this.#moves.shift() ?? this.#standbys.shift();
      if (!entry) break;
      const load = (entry.load = this.#call(entry.preparation));
      this.#running.add(load);
      void load.result.then((result) => {
        this.#running.delete(load);
        if (entry.load === load) {
          if ('error' in result) this.#fail(entry, result.error);
          else this.#succeed(entry);
        }
        this.#startNext();
      });
    }
    if (this.#running.size > 0 || this.#prepared.length === 0) return;
    this.context.log.write('info', `${list(this.#prepared)}: prepared`);
    this.#prepared = [];
  }

  #call([topic, partition, , key, standby, from, value]: Preparation): Load {
    const { group, prepare } = this.context;
    const source = from ?? undefined;
    const upcoming = new Upcoming(
      group,
      topic,
      partition,
      key ?? undefined,
      standby,
      source,
      value,
    );
    const result = Promise.resolve(upcoming)
      .then(prepare)
      .then(
        (state) => ({ state }),
        (error: unknown) => ({ error }),
      );
    this.readiness.beginCall();
    void result.then((outcome) => {
      this.readiness.endCall(upcoming.signal, 'state' in outcome, performance.now());
    });
    return { upcoming, result };
  }

  #succeed({ preparation }: Entry): void {
    this.#prepared.push(forLog(preparation));
    this.#report(preparation, undefined);
  }

  #fail(entry: Entry, error: unknown): void {
    entry.load?.upcoming.end();
    entry.load = undefined;
    entry.pause = nextPause(entry.pause, this.context.maxBackoff);
    const delay = withJitter(entry.pause);
    entry.retry = setTimeout(() => {
      this.#enqueue(entry);
      this.#startNext();
    }, delay);
    const line = `prepare failed, retrying in ${describePause(delay)}: ${describe(error)}`;
    this.context.log.collect('error', forLog(entry.preparation), line, error);
    const text = error instanceof Error ? `${error.name}: ${describe(error)}` : describe(error);
    // The server refuses half of a surrogate pair, which the cut can leave.
    this.#report(entry.preparation, Buffer.from(printable(text.slice(0, REASON_CHARS))).toString());
  }

  #report([topic, partition, id]: Preparation, error: string | undefined): void {
    this.#reports.push({ id: [topic, partition, id], error });
    this.#timer ??= setTimeout(() => {
      this.#timer = undefined;
      this.context.log.flush();
      this.context.post({ kind: 'prepared', reports: this.#reports.splice(0) });
    }, reportDelay(this.#entries.size));
  }

  async #discardState(upcoming: Upcoming, state: unknown): Promise<void> {
    const { discard, log } = this.context;
    try {
      await discard?.(state);
    } catch (error) {
      log.write('error', `${upcoming.toString()}: discard failed: ${describe(error)}`, error);
    }
  }
}

function forLog([topic, partition, id, key]: Preparation): Grant {
  return [topic, partition, id, key ?? undefined];
}
