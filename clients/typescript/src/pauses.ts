// How long handlers and preparations wait, in milliseconds.

const RETRY_MIN = 1_000;
/** The default of `maxBackoff`. */
export const RETRY_MAX = 10_000;
const PARTITIONS_PER_MS = 40;

/** The pause after a failure, given the one before it or 0. */
export function nextPause(last: number, limit: number): number {
  return Math.min(Math.max(2 * last, RETRY_MIN), limit);
}

/** Up to a fifth shorter, so that partitions that failed together do not retry together. */
export function withJitter(pause: number): number {
  return pause * (1 - Math.random() / 5);
}

/** For the log. */
export function describePause(pause: number): string {
  return `${(pause / 1_000).toFixed(1)} s`;
}

/**
 * Each report causes a heartbeat. So a report waits in proportion to the partitions that the
 * heartbeat or its response lists, and takes along what happens meanwhile.
 */
export function reportDelay(partitions: number): number {
  return partitions / PARTITIONS_PER_MS;
}
