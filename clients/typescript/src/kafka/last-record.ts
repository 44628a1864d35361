// The record before a stored offset, by which `consume` recognizes a re-created topic. It is stored
// as the offset's metadata. The Python library uses the same format.
import type { BatonError } from '../errors.js';
import type { CommittedOffset, Guard } from '../guard.js';
import { shellWord } from '../log.js';
import { kafkaError, type LastRecord } from './reader.js';

const FORMAT = /^kafka-record offset=(\d{1,19}) timestamp=(\d{1,19})$/;

/** Undefined if the metadata is another program's, or was copied from another offset. */
export function parseLastRecord(stored: CommittedOffset): LastRecord | undefined {
  const match = FORMAT.exec(stored.metadata);
  if (!match || Number(match[1]) + 1 !== stored.offset) return undefined;
  return { offset: Number(match[1]), timestamp: Number(match[2]) };
}

export function formatLastRecord(last: LastRecord | undefined): string {
  return last ? `kafka-record offset=${last.offset} timestamp=${last.timestamp}` : '';
}

/** Undefined if the record has no timestamp, or one that a number cannot hold exactly. */
export function timestampOf(record: unknown): number | undefined {
  // kafkajs has it as a string.
  const timestamp = Number((record as { timestamp?: unknown }).timestamp ?? -1);
  return Number.isSafeInteger(timestamp) && timestamp >= 0 ? timestamp : undefined;
}

export function recreatedError(group: string, guard: Guard, proof: string): BatonError {
  const command = `baton offsets reset ${shellWord(group)} --topic ${guard.topic} --to 0`;
  return kafkaError(
    'the topic was re-created or truncated in Kafka. ' +
      `Stop the workers, then run \`${command}\` (${guard.toString()}: ${proof})`,
  );
}
