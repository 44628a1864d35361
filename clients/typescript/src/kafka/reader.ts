// What `consume` needs of a Kafka client.
import { BatonError, describe } from '../errors.js';
import type { Guard } from '../guard.js';

/** One partition that is being read. */
export interface Position {
  readonly guard: Guard;
  /** The next record to handle. Undefined until the first record tells where the client starts. */
  offset: number | undefined;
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
  /** From now on the sink gets the partition's records, and none that were fetched before. */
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
