// Commits and reads of offsets, on the lease thread. One request of each kind runs at a time and
// carries all that wait, so that thousands of partitions do not take the heartbeats' sockets.
import { setTimeout as delay } from 'node:timers/promises';
import { ATTEMPT_MS, noAnswer, RETRY_MS, type Answer, type Client, type Failure } from './http.js';
import { hex128, type Machine } from './machine.js';
import { key } from './machine/partition.js';
import { idOf, type Commit, type Place } from './shared.js';

/** Half of the server's limit for a body. */
const BATCH_BYTES = 512 << 10;
/** So many commits take the server only a fraction of an attempt's time. */
const BATCH_COMMITS = 500;
/** A read gets more time: the response can have all partitions of a topic. */
const TOPIC_READ_MS = 4_000;
/** With more waiting partitions, the offsets of the whole topic are read. */
const SINGLE_READS_MAX = 8;

/** Serves items in order and in batches, and retries each until its time is over. */
class Queue<T extends Place> {
  readonly #waiting = new Map<T, (answer: Answer) => void>();
  #failure: Failure | undefined;
  #isRunning = false;

  constructor(
    /** Chooses the next batch from the waiting items. */
    private readonly choose: (waiting: T[]) => T[],
    /** Resolves to an object with one entry for each partition in `field`. */
    private readonly send: (batch: T[]) => Promise<Answer>,
    private readonly field: string,
    /** Equal for an item and its entry. */
    private readonly id: (place: Place) => string,
  ) {}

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
      this.#waiting.set(item, finish);
      if (!this.#isRunning) void this.#run();
    });
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#waiting.size > 0) {
      const batch = this.choose([...this.#waiting.keys()]);
      const answer = await this.send(batch);
      const entries = answer.body?.[this.field];
      if (Array.isArray(entries)) {
        this.#failure = undefined;
        const found = new Map((entries as Place[]).map((e) => [this.id(e), e]));
        for (const item of batch) {
          this.#waiting.get(item)?.({ body: { ...found.get(this.id(item)) } });
        }
        continue;
      }
      const failure = answer.failure ?? noAnswer('the response did not come from Baton').failure;
      this.#failure = failure.retriable ? failure : undefined;
      if (failure.retriable) await delay(RETRY_MS);
      else for (const item of batch) this.#waiting.get(item)?.({ failure });
    }
    this.#isRunning = false;
  }
}

export class Offsets {
  readonly commits = new Queue<Commit>(
    chooseCommits,
    (batch) => this.#commit(batch),
    'results',
    (place) => key(place.topic, place.partition),
  );
  readonly reads = new Queue<Place>(chooseReads, (batch) => this.#read(batch), 'offsets', idOf);
  #sequence = 0;

  constructor(
    private readonly client: Client,
    private readonly machine: Machine,
    private readonly groupPath: string,
  ) {}

  #commit(offsets: Commit[]): Promise<Answer> {
    const body = {
      member_id: this.machine.config.member_id,
      incarnation: hex128(this.machine.incarnation),
      // The server refuses a late copy of an earlier request by this number.
      commit_seq: ++this.#sequence,
      timeout_ms: ATTEMPT_MS,
      offsets,
    };
    return this.client.request('PUT', `${this.groupPath}/offsets`, body, ATTEMPT_MS);
  }

  #read([first, second]: Place[]): Promise<Answer> {
    const query = new URLSearchParams();
    if (!second && first?.key !== undefined) query.set('key', first.key);
    else query.set('topic', first?.topic ?? '');
    if (!second && first?.key === undefined) query.set('partition', String(first?.partition));
    const path = `${this.groupPath}/offsets?${query.toString()}`;
    return this.client.request('GET', path, undefined, second ? TOPIC_READ_MS : ATTEMPT_MS);
  }
}

/** The oldest commit of each partition, as far as they fit into a request. */
function chooseCommits(waiting: Commit[]): Commit[] {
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

function chooseReads(waiting: Place[]): Place[] {
  const ofTopic = waiting.filter(({ topic }) => topic === waiting[0]?.topic);
  return ofTopic.length > SINGLE_READS_MAX ? ofTopic : ofTopic.slice(0, 1);
}
