// What `consume` needs of a Kafka client.
import { BatonError, describe } from '../errors.js';
import type { Guard } from '../guard.js';

/** The last record of a partition that was handled. */
export interface LastRecord {
  offset: number;
  timestamp: number;
}

/** What Kafka reports about a partition. An unknown offset is negative. */
export interface Bounds {
  first: number;
  /** With `read_committed`, an open transaction keeps this below the high watermark. */
  end: number;
  /** From the client's last fetch, so it may be out of date. */
  highWatermark: number;
}

/** One partition that is being read. */
export interface Position {
  readonly guard: Guard;
  /** The next record to handle. Undefined until the first record tells where the client starts. */
  offset: number | undefined;
  last: LastRecord | undefined;
  /** Whether the client starts at `last`, and has not delivered a record yet. */
  isRereading: boolean;
}

/** The offset at which the client must start to fetch. */
export function firstFetch({ offset, last, isRereading }: Position): number | undefined {
  return last && isRereading ? last.offset : offset;
}

/** What a reader reports to. */
export interface Sink {
  /** Handles a record. Resolves to false if the position takes no more records. */
  receive(position: Position, offset: number, record: unknown): Promise<boolean>;
  /** The partitions that the client can read. */
  layout(partitions: Map<string, Set<number>>): void;
  /** A failure that the client retries. Reading is impossible until `recovered`. */
  outage(error: unknown): void;
  recovered(): void;
  /** A failure that does not stop the reading. */
  warn(text: string): void;
}

export interface Reader {
  /** Where a partition without a stored offset starts. Undefined if the client cannot tell. */
  start(guard: Guard): Promise<number | undefined>;
  /** Never rejects. Missing if the client cannot tell. */
  bounds?(guard: Guard): Promise<Bounds>;
  /**
   * From now on the sink gets the partition's records from `firstFetch`, and none that were fetched
   * before. Adding a position again makes the client return there.
   */
  add(position: Position): void;
  remove(position: Position): void;
  /** A granted partition is missing from the layout, which may be out of date. */
  refresh?(): void;
  /** Reads until the signal aborts. Rejects after an error that the client does not recover from. */
  run(signal: AbortSignal): Promise<void>;
}

export function kafkaError(text: string, cause?: unknown): BatonError {
  if (cause === undefined) return new BatonError('KAFKA_ERROR', text);
  return new BatonError('KAFKA_ERROR', `${text}: ${describe(cause)}`, { cause });
}
