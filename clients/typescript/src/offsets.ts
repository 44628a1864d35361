// Commits and reads of offsets, on the lease thread. Commits share requests, and reads run a few at
// a time, so that thousands of partitions do not take the heartbeats' sockets.
import { setTimeout as delay } from 'node:timers/promises';
import { limitAfterFailure } from './attempts.js';
import { ATTEMPT_MS, noAnswer, type Answer, type Client, type Failure } from './http.js';
import { hex128, type Machine } from './machine.js';
import { key } from './machine/partition.js';
import { idOf, type Commit, type Place } from './shared.js';
import { Backoff } from './strain.js';

/** Half of the server's limit for a body. */
const BATCH_BYTES = 512 << 10;
/** So many commits take the server only a fraction of an attempt's time. */
const BATCH_COMMITS = 500;
/** A read gets more time: the response can have all partitions of a topic. */
const TOPIC_READ_MS = 4_000;
const READERS_MAX = 4;
/** A topic has a backlog if more than this many reads are still waiting after this time. */
const BACKLOG_MAX = 32;
const BACKLOG_MS = 1_000;
/** Above this many reads, skip the wait of BACKLOG_MS. */
const LARGE_BACKLOG = 1_000;
const BACKLOG_POLL_MS = 200;

interface Call {
  finish: (answer: Answer) => void;
  /** The limit of its next attempt. */
  limit: number;
  /** When its caller stops waiting, as `performance.now`. */
  end: number;
}

/** Serves items in order and in batches, and retries each until its time is over. */
class Queue<T extends Place> {
  readonly #waiting = new Map<T, Call>();
  #failure: Failure | undefined;
  readonly #sending = new Set<T>();
  #runners = 0;
  readonly #backoff = new Backoff();

  constructor(
    /** Chooses the next batch from the waiting items. */
    private readonly choose: (unsent: Iterable<T>) => T[],
    /** Resolves to an object with one entry for each partition in `field`. */
    private readonly send: (batch: T[], limit: number) => Promise<Answer>,
    private readonly field: string,
    /** Equal for an item and its entry. */
    private readonly id: (place: Place) => string,
    /** How many requests run at a time. */
    private readonly runnersMax = 1,
  ) {}

  get size(): number {
    return this.#waiting.size;
  }

  *unsent(): Iterable<T> {
    for (const item of this.#waiting.keys()) if (!this.#sending.has(item)) yield item;
  }

  /** The answer's body is the partition's entry, or empty. */
  add(item: T, timeout: number): Promise<Answer> {
    return new Promise((resolve) => {
      const finish = (answer: Answer): void => {
        clearTimeout(timer);
        this.#waiting.delete(item);
        resolve(answer);
      };
      const timer = setTimeout(() => {
        const late = `no node responded within ${timeout} ms`;
        const last = this.#failure;
        finish(
          last ? { failure: { ...last, message: `${late}: ${last.message}` } } : noAnswer(late),
        );
      }, timeout);
      this.#waiting.set(item, { finish, limit: ATTEMPT_MS, end: performance.now() + timeout });
      if (this.#runners < this.runnersMax) void this.#run();
    });
  }

  /** Gives the items their entries. False if the answer has none. */
  resolve(batch: T[], answer: Answer): boolean {
    const entries = answer.body?.[this.field];
    if (!Array.isArray(entries)) return false;
    this.#failure = undefined;
    this.#backoff.reset();
    const found = new Map((entries as Place[]).map((e) => [this.id(e), e]));
    for (const item of batch) {
      this.#waiting.get(item)?.finish({ body: { ...found.get(this.id(item)) } });
    }
    return true;
  }

  async #run(): Promise<void> {
    this.#runners += 1;
    for (;;) {
      const batch = this.choose(this.unsent());
      if (batch.length === 0) break;
      for (const item of batch) this.#sending.add(item);
      const began = performance.now();
      const calls = batch.flatMap((item) => this.#waiting.get(item) ?? []);
      // The attempt gets the longest time that one of its callers can use.
      const usable = calls.map(({ limit, end }) => Math.floor(Math.min(limit, end - began)));
      const answer = await this.send(batch, Math.max(ATTEMPT_MS, ...usable));
      for (const call of calls) call.limit = limitAfterFailure(call.limit, began);
      for (const item of batch) this.#sending.delete(item);
      if (this.resolve(batch, answer)) continue;
      const failure = answer.failure ?? noAnswer('the response did not come from Baton').failure;
      this.#failure = failure.retriable ? failure : undefined;
      if (failure.retriable) await delay(this.#backoff.pause(failure.problem));
      else for (const item of batch) this.#waiting.get(item)?.finish({ failure });
    }
    this.#runners -= 1;
  }
}

export class Offsets {
  readonly commits = new Queue<Commit>(
    chooseCommits,
    (batch, limit) => this.#commit(batch, limit),
    'results',
    (place) => key(place.topic, place.partition),
  );
  readonly #reads = new Queue<Place>(
    ([first]) => (first ? [first] : []),
    (batch, limit) => this.#readOne(batch, limit),
    'offsets',
    idOf,
    READERS_MAX,
  );
  #isWatching = false;
  // Single reads would only slow down the read of a large backlog, so they pause for it.
  // After a failure they no longer do, because a busy node may keep refusing large reads.
  #pause: Promise<unknown> | undefined;
  #hasTopicReadFailed = false;
  #sequence = 0;

  constructor(
    private readonly client: Client,
    private readonly machine: Machine,
    private readonly groupPath: string,
  ) {}

  read(place: Place, timeout: number): Promise<Answer> {
    const answer = this.#reads.add(place, timeout);
    if (!this.#isWatching) void this.#clearBacklogs();
    return answer;
  }

  #commit(offsets: Commit[], limit: number): Promise<Answer> {
    const body = {
      member_id: this.machine.config.member_id,
      incarnation: hex128(this.machine.incarnation),
      // The server refuses a late copy of an earlier request by this number.
      commit_seq: ++this.#sequence,
      timeout_ms: limit,
      offsets,
    };
    return this.client.request('PUT', `${this.groupPath}/offsets`, body, limit, {
      connectMs: ATTEMPT_MS,
    });
  }

  async #readOne([place]: Place[], limit: number): Promise<Answer> {
    await this.#pause;
    if (place?.key !== undefined) return this.#fetch({ key: place.key }, limit, ATTEMPT_MS);
    const query = { topic: place?.topic ?? '', partition: String(place?.partition) };
    return this.#fetch(query, limit, ATTEMPT_MS);
  }

  async #clearBacklogs(): Promise<void> {
    this.#isWatching = true;
    while (this.#reads.size > BACKLOG_MAX) {
      for (let waited = 0; waited < BACKLOG_MS; waited += BACKLOG_POLL_MS) {
        await delay(BACKLOG_POLL_MS);
        if (this.#reads.size > LARGE_BACKLOG) break;
      }
      // A read that begins after the request could miss an earlier commit in its response.
      const waiting = [...this.#reads.unsent()];
      for (const topic of new Set(waiting.map((place) => place.topic))) {
        const backlog = waiting.filter((place) => place.topic === topic);
        if (backlog.length <= BACKLOG_MAX) continue;
        const answer = this.#fetch({ topic }, TOPIC_READ_MS);
        if (backlog.length > LARGE_BACKLOG && !this.#hasTopicReadFailed) this.#pause = answer;
        this.#hasTopicReadFailed = !this.#reads.resolve(backlog, await answer);
        this.#pause = undefined;
      }
    }
    this.#isWatching = false;
  }

  #fetch(query: Record<string, string>, timeout: number, connectMs = timeout): Promise<Answer> {
    const path = `${this.groupPath}/offsets?${new URLSearchParams(query).toString()}`;
    return this.client.request('GET', path, undefined, timeout, { connectMs });
  }
}

/** The oldest commit of each partition, as far as they fit into a request. */
function chooseCommits(waiting: Iterable<Commit>): Commit[] {
  const batch = new Map<string, Commit>();
  let bytes = 0;
  for (const commit of waiting) {
    const name = key(commit.topic, commit.partition);
    if (batch.has(name)) continue;
    bytes += Buffer.byteLength(JSON.stringify(commit));
    if (batch.size === BATCH_COMMITS || (bytes > BATCH_BYTES && batch.size > 0)) break;
    batch.set(name, commit);
  }
  return [...batch.values()];
}
