// What the pages show: signals that one loop keeps up to date.
import { batch, computed, effect, signal, untracked } from '@preact/signals';
import {
  ApiError,
  describeFailure,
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
  NodeView,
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
  sessionMs: number;
  /** Value of `since` for the next records. */
  next: number;
  /** Those that the responding node has seen since its start. */
  outages: Outage[];
  /** The setting `consumer.assignor`. */
  chosenAssignor: string | undefined;
  /** The value of `streamRun` when it was read. */
  run: number;
}

const PROBE_MS = 2_000;
const POLL_MS = 2_000;
/** Some problems begin without an event, when a time has passed. */
const RELOAD_MS = 10_000;
/** A node that has not described the cluster for this long may be frozen. */
const SILENT_MS = 3 * POLL_MS;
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

/** Which dialog is open. It closes with its page, its login and its group. */
export function dialogSignal<T>() {
  const open = signal<T | null>(null);
  const hasDetail = computed(() => detail.value !== null);
  effect(() => {
    void [route.value, token.value, loginNeeded.value, hasDetail.value];
    open.value = null;
  });
  return open;
}

/** In the node's time. */
let groupsReadAt = 0;
const clusterReadAt = signal(0);
/** The last known URL of each node. After a restart, a node knows only those of running peers. */
let nodeUrls = new Map<number, string | undefined>();
cluster.subscribe((c) => {
  clusterReadAt.value = nodeTime();
  const urlOf = (n: NodeView) =>
    n.http ? `${location.protocol}//${n.http}/` : nodeUrls.get(n.node_id);
  nodeUrls = new Map(c?.nodes.map((n) => [n.node_id, urlOf(n)]));
});

/** Whether the state of the cluster may have changed unnoticed. */
export const isClusterOld = computed(
  () =>
    cluster.value !== null &&
    (!!failure.value?.unreachable || now.value - clusterReadAt.value > SILENT_MS),
);
/** The same for the data on the current page. */
export const isOld = computed(() => isClusterOld.value || failure.value !== null);

/** The time since the data on the current page was read; undefined if there is none. */
export function dataAge(): number | undefined {
  const { page } = route.value;
  if (showsDetail() && detail.value) return now.value - detail.value.readAt;
  if (page === 'groups' && groups.value) return now.value - groupsReadAt;
  return isClusterOld.value ? now.value - clusterReadAt.value : undefined;
}

export const groupLink = (group: string) => `#/groups/${encodeURIComponent(group)}`;
export const keyLink = (group: string, key: string) =>
  `${groupLink(group)}/keys/${encodeURIComponent(key)}`;
export const topicLink = (topic: string) => `#/topics/${encodeURIComponent(topic)}`;

/** Adds the time at which the problem of a group began. */
const withBegin = (g: GroupSummary): ListedGroup =>
  g.problem_since_ms ? { ...g, problemBegan: nodeTime() - g.problem_since_ms } : g;

async function loadGroups(meter?: Meter) {
  const reader = token.value;
  const all = await getAll<GroupSummary>('v1/groups', meter);
  if (token.value !== reader) return;
  groupsReadAt = nodeTime();
  groups.value = new Map(all.map((g) => [g.group, withBegin(g)]));
}

/** Grows whenever the group may have been replaced, so that its history is read from the start. */
let streamRun = 0;

async function loadDetail(group: string, meter?: Meter): Promise<void> {
  const run = streamRun;
  // Key changes that wait for a summary have no record, and only a whole history announces them.
  const summarizes = detail.value?.records.some((record) => record.kind === 'keys_summary');
  const before = detail.value?.run === run && !summarizes ? detail.value : null;
  const [view, history, config] = await Promise.all([
    get<GroupView>(groupPath(group), meter),
    get<HistoryResponse>(groupPath(group, `/history?since=${before?.next ?? 0}`), meter),
    get<GroupConfig>(groupPath(group, '/config')),
  ]);
  // Records were dropped since the last read.
  if (before && history.truncated && history.records.length > 0 && run === streamRun) {
    streamRun++;
    return loadDetail(group, meter);
  }
  const changed = !before || history.records.length > 0 || view.state !== before.view.state;
  // Every change of an owner has a record, so that the owners are read only after a new one.
  const owners = changed
    ? (await get<{ partitions: OwnerView[] }>(groupPath(group, '/assignment'), meter)).partitions
    : before.owners;
  if (route.value.group !== group || run !== streamRun) return;
  const records = [...(before?.records ?? []), ...joinRecords(history.records)];
  detail.value = {
    view,
    owners,
    run,
    sessionMs:
      (view.streams && config['streams.session.timeout.ms']) ??
      config['consumer.session.timeout.ms'],
    chosenAssignor: config['consumer.assignor'],
    next: history.next,
    outages: history.outages ?? [],
    readAt: nodeTime(),
    records: changed ? records.slice(-RECORDS_MAX) : before.records,
    isTruncated: !!(before?.isTruncated ?? history.truncated) || records.length > RECORDS_MAX,
  };
}

/** Reads the current page's data after a change. The next regular read reports any failure. */
export const refresh = () => load().catch(() => {});

async function load(meter?: Meter) {
  const { page, group } = route.value;
  if (showsDetail()) await loadDetail(group, meter);
  else if (page === 'groups') await loadGroups(meter);
}

function report(e: unknown) {
  const answered = e instanceof ApiError;
  if (answered && e.status === 401) return;
  if (answered && e.problem.code === 'UNKNOWN_GROUP') detail.value = null;
  failure.value = { text: describeFailure(e), unreachable: !answered };
}

/** The first of these nodes that responds; null if none does. */
function findRunning(urls: string[], mode: RequestMode): Promise<string | null> {
  const probe = (url: string) =>
    fetch(`${url}healthz`, { mode, signal: AbortSignal.timeout(PROBE_MS) }).then(() => url);
  return Promise.any(urls.map(probe)).catch(() => null);
}

/** Reads from another node from now on, if one responds and the current one does not. */
async function changeNode(stop: AbortSignal) {
  const lost = cluster.value?.node_id ?? null;
  const others = [...nodeUrls].flatMap(([id, url]) => (id !== lost && url ? [url] : []));
  const [own, readable, running] = await Promise.all([
    findRunning([server.value], 'cors'),
    findRunning(others, 'cors'),
    findRunning(others, 'no-cors'),
  ]);
  if (own !== null || stop.aborted) return;
  if (readable !== null) {
    batch(() => {
      lostNode.value = lost;
      server.value = readable;
    });
  } else if (running !== null && !document.querySelector('dialog')) {
    // A node that has not heard from this page's node since its start refuses the page.
    location.assign(running + location.hash);
  }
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
  } else if (name === 'reset' || showsDetail()) {
    const isDeleted = name === 'group' && 'deleted' in (data as object);
    if (isDeleted) detail.value = null;
    if (isDeleted || name === 'reset') streamRun++;
    changed();
  }
}

/** Reads the cluster's state on every page, because a frozen node's stream just stays silent. */
async function followCluster(stop: AbortSignal) {
  while (!stop.aborted) {
    try {
      const view = await get<ClusterView>('v1/cluster');
      if (stop.aborted) return;
      cluster.value = view;
      // The other pages have no further read that would end the failure.
      if (!showsDetail() && route.value.page !== 'groups') failure.value = null;
      if (!principal.value) await loadContext();
    } catch (e) {
      if (stop.aborted) return;
      report(e);
      if (!(e instanceof ApiError)) await changeNode(stop);
    }
    await sleep(POLL_MS, stop);
  }
}

/** Keeps the data of one page up to date until it is stopped. */
async function follow(stop: AbortSignal) {
  let pending = false;
  let pauseMs = 0;
  let notBefore = 0;
  const update = async () => {
    if (!showsDetail() && route.value.page !== 'groups') return;
    const meter = { bytes: 0 };
    notBefore = performance.now() + pauseMs;
    try {
      await load(meter);
      if (stop.aborted) return;
      failure.value = null;
      pauseMs = pauseAfter(meter);
      notBefore = performance.now() + pauseMs;
      longPauseMs.value = pauseMs > 2 * POLL_MS ? pauseMs : null;
    } catch (e) {
      if (!stop.aborted) report(e);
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
    let hasGap = false;
    const onOpen = () => {
      if (hasGap) streamRun++;
      void changed();
    };
    while (!stop.aborted) {
      const onEvent = (name: string, data: unknown) => applyEvent(name, data, changed);
      // Reading everything after each start leaves no gap.
      // The regular reads continue without a stream, and report any failure.
      await readEvents(path, stop, onOpen, onEvent).catch(() => {});
      hasGap = true;
      await sleep(POLL_MS, stop);
    }
  };
  streamRun++;
  void followCluster(stop);
  await update();
  void stream();
  // There are no events for heartbeats, which the page of a group shows.
  const pause = showsDetail() ? POLL_MS : RELOAD_MS;
  while (!stop.aborted) {
    await sleep(failure.value ? POLL_MS : pause, stop);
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
      if (nodeTime() - groupsReadAt > 2 * RELOAD_MS) groups.value = null;
      if (!isClusterOld.value) failure.value = null;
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
    now.value = nodeTime();
    const tick = setInterval(() => (now.value = nodeTime()), 1_000);
    return () => {
      stop.abort();
      clearInterval(tick);
    };
  });
}
