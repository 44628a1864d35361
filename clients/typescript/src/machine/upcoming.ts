// The machine's part of a warm hand-over: the partitions that the member prepares while others own
// them, and what it has to report about them.
import type { AssignedTopic, Effect } from '../machine.js';
import { compare, key, REASON_CHARS } from './partition.js';

/** The reports in one heartbeat. The server refuses more than 1,000, or a body above 1 MiB. */
const REPORTS_MAX = 400;

export type PreparationId = [topic: string, partition: number, id: number];
/** `standby`: no move waits for it. `from`: the address of the member that works on the partition. */
export type Preparation = [
  topic: string,
  partition: number,
  id: number,
  key: string | null,
  standby: boolean,
  from: string | null,
  value?: string | undefined,
];
export interface UpcomingTopic {
  topic: string;
  topic_id: string;
  partitions: {
    partition: number;
    id: number;
    key?: string;
    standby?: boolean;
    from?: string;
    value?: string;
  }[];
}
interface Entry {
  preparation: Preparation;
  topicId: string;
  /** The effect `prepare` has named it. That waits while the member still has the partition. */
  hasStarted: boolean;
}
interface Report {
  id: PreparationId;
  error: string | undefined;
  /** The number of the last heartbeat that contained it. */
  sentIn: number;
}

export class UpcomingPartitions {
  #entries = new Map<string, Entry>();
  /** What the coordinator has not accepted yet. */
  readonly #reports = new Map<string, Report>();

  constructor(private readonly effects: Effect[]) {}

  /** Queues a report. Returns false if the preparation was used or discarded. */
  report(id: PreparationId, error: string | undefined): boolean {
    const name = key(id[0], id[1]);
    const entry = this.#entries.get(name);
    if (!entry?.hasStarted || entry.preparation[2] !== id[2]) return false;
    const text = error && Array.from(error).slice(0, REASON_CHARS).join('');
    this.#reports.set(name, { id, error: text, sentIn: 0 });
    return true;
  }

  /** The field of the heartbeat with this number. */
  sendReports(ticket: number): Record<string, unknown> {
    const reports = [...this.#reports.values()].sort((a, b) => compare(a.id, b.id));
    const prepared = reports.slice(0, REPORTS_MAX).map((report) => {
      report.sentIn = ticket;
      const [topic, partition, id] = report.id;
      return { topic, partition, id, ...(report.error !== undefined && { error: report.error }) };
    });
    return prepared.length > 0 ? { prepared } : {};
  }

  /** The coordinator has accepted this heartbeat. Returns whether reports are left. */
  noteAccepted(ticket: number): boolean {
    for (const [name, { sentIn }] of this.#reports) {
      if (sentIn === ticket) this.#reports.delete(name);
    }
    return this.#reports.size > 0;
  }

  /**
   * Takes the preparations that come with a newer assignment, before its grants are applied. Returns
   * the partitions of those that have yet to start.
   */
  take(grants: AssignedTopic[], upcoming: UpcomingTopic[]): string[] {
    const old = this.#takeStarted();
    const used = old.size > 0 ? takeGranted(old, grants) : [];
    const urgent: Preparation[] = [];
    const waiting: string[] = [];
    for (const { topic, topic_id: topicId, partitions } of upcoming) {
      for (const x of partitions) {
        const { partition, id, standby = false } = x;
        const name = key(topic, partition);
        const former = old.get(name);
        const isKept = former?.preparation[2] === id && isFor(former, topicId, x);
        if (isKept) old.delete(name);
        else waiting.push(name);
        const from = x.from ?? null;
        const preparation: Preparation = [topic, partition, id, x.key ?? null, standby, from];
        if (x.value !== undefined) preparation[6] = x.value;
        if (isKept && former.preparation[4] && !standby) urgent.push(preparation);
        this.#entries.set(name, { preparation, topicId, hasStarted: isKept });
      }
    }
    for (const name of this.#reports.keys()) {
      if (!this.#entries.get(name)?.hasStarted) this.#reports.delete(name);
    }
    this.#end('discard', [...old.values()]);
    this.#end('use', used);
    this.#prepare(urgent);
    return waiting;
  }

  /** Starts the preparations of these partitions, unless the member has them. */
  start(names: Iterable<string>, has: (name: string) => boolean): void {
    const started: Preparation[] = [];
    for (const name of names) {
      const entry = this.#entries.get(name);
      if (!entry || entry.hasStarted || has(name)) continue;
      entry.hasStarted = true;
      started.push(entry.preparation);
    }
    this.#prepare(started);
  }

  /** The member is no successor any more. A join ends all preparations at the coordinator too. */
  discard(): void {
    this.#reports.clear();
    this.#end('discard', [...this.#takeStarted().values()]);
  }

  /** Removes all entries, and returns those that have started. */
  #takeStarted(): Map<string, Entry> {
    const entries = this.#entries;
    this.#entries = new Map();
    for (const [name, { hasStarted }] of entries) if (!hasStarted) entries.delete(name);
    return entries;
  }

  #prepare(preparations: Preparation[]): void {
    if (preparations.length > 0) this.effects.push(['prepare', preparations.sort(compare)]);
  }

  #end(kind: 'use' | 'discard', entries: Entry[]): void {
    const ids = entries.map(({ preparation: p }): PreparationId => [p[0], p[1], p[2]]);
    if (ids.length > 0) this.effects.push([kind, ids.sort(compare)]);
  }
}

/** A topic can be created again, and the number of a key can get another name or value. */
function isFor(entry: Entry, topicId: string, listed: { key?: string; value?: string }): boolean {
  const [, , , name, , , value] = entry.preparation;
  return entry.topicId === topicId && name === (listed.key ?? null) && value === listed.value;
}

/** Removes and returns the entries whose partitions are granted. */
function takeGranted(entries: Map<string, Entry>, grants: AssignedTopic[]): Entry[] {
  const granted: Entry[] = [];
  for (const { topic, topic_id: topicId, partitions } of grants) {
    for (const x of partitions) {
      const entry = entries.get(key(topic, x.partition));
      if (!entry || !isFor(entry, topicId, x)) continue;
      entries.delete(key(topic, x.partition));
      granted.push(entry);
    }
  }
  return granted;
}
