// The clock of timers, and the lease clock.
//
// `now` counts the time during which the machine is suspended. It misses the pause of a
// checkpointed container, which shows only as a jump of the wall clock. So `leaseNow` adds the
// forward jumps.
//
// On macOS and Windows `hrtime` counts a suspension. On Linux only `/proc/uptime` does, but
// sandboxes hide, freeze or fake that file. So the clock is `hrtime` plus the largest lead that the
// file has had over it: it never runs slower than `hrtime`, and a file that fails adds nothing.
import { openSync, readSync } from 'node:fs';
import { runInNewContext } from 'node:vm';
import { Jumps } from './jumps.js';

/** An uptime above this many seconds is not real. */
const UPTIME_MAX = 1e10;
const text = Buffer.alloc(64);
const file = openUptime();
/** In microseconds. */
let lead: BigInt64Array = new BigInt64Array(new SharedArrayBuffer(8));
lead[0] = measureLead() ?? 0n;
// Not the global `Date`. If a test framework fakes it, the threads would disagree about the time.
export const jumps = new Jumps(now, runInNewContext('Date.now') as () => number);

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

/** The time with which guards compare their deadlines. */
export function leaseNow(): number {
  const time = now();
  return time + jumps.total(time);
}

/** The memory that another thread passes to `useClock`, to read the same times as this one. */
export interface SharedClock {
  lead: BigInt64Array;
  jumps: BigInt64Array;
}

export function sharedClock(): SharedClock {
  return { lead, jumps: jumps.memory };
}

export function useClock(shared: SharedClock): void {
  lead = shared.lead;
  jumps.memory = shared.jumps;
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
