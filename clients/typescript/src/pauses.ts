// How long handlers and preparations wait, in milliseconds.

const RETRY_MIN = 1_000;
export const RETRY_MAX = 60_000;
const PARTITIONS_PER_MS = 40;

/** The pause after a failure, given the one before it or 0. */
export function nextPause(last: number): number {
  return Math.min(Math.max(2 * last, RETRY_MIN), RETRY_MAX);
}

/**
 * Each report causes a heartbeat that lists all partitions. So a report waits in proportion to their
 * number, and takes along what happens meanwhile.
 */
export function reportDelay(partitions: number): number {
  return partitions / PARTITIONS_PER_MS;
}
