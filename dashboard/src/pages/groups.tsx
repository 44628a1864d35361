// The first page: what needs attention, then all groups.
import { signal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { clusterProblems, type Attention } from '../cluster.ts';
import { byName, count, duration, formatNumber, plain, stateText } from '../format.ts';
import { LagCell, lagOrder } from '../lag.tsx';
import { Announce, LimitNote, Source, useTitle } from '../parts.tsx';
import { useResource } from '../resource.ts';
import { cluster, groupLink, groups, isOld, now, type ListedGroup } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import type { GroupSummary, LagList } from '../types.ts';
import { KeySearch, findBestLink, searchPath } from './key-search.tsx';

const search = signal('');
/** More problems than this are counted, not listed. */
const LISTED_MAX = 20;
const LAG_POLL_MS = 5_000;

const problemOf = (g: GroupSummary) => g.problem && plain(g.problem);

function groupProblems(all: ListedGroup[]): Attention[] {
  return all
    .filter((g) => problemOf(g) !== null)
    .sort((a, b) => (a.problemBegan ?? Number.MAX_VALUE) - (b.problemBegan ?? Number.MAX_VALUE))
    .map((g) => {
      const since = g.problemBegan ? ` (for ${duration(now.value - g.problemBegan)})` : '';
      return { subject: g.group, text: problemOf(g) + since, link: groupLink(g.group) };
    });
}

/** One entry for each reason why lags are unknown: it is usually the same for many groups. */
function lagProblems(lags: LagList): Attention[] {
  const byReason = Map.groupBy(lags.groups, (g) => g.total?.problem);
  const unreadable = [...byReason].flatMap(([problem, all]) => {
    const [first, others] = [all[0]!.group, all.length - 1];
    const text = `${others ? `and ${count(others, 'other group')}: ` : ''}lag unknown: ${problem}`;
    return problem ? [{ subject: first, text, link: groupLink(first) }] : [];
  });
  const missing = (problem: string) => `is missing for some groups: ${problem}`;
  return [
    ...lags.problems.map((p) => ({ subject: 'Lag', text: missing(p), link: '#/nodes' })),
    ...unreadable,
  ];
}

function NeedsAttention({ problems }: { problems: Attention[] }) {
  const title = isOld.value
    ? 'The current state is unknown'
    : problems.length
      ? `Needs attention (${problems.length})`
      : 'Nothing needs attention';
  return (
    <section class={problems.length ? 'attention' : ''} aria-labelledby="attention">
      <Announce text={title} />
      <h1 id="attention">{title}</h1>
      {problems.length > 0 && !isOld.value && (
        <ul>
          {problems.slice(0, LISTED_MAX).map((p) => (
            <li key={p.subject + p.text}>
              <a href={p.link}>{p.subject}</a> <span>{p.text}</span>
            </li>
          ))}
          {problems.length > LISTED_MAX && (
            <li>and {problems.length - LISTED_MAX} more, marked in the list below</li>
          )}
        </ul>
      )}
    </section>
  );
}

/** Workers, Kafka Streams and KIP-848 consumers all have groups of the type `consumer`. */
function clientsOf(g: GroupSummary): string {
  if (g.clients === 'workers') return 'workers';
  if (g.protocol_type === 'streams') return 'Kafka Streams';
  if (g.type !== 'classic') return g.clients === 'kafka' ? 'Kafka consumers' : '–';
  if (!g.protocol_type) return '–';
  return g.protocol_type === 'consumer'
    ? 'Kafka consumers (classic)'
    : `Kafka (${g.protocol_type})`;
}

/** The protocol calls a group stable even if a member is silent or a topic is missing. */
const stateOf = (g: GroupSummary) =>
  problemOf(g) && g.state === 'stable' ? 'needs attention' : stateText(g.state);

/** Without a quorum, a node lists the members that it last knew, whose leases expire meanwhile. */
const lacksQuorum = (g: GroupSummary) => g.problem_code === 'NO_QUORUM';

const COLUMNS: Column<GroupSummary>[] = [
  { head: 'Group', cell: (g) => <a href={groupLink(g.group)}>{g.group}</a>, sort: (g) => g.group },
  { head: 'Clients', cell: clientsOf, sort: clientsOf },
  {
    head: 'State',
    cell: (g) => <span class={problemOf(g) ? 'alert' : ''}>{stateOf(g)}</span>,
    sort: (g) => `${problemOf(g) ? 0 : 1}${g.state}`,
  },
  {
    head: 'Members',
    cell: (g) => (lacksQuorum(g) ? 'unknown' : formatNumber(g.members)),
    sort: (g) => g.members,
    descending: true,
    class: 'number wide',
  },
  {
    head: 'Owned keys or partitions',
    cell: (g) =>
      lacksQuorum(g) ? (
        'unknown'
      ) : g.partitions == null ? (
        '–'
      ) : (
        <span class={g.unowned_partitions ? 'alert' : ''}>
          {formatNumber(g.partitions - (g.unowned_partitions ?? 0))} of {formatNumber(g.partitions)}
        </span>
      ),
    sort: (g) => g.partitions ?? 0,
    class: 'number wide',
  },
];

/** Only Kafka groups have a lag. */
function withLag(lags: LagList | null): Column<GroupSummary>[] {
  if (!lags?.groups.length) return COLUMNS;
  const totals = new Map(lags.groups.map((g) => [g.group, g.total]));
  const lag: Column<GroupSummary> = {
    head: 'Lag',
    cell: (g) => <LagCell total={totals.get(g.group)} />,
    sort: (g) => lagOrder(totals.get(g.group)),
    descending: true,
    class: 'number',
  };
  return [...COLUMNS, lag];
}

export function GroupsPage() {
  useTitle('Groups');
  const lags = useResource<LagList>('v1/lag', LAG_POLL_MS).data;
  const columns = useMemo(() => withLag(lags), [lags]);
  if (!groups.value) return <p class="dim">Loading …</p>;
  const all = [...groups.value.values()].sort((a, b) => byName(a.group, b.group));
  const text = search.value.trim();
  const keysPath = searchPath(text);
  const found = all.filter((g) => g.group.toLowerCase().includes(text.toLowerCase()));
  const problems = [
    ...(cluster.value ? clusterProblems(cluster.value) : []),
    ...groupProblems(all),
    ...(lags ? lagProblems(lags) : []),
  ];
  const open = async (event: Event) => {
    event.preventDefault();
    const link = await findBestLink(text, found);
    if (link) location.hash = link;
  };
  return (
    <>
      <NeedsAttention problems={problems} />
      <section class="groups" aria-labelledby="groups">
        <form class="title" role="search" onSubmit={open}>
          <h2 id="groups">
            Groups ({search.value && `${formatNumber(found.length)} of `}
            {formatNumber(all.length)}){isOld.value && ', as last known'}
          </h2>
          <input
            type="search"
            aria-label="Search groups and keys"
            placeholder="Group or key (press /)"
            value={search.value}
            onInput={(e) => (search.value = e.currentTarget.value)}
          />
        </form>
        <LimitNote />
        {text && found.length === 0 ? (
          <p class="dim">No group matches.</p>
        ) : (
          <Table
            label="Groups"
            columns={columns}
            rows={found}
            rowKey={(g) => g.group}
            empty="There are no groups yet. A group is created by its first key or member."
          />
        )}
      </section>
      {keysPath && <KeySearch path={keysPath} />}
      <Source paths={['v1/groups', ...(lags?.groups.length ? ['v1/lag'] : [])]} />
    </>
  );
}
