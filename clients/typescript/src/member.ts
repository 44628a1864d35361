import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';
// Not the global timers, which a program or its test framework can replace.
import { clearInterval, setInterval } from 'node:timers';
import { Worker } from 'node:worker_threads';
import { notServing } from './admission.js';
import { leaseNow, now, sharedClock, STEP } from './clock.js';
import {
  BatonError,
  describe,
  hasMark,
  invalidSetting,
  Lost,
  mark,
  rejectedOffset,
} from './errors.js';
import { sleep, TIMER_MAX, type CommittedOffset, type Guard, type Owner } from './guard.js';
import type { Answer, Failure } from './http.js';
import { Keys, type AddOptions, type KeysChange, type KeySpecs, type Names } from './keys.js';
import { SharedLoads } from './load.js';
import { list, Log } from './log.js';
import type { Config } from './machine.js';
import { checkOptions, httpSettings, type Connection, type Options } from './options.js';
import { RETRY_MAX } from './pauses.js';
import { Preparations } from './preparations.js';
import { KEYS_TOPIC, SharedTimes } from './shared.js';
import type { FromThread, Question, ThreadData, ToThread } from './shared.js';
import code from './thread-code.js';
import { checkHandler, Handlers } from './work.js';

const MEMBER = Symbol.for('baton-client.Member');
const LOOP_INTERVAL = 500;
const ENDED: Answer = {
  failure: { code: 'MEMBER_ENDED', message: 'the member has ended', retriable: false },
};

/**
 * Works on one key or partition until `guard.signal` aborts. What it returns is awaited. If it fails, it is
 * called again after a pause, and another process gets the partition after `maxFailures` failures.
 * With the option `prepare` it also gets the state, and owns it from then on.
 */
export type Handler<State = void> = (guard: Guard, state: State) => unknown;

/** Handles one request. `Published` is the type that the handler passes to `Guard.publish`. */
type Request<Published, Result> = (state: Published, guard: Guard) => Result | PromiseLike<Result>;

/** A member of a group. A separate thread renews its lease, even while the program is busy. */
export class Member<State = void> {
  readonly group: string;
  /** Resolves when the member has joined its group for the first time. */
  readonly joined: Promise<void>;
  /** Resolves when the member has left, and rejects if an error has stopped it. */
  readonly ended: Promise<void>;
  /** @internal */
  readonly log: Log;
  readonly #times = new SharedTimes();
  readonly #handlers: Handlers;
  readonly #answers = new Map<number, (answer: Answer) => void>();
  readonly #thread: Worker;
  readonly #options: Connection;
  readonly #preparations: Preparations | undefined;
  readonly #shutdownTimeout: number;
  #keys: Keys | undefined;
  #requests = 0;
  #hasEnded = false;
  #hasLeft = false;
  /** Ends the member without a leave. */
  #abandon: () => void = () => undefined;

  /** Joins the group. Throws INVALID_SETTING for a handler or an option that cannot work. */
  constructor(handler: Handler<State>, options: Options<State>);
  /** @internal */
  // eslint-disable-next-line @typescript-eslint/unified-signatures -- users see only the first
  constructor(handler: Handler<State>, options: Options<State>, singleton: true);
  constructor(handler: Handler<State>, options: Options<State>, singleton?: true) {
    checkHandler(handler);
    const unknown = checkOptions(options);
    mark(this, MEMBER);
    this.group = options.group;
    this.#options = { ...options };
    this.#shutdownTimeout = options.shutdownTimeout ?? 25_000;
    // eslint-disable-next-line @typescript-eslint/no-unnecessary-condition -- may be null
    this.log = new Log(options.group, options.logger ?? undefined);
    for (const name of unknown)
      this.log.write('warn', `the option ${name} is unknown and will be ignored`);
    this.#times.loopRan = now();
    const loads = new SharedLoads();
    const workerData: ThreadData = {
      config: machineConfig(options),
      join: {
        keys: options.keys || undefined,
        singleton,
        // eslint-disable-next-line @typescript-eslint/no-unnecessary-condition -- may be null
        address: options.address ?? undefined,
        prepares: options.prepare ? true : undefined,
        // eslint-disable-next-line @typescript-eslint/no-unnecessary-condition -- may be null
        max_partitions: options.maxPartitions ?? undefined,
        pools: options.pools ? [options.pools].flat() : undefined,
      },
      group: options.group,
      http: httpSettings(options),
      times: this.#times.buffer,
      loads: loads.buffer,
      clock: sharedClock(),
      stallTimeout: options.stallTimeout ?? 30_000,
      finishTimeout: options.finishTimeout ?? Math.min(10_000, 0.4 * this.#shutdownTimeout),
    };
    const maxBackoff = options.maxBackoff ?? RETRY_MAX;
    this.#preparations = options.prepare
      ? new Preparations({
          group: options.group,
          prepare: options.prepare,
          discard: options.discard as ((state: unknown) => unknown) | undefined,
          concurrency: options.prepareConcurrency ?? 4,
          maxBackoff,
          log: this.log,
          post: this.#post.bind(this),
        })
      : undefined;
    this.#handlers = new Handlers({
      handler: handler as Handler<unknown>,
      preparations: this.#preparations,
      owner: this.#owner(),
      times: this.#times,
      loads,
      log: this.log,
      post: this.#post.bind(this),
      maxFailures: options.maxFailures ?? 3,
      maxBackoff,
      progressTimeout: options.progressTimeout ?? Infinity,
    });
    this.#thread = startThread(workerData);
    const { promise, resolve, reject }: PromiseWithResolvers<void> = Promise.withResolvers();
    this.ended = this.#followThread(Math.min(LOOP_INTERVAL, workerData.stallTimeout / 4), resolve);
    this.ended.catch(reject);
    this.joined = promise;
    this.joined.catch(() => undefined);
    if (options.signal) this.#leaveAt(options.signal);
  }

  /** @internal */
  static [Symbol.hasInstance](value: unknown): boolean {
    if (this === Member) return hasMark(value, MEMBER);
    return Function.prototype[Symbol.hasInstance].call(this, value);
  }

  /**
   * Calls `request` with the key's published state, and resolves to its result. A release or a retry
   * of the key's handler waits until it has settled. An expired lease does not wait, so writes still
   * need a fence. An error in `request` does not fail the handler.
   *
   * Rejects with `NotOwner` unless this process owns the key, the handler has called
   * `Guard.publish`, and no release has begun. Respond with status 421 in that case.
   */
  serve<Published, Result>(key: string, request: Request<Published, Result>): Promise<Result> {
    return admit(this.#guardOfKey(key), key, request);
  }

  /** Like `serve`, for a partition of a topic. */
  serveOf<Published, Result>(
    topic: string,
    partition: number,
    request: Request<Published, Result>,
  ): Promise<Result> {
    return admit(this.#handlers.guard({ topic, partition }), `${topic}:${partition}`, request);
  }

  /**
   * The keys and partitions that this process owns now. A release does not wait for the caller. To
   * handle a request, use `serve`.
   */
  get guards(): Guard[] {
    return this.#handlers.guards;
  }

  /**
   * Whether this process owns the key now and has not been asked to release it. With `prepare`,
   * only once the handler has its state. The answer can change at any time. To handle a request,
   * use `serve`.
   */
  owns(key: string): boolean {
    return this.#guardOfKey(key) !== undefined;
  }

  /** Like `Keys.add`, for the member's group. */
  async addKeys(names: KeySpecs, options: AddOptions = {}): Promise<KeysChange> {
    this.#keys ??= new Keys(this.group, this.#options);
    return this.#keys.add(names, options);
  }

  /** Like `Keys.remove`, for the member's group. */
  async removeKeys(names: Names): Promise<KeysChange> {
    this.#keys ??= new Keys(this.group, this.#options);
    return this.#keys.remove(names);
  }

  /** Whether the member has a valid lease now, with or without partitions. */
  get connected(): boolean {
    return !this.#hasEnded && leaseNow() + STEP < this.#times.deadline;
  }

  /**
   * Whether the member is `connected` and able to take partitions, for a readiness probe.
   *
   * A member that has no working or prepared partition is not ready during its first calls of
   * `prepare`, or after `prepare` has failed. It is ready again when a call succeeds, or 15 minutes
   * after the last failure if it has nothing left to prepare.
   */
  get ready(): boolean {
    const isInDoubt = this.#preparations?.readiness.isInDoubt(performance.now()) ?? false;
    return this.connected && (!isInDoubt || this.guards.length > 0);
  }

  /** Whether the member has left or failed, for a liveness probe. `ended` has the error. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /**
   * Releases all partitions and leaves. Resolves to false if that is not done within `timeout`
   * milliseconds; the partitions are then free when the lease has expired. Called by a handler, it
   * starts the leave and resolves to false at once, because the leave waits for that handler. With
   * `prepare`, the handlers continue until their successors are prepared or `finishTimeout` is left.
   * Do not await it inside `serve`, where it would wait for itself.
   *
   * If no node accepts the leave, it logs a warning and still resolves to true. The partitions may
   * then stall until the session expires.
   */
  async leave(timeout = this.#shutdownTimeout): Promise<boolean> {
    if (!(timeout >= 0)) throw invalidSetting('the leave timeout must be a non-negative number');
    const leaving = this.#leave(timeout);
    if (!this.#handlers.isCaller) return leaving;
    // `ended` reports the error.
    leaving.catch(() => undefined);
    return false;
  }

  /** Until when the partition may be used. @internal */
  endOf(guard: Guard): number {
    return this.#hasEnded ? -1 : this.#handlers.endOf(guard);
  }

  /** The number of partitions that a topic has in Baton. @internal */
  async partitionsOf(topic: string): Promise<number> {
    return Number((await this.#ask({ kind: 'topic', topic }, 5_000))['partitions']);
  }

  #guardOfKey(key: string): Guard | undefined {
    return typeof key === 'string' ? this.#handlers.guard(key) : undefined;
  }

  async #leave(timeout: number): Promise<boolean> {
    this.#post({ kind: 'leave', limit: Math.min(timeout, TIMER_MAX) });
    const limit = new AbortController();
    void sleep(timeout, limit.signal).then((isLate) => {
      if (isLate) this.#abandon();
    });
    await this.ended.finally(() => {
      limit.abort();
    });
    return this.#hasLeft;
  }

  #leaveAt(signal: AbortSignal): void {
    const leave = (): void => void this.leave().catch(() => undefined);
    const forget = (): void => {
      signal.removeEventListener('abort', leave);
    };
    if (signal.aborted) leave();
    else signal.addEventListener('abort', leave);
    this.ended.then(forget, forget);
  }

  /** Carries out what the lease thread reports, until the member ends. */
  async #followThread(interval: number, joined: () => void): Promise<void> {
    const beat = setInterval(() => {
      this.#times.loopRan = now();
      this.#handlers.watch();
    }, interval).unref();
    let refusal: Failure | undefined;
    try {
      await new Promise<void>((resolve, reject) => {
        this.#abandon = resolve;
        this.#thread.on('error', reject).on('exit', () => {
          reject(new Error('the lease thread exited'));
        });
        this.#thread.on('message', (message: FromThread) => {
          if (this.#hasEnded) return;
          if (message.kind === 'joined') joined();
          else if (message.kind === 'log') this.log.write(message.level, message.text);
          else if (message.kind === 'answer') this.#answers.get(message.id)?.(message.answer);
          else if (message.kind === 'refused') {
            refusal = message.failure;
            // Only a join is refused, so there is no session to leave.
            this.#hasLeft = true;
            resolve();
          } else if (message.kind !== 'left') this.#handlers.apply(message);
          else {
            this.#hasLeft = true;
            void Promise.resolve(this.#preparations?.discarded()).then(resolve);
          }
        });
      });
    } catch (cause) {
      const text = `the member has ended: ${describe(cause)}`;
      this.log.write('error', text, cause);
      throw new BatonError('MEMBER_ENDED', text, { cause });
    } finally {
      clearInterval(beat);
      this.#end();
    }
    if (refusal) throw new BatonError(refusal.code, refusal.message);
  }

  #end(): void {
    this.#hasEnded = true;
    const running = this.#handlers.abandon();
    if (running.length > 0) {
      this.log.write(
        'warn',
        `${list(running)}: lost, the member stopped but a request or the handler is still running`,
      );
    } else if (!this.#hasLeft) {
      this.log.write('warn', 'the member stopped without leaving, so its session must expire');
    }
    for (const answer of this.#answers.values()) answer(ENDED);
    void this.#thread.terminate();
  }

  #owner(): Owner {
    return {
      group: this.group,
      endOf: (guard) => this.endOf(guard),
      commit: (guard, offset, metadata, timeout) => this.#commit(guard, offset, metadata, timeout),
      committed: async (guard, timeout) => (await this.#committed(guard, timeout))?.offset,
      committedWithMetadata: (guard, timeout) => this.#committed(guard, timeout),
      addLoad: (guard, n) => {
        this.#handlers.addLoad(guard, n);
      },
      noteExpiry: (guard) => {
        this.#handlers.noteExpiry(guard);
      },
      warn: (text) => {
        this.log.write('warn', text);
      },
    };
  }

  async #committed(guard: Guard, timeout: number): Promise<CommittedOffset | undefined> {
    const place = { topic: guard.topic, partition: guard.partition, key: guard.key };
    const { offset, metadata } = await this.#ask({ kind: 'committed', place }, timeout);
    if (typeof offset !== 'number') return undefined;
    return { offset, metadata: typeof metadata === 'string' ? metadata : '' };
  }

  async #commit(guard: Guard, offset: number, metadata: string, timeout: number): Promise<void> {
    const { topic, partition, token } = guard;
    const commit = { topic, partition, token, offset, metadata };
    const { code } = await this.#ask({ kind: 'commit', commit }, timeout);
    if (code === 'STALE_TOKEN') throw new Lost(`another process owns ${guard.toString()}: ${code}`);
    if (typeof code === 'string') throw rejectedOffset(guard, offset, code);
  }

  async #ask(question: Question, timeout: number): Promise<Record<string, unknown>> {
    if (!(timeout > 0)) throw invalidSetting('timeout must be a positive number of milliseconds');
    const id = ++this.#requests;
    const answer = await new Promise<Answer>((resolve) => {
      this.#answers.set(id, resolve);
      if (this.#hasEnded) resolve(ENDED);
      else this.#post({ kind: 'ask', id, question, timeout: Math.min(timeout, TIMER_MAX) });
    });
    this.#answers.delete(id);
    if (answer.failure) throw new BatonError(answer.failure.code, answer.failure.message);
    return answer.body;
  }

  #post(message: ToThread): void {
    this.#thread.postMessage(message);
  }
}

async function admit<Published, Result>(
  guard: Guard | undefined,
  name: string,
  request: Request<Published, Result>,
): Promise<Result> {
  if (!guard) throw notServing(name);
  return guard.admission.admit(name, (state) => request(state as Published, guard));
}

function startThread(workerData: ThreadData): Worker {
  try {
    // Options of the program, such as a loader or a preloaded agent, are not for this code.
    const env = { ...process.env, NODE_OPTIONS: '' };
    return new Worker(code, { eval: true, workerData, execArgv: [], env });
  } catch (error) {
    throw invalidSetting(`the lease thread cannot be started: ${describe(error)}`, error);
  }
}

function defaultMemberId(): string {
  const host = hostname()
    .replace(/\..*/, '')
    .replace(/[^\w-]/g, '_')
    .slice(0, 63);
  return `${host || 'unknown'}-${process.pid}-${randomBytes(6).toString('hex')}`;
}

function machineConfig<State>(options: Options<State>): Config {
  return {
    topics: [options.topic ?? [], options.keys ? KEYS_TOPIC : []].flat(),
    member_id: options.memberId ?? defaultMemberId(),
    member_id_is_random: !options.memberId,
    rebalance_timeout_ms: Math.ceil(options.rebalanceTimeout ?? 60_000),
    instance_id: options.instanceId ?? null,
    rack: options.rack ?? null,
    assignor: options.assignor ?? null,
    predecessor_dead: false,
    long_poll_ms: 2_000,
    request_timeout_ms: 1_500,
  };
}
