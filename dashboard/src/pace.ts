// How often a page reloads its data: the more it has read, the longer it waits.

const BYTES_PER_MS = 250;
const PAUSE_MAX_MS = 60_000;

/** Counts the bytes of the responses to one reload. */
export interface Meter {
  bytes: number;
}

/** The shortest pause before the next reload. It exceeds 2 s above 500 kB. */
export const pauseAfter = (meter: Meter) => Math.min(meter.bytes / BYTES_PER_MS, PAUSE_MAX_MS);
