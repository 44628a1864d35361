// Requests to a node: the one that serves this page, or another one after that has stopped.
import { signal } from '@preact/signals';
import { plain } from './format.ts';
import type { Meter } from './pace.ts';
import type { Whoami, Problem } from './types.ts';

const TOKEN_KEY = 'baton-token';
const TIMEOUT_MS = 8_000;

/** The bearer token, null without one. It is forgotten when the tab is closed. */
export const token = signal<string | null>(sessionStorage.getItem(TOKEN_KEY));
/** Why the node wants a login; null if it does not. */
export const loginNeeded = signal<string | null>(null);
export const principal = signal<Whoami | null>(null);
/** Where requests go, a URL that ends with `/`. */
export const server = signal(new URL('.', document.baseURI).href);
/** The clock of the node minus the clock of this browser, in ms. */
let clockOffset = 0;

/** The time of the node, which stamps the records. */
export const nodeTime = () => Date.now() + clockOffset;

export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly problem: Problem,
  ) {
    const detail = problem.detail?.replace(/ \(os error \d+\)/g, '');
    const text = detail ?? problem.title ?? `the node responded with status ${status}`;
    // Other texts may begin with a name, which keeps its spelling.
    const opening = /^(the|this|an?|no|group|topic|node|rebalancing) /;
    super(`${plain(text).replace(opening, (word) => word[0]!.toUpperCase() + word.slice(1))}.`);
  }
}

export const describeFailure = (e: unknown) =>
  e instanceof ApiError ? e.message : 'This node is not responding.';

/** Browsers and curl resolve these parts of a path, even if they are percent-encoded. */
const hasDotSegment = (path: string) => /^[^?]*\/\.\.?([/?]|$)/.test(path);

function refuseToken(problem: Problem): never {
  loginNeeded.value = token.value ? 'The node does not accept this token.' : '';
  throw new ApiError(401, problem);
}

export function setToken(value: string | null) {
  if (value) sessionStorage.setItem(TOKEN_KEY, value);
  else sessionStorage.removeItem(TOKEN_KEY);
  token.value = value;
}

/** Sends a request and returns the response. Fails with `ApiError` if the status is an error. */
export async function send(path: string, init: RequestInit = {}): Promise<Response> {
  if (hasDotSegment(path)) {
    const detail = 'a browser cannot request the names “.” and “..”: use the `baton` command';
    throw new ApiError(400, { detail } as Problem);
  }
  // A header cannot carry other characters.
  if (/[^ -~]/.test(token.value ?? '')) refuseToken({} as Problem);
  const headers = new Headers(init.headers);
  const sentToken = token.value;
  if (sentToken) headers.set('authorization', `Bearer ${sentToken}`);
  const url = new URL(path, server.value);
  // A foreign page cannot send this header, so a node behind any proxy accepts changes with it.
  if (url.origin === location.origin) headers.set('x-requested-with', 'baton-dashboard');
  const response = await fetch(url, { ...init, headers, cache: 'no-store' });
  if (response.ok) return response;
  const problem: Problem = await response.json().catch(() => ({}));
  // The user may have logged in again meanwhile.
  if (response.status === 401 && token.value === sentToken) refuseToken(problem);
  throw new ApiError(response.status, problem);
}

/**
 * Sends a request once. A change carries a one-use ticket, and fails only when that can no longer be
 * used, so that it cannot undo what the user does next.
 */
export async function call<T>(
  method: string,
  path: string,
  body?: unknown,
  meter?: Meter,
): Promise<T> {
  const tickets = ticketsPath(method, path);
  const ticket = tickets === null ? null : await fetchTicket(tickets);
  if (ticket === null) return exchange(method, path, body, {}, meter);
  const expiry = performance.now() + TIMEOUT_MS;
  try {
    return await exchange(method, path, body, { 'x-baton-ticket': ticket }, meter);
  } catch (error) {
    const isSettled =
      error instanceof ApiError && (error.status === 428 || error.problem.retriable === false);
    if (!isSettled) await new Promise((done) => setTimeout(done, expiry - performance.now()));
    throw error;
  }
}

/** Where a request gets its ticket; null if it needs none. */
function ticketsPath(method: string, path: string): string | null {
  if (method === 'GET') return null;
  if (/^v1\/(topics\/|groups\/[^/]+\/config$)/.test(path)) return 'v1/tickets';
  const [, group, rest] = /^(v1\/groups\/[^/?]+)(.*)/.exec(path) ?? [];
  return group === undefined || rest === '/plan' ? null : `${group}/tickets`;
}

/** Null if the cluster issues none. */
async function fetchTicket(path: string): Promise<string | null> {
  // The ticket expires a tenth early, because clocks drift.
  const body = { valid_for_ms: TIMEOUT_MS * 0.9 };
  return (await exchange<{ ticket: string | null }>('POST', path, body, {})).ticket;
}

async function exchange<T>(
  method: string,
  path: string,
  body: unknown,
  headers: Record<string, string>,
  meter?: Meter,
): Promise<T> {
  const init: RequestInit = { method, headers, signal: AbortSignal.timeout(TIMEOUT_MS) };
  if (body !== undefined) {
    init.body = JSON.stringify(body);
    init.headers = { ...headers, 'content-type': 'application/json' };
  }
  const response = await send(path, init);
  const date = Date.parse(response.headers.get('date') ?? '');
  // The header has whole seconds: smaller differences are not known.
  const offset = date + 500 - Date.now();
  clockOffset = Math.abs(offset) > 2_000 ? offset : 0;
  if (response.status === 204) return undefined as T;
  const text = await response.text();
  if (meter) meter.bytes += text.length;
  return JSON.parse(text) as T;
}

export const get = <T>(path: string, meter?: Meter) => call<T>('GET', path, undefined, meter);

/** All pages of a list. */
export async function getAll<T>(path: string, meter?: Meter): Promise<T[]> {
  const all: T[] = [];
  let next: string | null = null;
  do {
    const page: { items: T[]; next: string | null } = await get(
      next === null ? path : `${path}?page=${encodeURIComponent(next)}`,
      meter,
    );
    all.push(...page.items);
    next = page.next;
  } while (next !== null);
  return all;
}

export const groupPath = (group: string, rest = '') =>
  `v1/groups/${encodeURIComponent(group)}${rest}`;
export const memberPath = (group: string, member: string, rest = '') =>
  groupPath(group, `/members/${encodeURIComponent(member)}${rest}`);

type Described = { properties?: Record<string, { description?: string }> };
const groupConfig = signal<Described>({});

/** Reads who the user is, and the descriptions of the group settings. */
export async function loadContext() {
  type Document = { components: { schemas: { GroupConfig: Described } } };
  groupConfig.value = (await get<Document>('openapi.json')).components.schemas.GroupConfig;
  principal.value = await get('v1/whoami');
}

/** What a group setting means. */
export const describeSetting = (name: string) =>
  groupConfig.value.properties?.[name]?.description ?? '';

/** The prefixes of the groups that the user is limited to; empty without a limit. */
export const ownPrefixes = () => principal.value?.groups ?? [];

/** Whether the user may change the groups that they can see. The node checks this again. */
export const mayAdminister = () => principal.value?.role === 'admin';

export const mayChangeCluster = () => mayAdminister() && ownPrefixes().length === 0;

export const mayChangeKeys = (group: string) =>
  mayAdminister() ||
  (principal.value?.role === 'member' &&
    (principal.value.role_groups?.some((prefix) => group.startsWith(prefix)) ?? true));

/** The command that does the same in a terminal. */
export function curl(path: string, method = 'GET', body?: unknown): string {
  const url = (server.value + path).replace(/'/g, '%27');
  return [
    // Unlike `--cacert`, the variable may be empty.
    ...(url.startsWith('https:') ? ['CURL_CA_BUNDLE="$BATON_CA"'] : []),
    'curl',
    ...(hasDotSegment(path) ? ['--path-as-is'] : []),
    ...(method === 'GET' ? [] : ['-X', method]),
    ...(token.value ? ['-H "Authorization: Bearer $BATON_TOKEN"'] : []),
    ...(body === undefined
      ? []
      : [
          "-H 'content-type: application/json' -d",
          `'${JSON.stringify(body).replace(/'/g, "'\\''")}'`,
        ]),
    /^[\w.:/%-]+$/.test(url) ? url : `'${url}'`,
  ].join(' ');
}
