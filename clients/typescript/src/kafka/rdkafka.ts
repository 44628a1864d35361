// Reads with a client that is built on librdkafka. It is assigned the partitions of this process.
import { codeOf, describe } from '../errors.js';
import { sleep, type Guard } from '../guard.js';
import { key } from '../machine/partition.js';
import { kafkaError, type Position, type Reader, type Sink } from './reader.js';

const REQUEST_MS = 5_000;
const METADATA_MS = 10_000;
const IDLE_MS = 50;
/** The timestamps that ask Kafka for an end of a partition, by `auto.offset.reset`. */
const ENDS: Record<string, number> = {
  ...{ smallest: -2, earliest: -2, beginning: -2 },
  ...{ largest: -1, latest: -1, end: -1 },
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
  incrementalAssign(partitions: Offset[]): unknown;
  incrementalUnassign(partitions: Place[]): unknown;
  consume(count: number, done: Done<R[]>): void;
  getMetadata(options: { topic: string; timeout: number }, done: Done<Metadata>): unknown;
  committed(partitions: Place[], timeout: number, done: Done<Offset[]>): unknown;
  offsetsForTimes(partitions: Offset[], timeout: number, done: Done<Offset[]>): unknown;
}

/** @internal */
export class RdKafkaReader<R extends { offset: string | number }> implements Reader {
  readonly #assigned = new Map<string, Position>();
  /** They wait for the end of the running poll, so that each record belongs to one known grant. */
  readonly #changes = new Map<string, Position | undefined>();
  readonly #codes = new Set<unknown>();
  /** The partitions whose start is looked up next, in one request. */
  #lookup: { places: Place[]; found: Promise<Map<string, number>> } | undefined;

  constructor(
    private readonly consumer: RdKafka<R>,
    private readonly topics: string[],
    private readonly sink: Sink,
  ) {}

  async start(guard: Guard): Promise<number> {
    if (!this.#lookup) {
      const places: Place[] = [];
      const found = sleep(IDLE_MS, new AbortController().signal).then(() => {
        this.#lookup = undefined;
        return this.#findStarts(places);
      });
      this.#lookup = { places, found };
    }
    this.#lookup.places.push({ topic: guard.topic, partition: guard.partition });
    const offset = (await this.#lookup.found).get(guard.toString());
    if (offset === undefined) throw kafkaError('Kafka did not report the partition start offset');
    return offset;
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
    const position = this.#assigned.get(key(topic, partition));
    if (position) await this.sink.receive(position, offset, record);
    return true;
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
      if (position?.offset === undefined) continue;
      const { topic, partition } = position.guard;
      added.push({ topic, partition, offset: position.offset });
      this.#assigned.set(name, position);
    }
    this.#changes.clear();
    if (removed.length > 0) this.consumer.incrementalUnassign(removed);
    if (added.length > 0) this.consumer.incrementalAssign(added);
  }

  /** As librdkafka would: the offset of its `group.id` in Kafka, or else `auto.offset.reset`. */
  async #findStarts(places: Place[]): Promise<Map<string, number>> {
    const { consumer } = this;
    const starts = new Map<string, number>();
    const note = (offsets: Offset[]): void => {
      for (const { topic, partition, offset } of offsets) {
        if (offset >= 0) starts.set(key(topic, partition), offset);
      }
    };
    await call<Offset[]>((done) => consumer.committed(places, REQUEST_MS, done)).then(
      note,
      (error: unknown) => {
        this.sink.warn(
          `cannot read the offsets of group.id, so auto.offset.reset applies: ${describe(error)}`,
        );
      },
    );
    const rest = places.filter(({ topic, partition }) => !starts.has(key(topic, partition)));
    if (rest.length === 0) return starts;
    const offset = this.#resetTimestamp();
    const times = rest.map((place) => ({ ...place, offset }));
    await call<Offset[]>((done) => consumer.offsetsForTimes(times, REQUEST_MS, done)).then(
      note,
      (error: unknown) => {
        throw kafkaError('Kafka did not report the partition start offset', error);
      },
    );
    return starts;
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
