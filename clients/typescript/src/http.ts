// Requests to several servers: to the one that answered last, and to the next one after a failure.
import { readFileSync } from 'node:fs';
import * as http from 'node:http';
import * as https from 'node:https';
import { setTimeout as delay } from 'node:timers/promises';
import { limitAfterFailure } from './attempts.js';
import { describe, invalidSetting } from './errors.js';
import { CLUSTER_HEADER, Identity } from './identity.js';
import { Resolver } from './lookup.js';
import { isOverload } from './strain.js';
import { Survey, type Finding } from './survey.js';
import { Turns } from './turns.js';

const DEFAULT_PORT = 7600;
const BODY_MAX = 64 << 20;
/** Send a copy of an urgent request to the next server after this part of its timeout. */
const HEDGE_FRACTION = 4;
/** How long each server has to name its cluster. */
const SURVEY_MS = 3_000;
/**
 * The same after a survey that has only timed out. An overloaded node lets a new connection
 * wait this long, and reconnecting would add to its load.
 */
const PATIENT_SURVEY_MS = 12_000;
/** How long a server that has failed is not followed as the leader. */
const AVOID_MS = 10_000;
/** One address can lead to several nodes, so a rejected token gets at least this many attempts. */
const TOKEN_ATTEMPTS = 8;
/** What tells Baton's results from a proxy's JSON. */
const RESULT_FIELDS: [RegExp, string][] = [
  [/^POST \/v1\/groups\/[^/]+\/members\/[^/]+\/heartbeat/, 'lease_ms'],
  [/^GET \/v1\/groups\/[^/]+\/routes/, 'routes'],
  [/^GET \/v1\/groups\/[^/]+\/offsets/, 'offsets'],
  [/^PUT \/v1\/groups\/[^/]+\/offsets/, 'results'],
  [/^POST \/v1\/groups\/[^/]+\/tickets/, 'ticket'],
  [/^GET \/v1\/topics\//, 'partitions'],
];
/** The time limit of the first attempt of a request that is retried, and the pause before the next. */
export const ATTEMPT_MS = 1_500;
export const RETRY_MS = 200;

export interface Settings {
  servers: string[];
  /** The certificates of the CA, as PEM. */
  ca?: string | undefined;
  /** Read again after a failure, because the CA may have been replaced. */
  caFile?: string | undefined;
  token?: string | undefined;
  /** Read before each request. While it is unreadable, the last token is used. */
  tokenFile?: string | undefined;
  /** The id of the only cluster to use, in lower case. */
  cluster?: string | undefined;
}
/** Why a request has failed. The code is NO_ANSWER if no Baton node has answered. */
export interface Failure {
  code: string;
  message: string;
  retriable: boolean;
  /** The node's problem document. */
  problem?: Record<string, unknown>;
}
export type Answer =
  { body: Record<string, unknown>; failure?: undefined } | { body?: undefined; failure: Failure };
interface Server {
  hostname: string;
  port: number;
  host: string;
  tls: boolean;
  /** The path under which a proxy serves Baton, or empty. */
  prefix: string;
}
interface RequestOptions {
  hedged?: boolean;
  signal?: AbortSignal;
  /** For an administrative change. */
  ticket?: string | undefined;
  /** When a survey before the request ends at the latest, as `performance.now`. */
  end?: number;
  /** A shorter time limit for a new connection. */
  connectMs?: number;
}
interface Request {
  method: string;
  path: string;
  content: string;
  headers: Record<string, string>;
  signal: AbortSignal;
  onConnected?: () => void;
}

/** Reads `host:port` or a URL. `tls` is for an address without a scheme. */
export function parseServer(address: string, tls: boolean): Server {
  const text = address.trim();
  const scheme = /^(https?):\/\//.exec(text)?.[1];
  const rest = text.replace(/^https?:\/\//, '');
  if (/^[^/]*@|[?#]/.test(rest)) {
    throw invalidSetting('a server address must not contain a user name, a password or a query');
  }
  const url = URL.canParse(`http://${rest}`) ? new URL(`http://${rest}`) : undefined;
  if (!url?.hostname || rest.includes('://')) {
    throw invalidSetting(`${JSON.stringify(address)} is not a valid server address: use host:port`);
  }
  if (scheme !== undefined) tls = scheme === 'https';
  // `URL` leaves out port 80.
  const named = /^[^/]*:(\d+)(\/|$)/.exec(rest)?.[1];
  const port = Number(named ?? (scheme === undefined ? DEFAULT_PORT : tls ? 443 : 80));
  return {
    hostname: url.hostname.replace(/^\[|\]$/g, ''),
    port,
    host: `${url.hostname}:${port}`,
    tls,
    prefix: url.pathname.replace(/\/+$/, ''),
  };
}

/** An API token without the white space around it. Throws if it cannot be sent in a header. */
export function cleanToken(text: string): string {
  const token = text.trim();
  if (/[^ -~]/.test(token))
    throw new Error('the API token must be a single line of ASCII characters');
  return token;
}

export function readToken(file: string): string {
  return cleanToken(readFileSync(file, 'utf8'));
}

export function readCertificates(file: string): string {
  const text = readFileSync(file, 'utf8');
  if (!text.includes('CERTIFICATE-----')) throw new Error('it has no certificate in PEM format');
  return text;
}

export function groupPath(group: string): string {
  return `/v1/groups/${encodeURIComponent(group)}`;
}

export function noAnswer(message: string): { failure: Failure } {
  return { failure: { code: 'NO_ANSWER', message, retriable: true } };
}

/**
 * Responses name the leader of the group. The client goes there only if the user has given this
 * address: a load balancer may stand in front of nodes that clients cannot reach.
 */
export class Client {
  readonly identity: Identity;
  readonly #servers: Server[];
  readonly #resolver = new Resolver();
  readonly #agents = {
    http: new http.Agent({ keepAlive: true }),
    https: new https.Agent({ keepAlive: true }),
  };
  readonly #avoidedUntil = new Map<number, number>();
  #ca: string | undefined;
  #token: string | undefined;
  readonly #turns: Turns;
  /** All attempts of a request were rejected, and none has succeeded since. */
  #isRejected = false;
  #surveyMs = SURVEY_MS;
  /** Why the token file could not be read the last time. */
  tokenProblem: string | undefined;

  /** With `isBackground`, a request does not keep the process alive. */
  constructor(
    private readonly settings: Settings,
    private readonly mode = { isBackground: false },
  ) {
    this.#servers = settings.servers.map((text) => parseServer(text, settings.ca !== undefined));
    this.#turns = new Turns(this.#servers.length);
    this.identity = new Identity(this.#servers.map(addressOf), settings.cluster);
    this.#ca = settings.ca;
    this.#token = settings.token;
    for (const { hostname } of this.#servers) void this.#resolver.refresh(hostname);
  }

  /** Never rejects. After NO_ANSWER it is unknown whether the request was carried out. */
  async request(
    method: string,
    path: string,
    body: unknown,
    timeout: number,
    options: RequestOptions = {},
  ): Promise<Answer> {
    const refusal = this.identity.needsSurvey && (await this.#survey(options));
    if (refusal) return refusal;
    const attempts = this.#isRejected ? 1 : Math.max(this.#servers.length, TOKEN_ATTEMPTS);
    for (let left = attempts; ; left -= 1) {
      const answer = await this.#attempt(method, path, body, timeout, options);
      if (answer.failure?.code !== 'UNAUTHENTICATED') return answer;
      if (left > 1) continue;
      this.#isRejected = true;
      return answer;
    }
  }

  async #attempt(
    method: string,
    path: string,
    body: unknown,
    timeout: number,
    options: RequestOptions,
  ): Promise<Answer> {
    if (options.signal?.aborted) return noAnswer('the request was cancelled');
    const first = this.#turns.next(path);
    const end = new AbortController();
    const abort = (): void => {
      end.abort();
    };
    // Not `AbortSignal.timeout`: the garbage collector can take its timer away.
    const timer = setTimeout(abort, timeout);
    const connecting = setTimeout(abort, Math.min(options.connectMs ?? timeout, timeout)).unref();
    const onConnected = (): void => {
      clearTimeout(connecting);
    };
    if (this.mode.isBackground) timer.unref();
    options.signal?.addEventListener('abort', abort);
    this.#readToken();
    const content = body === undefined ? '' : JSON.stringify(body);
    const { cluster } = this.identity;
    const headers = {
      ...(this.#token ? { authorization: `Bearer ${this.#token}` } : {}),
      ...(cluster ? { [CLUSTER_HEADER]: cluster } : {}),
      ...(options.ticket ? { 'x-baton-ticket': options.ticket } : {}),
    };
    const request = { method, path, content, headers, signal: end.signal, onConnected };
    const calls = this.#servers.slice(0, options.hedged ? undefined : 1).map(async (_, i) => {
      if (i > 0) await delay((i * timeout) / HEDGE_FRACTION, undefined, { signal: end.signal });
      return this.#ask((first + i) % this.#servers.length, request);
    });
    try {
      return await Promise.any(calls);
    } catch (error) {
      if (!options.signal?.aborted) {
        this.#avoid(first);
        this.#readCa();
        this.#turns.noteSilence(path, first);
      }
      const reason = describe((error as AggregateError).errors[0]);
      return noAnswer(`no answer from ${this.settings.servers[first] ?? ''}: ${reason}`);
    } finally {
      clearTimeout(timer);
      clearTimeout(connecting);
      options.signal?.removeEventListener('abort', abort);
      abort();
    }
  }

  /** Retries a request that may be carried out twice, for about `ms`. */
  async persist(
    method: string,
    path: string,
    ms: number,
    body?: unknown,
    attempt = ATTEMPT_MS,
  ): Promise<Answer> {
    const end = performance.now() + ms;
    const refusal = await this.chooseCluster(end);
    if (refusal) return refusal;
    for (let limit = attempt; ;) {
      const began = performance.now();
      const timeout = Math.max(Math.min(limit, end - began), attempt);
      const answer = await this.request(method, path, body, timeout, { connectMs: attempt });
      if (!answer.failure?.retriable || performance.now() + RETRY_MS >= end) return answer;
      limit = limitAfterFailure(limit, began);
      await delay(RETRY_MS);
    }
  }

  /** Repeats a failed survey until `end`, and resolves to the failure if no cluster is chosen. */
  async chooseCluster(end: number): Promise<Answer | undefined> {
    let refusal: Answer | undefined;
    while (this.identity.needsSurvey) {
      const latest = await this.#survey({ end });
      if (!latest) break;
      // A survey that was cut short says less than the one before it.
      if (!refusal || performance.now() < end) refusal = latest;
      if (performance.now() + RETRY_MS >= end) return refusal;
      await delay(RETRY_MS);
    }
    return undefined;
  }

  close(): void {
    this.#agents.http.destroy();
    this.#agents.https.destroy();
  }

  /** Asks all servers for their cluster at the same time. Resolves to a failure, if any. */
  async #survey({ end = Infinity, signal }: RequestOptions): Promise<Answer | undefined> {
    const servers = new Map(this.#servers.map((server) => [addressOf(server), server]));
    const survey = new Survey(servers.keys());
    const limit = performance.now() + this.#surveyMs;
    const probes = new AbortController();
    let wake: () => void = () => undefined;
    const cancel = (): void => {
      wake();
    };
    signal?.addEventListener('abort', cancel);
    for (const [address, server] of servers) {
      void this.#askForCluster(server, probes.signal).then((finding) => {
        survey.record(address, finding, performance.now());
        wake();
      });
    }
    while (!signal?.aborted && performance.now() < Math.min(survey.endsAt, end)) {
      // The pending servers then fail, which completes the survey.
      if (performance.now() >= limit) probes.abort();
      const until = Math.min(survey.endsAt, end, probes.signal.aborted ? Infinity : limit);
      let timer: NodeJS.Timeout | undefined;
      await new Promise<void>((resolve) => {
        wake = resolve;
        // An answer that has arrived counts, so the event loop reads the sockets once more.
        const ms = Math.min(until - performance.now(), SURVEY_MS);
        timer = setTimeout(() => setImmediate(resolve), ms);
        if (this.mode.isBackground) timer.unref();
      });
      clearTimeout(timer);
    }
    signal?.removeEventListener('abort', cancel);
    probes.abort();
    const cluster = survey.cluster(performance.now());
    const agrees = this.#servers.map((server) => survey.agrees(addressOf(server)));
    if (cluster !== undefined) {
      this.#turns.begin(agrees.indexOf(true));
      this.identity.choose(cluster);
      return undefined;
    }
    this.#readCa();
    for (const index of this.#servers.keys()) if (!agrees[index]) this.#disconnect(index);
    this.#surveyMs = survey.hasOnlyTimedOut() ? PATIENT_SURVEY_MS : SURVEY_MS;
    return noAnswer(survey.describeRefusal());
  }

  async #askForCluster(server: Server, signal: AbortSignal): Promise<Finding> {
    try {
      const probe = { method: 'GET', path: '/healthz', content: '', headers: {}, signal };
      const cluster = clusterOf((await this.#exchange(server, probe)).response);
      return cluster === undefined ? { kind: 'unnamed' } : { kind: 'named', cluster };
    } catch (error) {
      return { kind: 'failed', reason: signal.aborted ? 'timed out' : describe(error) };
    }
  }

  #readCa(): void {
    try {
      if (this.settings.caFile) this.#ca = readCertificates(this.settings.caFile);
    } catch {
      // The file is being replaced.
    }
  }

  #readToken(): void {
    if (this.settings.tokenFile === undefined) return;
    try {
      // A file that is being rewritten is empty for a moment.
      this.#token = readToken(this.settings.tokenFile) || this.#token;
      this.tokenProblem = undefined;
    } catch (error) {
      this.tokenProblem = `cannot read the token file, using the last token: ${describe(error)}`;
    }
  }

  /** Rejects unless a Baton node answers. */
  async #ask(index: number, request: Request): Promise<Answer> {
    const server = this.#servers[index];
    if (!server) throw new RangeError('no such server');
    const { response, text, disconnect } = await this.#exchange(server, request).catch(
      (error: unknown) => {
        throw request.signal.aborted ? new Error('the request timed out') : error;
      },
    );
    const status = response.statusCode ?? 0;
    const answer = interpret(request, status, text);
    // An overloaded node works, and a new connection would add to its load.
    const hasFailed = status === 401 || (status >= 500 && !isOverload(answer?.failure?.problem));
    if (!answer || hasFailed) disconnect();
    if (!answer) {
      if (status < 300 && jsonObject(text)) throw new Error('the response did not come from Baton');
      const name = `${status} ${http.STATUS_CODES[status] ?? ''}`.trim();
      throw new Error(`HTTP ${name} from a proxy or another server, not from Baton`);
    }
    try {
      this.identity.check(addressOf(server), clusterOf(response), status < 300);
    } catch (error) {
      disconnect();
      throw error;
    }
    if (status === 401) this.#avoid(index);
    else if (hasFailed) this.#disconnect(index);
    else this.#isRejected = false;
    const leader = this.#servers.findIndex(
      ({ host, tls }) => host === response.headers['x-baton-leader'] && tls === server.tls,
    );
    const isAvoided = performance.now() < (this.#avoidedUntil.get(leader) ?? 0);
    const isFollowed = leader >= 0 && !isAvoided && status !== 401;
    const next = isFollowed ? leader : (index + Number(hasFailed)) % this.#servers.length;
    this.#turns.noteAnswer(request.path, index, next, status < 300);
    return answer;
  }

  async #exchange(
    { hostname, port, tls, prefix }: Server,
    { method, path, content, headers: given, signal, onConnected }: Request,
  ): Promise<{ response: http.IncomingMessage; text: string; disconnect: () => void }> {
    const headers = {
      'content-type': 'application/json',
      'content-length': Buffer.byteLength(content),
      ...given,
    };
    const { lookup } = this.#resolver;
    const options = { hostname, port, method, path: prefix + path, signal, headers, lookup };
    const response = await new Promise<http.IncomingMessage>((resolve, reject) => {
      const request = tls
        ? https.request({ ...options, agent: this.#agents.https, ca: this.#ca })
        : http.request({ ...options, agent: this.#agents.http });
      if (this.mode.isBackground) request.on('socket', (socket) => socket.unref());
      request.on('socket', (socket) => {
        if (request.reusedSocket) onConnected?.();
        else socket.once(tls ? 'secureConnect' : 'connect', () => onConnected?.());
      });
      request.on('response', resolve).on('error', reject).end(content);
    });
    const { socket } = response;
    const parts: Buffer[] = [];
    let size = 0;
    for await (const part of response as AsyncIterable<Buffer>) {
      size += part.length;
      if (size > BODY_MAX) throw new RangeError(`the response is larger than ${BODY_MAX} bytes`);
      parts.push(part);
    }
    return { response, text: Buffer.concat(parts).toString(), disconnect: () => socket.destroy() };
  }

  #avoid(index: number): void {
    this.#avoidedUntil.set(index, performance.now() + AVOID_MS);
    this.#disconnect(index);
  }

  /** Behind a load balancer or a shared name, only a new connection reaches another node. */
  #disconnect(index: number): void {
    const server = this.#servers[index];
    if (!server) return;
    this.#resolver.rotate(server.hostname);
    for (const agent of Object.values(this.#agents)) {
      for (const [name, sockets = []] of Object.entries(agent.freeSockets)) {
        if (!name.startsWith(`${server.hostname}:${server.port}:`)) continue;
        for (const socket of [...sockets]) socket.destroy();
      }
    }
  }
}

function addressOf({ host, prefix }: Server): string {
  return host + prefix;
}

function clusterOf(response: http.IncomingMessage): string | undefined {
  return response.headers[CLUSTER_HEADER]?.toString() || undefined;
}

/** Undefined if the response did not come from Baton, for example the error page of a proxy. */
function interpret({ method, path }: Request, status: number, text: string): Answer | undefined {
  const body = status === 204 ? {} : jsonObject(text);
  if (!body) return undefined;
  if (status >= 200 && status < 300) {
    const field = RESULT_FIELDS.find(([pattern]) => pattern.test(`${method} ${path}`))?.[1];
    return field === undefined || field in body ? { body } : undefined;
  }
  const { code, detail, action, retriable } = body;
  if (typeof code !== 'string' || typeof retriable !== 'boolean') return undefined;
  if (typeof detail !== 'string' || typeof action !== 'string') return undefined;
  return { failure: { code, message: `${code}: ${detail}. ${action}`, retriable, problem: body } };
}

function jsonObject(text: string): Record<string, unknown> | undefined {
  try {
    const value: unknown = JSON.parse(text);
    const isObject = typeof value === 'object' && value !== null && !Array.isArray(value);
    return isObject ? (value as Record<string, unknown>) : undefined;
  } catch {
    return undefined;
  }
}
