// Finds the owner of a key for a program that sends requests to it.
import { setTimeout as delay } from 'node:timers/promises';
import { BatonError, codeOf, describe, invalidSetting, NotOwner } from './errors.js';
import { partitionOf, type Hash } from './hash.js';
import { ATTEMPT_MS, Client, groupPath, noAnswer, type Failure } from './http.js';
import { shellWord } from './log.js';
import { checkConnection, checkKey, httpSettings, isTopic, type Connection } from './options.js';

/** Outlasts the session of an owner that has crashed. */
const TIMEOUT_MS = 30_000;
/** Polls are short, so that a silent node is noticed within 2 s. */
const POLL_MS = 1_000;
/** The time for the response grows with the pause after failures: it can have 100,000 routes. */
const RESPONSE_MIN = 800;
const RESPONSE_MAX = 10_000;
const PAUSE_MIN = 50;
const PAUSE_MAX = 1_000;
/** The codes of Node.js, and of its `fetch`, for a connection that fails or breaks. */
const CONNECTION_ERRORS = new Set<unknown>([
  ...['ECONNREFUSED', 'ECONNRESET', 'EPIPE', 'ETIMEDOUT', 'ENOTFOUND', 'EAI_AGAIN'],
  ...['EHOSTUNREACH', 'EHOSTDOWN', 'ENETUNREACH', 'UND_ERR_SOCKET', 'UND_ERR_CONNECT_TIMEOUT'],
]);

export interface RouterOptions extends Connection {
  /** Routes to the owners of this topic's partitions, by the hash of the key. */
  topic?: string | undefined;
  /** With `topic`. Default: `murmur2`. */
  hash?: Hash | undefined;
}

interface Route {
  key?: string;
  partition: number;
  member_id: string | null;
  address: string | null;
  suspended?: boolean;
}
interface Owner {
  memberId: string;
  address: string;
}
interface Routes {
  revision: number;
  complete: boolean;
  routes: Route[];
  removed: string[];
  partitions: number | null;
}

/** Keeps the routes of a group current. It does not keep the process alive. */
export class Router {
  readonly #client: Client;
  readonly #path: string;
  readonly #topic: string | undefined;
  readonly #hash: Hash;
  readonly #closing = new AbortController();
  /** By name, or with a topic by partition. */
  readonly #table = new Map<string | number, Route>();
  /** Each is called after every response. */
  readonly #waiters = new Set<() => void>();
  #partitions: number | null = null;
  #hasPolled = false;
  /** Why the last request has failed. */
  #failure: Failure | undefined;

  constructor(
    readonly group: string,
    options: RouterOptions = {},
  ) {
    checkConnection(group, options);
    // eslint-disable-next-line @typescript-eslint/no-unnecessary-condition -- may be null
    this.#topic = options.topic ?? undefined;
    this.#hash = options.hash ?? 'murmur2';
    if (this.#topic !== undefined && !isTopic(this.#topic)) {
      throw invalidSetting('topic must be the name of a topic. Leave it out for named keys');
    }
    if (!['murmur2', 'crc32'].includes(this.#hash)) {
      throw invalidSetting('hash must be murmur2 or crc32');
    }
    this.#client = new Client(httpSettings(options), { isBackground: true });
    this.#path = `${groupPath(group)}/routes`;
    void this.#follow();
  }

  /** The address of the key's owner. Waits while the key has none. */
  async address(key: string, options: { timeout?: number } = {}): Promise<string> {
    return (await this.#find(key, deadlineOf(options.timeout))).address;
  }

  /**
   * Resolves to the result of `send(address)`. If that throws `NotOwner` or a connection error, it
   * is retried until the timeout. So a request can arrive twice after a broken connection.
   */
  async call<T>(
    key: string,
    send: (address: string) => T | PromiseLike<T>,
    options: { timeout?: number } = {},
  ): Promise<T> {
    const end = deadlineOf(options.timeout);
    let tried: Owner | undefined;
    for (let pause = PAUSE_MIN; ; pause = Math.min(2 * pause, PAUSE_MAX)) {
      const owner = await this.#find(key, end);
      const { address } = owner;
      if (owner.memberId !== tried?.memberId || address !== tried.address) pause = PAUSE_MIN;
      tried = owner;
      try {
        return await send(address);
      } catch (cause) {
        if (!isMisdirected(cause) && !isConnectionError(cause)) throw cause;
        await this.#wait(pause, end, () => (this.#route(key)?.address ?? address) !== address);
        if (performance.now() < end) continue;
        throw this.#timedOut(this.#describeAttempt(key, owner, cause), { cause });
      }
    }
  }

  /** Stops following the routes. Pending and later calls reject with ROUTER_CLOSED. */
  close(): void {
    this.#closing.abort();
    this.#client.close();
    for (const wake of this.#waiters) wake();
  }

  get #isClosed(): boolean {
    return this.#closing.signal.aborted;
  }

  async #find(key: string, end: number): Promise<Owner> {
    if (this.#topic === undefined) checkKey(key);
    else if (typeof key !== 'string') throw invalidSetting('a key must be a string');
    await this.#wait(ATTEMPT_MS, end, () => this.#hasPolled);
    for (;;) {
      if (this.#isClosed) throw new BatonError('ROUTER_CLOSED', 'the router is closed');
      const route = this.#route(key) ?? (await this.#findMissing(key, end));
      if (route?.member_id) {
        if (route.address) return { memberId: route.member_id, address: route.address };
        const text = `${route.member_id} owns ${key}, but joined without the address option`;
        throw new BatonError('NO_ADDRESS', text);
      }
      if (performance.now() >= end) {
        if (route || (this.#hasPolled && !this.#outage)) {
          throw this.#timedOut(this.#describeUnowned(key, route));
        }
        const reason = this.#outage ?? 'no node has responded';
        throw new BatonError('NO_OWNER', `no owner of ${key} was found in time: ${reason}`);
      }
      await this.#wait(PAUSE_MAX, end, () => Boolean(this.#route(key)?.member_id));
    }
  }

  /** Why the routes cannot be read, if they cannot. */
  get #outage(): string | undefined {
    return this.#failure?.code === 'UNKNOWN_GROUP' ? undefined : this.#failure?.message;
  }

  #describeUnowned(key: string, route: Route | undefined): string {
    const group = shellWord(this.group);
    return route?.suspended
      ? `${key} is suspended: run \`baton keys resume ${group} ${shellWord(key)}\``
      : `${key} has no owner: run \`baton group why ${group}\``;
  }

  #describeAttempt(key: string, owner: Owner, error: unknown): string {
    // The route may have changed since the attempt.
    const route = this.#route(key);
    if (route && (route.suspended || !route.member_id)) return this.#describeUnowned(key, route);
    if (route?.member_id && route.member_id !== owner.memberId) {
      return `${key} has moved to member ${route.member_id} since the last attempt`;
    }
    const subject = `member ${owner.memberId} at ${owner.address} owns ${key}`;
    if (!isMisdirected(error)) {
      // The message of `fetch` itself is only "fetch failed".
      const { cause } = Object(error) as { cause?: unknown };
      return `${subject} but cannot be reached: ${describe(cause ?? error)}`;
    }
    return (
      `${subject} but refuses requests for it. Its handler may be loading or failing, or its ` +
      `lease has expired: run \`baton group why ${shellWord(this.group)}\``
    );
  }

  #timedOut(state: string, options?: { cause: unknown }): BatonError {
    const doubt = this.#outage ? `. The route may be out of date: ${this.#outage}` : '';
    return new BatonError('NO_OWNER', state + doubt, options);
  }

  #route(key: string): Route | undefined {
    if (this.#topic === undefined) return this.#table.get(key);
    if (!this.#partitions) return undefined;
    return this.#table.get(partitionOf(key, this.#partitions, this.#hash));
  }

  /** Asks for a key that is not in the table, since it may be brand new. Throws for a refusal. */
  async #findMissing(key: string, end: number): Promise<Route | undefined> {
    let failure = this.#failure;
    if (this.#topic === undefined) {
      const path = `${this.#path}?key=${encodeURIComponent(key)}`;
      const timeout = Math.min(ATTEMPT_MS, Math.max(end - performance.now(), PAUSE_MIN));
      const request = this.#client.request('GET', path, undefined, timeout, { end });
      const answer = await this.#keepAlive(request);
      if (answer.body) return (answer.body['routes'] as Route[] | undefined)?.[0];
      failure = answer.failure;
      if (failure.code === 'UNKNOWN_GROUP') {
        throw new BatonError('UNKNOWN_KEY', `group ${this.group} does not have the key ${key}`);
      }
    }
    if (!failure || failure.retriable || failure.code === 'UNKNOWN_GROUP') return undefined;
    throw new BatonError(failure.code, failure.message);
  }

  /** A caller waits for this request, so the process must not exit. */
  async #keepAlive<T>(request: Promise<T>): Promise<T> {
    const timer = setInterval(() => undefined, TIMEOUT_MS);
    try {
      return await request;
    } finally {
      clearInterval(timer);
    }
  }

  /** Waits until the condition holds, but at most `ms`, and not beyond `end`. */
  async #wait(ms: number, end: number, isReady: () => boolean): Promise<void> {
    if (this.#isClosed || isReady()) return;
    await new Promise<void>((resolve) => {
      const finish = (): void => {
        clearTimeout(timer);
        this.#waiters.delete(wake);
        resolve();
      };
      const wake = (): void => {
        if (this.#isClosed || isReady()) finish();
      };
      const timer = setTimeout(finish, Math.max(Math.min(ms, end - performance.now()), 1));
      this.#waiters.add(wake);
    });
  }

  async #follow(): Promise<void> {
    const { identity } = this.#client;
    const { signal } = this.#closing;
    let since: number | undefined;
    let pause = PAUSE_MIN;
    while (!this.#isClosed) {
      // The revisions of another cluster mean something else.
      if (identity.followMajority()) since = undefined;
      const query = new URLSearchParams(this.#topic ? { topic: this.#topic } : {});
      if (since !== undefined) query.set('since', String(since));
      if (since !== undefined) query.set('wait_ms', String(POLL_MS));
      const path = `${this.#path}?${query.toString()}`;
      const timeout = POLL_MS + Math.min((RESPONSE_MIN * pause) / PAUSE_MIN, RESPONSE_MAX);
      const answer = await this.#client.request('GET', path, undefined, timeout, { signal });
      if (Array.isArray(answer.body?.['routes'])) {
        const routes = answer.body as unknown as Routes;
        this.#apply(routes);
        [since, pause, this.#failure] = [routes.revision, PAUSE_MIN, undefined];
      } else {
        this.#failure = answer.failure ?? noAnswer('the response did not come from Baton').failure;
        if (this.#failure.code === 'UNKNOWN_GROUP') {
          this.#table.clear();
          since = undefined;
        }
      }
      this.#hasPolled = true;
      for (const wake of this.#waiters) wake();
      if (!this.#failure) continue;
      await delay(pause, undefined, { ref: false });
      pause = Math.min(2 * pause, PAUSE_MAX);
    }
  }

  #apply({ complete, routes, removed, partitions }: Routes): void {
    if (complete) this.#table.clear();
    for (const key of removed) this.#table.delete(key);
    for (const route of routes) this.#table.set(route.key ?? route.partition, route);
    this.#partitions = partitions;
  }
}

function deadlineOf(timeout = TIMEOUT_MS): number {
  if (typeof timeout !== 'number' || !(timeout > 0)) {
    throw invalidSetting('timeout must be a positive number of milliseconds');
  }
  return performance.now() + timeout;
}

/** `NotOwner`, or the error of axios or got for status 421. */
function isMisdirected(error: unknown): boolean {
  const { response } = Object(error) as { response?: { status?: unknown; statusCode?: unknown } };
  return error instanceof NotOwner || (response?.status ?? response?.statusCode) === 421;
}

/** `fetch` and most HTTP clients wrap the socket's error in errors of their own. */
function isConnectionError(error: unknown): boolean {
  // got uses ETIMEDOUT for a slow response too.
  const { name, event } = Object(error) as { name?: unknown; event?: unknown };
  if (name === 'TimeoutError')
    return ['lookup', 'connect', 'secureConnect'].includes(String(event));
  for (let depth = 0; depth < 5; depth += 1) {
    if (CONNECTION_ERRORS.has(codeOf(error))) return true;
    error = (Object(error) as { cause?: unknown }).cause;
  }
  return false;
}
