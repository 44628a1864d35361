// Tracks the granted partitions that are loading or failing, for a heartbeat's `stalled` field.
import { key as nameOf } from './machine/partition.js';
import type { PreparationId } from './machine/upcoming.js';
import { reportDelay } from './pauses.js';
import { idOf, type CallEvent, type Grant } from './shared.js';

const ENTRIES_MAX = 100;
const PARTITIONS_MAX = 10_000;
const ERROR_BYTES_MAX = 256;
const OTHER_ERRORS = "too many different errors to report; see the worker's log";
/** A handler has recovered once it has run twice as long as its failed call, within these limits. */
const RECOVERY_MIN = 5_000;
const RECOVERY_MAX = 60_000;
/** A failure is kept this long after its grant, because the partition can return. */
const RETENTION = 900_000;
const SWEEP_INTERVAL = 60_000;
/**
 * The end of loading causes a heartbeat. The delay batches partitions, and keeps the long poll open
 * while the handler starts, so that quick takeover notices a crash.
 */
const HURRY_DELAY = 50;
const HURRY_INTERVAL = 250;

interface Stall {
  granted: Grant;
  /** Undefined while the partition is loading. */
  error?: string;
  recovery: number;
  expiresAt: number;
}

interface Entry {
  topic: string;
  partitions: number[];
  error: string | undefined;
}

/** It belongs to the lease thread. */
export class Stalls {
  isAccepted = false;
  /** When an extra heartbeat is due. */
  due = Infinity;
  readonly #current = new Map<string, Stall>();
  readonly #former = new Map<string, Stall>();
  /** Successful preparations, and the partitions of the next grant that use them. */
  readonly #prepared = new Map<string, number>();
  readonly #warm = new Set<string>();
  #nextHurry = -Infinity;
  #nextSweep = -Infinity;

  constructor(private readonly prepares: boolean) {}

  /** How many partitions the next report has to look at. */
  get count(): number {
    return this.#current.size;
  }

  notePrepared([topic, partition, id]: PreparationId): void {
    this.#prepared.set(nameOf(topic, partition), id);
  }

  endPreparations(ids: PreparationId[], areUsed: boolean): void {
    for (const [topic, partition, id] of ids) {
      const name = nameOf(topic, partition);
      if (areUsed && this.#prepared.get(name) === id) this.#warm.add(name);
      this.#prepared.delete(name);
    }
  }

  /** Returns whether the partition is stalled from the start. */
  noteGrant(granted: Grant): boolean {
    const id = idOfGrant(granted);
    const old = this.#current.get(id) ?? this.#former.get(id);
    const isCold = this.prepares && !this.#warm.delete(nameOf(granted[0], granted[1]));
    this.#former.delete(id);
    if (isCold || old?.error !== undefined) {
      this.#current.set(id, { recovery: 0, ...old, granted, expiresAt: Infinity });
    } else this.#current.delete(id);
    return this.#current.has(id);
  }

  noteCall(event: CallEvent, now: number): void {
    const { granted } = event;
    const stall = this.#current.get(idOfGrant(granted));
    if (stall && stall.granted[2] !== granted[2]) return;
    if (event.kind === 'failure') {
      const { error, ran } = event;
      const twice = ran < RECOVERY_MAX ? 2 * ran : 0;
      const recovery = Math.min(Math.max(twice, RECOVERY_MIN), RECOVERY_MAX);
      this.#current.set(idOfGrant(granted), { granted, error, recovery, expiresAt: Infinity });
      // Baton must learn of a new failure before it moves more partitions.
      if (stall?.error === undefined && this.isAccepted) this.due = Math.max(now, this.#nextHurry);
    } else if (stall) {
      stall.expiresAt = event.kind === 'start' ? now + stall.recovery : now;
      if (stall.error === undefined && this.isAccepted) {
        this.due = Math.min(this.due, Math.max(now + HURRY_DELAY, this.#nextHurry));
      }
    }
  }

  /** Whether to send an extra heartbeat now. */
  takeDue(now: number): boolean {
    if (now < this.due) return false;
    this.due = Infinity;
    this.#nextHurry = now + HURRY_INTERVAL + reportDelay(this.#current.size);
    return true;
  }

  /** The entries for a heartbeat that is sent now, if there are any. */
  report(hasGrant: (granted: Grant) => boolean, now: number): Entry[] | undefined {
    this.due = Infinity;
    if (now >= this.#nextSweep) {
      this.#nextSweep = now + SWEEP_INTERVAL;
      for (const [id, { expiresAt }] of this.#former) if (now >= expiresAt) this.#former.delete(id);
    }
    for (const [id, stall] of this.#current) {
      if (now < stall.expiresAt && hasGrant(stall.granted)) continue;
      this.#current.delete(id);
      if (now < stall.expiresAt && stall.error !== undefined) {
        this.#former.set(id, { ...stall, expiresAt: now + RETENTION });
      }
    }
    if (!this.isAccepted || this.#current.size === 0) return undefined;
    return group([...this.#current.values()]);
  }
}

/** Cuts an error between two characters, and replaces lone surrogates, which the server refuses. */
export function shortenError(text: string): string {
  const bytes = Buffer.alloc(ERROR_BYTES_MAX);
  return bytes.toString('utf8', 0, bytes.write(text));
}

function idOfGrant([topic, partition, , key]: Grant): string {
  return idOf({ topic, partition, key });
}

function kindOf(topic: string, error: string | undefined): string {
  return error === undefined ? topic : `${topic}:${error}`;
}

function group(stalls: Stall[]): Entry[] {
  const rank = ({ error }: Stall): number => (error === undefined ? 1 : 0);
  const failingFirst = stalls.sort((a, b) => rank(a) - rank(b)).slice(0, PARTITIONS_MAX);
  let room = ENTRIES_MAX;
  if (new Set(failingFirst.map((s) => kindOf(s.granted[0], s.error))).size > ENTRIES_MAX) {
    // Each topic needs an entry for its other errors, and an entry for loading.
    room -= new Set(failingFirst.map((s) => `${s.granted[0]}:${rank(s)}`)).size;
  }
  const entries = new Map<string, Entry>();
  for (const stall of failingFirst) {
    const [topic, partition] = stall.granted;
    const fits = entries.size < room || entries.has(kindOf(topic, stall.error));
    const error = fits || stall.error === undefined ? stall.error : OTHER_ERRORS;
    const entry = entries.get(kindOf(topic, error)) ?? { topic, partitions: [], error };
    entries.set(kindOf(topic, error), entry);
    entry.partitions.push(partition);
  }
  return [...entries.values()].slice(0, ENTRIES_MAX);
}
