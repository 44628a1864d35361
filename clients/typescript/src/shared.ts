// What the program and the lease thread share: memory that both read at any time, and messages.
import type { SharedClock } from './clock.js';
import type { Config } from './machine.js';
import type { Preparation, PreparationId } from './machine/upcoming.js';
import type { Answer, Failure, Settings } from './http.js';

/** The keys of a group are the partitions of this topic. */
export const KEYS_TOPIC = '@keys';
/** The most partitions that one member can own. */
export const PARTITIONS_MAX = 100_000;
const HEADER = 4;

/**
 * Times that both threads read, as whole milliseconds: the end of the lease, and when the event loop
 * of the program ran last. For each owned partition a slot has its token and the time at which its
 * use ends, or 0 if it lasts as long as the lease. A flag is set while heartbeats are failing.
 * The ends are times of the lease clock.
 */
export class SharedTimes {
  readonly #numbers: BigInt64Array;
  constructor(readonly buffer = new SharedArrayBuffer(8 * (HEADER + 2 * PARTITIONS_MAX))) {
    this.#numbers = new BigInt64Array(buffer);
  }
  get deadline(): number {
    return this.#load(0);
  }
  set deadline(time: number) {
    this.#store(0, time);
  }
  get loopRan(): number {
    return this.#load(1);
  }
  set loopRan(time: number) {
    this.#store(1, time);
  }
  /** Whether the last heartbeat has failed. */
  get isCutOff(): boolean {
    return this.#load(2) === 1;
  }
  set isCutOff(value: boolean) {
    this.#store(2, Number(value));
  }
  /** How many partitions a heartbeat lists, because they are stopping or stalled. */
  get listedCount(): number {
    return this.#load(3);
  }
  set listedCount(count: number) {
    this.#store(3, count);
  }
  grant(slot: number, token: number): void {
    // The token comes first, so that a guard of an earlier grant does not see the new end.
    this.#store(HEADER + 2 * slot, token);
    this.#store(HEADER + 2 * slot + 1, 0);
  }
  /** The use of the partition ends at this time; -1: it has ended. */
  setEnd(slot: number, time: number): void {
    this.#store(HEADER + 2 * slot + 1, time);
  }
  /** Until when the partition may be used under this token. */
  endOf(slot: number, token: number): number {
    // The deadline is read first: when a lease ends, the slots end before a later join moves it.
    const deadline = this.deadline;
    const end = this.#load(HEADER + 2 * slot + 1);
    if (this.#load(HEADER + 2 * slot) !== token) return -1;
    return end === 0 ? deadline : Math.min(deadline, end);
  }
  #load(index: number): number {
    return Number(Atomics.load(this.#numbers, index));
  }
  #store(index: number, value: number): void {
    Atomics.store(this.#numbers, index, BigInt(Math.floor(value)));
  }
}

/** What the machine calls `Granted`, with a key's name. Only a new grant needs the value. */
export type Grant = [
  topic: string,
  partition: number,
  token: number,
  key?: string | undefined,
  value?: string | undefined,
];
export interface Place {
  topic: string;
  partition: number;
  key?: string | undefined;
}

/** Identifies a partition, or a key. A key's number does not: it can get another name later. */
export function idOf({ topic, partition, key }: Place): string {
  return key === undefined ? `${topic}:${partition}` : idOfKey(key);
}

export function idOfKey(key: string): string {
  return `/${key}`;
}

export interface ThreadData {
  config: Config;
  /** Fields of a join that the machine does not know. Undefined ones are not sent. */
  join: {
    keys: true | undefined;
    singleton: true | undefined;
    address: string | undefined;
    prepares: true | undefined;
    max_partitions: number | undefined;
    pools: string[] | undefined;
  };
  group: string;
  http: Settings;
  times: SharedArrayBuffer;
  loads: SharedArrayBuffer;
  clock: SharedClock;
  stallTimeout: number;
  finishTimeout: number;
}
export interface Commit {
  topic: string;
  partition: number;
  token: number;
  offset: number;
  metadata: string;
}
/** A request that the program waits for. */
export type Question =
  | { kind: 'commit'; commit: Commit }
  | { kind: 'committed'; place: Place }
  | { kind: 'topic'; topic: string };
export interface GiveUp {
  granted: Grant;
  reason: string;
}
export interface Prepared {
  id: PreparationId;
  error: string | undefined;
}
/** A step in a handler's call. `ran` is how long the handler ran, in milliseconds. */
export type CallEvent =
  | { kind: 'start' | 'success'; granted: Grant }
  | { kind: 'failure'; granted: Grant; error: string; ran: number };
export type ToThread =
  | { kind: 'ask'; id: number; question: Question; timeout: number }
  /** The handlers that have stopped, and the partitions that another member should get. */
  | { kind: 'report'; finished: Grant[]; giveUp: GiveUp[]; calls: CallEvent[] }
  | { kind: 'prepared'; reports: Prepared[] }
  | { kind: 'leave'; limit: number };
/** What happens to partitions. */
export type Change =
  | { kind: 'grant'; grants: { granted: Grant; slot: number; isStalled: boolean }[] }
  | { kind: 'revoke'; granted: Grant[] }
  | { kind: 'lose'; heldUntil: number; granted: Grant[]; reason: string }
  | { kind: 'prepare'; preparations: Preparation[] }
  | { kind: 'use' | 'discard'; ids: PreparationId[] }
  /** `done` is false if the cluster cannot move a single partition, or if its use has ended. */
  | { kind: 'givenUp'; results: (GiveUp & { done: boolean })[] };
export type FromThread =
  | Change
  | { kind: 'answer'; id: number; answer: Answer }
  | { kind: 'joined' }
  | { kind: 'log'; level: 'info' | 'warn' | 'error'; text: string }
  /** The group cannot run the singleton job. */
  | { kind: 'refused'; failure: Failure }
  | { kind: 'left' };
