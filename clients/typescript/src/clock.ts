// A clock that counts the time during which the machine is suspended. A lease needs it.
//
// On macOS and Windows `hrtime` counts that time. On Linux only `/proc/uptime` does, but sandboxes
// hide, freeze or fake that file. So the clock is `hrtime` plus the largest lead that the file has
// had over it: it never runs slower than `hrtime`, and a file that fails adds nothing.
import { openSync, readSync } from 'node:fs';

/** An uptime above this many seconds is not real. */
const UPTIME_MAX = 1e10;
const text = Buffer.alloc(64);
const file = openUptime();
/** In microseconds. */
let lead: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8));
lead[0] = measureLead() ?? 0n;

/** The clock is late by less than this, in milliseconds. */
export const STEP = file === undefined ? 0 : 10;

/** Milliseconds since an unknown start. */
export function now(): number {
  const measured = measureLead();
  let known = Atomics.load(lead, 0);
  while (measured !== undefined && measured > known) {
    Atomics.compareExchange(lead, 0, known, measured);
    known = Atomics.load(lead, 0);
  }
  return Number(process.hrtime.bigint() / 1_000n + known) / 1_000;
}

/** The memory that another thread passes to `useClock`, to read the same times as this one. */
export function sharedClock(): BigInt64Array {
  return lead;
}

export function useClock(shared: BigInt64Array): void {
  lead = shared;
}

function openUptime(): number | undefined {
  try {
    return process.platform === 'linux' ? openSync('/proc/uptime', 'r') : undefined;
  } catch {
    return undefined;
  }
}

function measureLead(): bigint | undefined {
  if (file === undefined) return undefined;
  try {
    const length = readSync(file, text, 0, text.length, 0);
    const seconds = Number.parseFloat(text.toString('latin1', 0, length));
    if (!(seconds > 0 && seconds < UPTIME_MAX)) return undefined;
    // `hrtime` is read second, so a pause between both readings makes the lead smaller.
    return BigInt(Math.round(seconds * 1e6)) - process.hrtime.bigint() / 1_000n;
  } catch {
    return undefined;
  }
}
