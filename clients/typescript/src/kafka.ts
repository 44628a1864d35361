// Reads the partitions of this process from Kafka. Baton owns the group, and any client reads.
//
// Offsets are stored in Baton under the token of the partition: a former owner cannot move them.
//
// A partition resumes by rereading the last record that was handled. If Kafka has another record at
// that offset, or ends before it, the offset belongs to an earlier topic of the same name. A record
// that retention or compaction has deleted proves nothing.
import { describe, invalidSetting, Lost } from './errors.js';
import { sleep, type Guard } from './guard.js';
import { Health } from './kafka/health.js';
import { KafkaJsReader, type KafkaJs } from './kafka/kafkajs.js';
import {
  formatLastRecord,
  parseLastRecord,
  recreatedError,
  timestampOf,
} from './kafka/last-record.js';
import { RdKafkaReader, type RdKafka } from './kafka/rdkafka.js';
import { kafkaError, type Position, type Reader, type Sink } from './kafka/reader.js';
import { Member } from './member.js';
import { hasMethods, type Options } from './options.js';
import { leaveAtSignals } from './run.js';
import { attempt, checkHandler, hasToStop, isCancellation } from './work.js';

export type { KafkaJs, RdKafka };

const COMMIT_MS = 5_000;
const PROGRESS_MS = 250;
const SLOW_RECORD_MS = 30_000;
const UNKNOWN_START =
  'kafkajs reveals where a partition starts only with its first record. Unless it is subscribed ' +
  'with fromBeginning, pass startOffset, or a restart before that record can skip records';

export interface ConsumeOptions extends Options {
  /** Where a partition starts if it has no stored offset. Default: the consumer decides. */
  startOffset?: ((partition: Guard) => number | Promise<number>) | undefined;
}

interface Reading extends Position {
  /** The record that is being handled. */
  working?: Promise<boolean>;
  /** Why the partition cannot be read. No record is handled then. */
  failure?: { error: unknown } | undefined;
  isRemoved?: boolean;
}

/**
 * Calls `handle(record, partition)` for each record, one after the other, until `options.signal`
 * aborts or, without one, until SIGTERM or Ctrl-C.
 *
 * A partition continues at its stored offset. Without one, its start is stored before the first
 * record is handled. If `handle` throws, `consume` rejects, and the next owner gets the record again.
 * If the client cannot recover from an error, `consume` rejects with KAFKA_ERROR. A partition fails
 * if its stored offset provably belongs to an earlier topic of the same name.
 *
 * Pass a connected consumer. A kafkajs consumer must also be subscribed, with a group id that is
 * unique to this process.
 */
export async function consume<R extends { offset: string | number }>(
  consumer: KafkaJs<R> | RdKafka<R>,
  handle: (record: R, partition: Guard) => unknown,
  options: ConsumeOptions,
): Promise<void> {
  checkHandler(handle);
  // Both kinds have `pause` and `seek`.
  const assigns = hasMethods(consumer, 'incrementalAssign', 'getMetadata');
  if (!assigns && !hasMethods(consumer, 'run', 'on', 'pause')) {
    throw invalidSetting('the consumer must be a kafkajs consumer or a librdkafka KafkaConsumer');
  }
  if (options.keys) throw invalidSetting('consume reads topics and does not support keys');
  if (options.prepare) throw invalidSetting('consume does not support prepare');
  if (options.startOffset && !hasMethods(options, 'startOffset')) {
    throw invalidSetting('startOffset must be a function');
  }
  const consumption = new Consumption(handle as Handle, options, (topics, sink) =>
    assigns
      ? new RdKafkaReader(consumer as Required<RdKafka<R>>, topics, sink)
      : new KafkaJsReader(consumer as KafkaJs<R>, sink),
  );
  await consumption.run();
}

type Handle = (record: unknown, partition: Guard) => unknown;

class Consumption {
  readonly #member: Member;
  readonly #health: Health;
  readonly #reader: Reader;
  readonly #guards = new Set<Guard>();
  /** The error that ends the call. */
  #failure: { error: unknown } | undefined;
  /** Whether `handle` runs, and whether it has returned since progress was reported. */
  #isHandling = false;
  #hasHandled = false;

  constructor(
    private readonly handle: Handle,
    private readonly options: ConsumeOptions,
    createReader: (topics: string[], sink: Sink) => Reader,
  ) {
    const settings = { ...options };
    delete settings.startOffset;
    this.#member = new Member((guard) => this.#hold(guard), settings);
    const topics = [options.topic ?? []].flat();
    const health = (this.#health = new Health(this.#member, topics));
    this.#reader = createReader(topics, {
      receive: this.#receive.bind(this),
      layout: health.layout.bind(health),
      outage: health.outage.bind(health),
      recovered: health.recovered.bind(health),
      warn: health.warn.bind(health),
    });
  }

  async run(): Promise<void> {
    const stop = new AbortController();
    const reading = this.#reader.run(stop.signal).catch((error: unknown) => {
      this.#fail(kafkaError('the Kafka consumer failed', error));
    });
    const progress = setInterval(() => {
      if (!this.options.progressTimeout) return;
      if (this.#hasHandled || !this.#isHandling) for (const guard of this.#guards) guard.progress();
      this.#hasHandled = false;
    }, PROGRESS_MS).unref();
    try {
      await (this.options.signal ? this.#member.ended : leaveAtSignals(this.#member));
    } finally {
      clearInterval(progress);
      stop.abort();
      // The reader waits for `handle`, which has outlasted the leave if it still runs.
      if (!this.#isHandling) await reading;
    }
    if (this.#failure) throw this.#failure.error;
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.#member.leave().catch(() => undefined);
  }

  /** The handler of the member. If it fails, it is retried and the partition is given up. */
  async #hold(guard: Guard): Promise<void> {
    this.#guards.add(guard);
    try {
      await this.#health.require(guard).catch((error: unknown) => {
        this.#reader.refresh?.();
        throw error;
      });
      if (hasToStop(guard)) return;
      const stored = await guard.committedWithMetadata();
      const offset = stored?.offset ?? (await this.#storeStart(guard));
      const last = stored && parseLastRecord(stored);
      // Fetching a deleted record would make the client apply `auto.offset.reset`.
      const bounds = last && (await this.#reader.bounds?.(guard));
      const isRereading = last !== undefined && (bounds?.first ?? -1) <= last.offset;
      if (guard.active) await this.#read({ guard, offset, last, isRereading });
    } finally {
      this.#guards.delete(guard);
    }
  }

  /** Otherwise each owner would resolve "latest" again, and skip what was written in between. */
  async #storeStart(guard: Guard): Promise<number | undefined> {
    const offset = await (this.options.startOffset?.(guard) ?? this.#reader.start(guard));
    if (offset !== undefined) await guard.commit(offset);
    return offset;
  }

  async #read(position: Reading): Promise<void> {
    const { guard } = position;
    let stored = position.offset;
    const commit = async (): Promise<void> => {
      const next = position.offset;
      if (next === undefined || next === stored) return;
      try {
        await guard.commit(next, { metadata: formatLastRecord(position.last) });
        stored = next;
      } catch (error) {
        if (!(error instanceof Lost))
          this.#health.warn(`could not store offsets: ${describe(error)}`);
      }
    };
    this.#reader.add(position);
    try {
      while (await sleep(COMMIT_MS, guard.signal)) {
        if (position.isRereading) await this.#review(position);
        if (position.failure) throw position.failure.error;
        await this.#health.require(guard);
        if (position.offset === undefined) this.#health.warn(UNKNOWN_START);
        await commit();
      }
    } finally {
      position.isRemoved = true;
      await position.working;
      this.#reader.remove(position);
      await commit();
    }
  }

  /** Stops waiting for a reread record that Kafka does not have. */
  async #review(position: Reading): Promise<void> {
    const bounds = await this.#reader.bounds?.(position.guard);
    const { last } = position;
    if (!bounds || !last || !position.isRereading) return;
    const isShort = (end: number): boolean => end >= 0 && end <= last.offset;
    if (bounds.first > last.offset) {
      position.isRereading = false;
      this.#reader.add(position);
    } else if (isShort(bounds.end) && isShort(bounds.highWatermark)) {
      this.#failAsRecreated(position, `it ends before offset ${last.offset}`);
    }
  }

  /** Whether a fetched record is to be handled. Fails the partition if it is a new topic's. */
  #admit(position: Reading, offset: number, record: unknown): boolean {
    const { last, isRereading } = position;
    if (!last) return true;
    position.isRereading = false;
    if (offset < last.offset) {
      // Only an offset beyond the end makes a client go back.
      this.#failAsRecreated(position, `it ends before offset ${last.offset}`);
    } else if (
      offset === last.offset &&
      (timestampOf(record) ?? last.timestamp) !== last.timestamp
    ) {
      this.#failAsRecreated(position, `offset ${last.offset} has another record`);
    } else if (isRereading && offset > last.offset + 1) {
      // If `last` was deleted, `auto.offset.reset` may have skipped records that exist.
      this.#reader.add(position);
      return false;
    }
    return offset > last.offset;
  }

  #failAsRecreated(position: Reading, proof: string): void {
    position.failure = { error: recreatedError(this.#member.group, position.guard, proof) };
  }

  #receive(position: Reading, offset: number, record: unknown): Promise<boolean> {
    // Each of these is final, so no record is handled after one that was dropped.
    if (position.isRemoved || position.failure || this.#failure || hasToStop(position.guard)) {
      return Promise.resolve(false);
    }
    if (!this.#admit(position, offset, record)) return Promise.resolve(!position.failure);
    this.#isHandling = true;
    const slow = setTimeout(() => {
      position.guard.warn(
        `${position.guard.toString()}: the record at offset ${offset} has been processing for ` +
          `${SLOW_RECORD_MS / 1_000} s, blocking all partitions. With ` +
          'progressTimeout, other processes take over',
      );
    }, SLOW_RECORD_MS).unref();
    position.working = this.#work(position, offset, record).finally(() => {
      clearTimeout(slow);
      [this.#isHandling, this.#hasHandled] = [false, true];
    });
    return position.working;
  }

  async #work(position: Reading, offset: number, record: unknown): Promise<boolean> {
    const { guard } = position;
    if (position.offset === undefined) {
      position.offset = offset;
      position.failure = await attempt(() => guard.commit(offset));
      if (position.failure || hasToStop(guard)) return false;
    }
    // `handle` may change the record.
    const timestamp = timestampOf(record);
    const failure = await attempt(() => this.handle(record, guard));
    if (!failure) {
      position.offset = offset + 1;
      position.last = timestamp === undefined ? undefined : { offset, timestamp };
    } else if (guard.active || !isCancellation(failure.error, guard)) {
      this.#fail(failure.error);
    }
    return !failure;
  }
}
