// What the pages show: signals that one loop keeps up to date.
import { batch, computed, effect, signal, untracked } from '@preact/signals';
import {
  ApiError,
  get,
  getAll,
  groupPath,
  loadContext,
  loginNeeded,
  nodeTime,
  principal,
  server,
  token,
} from './api.ts';
import { readEvents } from './events.ts';
import { joinRecords, type Snapshot } from './ownership.ts';
import { pauseAfter, type Meter } from './pace.ts';
import type {
  ClusterView,
  GroupConfig,
  GroupSummary,
  GroupView,
  HistoryResponse,
  Outage,
  OwnerView,
} from './types.ts';

export interface Route {
  page: 'groups' | 'group' | 'key' | 'settings' | 'topics' | 'topic' | 'nodes';
  /** Empty on the pages that have none. */
  group: string;
  key: string;
  topic: string;
}

export interface GroupDetail extends Snapshot {
  /** Value of `since` for the next records. */
  next: number;
  /** Those that the responding node has seen since its start. */
  outages: Outage[];
  /** The setting `consumer.assignor`. */
  chosenAssignor: string | undefined;
}

const PROBE_MS = 2_000;
const POLL_MS = 2_000;
/** Some problems begin without an event, when a time has passed. */
const RELOAD_MS = 10_000;
/** Events within this time cause one request. */
const COLLECT_MS = 150;
/** As many records as a node keeps. */
const RECORDS_MAX = 1_000;

/** `problemBegan` is in the node's time. */
export type ListedGroup = GroupSummary & { problemBegan?: number };

export const cluster = signal<ClusterView | null>(null);
export const groups = signal<Map<string, ListedGroup> | null>(null);
export const detail = signal<GroupDetail | null>(null);
/** Why the last request failed; null if requests succeed. */
export const failure = signal<{ text: string; unreachable: boolean } | null>(null);
/** The node that this page was reading from when it stopped answering. */
export const lostNode = signal<number | null>(null);
/** The pause between two reloads, if the page has so much data that it is longer than usual. */
export const longPauseMs = signal<number | null>(null);
/** The time of the node, once a second. */
export const now = signal(nodeTime());
/** The time for which the data of a group is valid: old data says nothing about the present. */
export const shownTime = computed(() =>
  Math.min(now.value, (detail.value?.readAt ?? Infinity) + 2 * POLL_MS),
);
export const route = signal<Route>(readRoute());

/** A typed address can have a percent sign that starts no escape. */
function decode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function readRoute(): Route {
  const [page, name = '', tab, ...rest] = location.hash.replace(/^#\/?/, '').split('/').map(decode);
  const [none, key] = [{ group: '', key: '', topic: '' }, rest.join('/')];
  if (page === 'nodes') return { ...none, page };
  if (page === 'topics') return { ...none, page: name ? 'topic' : page, topic: name };
  if (page !== 'groups' || !name) return { ...none, page: 'groups' };
  if (tab === 'keys' && key) return { ...none, page: 'key', group: name, key };
  return { ...none, page: tab === 'settings' ? tab : 'group', group: name };
}

const showsDetail = () => ['group', 'key'].includes(route.value.page);

/** In the node's time. */
let groupsReadAt = 0;
let clusterReadAt = 0;
cluster.subscribe(() => (clusterReadAt = nodeTime()));

/** The time since the data on the current page was read; undefined if the page keeps none. */
export function dataAge(): number | undefined {
  const { page } = route.value;
  if (showsDetail() && detail.value) return now.value - detail.value.readAt;
  if (page === 'groups' && groups.value) return now.value - groupsReadAt;
  if (page === 'nodes' && cluster.value) return now.value - clusterReadAt;
  return undefined;
}

export const groupLink = (group: string) => `#/groups/${encodeURIComponent(group)}`;
export const keyLink = (group: string, key: string) =>
  `${groupLink(group)}/keys/${encodeURIComponent(key)}`;
export const topicLink = (topic: string) => `#/topics/${encodeURIComponent(topic)}`;

/** Adds the time at which the problem of a group began. */
const withBegin = (g: GroupSummary): ListedGroup =>
  g.problem_since_ms ? { ...g, problemBegan: nodeTime() - g.problem_since_ms } : g;

async function loadGroups(meter?: Meter) {
  const all = await getAll<GroupSummary>('v1/groups', meter);
  groupsReadAt = nodeTime();
  groups.value = new Map(all.map((g) => [g.group, withBegin(g)]));
}

async function loadDetail(group: string, meter?: Meter, before = detail.value): Promise<void> {
  const since = before?.next ?? 0;
  const [view, history] = await Promise.all([
    get<GroupView>(groupPath(group), meter),
    get<HistoryResponse>(groupPath(group, `/history?since=${since}`), meter),
  ]);
  // Records were dropped since the last read.
  if (before && history.truncated) return loadDetail(group, meter, null);
  const changed = !before || history.records.length > 0 || view.state !== before.view.state;
  // Every change of an owner has a record, so that the owners are read only after a new one.
  const [owners, config] = await Promise.all([
    changed
      ? get<{ partitions: OwnerView[] }>(groupPath(group, '/assignment'), meter).then(
          (a) => a.partitions,
        )
      : before.owners,
    before ??
      get<GroupConfig>(groupPath(group, '/config')).then((c) => ({
        sessionMs:
          (view.streams && c['streams.session.timeout.ms']) ?? c['consumer.session.timeout.ms'],
        chosenAssignor: c['consumer.assignor'],
      })),
  ]);
  if (route.value.group !== group) return;
  const records = [...(before?.records ?? []), ...joinRecords(history.records)];
  detail.value = {
    view,
    owners,
    sessionMs: config.sessionMs,
    chosenAssignor: config.chosenAssignor,
    next: history.next,
    outages: history.outages ?? [],
    readAt: nodeTime(),
    records: changed ? records.slice(-RECORDS_MAX) : before.records,
    isTruncated: !!(before?.isTruncated ?? history.truncated) || records.length > RECORDS_MAX,
  };
}

/** Reads everything that the current page shows. */
export const refresh = () => load();

async function load(meter?: Meter) {
  const { page, group } = route.value;
  const loadCluster = get<ClusterView>('v1/cluster').then((c) => (cluster.value = c));
  const rest = showsDetail()
    ? loadDetail(group, meter)
    : page === 'groups'
      ? loadGroups(meter)
      : null;
  await Promise.all([loadCluster, rest]);
}

function report(e: unknown) {
  const answered = e instanceof ApiError;
  if (answered && e.status === 401) return;
  failure.value = {
    text: answered ? e.message : 'This node is not responding.',
    unreachable: !answered,
  };
}

/** The nodes that answered the current one lately. */
export const otherNodes = () =>
  (cluster.value?.nodes ?? [])
    .filter((n) => n.alive && n.http && n.node_id !== cluster.value!.node_id)
    .map((n) => ({ id: n.node_id, url: `${location.protocol}//${n.http}/` }));

/** Reads from another node from now on, if one answers. */
async function changeNode() {
  const probe = async ({ url }: { url: string }) => {
    await fetch(`${url}healthz`, { signal: AbortSignal.timeout(PROBE_MS) });
    return url;
  };
  const url = await Promise.any(otherNodes().map(probe)).catch(() => null);
  if (url === null) return;
  batch(() => {
    lostNode.value = cluster.value!.node_id;
    server.value = url;
  });
}

const sleep = (ms: number, stop: AbortSignal) =>
  new Promise<void>((resolve) => {
    const timer = setTimeout(resolve, ms);
    stop.addEventListener('abort', () => (clearTimeout(timer), resolve()), { once: true });
  });

function applyEvent(name: string, data: unknown, changed: () => void) {
  if (name === 'cluster') cluster.value = data as ClusterView;
  else if (name === 'group' && groups.value && route.value.page === 'groups') {
    const summary = data as GroupSummary & { deleted?: boolean };
    const all = new Map(groups.value);
    if (summary.deleted) all.delete(summary.group);
    else all.set(summary.group, withBegin(summary));
    groups.value = all;
  } else if (name === 'reset' || showsDetail()) changed();
}

/** Keeps the data of one page up to date until it is stopped. */
async function follow(stop: AbortSignal) {
  let pending = false;
  let pauseMs = 0;
  let notBefore = 0;
  const update = async () => {
    const meter = { bytes: 0 };
    notBefore = performance.now() + pauseMs;
    try {
      await load(meter);
      failure.value = null;
      pauseMs = pauseAfter(meter);
      notBefore = performance.now() + pauseMs;
      if (!stop.aborted) longPauseMs.value = pauseMs > 2 * POLL_MS ? pauseMs : null;
    } catch (e) {
      if (stop.aborted) return;
      report(e);
      if (failure.value?.unreachable) await changeNode();
    }
  };
  const changed = async () => {
    if (pending) return;
    pending = true;
    do await sleep(COLLECT_MS, stop);
    while (!stop.aborted && performance.now() < notBefore);
    pending = false;
    if (!stop.aborted) await update();
  };
  const stream = async () => {
    const { group } = route.value;
    const path = showsDetail() ? `v1/events?group=${encodeURIComponent(group)}` : 'v1/events';
    while (!stop.aborted) {
      const onEvent = (name: string, data: unknown) => applyEvent(name, data, changed);
      // Reading everything after each start leaves no gap.
      await readEvents(path, stop, changed, onEvent).catch((e) => stop.aborted || report(e));
      await sleep(POLL_MS, stop);
    }
  };
  await Promise.all([update(), loadContext().catch((e) => stop.aborted || report(e))]);
  void stream();
  // There are no events for heartbeats, which the page of a group shows.
  const pause = showsDetail() ? POLL_MS : RELOAD_MS;
  while (!stop.aborted) {
    await sleep(pause, stop);
    if (!stop.aborted && performance.now() >= notBefore) await update();
  }
}

/** Starts to follow the current page. A hidden tab needs no data and keeps no connection. */
export function start() {
  const visible = signal(!document.hidden);
  document.addEventListener('visibilitychange', () => (visible.value = !document.hidden));
  addEventListener('hashchange', () =>
    batch(() => {
      route.value = readRoute();
      if (route.value.page === 'key') scrollTo(0, 0);
      if (detail.value?.view.group !== route.value.group) detail.value = null;
      failure.value = null;
      longPauseMs.value = null;
    }),
  );
  // Another token may see other groups.
  token.subscribe(() => (principal.value = groups.value = detail.value = null));
  effect(() => {
    // Read here, so that the loop starts again after each change.
    const [, , , login] = [route.value, token.value, server.value, loginNeeded.value];
    if (!visible.value || login !== null) return;
    const stop = new AbortController();
    // What it reads must not start it again.
    untracked(() => void follow(stop.signal));
    const tick = setInterval(() => (now.value = nodeTime()), 1_000);
    return () => {
      stop.abort();
      clearInterval(tick);
    };
  });
}
