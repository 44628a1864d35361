// The members of a group.
import { useState } from 'preact/hooks';
import { mayAdminister } from '../api.ts';
import {
  KEYS_TOPIC,
  ago,
  byName,
  byTopic,
  countPartitions,
  formatNumber,
  listPartitions,
  time,
} from '../format.ts';
import { amountText, lagOrder } from '../lag.tsx';
import { silentMembers } from '../ownership.ts';
import { movesOf, standbysOf } from '../preparations.ts';
import { shownTime, type GroupDetail } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import type { MemberLag, MemberView, PreparationView } from '../types.ts';
import { action } from './actions.tsx';

const MEMBERS_SHOWN = 12;

const hasTasks = (d: GroupDetail) =>
  d.view.protocol_type === 'streams' && d.view.type === 'consumer';
const protocolOf = (m: MemberView, d: GroupDetail) =>
  (m.type ?? 'http') === 'http' ? 'HTTP' : `Kafka, ${hasTasks(d) ? 'streams' : m.type}`;
const poolsOf = (m: MemberView) => m.pools?.join(', ') ?? 'default';
const subscriptionOf = (m: MemberView) =>
  [
    ...m.subscribed_topics.map((t) => (t === KEYS_TOPIC ? 'the group’s keys' : t)),
    m.subscribed_regex && `/${m.subscribed_regex}/`,
  ]
    .filter(Boolean)
    .join(', ');

/** What all members have in common needs no column. */
const isMixed = (d: GroupDetail, text: (m: MemberView, d: GroupDetail) => string) =>
  new Set(d.view.members.map((m) => text(m, d))).size > 1;

function commonFacts(d: GroupDetail): string {
  const first = d.view.members[0]!;
  const subscription = !isMixed(d, subscriptionOf) && !hasTasks(d) && subscriptionOf(first);
  return [
    !isMixed(d, protocolOf) && `Protocol: ${protocolOf(first, d)}.`,
    subscription && `Subscribed to ${subscription}.`,
  ]
    .filter(Boolean)
    .join(' ');
}

const PREPARATION_STATES = ['preparing', 'prepared', 'failed'] as const;

/** For example `2 preparing, 1 prepared`. The names are in the tooltip. */
function preparationColumn(
  head: string,
  of: (m: MemberView) => PreparationView[],
): Column<MemberView> {
  const text = (m: MemberView, list: (all: PreparationView[]) => string) =>
    PREPARATION_STATES.flatMap((state) => {
      const all = of(m).filter((p) => p.state === state);
      return all.length > 0 ? `${list(all)} ${state}` : [];
    });
  return {
    head,
    cell: (m) => (
      <span title={text(m, (all) => listPartitions(byTopic(all))).join('\n')}>
        {text(m, (all) => formatNumber(all.length)).join(', ') || '–'}
      </span>
    ),
    sort: (m) => of(m).length,
    class: 'wide',
  };
}

function memberColumns(d: GroupDetail, lags: MemberLag[]): Column<MemberView>[] {
  const lagOf = new Map(lags.map((lag) => [lag.member_id, lag]));
  const age = (m: MemberView) => m.since_heartbeat_ms + Math.max(0, shownTime.value - d.readAt);
  const silent = silentMembers(d.view);
  const isStreams = hasTasks(d);
  const isKeysOnly = d.view.members.every(
    (m) => !m.subscribed_regex && m.subscribed_topics.join() === KEYS_TOPIC,
  );
  const any = (has: (m: MemberView) => unknown) => d.view.members.some(has);
  const isRebalancing = d.view.type === 'consumer' && d.view.state !== 'stable';
  const columns: (Column<MemberView> | false)[] = [
    {
      head: 'Member',
      cell: (m) => (
        <span
          class={silent.has(m.member_id) ? 'alert' : ''}
          title={m.instance_id ? `instance id ${m.instance_id}` : m.member_id}
        >
          {m.member_id}
        </span>
      ),
      sort: (m) => m.member_id,
      class: 'member',
    },
    any((m) => m.host) && {
      head: 'Host',
      cell: (m) => m.host ?? '–',
      sort: (m) => m.host ?? '',
      class: 'wide',
    },
    any((m) => m.address) && {
      head: 'Address',
      cell: (m) => <span title={m.address ?? ''}>{m.address ?? '–'}</span>,
      sort: (m) => m.address ?? '',
      class: 'wide',
    },
    any((m) => m.client_id) && {
      head: 'Client id',
      cell: (m) => <span title={m.client_id ?? ''}>{m.client_id ?? '–'}</span>,
      sort: (m) => m.client_id ?? '',
      class: 'wide',
    },
    isMixed(d, protocolOf) && {
      head: 'Protocol',
      cell: (m) => protocolOf(m, d),
      sort: (m) => m.type ?? '',
      class: 'wide',
    },
    any((m) => m.pools) && {
      head: 'Pools',
      cell: (m) => <span title={poolsOf(m)}>{poolsOf(m)}</span>,
      sort: poolsOf,
      class: 'wide',
    },
    any((m) => m.rack) && {
      head: 'Rack',
      cell: (m) => m.rack ?? '–',
      sort: (m) => m.rack ?? '',
      class: 'wide',
    },
    any((m) => m.joined_at_ms) && {
      head: 'Joined',
      cell: (m) => (m.joined_at_ms ? time(m.joined_at_ms) : '–'),
      sort: (m) => m.joined_at_ms ?? 0,
      class: 'wide',
    },
    {
      head: 'Last heartbeat',
      cell: (m) => <span class={silent.has(m.member_id) ? 'alert' : ''}>{ago(age(m))}</span>,
      sort: age,
      class: 'number wide',
    },
    isMixed(d, subscriptionOf) && {
      head: 'Subscribes to',
      cell: (m) => <span title={subscriptionOf(m)}>{subscriptionOf(m)}</span>,
      class: 'wide',
    },
    {
      head: isStreams ? 'Active tasks' : isKeysOnly ? 'Keys' : 'Partitions',
      cell: (m) => (
        <span title={listPartitions(m.assigned)}>
          {formatNumber(countPartitions(m.assigned))}
          {m.max_partitions && ` of ${formatNumber(m.max_partitions)}`}
        </span>
      ),
      sort: (m) => countPartitions(m.assigned),
      class: lags.length > 0 ? 'number wide' : 'number',
    },
    isRebalancing && {
      head: 'Target',
      cell: (m) => <span title={listPartitions(m.target)}>{listPartitions(m.target) || '–'}</span>,
      sort: (m) => countPartitions(m.target),
      class: 'wide',
    },
    isRebalancing && {
      head: 'Epoch',
      cell: (m) => `${m.member_epoch} of ${d.view.group_epoch}`,
      sort: (m) => m.member_epoch,
      class: 'number wide',
    },
    any((m) => movesOf(m).length) && preparationColumn('Incoming', movesOf),
    any((m) => standbysOf(m).length) && preparationColumn('Standbys', standbysOf),
    isStreams && {
      head: 'Standbys',
      cell: (m) => (
        <span title={listPartitions(m.standby ?? [])}>
          {formatNumber(countPartitions(m.standby ?? []))}
        </span>
      ),
      sort: (m) => countPartitions(m.standby ?? []),
      class: 'number wide',
    },
    lags.length > 0 && {
      head: 'Lag',
      cell: (m) => (lagOf.has(m.member_id) ? amountText(lagOf.get(m.member_id)!) : '–'),
      sort: (m) => lagOrder(lagOf.get(m.member_id)),
      descending: true,
      class: 'number',
    },
    {
      head: 'State',
      cell: (m) => {
        const pending = countPartitions(m.pending_revocation);
        if (silent.has(m.member_id)) return <span class="alert">silent</span>;
        if (m.handing_over) return 'handing over';
        if (m.draining) return 'draining';
        const isBehind = isRebalancing && m.member_epoch < d.view.target_epoch;
        if (isBehind && !pending) return 'behind';
        return pending
          ? `releases ${pending}`
          : m.member_state === 'stable'
            ? 'stable'
            : `waits for ${isStreams ? 'tasks' : isKeysOnly ? 'keys' : 'partitions'}`;
      },
      class: 'wide',
    },
    mayAdminister() && {
      head: 'Actions',
      cell: (m) => (
        <>
          {!isStreams && d.view.type !== 'classic' && (
            <button
              onClick={() => (action.value = { kind: m.draining ? 'undrain' : 'drain', member: m })}
            >
              {m.draining ? 'Stop draining' : 'Drain'} …
            </button>
          )}{' '}
          <button onClick={() => (action.value = { kind: 'remove', member: m })}>Remove …</button>
        </>
      ),
      class: 'number actions',
    },
  ];
  return columns.filter((c) => c !== false);
}

/** The members; those that need attention come first. */
export function Members({ detail: d, lags }: { detail: GroupDetail; lags: MemberLag[] }) {
  const [search, setSearch] = useState('');
  const { members } = d.view;
  const silent = silentMembers(d.view);
  const attention = (m: MemberView) =>
    silent.has(m.member_id) || m.pending_revocation.length > 0 ? 0 : 1;
  const found = members
    .filter((m) =>
      `${m.member_id} ${m.host ?? ''} ${m.address ?? ''} ${m.client_id ?? ''}`.includes(search),
    )
    .sort((a, b) => attention(a) - attention(b) || byName(a.member_id, b.member_id));
  if (members.length === 0) return null;
  return (
    <section aria-labelledby="members">
      <div class="title">
        <h2 id="members">Members ({formatNumber(members.length)})</h2>
        {members.length > MEMBERS_SHOWN && (
          <input
            type="search"
            aria-label="Search members"
            placeholder="Search by name or host"
            value={search}
            onInput={(e) => setSearch(e.currentTarget.value)}
          />
        )}
      </div>
      <p class="dim clipped">{commonFacts(d)}</p>
      <div class="members">
        <Table
          label="Members"
          columns={memberColumns(d, lags)}
          rows={found}
          limit={MEMBERS_SHOWN}
          rowKey={(m) => m.member_id}
          empty="No member matches."
        />
      </div>
    </section>
  );
}
