// Measures a member's load, and builds the reports for the assignor `load`.
import type { Granted } from './machine.js';
import { PARTITIONS_MAX } from './shared.js';

const REPORT_MS = 10_000;
const NAMED_MAX = 1_000;
/** The coordinator ignores a report with a larger value. */
const RATE_MAX = 1e12;
/** Work that has only just begun counts as this old, or its first step would be a huge rate. */
const PERIOD_MIN_MS = 1_000;

export interface LoadReport {
  unit: 'cpu' | 'own';
  topics: { topic: string; partitions: number[]; values: number[] }[];
  rest: number;
}

/**
 * What the program writes and the lease thread reads: whether `addLoad` was called, and for the slot
 * of each owned partition the sum of these calls and when its work began.
 */
export class SharedLoads {
  readonly #numbers: Float64Array;
  constructor(readonly buffer = new SharedArrayBuffer(8 * (1 + 2 * PARTITIONS_MAX))) {
    this.#numbers = new Float64Array(buffer);
  }
  get isUsed(): boolean {
    return this.#numbers[0] === 1;
  }
  add(slot: number, n: number): void {
    this.#numbers[0] = 1;
    // One absurd number must not make all later ones vanish in the rounding.
    this.#numbers[1 + 2 * slot] = this.total(slot) + Math.min(n, 100 * RATE_MAX);
  }
  total(slot: number): number {
    return this.#numbers[1 + 2 * slot] ?? 0;
  }
  /** Only the first call for a grant counts. */
  begin(slot: number, time: number): void {
    this.#numbers[2 + 2 * slot] ||= time;
  }
  began(slot: number): number {
    return this.#numbers[2 + 2 * slot] ?? 0;
  }
  /** For the lease thread, before the program learns of a grant. */
  clear(slot: number): void {
    this.#numbers.fill(0, 1 + 2 * slot, 3 + 2 * slot);
  }
}

/** It belongs to the lease thread. */
export class Meter {
  /** By slot: the partitions that are not being given back, and the total in the last report. */
  readonly #active = new Map<number, { topic: string; partition: number; reported: number }>();
  /** The start of the period that the next report covers; undefined if the group takes none. */
  #since: number | undefined;
  #cpuMs = 0;

  constructor(private readonly loads: SharedLoads) {}

  grant(slot: number, [topic, partition]: Granted): void {
    this.loads.clear(slot);
    this.#active.set(slot, { topic, partition, reported: 0 });
  }

  revoke(slot: number): void {
    this.#active.delete(slot);
  }

  /** The group takes reports. What was used before it did is in none. */
  start(time: number): void {
    if (this.#since !== undefined) return;
    [this.#since, this.#cpuMs] = [time, cpuMs()];
    for (const [slot, entry] of this.#active) entry.reported = this.loads.total(slot);
  }

  stop(): void {
    this.#since = undefined;
  }

  /** The rates since the last report, if one is due: of `addLoad`, or of CPU time. */
  report(time: number): LoadReport | undefined {
    const [since, before] = [this.#since, this.#cpuMs];
    if (since === undefined || time - since < REPORT_MS) return undefined;
    [this.#since, this.#cpuMs] = [time, cpuMs()];
    if (this.loads.isUsed) return this.#ownReport(since, time);
    return { unit: 'cpu', topics: [], rest: rounded((this.#cpuMs - before) / (time - since)) };
  }

  #ownReport(since: number, time: number): LoadReport {
    const rates = [...this.#active].map(([slot, entry]) => {
      const { topic, partition, reported } = entry;
      entry.reported = this.loads.total(slot);
      const ms = Math.max(time - Math.max(since, this.loads.began(slot)), PERIOD_MIN_MS);
      return { topic, partition, rate: ((entry.reported - reported) * 1_000) / ms };
    });
    rates.sort((a, b) => b.rate - a.rate);
    const topics = new Map<string, LoadReport['topics'][number]>();
    for (const { topic, partition, rate } of rates.slice(0, NAMED_MAX)) {
      const named = topics.get(topic) ?? { topic, partitions: [], values: [] };
      named.partitions.push(partition);
      named.values.push(rounded(rate));
      topics.set(topic, named);
    }
    const rest = rates.slice(NAMED_MAX).reduce((sum, { rate }) => sum + rate, 0);
    return { unit: 'own', topics: [...topics.values()], rest: rounded(rest) };
  }
}

/** Of all threads of the process. */
function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}

function rounded(rate: number): number {
  return rate > 0 ? Number(Math.min(rate, RATE_MAX).toPrecision(4)) : 0;
}
