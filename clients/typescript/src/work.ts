// Runs the handler for each grant: retries it, stops it, and reports when it has returned.
import { AsyncLocalStorage } from 'node:async_hooks';
import { leaseNow, now, STEP } from './clock.js';
import { describe, invalidSetting, Lost } from './errors.js';
import { Guard, sleep, type Owner } from './guard.js';
import type { SharedLoads } from './load.js';
import { list, printable, type Log } from './log.js';
import { REASON_CHARS } from './machine/partition.js';
import { describePause, nextPause, reportDelay, withJitter } from './pauses.js';
import type { Load, Preparations } from './preparations.js';
import { idOf, idOfKey } from './shared.js';
import type { CallEvent, Change, GiveUp, Grant, SharedTimes, ToThread } from './shared.js';
import { shortenError } from './stalls.js';

/**
 * After a loss, the member joins again although a handler has not returned yet. `check` fails there,
 * so this is safe.
 */
const LOST_HANDLER_MS = 10_000;
/** An owned partition that waits longer for its state is named in the log. */
const LOADING_WARNING_MS = 30_000;
/** A retry that waits this long for requests counts as another failure. */
const DRAIN_MS = 10_000;
/** A failure after this much work counts as the first one. */
const WORKED_MS = 60_000;
/** A partition that returns within this time after its pause continues its backoff. */
const BACKOFF_RETENTION_MS = 60_000;
const LOSSES: Record<string, string> = {
  lapsed: 'the lease has expired',
  taken: 'taken by the coordinator',
  fenced: 'the member is fenced',
  removed: 'the member was removed',
  unknownmember: 'the coordinator does not know the member',
  replaced: 'another process replaced the member',
  refused: 'the cluster rejected the member',
};

interface Work {
  guard: Guard;
  slot: number;
  /** The last pause after a failure, without jitter, and its end as `performance.now`. */
  backoff: { pause: number; until: number };
  /** `waiting` while a request or the handler from a previous grant still runs. */
  state: 'waiting' | 'running' | 'ended';
  /** Set when the machine has ended the grant. */
  stop?: 'revoked' | 'lost';
  /** `impossible` if the cluster could not move the partition the last time. */
  giveUp?: 'asked' | 'impossible';
  hasWarned?: boolean;
  /** The call of `prepare` from before the grant, until the first attempt takes it. */
  early: Load | undefined;
  /** True while a member with `prepare` has no state for the handler. */
  lacksState: boolean;
  /** Whether it has been loading or failing. Only then does the lease thread follow its calls. */
  hasStalled: boolean;
  /** When the running handler was called, as `performance.now`. */
  calledAt?: number | undefined;
  /** Resolves when the handler runs no longer. */
  ended: Promise<void>;
}

interface Context {
  handler: (guard: Guard, state?: unknown) => unknown;
  preparations: Preparations | undefined;
  owner: Owner;
  times: SharedTimes;
  loads: SharedLoads;
  log: Log;
  post: (message: ToThread) => void;
  maxFailures: number;
  maxBackoff: number;
  progressTimeout: number;
}

const current = new AsyncLocalStorage<Work>();

export class Handlers {
  readonly #work = new Map<string, Work>();
  /** The work that `watch` has to look at. It includes all that `cannotRun`. */
  readonly #watched = new Set<Work>();
  /** Of partitions that were given up: they may come back at once. */
  readonly #backoffs = new Map<string, Work['backoff']>();
  #finished: Grant[] = [];
  #giveUps: GiveUp[] = [];
  #calls: CallEvent[] = [];
  #report: NodeJS.Timeout | undefined;

  constructor(private readonly context: Context) {}

  get guards(): Guard[] {
    return [...this.#work.values()].filter(isReady).map(({ guard }) => guard);
  }

  /** The active guard of a key, if there is one. */
  guard(of: string | { topic: string; partition: number }): Guard | undefined {
    const work = this.#work.get(typeof of === 'string' ? idOfKey(of) : idOf(of));
    return work && isReady(work) ? work.guard : undefined;
  }

  /** Whether the caller is a handler that still runs. */
  get isCaller(): boolean {
    const work = current.getStore();
    return work?.state === 'running' && this.#work.get(idOf(work.guard)) === work;
  }

  endOf(guard: Guard): number {
    const work = this.#work.get(idOf(guard));
    return work ? this.context.times.endOf(work.slot, guard.token) : -1;
  }

  addLoad(guard: Guard, n: number): void {
    const work = this.#work.get(idOf(guard));
    // After a stop, the slot can belong to another partition.
    if (work?.guard.token === guard.token && !work.stop) this.context.loads.add(work.slot, n);
  }

  noteExpiry(guard: Guard): void {
    const work = this.#work.get(idOf(guard));
    if (work?.guard === guard) this.#watched.add(work);
  }

  apply(change: Change): void {
    const { log, preparations } = this.context;
    switch (change.kind) {
      case 'prepare':
        preparations?.add(change.preparations);
        break;
      case 'use':
      case 'discard':
        preparations?.[change.kind](change.ids);
        break;
      case 'grant':
        log.write('info', `${list(change.grants.map(({ granted }) => granted))}: granted`);
        for (const { granted, slot, isStalled } of change.grants) {
          this.#start(granted, slot, isStalled);
        }
        break;
      case 'revoke':
        this.#stop(change.granted, 'revoked');
        break;
      case 'lose':
        log.write(
          'warn',
          `${list(change.granted)}: lost, ${LOSSES[change.reason] ?? change.reason}`,
        );
        this.#stop(change.granted, 'lost', change.heldUntil);
        break;
      case 'givenUp':
        for (const result of change.results) this.#givenUp(result, result.done);
        log.flush();
        break;
    }
  }

  /** Gives up the partitions that are held without work, or names them in the log. */
  watch(): void {
    const { progressTimeout } = this.context;
    const time = leaseNow();
    // Keys come and go, so their pauses must not pile up.
    for (const [id, { until }] of this.#backoffs) {
      if (performance.now() >= until + BACKOFF_RETENTION_MS) this.#backoffs.delete(id);
    }
    for (const work of this.#watched) {
      const isCurrent = !work.stop && this.#work.get(idOf(work.guard)) === work;
      if (!isCurrent || !cannotRun(work)) this.#watched.delete(work);
    }
    // Only a progress timeout concerns the handlers that run.
    for (const work of progressTimeout === Infinity ? this.#watched : this.#work.values()) {
      if (work.stop || time + STEP >= this.endOf(work.guard)) continue;
      const ms = performance.now() - work.guard.progressed;
      if (work.guard.hasExpired) {
        work.guard.stop(new Lost('the lease was renewed too late'));
        this.#giveUpIdle(work, 'the lease was renewed too late');
      } else if (work.state === 'waiting' && ms > LOST_HANDLER_MS) {
        this.#giveUpIdle(work, 'a request or the handler from a previous grant has not returned');
      } else if (work.state === 'running' && !work.lacksState && ms > progressTimeout) {
        this.#giveUpIdle(work, `no progress for ${progressTimeout / 1_000} s`);
      } else if (work.state === 'running' && work.lacksState && ms > LOADING_WARNING_MS) {
        // So the warning is repeated only after the same time.
        work.guard.progress();
        this.#log('warn', work, 'stalled, prepare has not returned');
      }
    }
  }

  /** The member has ended. Returns the partitions whose handlers or requests still run. */
  abandon(): Grant[] {
    clearTimeout(this.#report);
    this.context.preparations?.abandon();
    this.context.log.flush();
    const all = [...this.#work.values()];
    const reason = new Lost('the member has ended');
    for (const { guard } of all) guard.stop(reason);
    return all
      .filter(({ state, guard }) => state === 'running' || guard.admission.hasRequests)
      .map(({ guard }) => grantOf(guard));
  }

  #start([topic, partition, token, key, value]: Grant, slot: number, hasStalled: boolean): void {
    const guard = new Guard(this.context.owner, topic, partition, token, key, value);
    const name = idOf(guard);
    // The handler or requests of an earlier grant may still run. Two grants must not work at once.
    const earlier = this.#work.get(name);
    const previous = earlier ? untilIdle(earlier) : Promise.resolve();
    const former = this.#backoffs.get(name);
    this.#backoffs.delete(name);
    const isRecent = former && performance.now() < former.until + BACKOFF_RETENTION_MS;
    const backoff = isRecent ? former : { pause: 0, until: 0 };
    const { preparations } = this.context;
    const [early, lacksState] = [preparations?.take(guard), preparations !== undefined];
    const work: Work = {
      guard,
      slot,
      backoff,
      early,
      lacksState,
      hasStalled,
      state: 'waiting',
      ended: previous,
    };
    work.ended = previous.then(async () => {
      work.state = 'running';
      await current.run(work, () => this.#retry(work));
      preparations?.cancel(work.early);
      work.state = 'ended';
    });
    this.#work.set(name, work);
    this.#watched.add(work);
  }

  async #retry(work: Work): Promise<void> {
    const { guard, backoff } = work;
    for (let failures = 1; ; failures += 1) {
      const wait = backoff.until - performance.now();
      // A pause is no lack of progress.
      guard.progressed = Math.max(performance.now(), backoff.until);
      if (wait > 0) await sleep(wait, guard.signal);
      if (guard.admission.hasRequests) await waitForRequests(guard);
      if (hasToStop(guard)) return;
      const began = performance.now();
      const failure = await attempt(() => this.#call(work));
      if (!failure) {
        if (work.hasStalled && !hasToStop(guard))
          this.#note({ kind: 'success', granted: grantOf(guard) });
        return;
      }
      guard.admission.withdrawState();
      work.lacksState = this.context.preparations !== undefined;
      if (work.lacksState) this.#watched.add(work);
      const { error } = failure;
      if (hasToStop(guard)) {
        if (!isCancellation(error, guard))
          this.#log('warn', work, 'the handler failed while stopping', error);
        return;
      }
      this.#noteFailure(work, describe(error));
      work.calledAt = undefined;
      if (performance.now() - began > WORKED_MS) [failures, backoff.pause] = [1, 0];
      backoff.pause = nextPause(backoff.pause, this.context.maxBackoff);
      const delay = withJitter(backoff.pause);
      backoff.until = performance.now() + delay;
      this.#log('error', work, `the handler failed, retrying in ${describePause(delay)}`, error);
      if (failures < this.context.maxFailures) continue;
      // While heartbeats fail, no other member could get the partition. But after `Lost`, no retry
      // can succeed.
      if (error instanceof Lost || !this.context.times.isCutOff) {
        this.#giveUp(work, `failed ${failures} times: ${describe(error)}`);
      }
    }
  }

  /** Calls the handler once. A state is used once, so each further call has a new one. */
  #call(work: Work): unknown {
    const { handler, preparations } = this.context;
    const { guard, early } = work;
    if (guard.admission.hasRequests) {
      throw new Error('requests are still running after the handler failed');
    }
    if (!preparations) {
      this.#noteStart(work);
      return handler(guard);
    }
    work.early = undefined;
    return preparations.withState(guard, early, (state) => {
      work.lacksState = false;
      guard.progress();
      this.#noteStart(work);
      return handler(guard, state);
    });
  }

  #noteStart(work: Work): void {
    work.guard.admission.expectState();
    this.context.loads.begin(work.slot, now());
    work.calledAt = performance.now();
    if (work.hasStalled) this.#note({ kind: 'start', granted: grantOf(work.guard) });
  }

  #noteFailure(work: Work, text: string): void {
    const ran = work.calledAt === undefined ? 0 : performance.now() - work.calledAt;
    work.hasStalled = true;
    this.#note({ kind: 'failure', granted: grantOf(work.guard), error: shortenError(text), ran });
  }

  #note(event: CallEvent): void {
    this.#calls.push(event);
    this.#scheduleReport();
  }

  #giveUpIdle(work: Work, text: string): void {
    if (work.giveUp !== 'asked') this.#noteFailure(work, text);
    this.#giveUp(work, text);
  }

  #giveUp(work: Work, text: string): void {
    if (work.giveUp === 'asked') return;
    work.giveUp = 'asked';
    // The server refuses half of a surrogate pair, which the cut can leave.
    const reason = Buffer.from(printable(text.slice(0, REASON_CHARS))).toString();
    this.#giveUps.push({ granted: grantOf(work.guard), reason });
    this.#scheduleReport();
  }

  #givenUp({ granted, reason }: GiveUp, done: boolean): void {
    const work = this.#work.get(
      idOf({ topic: granted[0], partition: granted[1], key: granted[3] }),
    );
    if (done) this.context.log.collect('error', granted, `given up: ${reason}`);
    if (done || work?.guard.token !== granted[2] || work.stop) return;
    work.giveUp = 'impossible';
    // The grant is valid and stays here, so the work continues with a new guard.
    if (work.guard.hasExpired) this.#start(granted, work.slot, true);
    else if (!work.hasWarned) {
      work.hasWarned = true;
      this.context.log.collect(
        'error',
        granted,
        `${reason}. This cluster cannot move a single partition`,
      );
    }
  }

  /**
   * Asks handlers to return: at once after a loss, and otherwise when their requests have finished.
   * Confirms each partition when nothing uses it, or when a lost partition reaches the time limit.
   */
  #stop(all: Grant[], stop: 'revoked' | 'lost', heldUntil = -1): void {
    const reason =
      stop === 'lost'
        ? new Lost('the partition is lost')
        : new Error('the partition must be released');
    const open = new Set<Work>();
    for (const [topic, partition, token, key] of all) {
      const name = idOf({ topic, partition, key });
      const work = this.#work.get(name);
      if (work?.guard.token !== token) continue;
      work.stop = stop;
      const { guard } = work;
      guard.admission.close();
      if (stop === 'lost') guard.stop(reason);
      else guard.admission.afterRequests(guard.stop.bind(guard, reason));
      if (work.giveUp) this.#backoffs.set(name, work.backoff);
      // A handler that has not begun will not begin.
      if (work.state === 'waiting') this.#confirm(work);
      else open.add(work);
      void untilIdle(work).then(() => {
        if (open.delete(work)) this.#confirm(work);
        if (this.#work.get(name) === work) this.#work.delete(name);
      });
    }
    if (stop === 'revoked') return;
    setTimeout(() => {
      for (const work of open) {
        const blocker = work.guard.admission.hasRequests ? 'a request' : 'the handler';
        this.#log(
          'error',
          work,
          `${blocker} is still running after the loss, which blocks a new grant`,
        );
        // Rejoining frees the partition, so it waits for requests until the old lease expires.
        const ms = work.guard.admission.hasRequests ? Math.max(heldUntil - now(), 0) : 0;
        setTimeout(() => {
          if (open.delete(work)) this.#confirm(work);
        }, ms).unref();
      }
    }, LOST_HANDLER_MS).unref();
  }

  #confirm(work: Work): void {
    if (work.stop === 'revoked') this.#log('info', work, 'released');
    this.#finished.push(grantOf(work.guard));
    this.#scheduleReport();
  }

  #log(level: 'info' | 'warn' | 'error', { guard }: Work, text: string, error?: unknown): void {
    const line = error === undefined ? text : `${text}: ${describe(error)}`;
    this.context.log.collect(level, grantOf(guard), line, error);
    this.#scheduleReport();
  }

  #scheduleReport(): void {
    this.#report ??= setTimeout(() => {
      const [finished, giveUp, calls] = [this.#finished, this.#giveUps, this.#calls.splice(0)];
      [this.#finished, this.#giveUps, this.#report] = [[], [], undefined];
      this.context.log.flush();
      if (finished.length + giveUp.length + calls.length > 0)
        this.context.post({ kind: 'report', finished, giveUp, calls });
    }, reportDelay(this.context.times.listedCount));
  }
}

/** Refuses what would do no work when it is called. */
export function checkHandler(handler: unknown): void {
  if (typeof handler !== 'function') throw invalidSetting('the handler must be a function');
  refuseGenerator(handler);
}

/** Calls a function of the program and awaits it. Resolves to what it has thrown, if anything. */
export async function attempt(call: () => unknown): Promise<{ error: unknown } | undefined> {
  try {
    refuseGenerator(await call());
    return undefined;
  } catch (error) {
    return { error };
  }
}

/** True even before the signal aborts: after a loss, and while a release waits for requests. */
export function hasToStop(guard: Guard): boolean {
  return !guard.active || guard.admission.isClosed;
}

/** Whether an error only says that the partition is no longer to be used. */
export function isCancellation(error: unknown, guard: Guard): boolean {
  const { name } = Object(error) as { name?: unknown };
  return error instanceof Lost || error === guard.signal.reason || name === 'AbortError';
}

/** Whether requests may reach the partition. */
function isReady({ guard, lacksState }: Work): boolean {
  return !lacksState && !hasToStop(guard);
}

/** Whether the handler cannot work yet, or can no longer. */
function cannotRun({ guard, state, lacksState }: Work): boolean {
  return state === 'waiting' || lacksState || guard.hasExpired;
}

/** Resolves when the handler and the requests of stopped work have finished. */
async function untilIdle({ ended, guard }: Work): Promise<void> {
  await ended;
  await guard.admission.drained();
}

/** Delays a retry until the requests have finished, but at most for `DRAIN_MS`. */
async function waitForRequests(guard: Guard): Promise<void> {
  // This wait does not count toward the progress timeout.
  guard.progressed = performance.now() + DRAIN_MS;
  await Promise.race([guard.admission.drained(), sleep(DRAIN_MS, guard.signal)]);
  guard.progress();
}

function refuseGenerator(value: unknown): void {
  if (/^\[object (Async)?Generator/.test(Object.prototype.toString.call(value))) {
    throw invalidSetting(
      'the handler is a generator, so its body would never run: use an async function',
    );
  }
}

function grantOf({ topic, partition, token, key, value }: Guard): Grant {
  return [topic, partition, token, key, value];
}
