// Reads with a client that is built on librdkafka. It is assigned the partitions of this process.
import { codeOf, describe } from '../errors.js';
import { sleep, type Guard } from '../guard.js';
import { key } from '../machine/partition.js';
import {
  firstFetch,
  kafkaError,
  type Bounds,
  type Position,
  type Reader,
  type Sink,
} from './reader.js';

const REQUEST_MS = 5_000;
const METADATA_MS = 10_000;
const IDLE_MS = 50;
/** The timestamps that ask Kafka for the ends of a partition. */
const EARLIEST = -2;
const LATEST = -1;
/** By `auto.offset.reset`. */
const ENDS: Record<string, number> = {
  ...{ smallest: EARLIEST, earliest: EARLIEST, beginning: EARLIEST },
  ...{ largest: LATEST, latest: LATEST, end: LATEST },
};
/**
 * Errors that librdkafka recovers from, or that concern its group, which is not used: broken
 * connections, a missing topic or partition, no coordinator, no ACL for the group.
 */
const HARMLESS: unknown[] = [-195, -193, -187, -185, -190, -188, 3, 14, 15, 16, 30];

interface Place {
  topic: string;
  partition: number;
}
interface Offset extends Place {
  offset: number;
}
type Done<T> = (error: unknown, result: T) => void;
interface Metadata {
  topics: { name: string; partitions: { id: number }[] }[];
}

/** `KafkaConsumer` of @confluentinc/kafka-javascript and node-rdkafka. */
export interface RdKafka<R> {
  // Confluent's client has these two methods, but does not declare them.
  incrementalAssign?(partitions: Offset[]): unknown;
  incrementalUnassign?(partitions: Place[]): unknown;
  // TypeScript pairs overloads from the last one, so it needs all three to infer `R`.
  consume(count: number, done: Done<R[]>): void;
  // eslint-disable-next-line @typescript-eslint/unified-signatures
  consume(done: Done<R[]>): void;
  consume(): void;
  getMetadata(options: { topic: string; timeout: number }, done: Done<Metadata>): unknown;
  committed(partitions: Place[], timeout: number, done: Done<Offset[]>): unknown;
  offsetsForTimes(partitions: Offset[], timeout: number, done: Done<Offset[]>): unknown;
}

/** Looks up an offset of many partitions in one request. */
class Lookup {
  #next: { places: Place[]; found: Promise<Map<string, number>> } | undefined;

  constructor(private readonly ask: (places: Place[]) => Promise<Map<string, number>>) {}

  async find(guard: Guard): Promise<number | undefined> {
    if (!this.#next) {
      const places: Place[] = [];
      const found = sleep(IDLE_MS, new AbortController().signal).then(() => {
        this.#next = undefined;
        return this.ask(places);
      });
      this.#next = { places, found };
    }
    this.#next.places.push({ topic: guard.topic, partition: guard.partition });
    return (await this.#next.found).get(guard.toString());
  }
}

/** @internal */
export class RdKafkaReader<R extends { offset: string | number }> implements Reader {
  readonly #assigned = new Map<string, Position>();
  /** They wait for the end of the running poll, so that each record belongs to one known grant. */
  readonly #changes = new Map<string, Position | undefined>();
  readonly #codes = new Set<unknown>();
  readonly #starts = new Lookup((places) => this.#findStarts(places));
  readonly #firsts = new Lookup((places) => this.#offsetsAt(EARLIEST, places));
  readonly #ends = new Lookup((places) => this.#offsetsAt(LATEST, places));

  constructor(
    private readonly consumer: Required<RdKafka<R>>,
    private readonly topics: string[],
    private readonly sink: Sink,
  ) {}

  async start(guard: Guard): Promise<number> {
    const offset = await this.#starts.find(guard);
    if (offset === undefined) throw kafkaError('Kafka did not report the partition start offset');
    return offset;
  }

  async bounds(guard: Guard): Promise<Bounds> {
    const [first = -1, end = -1] = await Promise.all(
      [this.#firsts, this.#ends].map((lookup) => lookup.find(guard).catch(() => undefined)),
    );
    return { first, end, highWatermark: this.#highWatermark(guard) };
  }

  add(position: Position): void {
    this.#changes.set(position.guard.toString(), position);
  }

  remove(position: Position): void {
    this.#changes.set(position.guard.toString(), undefined);
  }

  async run(signal: AbortSignal): Promise<void> {
    const end = new AbortController();
    const watching = this.#watchMetadata(end.signal);
    // Only this event tells why no broker answers, for example after a wrong password.
    const events = this.consumer as Partial<NodeJS.EventEmitter>;
    const warn = this.#warn.bind(this);
    events.on?.('event.error', warn);
    try {
      while (!signal.aborted) {
        this.#applyChanges();
        if (this.#assigned.size === 0 || !(await this.#poll())) await sleep(IDLE_MS, signal);
      }
    } finally {
      end.abort();
      events.off?.('event.error', warn);
      await watching;
      for (const position of this.#assigned.values()) this.remove(position);
      this.#applyChanges();
    }
  }

  /** Returns whether there was a record. */
  async #poll(): Promise<boolean> {
    // One record at a time: the clients drop an error that follows a record in the same call.
    const [record] = await call<R[]>((done) => {
      this.consumer.consume(1, done);
    }).catch((error: unknown) => {
      if (!HARMLESS.includes(codeOf(error))) throw error;
      this.#warn(error);
      return [];
    });
    if (!record) return false;
    const { topic, partition, offset } = record as unknown as Offset;
    const name = key(topic, partition);
    const position = this.#changes.has(name) ? undefined : this.#assigned.get(name);
    if (position) await this.sink.receive(position, offset, record);
    return true;
  }

  /** The client's cache can be from an earlier grant, until it has had time to fetch. */
  #highWatermark(guard: Guard): number {
    if (this.#assigned.get(guard.toString())?.guard !== guard) return -1;
    const consumer = this.consumer as {
      getWatermarkOffsets?(topic: string, partition: number): { highOffset?: number };
    };
    try {
      return consumer.getWatermarkOffsets?.(guard.topic, guard.partition).highOffset ?? -1;
    } catch {
      return -1;
    }
  }

  /** Once for each code: the messages differ by their timings. */
  #warn(error: unknown): void {
    if (!this.#codes.has(codeOf(error))) this.sink.warn(`librdkafka reports: ${describe(error)}`);
    this.#codes.add(codeOf(error));
  }

  #applyChanges(): void {
    const [removed, added] = [[] as Place[], [] as Offset[]];
    for (const [name, position] of this.#changes) {
      const former = this.#assigned.get(name)?.guard;
      if (former) removed.push({ topic: former.topic, partition: former.partition });
      this.#assigned.delete(name);
      const offset = position && firstFetch(position);
      if (!position || offset === undefined) continue;
      const { topic, partition } = position.guard;
      added.push({ topic, partition, offset });
      this.#assigned.set(name, position);
    }
    this.#changes.clear();
    if (removed.length > 0) this.consumer.incrementalUnassign(removed);
    if (added.length > 0) this.consumer.incrementalAssign(added);
  }

  /** As librdkafka would: the offset of its `group.id` in Kafka, or else `auto.offset.reset`. */
  async #findStarts(places: Place[]): Promise<Map<string, number>> {
    const { consumer } = this;
    const committed = await call<Offset[]>((done) =>
      consumer.committed(places, REQUEST_MS, done),
    ).catch((error: unknown) => {
      this.sink.warn(
        `cannot read the offsets of group.id, so auto.offset.reset applies: ${describe(error)}`,
      );
      return [];
    });
    const starts = byPartition(committed);
    const rest = places.filter(({ topic, partition }) => !starts.has(key(topic, partition)));
    if (rest.length === 0) return starts;
    const resets = await this.#offsetsAt(this.#resetTimestamp(), rest).catch((error: unknown) => {
      throw kafkaError('Kafka did not report the partition start offset', error);
    });
    return new Map([...starts, ...resets]);
  }

  async #offsetsAt(timestamp: number, places: Place[]): Promise<Map<string, number>> {
    const times = places.map((place) => ({ ...place, offset: timestamp }));
    return byPartition(
      await call((done) => this.consumer.offsetsForTimes(times, REQUEST_MS, done)),
    );
  }

  #resetTimestamp(): number {
    type Config = Record<string, string | undefined> | undefined;
    const { topicConfig, globalConfig } = this.consumer as {
      topicConfig?: Config;
      globalConfig?: Config;
    };
    const reset =
      topicConfig?.['auto.offset.reset'] ?? globalConfig?.['auto.offset.reset'] ?? 'latest';
    const timestamp = ENDS[reset.toLowerCase()];
    if (timestamp !== undefined) return timestamp;
    throw kafkaError(`the partition has no stored offset, and auto.offset.reset is ${reset}`);
  }

  async #watchMetadata(signal: AbortSignal): Promise<void> {
    do {
      try {
        const layout = new Map<string, Set<number>>();
        for (const topic of this.topics) {
          const options = { topic, timeout: REQUEST_MS };
          const { topics } = await call<Metadata>((done) =>
            this.consumer.getMetadata(options, done),
          );
          const partitions = topics.find(({ name }) => name === topic)?.partitions ?? [];
          layout.set(topic, new Set(partitions.map(({ id }) => id)));
        }
        this.sink.layout(layout);
        this.sink.recovered();
      } catch (error) {
        this.sink.outage(error);
      }
    } while (await sleep(METADATA_MS, signal));
  }
}

/** Leaves out the partitions for which Kafka has no offset. */
function byPartition(offsets: Offset[]): Map<string, number> {
  const known = offsets.filter(({ offset }) => offset >= 0);
  return new Map(known.map(({ topic, partition, offset }) => [key(topic, partition), offset]));
}

function call<T>(start: (done: Done<T>) => unknown): Promise<T> {
  return new Promise((resolve, reject) => {
    start((error, result) => {
      // The clients' errors inherit from `Error`.
      if (error instanceof Error) reject(error);
      else if (error) reject(kafkaError('the client failed', error));
      else resolve(result);
    });
  });
}
