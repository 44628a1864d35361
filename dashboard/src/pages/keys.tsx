// A group's keys: one search for their table and their timeline.
import { useMemo, useState } from 'preact/hooks';
import { getAll, groupPath } from '../api.ts';
import { byName, count, formatNumber, matchRank } from '../format.ts';
import { KEY_STATES, needsAttention, stateOf, type KeyState } from '../keys.ts';
import { foldLanes, type Lane } from '../ownership.ts';
import { KeyLink } from '../parts.tsx';
import { describePreparation } from '../preparations.ts';
import { useResource } from '../resource.ts';
import { isOld, keyLink, shownTime, type GroupDetail } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import { Timeline } from '../timeline.tsx';
import type { CommittedOffset, GroupHealth, KeyView } from '../types.ts';
import type { GroupOffsets } from './offsets.tsx';

const SHOWN = 10;
const ALL_KEYS_POLL_MS = 10_000;

interface Row {
  key: string;
  state: KeyState;
  owner: string;
  note: string;
  offset: number | undefined;
  lane: Lane;
}

const omitsStalls = (h: GroupHealth | undefined) => !!h && h.failing + h.loading > h.stalls.length;

/** The group's description lists at most 1,000 stalls and suspensions. This reads the others. */
export function useAllHealth(d: GroupDetail | null): GroupDetail | null {
  const h = d?.view.health;
  const omitsSuspended = !!h && h.suspended_count > h.suspended.length;
  const path =
    d?.view.keys && (omitsStalls(h) || omitsSuspended) ? groupPath(d.view.group, '/keys') : null;
  const keys = useResource(path, ALL_KEYS_POLL_MS, getAll<KeyView>).data;
  return useMemo(() => {
    if (!d || !h || !keys) return d;
    const health = { ...h };
    if (omitsStalls(h))
      health.stalls = [...keys.flatMap((k) => k.stall ?? []), ...h.stalls.filter((s) => !s.key)];
    if (omitsSuspended)
      health.suspended = keys.flatMap((k) => (k.suspended ? { key: k.key, ...k.suspended } : []));
    return { ...d, view: { ...d.view, health } };
  }, [d, keys]);
}

const urgency = (row: Row) => KEY_STATES.indexOf(row.state);

function buildRows(
  lanes: Lane[],
  health: GroupHealth | undefined,
  committed: CommittedOffset[],
): Row[] {
  const stalls = new Map(health?.stalls.map((s) => [s.key, s]));
  const suspensions = new Map(health?.suspended.map((s) => [s.key, s]));
  const offsets = new Map(committed.map((o) => [o.key, o.offset]));
  const rows = lanes.map((lane): Row => {
    const key = lane.keys![0]!;
    const [stall, suspension] = [stalls.get(key), suspensions.get(key)];
    const state = stateOf(lane, stall, suspension);
    const next = lane.preparations.find((p) => p.to === Infinity);
    return {
      key,
      state: state === 'working' && omitsStalls(health) ? 'unknown' : state,
      owner: lane.segments.at(-1)?.member ?? '',
      note: suspension?.reason ?? stall?.error ?? (next ? describePreparation(next) : ''),
      offset: offsets.get(key),
      lane,
    };
  });
  return rows.sort((a, b) => urgency(a) - urgency(b) || byName(a.key, b.key));
}

const columnsOf = (group: string): Column<Row>[] => [
  { head: 'Key', cell: (r) => <KeyLink group={group} name={r.key} />, sort: (r) => r.key },
  {
    head: 'State',
    cell: (r) => (
      <span class={needsAttention(r.state) ? 'alert' : ''} title={r.note}>
        {r.state}
        {r.note && <span class="wide">: {r.note}</span>}
      </span>
    ),
    sort: urgency,
    class: 'state',
  },
  {
    head: 'Owner',
    cell: (r) => <span title={r.owner}>{r.owner || '–'}</span>,
    sort: (r) => r.owner,
  },
  {
    head: 'Offset',
    cell: (r) => (r.offset === undefined ? '–' : formatNumber(r.offset)),
    sort: (r) => r.offset ?? -1,
    class: 'number wide',
  },
];

interface Props {
  detail: GroupDetail;
  lanes: Lane[];
  offsets: GroupOffsets;
}

export function Keys({ detail, lanes, offsets }: Props) {
  const { view } = detail;
  const [typed, setTyped] = useState('');
  const search = typed.trim().toLowerCase();
  const columns = useMemo(() => columnsOf(view.group), [view.group]);
  const all = useMemo(
    () => buildRows(lanes, view.health, offsets.stored ?? []),
    [lanes, offsets.stored],
  );
  const rows = useMemo(() => {
    const rank = (r: Row) => matchRank(r.key, typed.trim());
    const matches = (r: Row) =>
      r.key.toLowerCase().includes(search) || r.owner.toLowerCase() === search;
    return search ? all.filter(matches).sort((a, b) => rank(b) - rank(a)) : all;
  }, [all, typed]);
  const drawn = useMemo(() => {
    const found = rows.map((r) => r.lane);
    return found.length <= SHOWN ? found : foldLanes(found);
  }, [rows]);
  const open = (event: Event) => {
    event.preventDefault();
    if (rows[0]) location.hash = keyLink(view.group, rows[0].key);
  };
  return (
    <>
      <section class="keys" aria-labelledby="keys">
        <form class="title" role="search" onSubmit={open}>
          <h2 id="keys">
            Keys ({search && `${formatNumber(rows.length)} of `}
            {formatNumber(all.length)}){isOld.value && ', as last known'}
          </h2>
          <input
            type="search"
            aria-label="Search keys"
            placeholder="Search keys (press /)"
            value={typed}
            onInput={(e) => setTyped(e.currentTarget.value)}
          />
        </form>
        {offsets.error && <p class="alert">The offsets cannot be read. {offsets.error}</p>}
        <Table
          label="Keys"
          columns={columns}
          rows={rows}
          rowKey={(r) => r.key}
          limit={SHOWN}
          empty="No key matches."
        />
      </section>
      {rows.length > 0 && (
        <section aria-labelledby="key-owners">
          <h2 id="key-owners">Owners over time</h2>
          <Timeline
            detail={detail}
            lanes={drawn}
            now={shownTime.value}
            label={`Owners of ${count(rows.length, 'key')} over time. Each key’s page has them as text.`}
          />
        </section>
      )}
    </>
  );
}
