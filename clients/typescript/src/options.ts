// The options of a member, and their validation.
import { resolve } from 'node:path';
import { inspect, types } from 'node:util';
import { describe, invalidSetting } from './errors.js';
import { cleanToken, parseServer, readCertificates, readToken, type Settings } from './http.js';
import type { Logger } from './log.js';
import { KEYS_TOPIC } from './shared.js';
import type { Upcoming } from './upcoming.js';

/** How to reach Baton. */
export interface Connection {
  /**
   * Nodes or a load balancer, as `host:port` or as a URL, which can have a path. Default:
   * BATON_SERVERS, or `127.0.0.1:7600`.
   */
  servers?: string | string[] | undefined;
  /** The PEM file of the CA that signed the servers' certificates. Default: BATON_CA. */
  ca?: string | undefined;
  /** The API token. It wins over `tokenFile`. Default: BATON_TOKEN. */
  token?: string | undefined;
  /** A file with the API token, read before each request. Default: BATON_TOKEN_FILE. */
  tokenFile?: string | undefined;
  /** Use only the cluster with this id, which `baton cluster` shows. Default: BATON_CLUSTER. */
  cluster?: string | undefined;
}

/** Times are in milliseconds. */
export interface Options<State = void> extends Connection {
  /** The processes of one group share the keys and partitions. */
  group: string;
  /** Work on the named keys of the group. */
  keys?: boolean | undefined;
  /** The pools whose keys this process may get. Needs `keys`. Default: the pool `default`. */
  pools?: string | string[] | undefined;
  /** The topic or topics whose partitions the group works on. Required without `keys`. */
  topic?: string | string[] | undefined;
  /** Where this process accepts requests, such as `10.0.3.4:8080`. A `Router` returns this text. */
  address?: string | undefined;
  /** The name of this process in the group. Default: HOST-PID-RANDOM. */
  memberId?: string | undefined;
  /** Makes the member static: its partitions wait for one session while it restarts. */
  instanceId?: string | undefined;
  /** The rack or zone of this process, for assignors that use it. */
  rack?: string | undefined;
  /** The assignor that this member votes for. Default: the group's. */
  assignor?: string | undefined;
  /** How long requests and the handler have to finish when a partition moves. Default: 60,000. */
  rebalanceTimeout?: number | undefined;
  /** If the event loop is blocked for longer, the lease is not renewed. Default: 30,000. */
  stallTimeout?: number | undefined;
  /**
   * If a handler does not call `guard.progress` for this long, another process gets its partition.
   * Default: no limit.
   */
  progressTimeout?: number | undefined;
  /** Give up a partition after this many consecutive handler failures. Default: 3. */
  maxFailures?: number | undefined;
  /** The longest pause before a failed handler or `prepare` is called again. Default: 10,000. */
  maxBackoff?: number | undefined;
  /**
   * Loads a partition while its current owner still works on it. The handler gets the result as its
   * second argument. That state is stale by then: register at the fence, catch up, then work.
   */
  prepare?: ((upcoming: Upcoming) => State | PromiseLike<State>) | undefined;
  /** Called once for each result of `prepare` that no handler gets. */
  discard?: ((state: State) => unknown) | undefined;
  /** How many `prepare` calls run at a time for incoming partitions. Default: 4. */
  prepareConcurrency?: number | undefined;
  /** How long the member has to stop after SIGTERM, `signal` or `leave()`. Default: 25,000. */
  shutdownTimeout?: number | undefined;
  /**
   * With `prepare`, the part of `shutdownTimeout` that is reserved for requests and handlers to
   * finish. Until then, the member waits for its successors. Default: 40 %, at most 10,000.
   */
  finishTimeout?: number | undefined;
  /** The maximum number of keys and partitions for this process. Default: no limit. */
  maxPartitions?: number | undefined;
  /** Receives grants, releases, losses and failures. Default: stderr. */
  logger?: Logger | undefined;
  /** The member leaves when this signal aborts. */
  signal?: AbortSignal | undefined;
}

/** What a value has to be, and the test for it. */
type Rule = [expected: string, isValid: (value: unknown) => boolean];

const isText = (value: unknown): value is string => typeof value === 'string';
const TEXT: Rule = ['a string', isText];
const NAME: Rule = [
  'a name of 1 to 249 bytes without control characters',
  (value) => isText(value) && /^[^\p{Cc}\p{Cs}]+$/u.test(value) && Buffer.byteLength(value) <= 249,
];
// A time can come straight from an environment variable: it is only compared and divided.
const TIME: Rule = [
  'a positive number of milliseconds',
  (value) => (isText(value) || typeof value === 'number') && Number(value) > 0,
];
const COUNT: Rule = [
  'a positive integer or Infinity',
  (value) => value === Infinity || (Number.isInteger(value) && Number(value) > 0),
];
const FUNCTION: Rule = [
  'a function, and not a generator',
  (value) => typeof value === 'function' && !types.isGeneratorFunction(value),
];
const RULES: Record<keyof Options, Rule> = {
  group: NAME,
  keys: ['true or false', (value) => typeof value === 'boolean'],
  pools: [
    '1 to 100 names of letters, digits, ".", "_" and "-"',
    (value) => isOneOrMore(value, isTopic) && [value].flat().length <= 100,
  ],
  address: NAME,
  topic: [
    'one or more names of 1 to 249 letters, digits, ".", "_" and "-"',
    (value) => isOneOrMore(value, isTopic),
  ],
  servers: ['one or more addresses', (value) => isOneOrMore(value, isText)],
  ca: TEXT,
  token: TEXT,
  tokenFile: TEXT,
  cluster: TEXT,
  memberId: NAME,
  instanceId: NAME,
  rack: NAME,
  assignor: NAME,
  rebalanceTimeout: [
    'a positive number of milliseconds below 2^31',
    (value) => TIME[1](value) && Number(value) < 2 ** 31,
  ],
  stallTimeout: TIME,
  progressTimeout: TIME,
  maxFailures: COUNT,
  maxBackoff: TIME,
  prepare: FUNCTION,
  discard: FUNCTION,
  prepareConcurrency: COUNT,
  shutdownTimeout: TIME,
  finishTimeout: TIME,
  maxPartitions: [
    'a positive integer below 2^31',
    (value) => COUNT[1](value) && Number(value) < 2 ** 31,
  ],
  logger: [
    'an object with the methods info, warn and error',
    (value) => hasMethods(value, 'info', 'warn', 'error'),
  ],
  signal: ['an AbortSignal', (value) => hasMethods(value, 'addEventListener')],
};

/** Throws for an invalid option. Returns the names of the unknown ones. @internal */
export function checkOptions<State>(options: Options<State>): string[] {
  const values = Object(options) as Record<string, unknown>;
  if (!values['group']) throw invalidSetting('a group name is required');
  if ([values['topic']].flat().includes(KEYS_TOPIC)) {
    throw invalidSetting(`${KEYS_TOPIC} is not a topic: use the option \`keys: true\``);
  }
  checkValues(values);
  if (!values['keys'] && !values['topic']) throw invalidSetting('set `keys: true` or a `topic`');
  if (values['pools'] && !values['keys']) throw invalidSetting('`pools` needs `keys: true`');
  if (values['discard'] && !values['prepare']) throw invalidSetting('`discard` needs `prepare`');
  return Object.keys(values).filter((name) => !Object.hasOwn(RULES, name));
}

/** For those that are not members. @internal */
export function checkConnection(group: string, options: Connection): void {
  if (!NAME[1](group)) throw invalidSetting(`group must be ${NAME[0]}`);
  const { servers, ca, token, tokenFile, cluster } = options;
  checkValues({ servers, ca, token, tokenFile, cluster });
}

/** @internal */
export function checkKey(key: unknown): void {
  if (NAME[1](key)) return;
  throw invalidSetting(`a key must be ${NAME[0]}, not ${inspect(key, { maxStringLength: 80 })}`);
}

/** @internal */
export function isTopic(name: unknown): boolean {
  return isText(name) && /^[\w.-]{1,249}$/.test(name);
}

function checkValues(values: Record<string, unknown>): void {
  for (const [name, [expected, isValid]] of Object.entries(RULES)) {
    const isGiven = (values[name] ?? undefined) !== undefined;
    if (isGiven && !isValid(values[name])) throw invalidSetting(`${name} must be ${expected}`);
  }
}

/** Reads the files and addresses, so that a wrong one is an error at the start. @internal */
export function httpSettings(options: Connection): Settings {
  const given = options.servers ?? variable('BATON_SERVERS') ?? '127.0.0.1:7600';
  const servers = (isText(given) ? given.split(',') : given).map((s) => s.trim()).filter(Boolean);
  if (servers.length === 0) {
    throw invalidSetting('no server is configured: set `servers` or BATON_SERVERS');
  }
  for (const server of servers) parseServer(server, false);
  const file = options.ca ?? variable('BATON_CA');
  const ca = file ? load(`the CA file ${file}`, () => readCertificates(file)) : undefined;
  const cluster = (options.cluster?.trim() || variable('BATON_CLUSTER'))?.toLowerCase();
  if (cluster !== undefined && !/^[0-9a-f]{32}$/.test(cluster)) {
    throw invalidSetting('cluster must be the 32 hexadecimal digits that `baton cluster` shows');
  }
  return { servers, ca, caFile: file && resolve(file), cluster, ...credentials(options) };
}

/** @internal */
export function hasMethods(value: unknown, ...names: string[]): boolean {
  const object = Object(value) as Record<string, unknown>;
  return names.every((name) => typeof object[name] === 'function');
}

function credentials(options: Connection): Pick<Settings, 'token' | 'tokenFile'> {
  const token = options.token ?? (options.tokenFile ? undefined : variable('BATON_TOKEN'));
  if (token !== undefined) return { token: load('the API token', () => cleanToken(token)) };
  const file = options.tokenFile || variable('BATON_TOKEN_FILE');
  if (!file) return {};
  return { token: load(`the token file ${file}`, () => readToken(file)), tokenFile: resolve(file) };
}

function load(what: string, read: () => string): string {
  try {
    return read();
  } catch (error) {
    throw invalidSetting(`${what} cannot be used: ${describe(error)}`, error);
  }
}

function variable(name: string): string | undefined {
  return process.env[name]?.trim() || undefined;
}

function isOneOrMore(value: unknown, isValid: (item: unknown) => boolean): boolean {
  const items = [value].flat();
  return items.length > 0 && items.every(isValid);
}
