// All topics, and one topic with its groups and partitions.
import { signal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { getAll } from '../api.ts';
import { byName, count, formatNumber, matchRank } from '../format.ts';
import { LagCell, Notes, Reason, lagOrder } from '../lag.tsx';
import { LimitNote, Pending, Source, TopicLink, useTitle } from '../parts.tsx';
import { useResource } from '../resource.ts';
import { groupLink, topicLink } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import type { GroupLagSummary, PartitionStatus, TopicStatus, TopicView } from '../types.ts';

const search = signal('');
const SHOWN = 12;

const origin = (t: { upstream?: boolean }) => (t.upstream ? 'Kafka' : 'Baton');

const COLUMNS: Column<TopicView>[] = [
  { head: 'Topic', cell: (t) => <TopicLink topic={t.topic} />, sort: (t) => t.topic },
  { head: 'Defined in', cell: (t) => (t.upstream === undefined ? '–' : origin(t)), sort: origin },
  {
    head: 'Partitions',
    cell: (t) => formatNumber(t.partitions),
    sort: (t) => t.partitions,
    descending: true,
    class: 'number',
  },
];

export function TopicsPage() {
  useTitle('Topics');
  const { data, error } = useResource<TopicView[]>('v1/topics', 10_000, getAll);
  const all = useMemo(() => [...(data ?? [])].sort((a, b) => byName(a.topic, b.topic)), [data]);
  if (!data) return <Pending title="Topics" error={error} />;
  const found = all.filter((t) => t.topic.toLowerCase().includes(search.value.toLowerCase()));
  const open = (event: Event) => {
    event.preventDefault();
    const rank = (t: TopicView) => matchRank(t.topic, search.value);
    const [best] = [...found].sort((a, b) => rank(b) - rank(a));
    if (best) location.hash = topicLink(best.topic);
  };
  return (
    <>
      <section aria-labelledby="topics">
        <form class="title" role="search" onSubmit={open}>
          <h1 id="topics">
            Topics ({search.value && `${formatNumber(found.length)} of `}
            {formatNumber(all.length)})
          </h1>
          <input
            type="search"
            aria-label="Search topics"
            placeholder="Search (press /)"
            value={search.value}
            onInput={(e) => (search.value = e.currentTarget.value)}
          />
        </form>
        <Table
          label="Topics"
          columns={COLUMNS}
          rows={found}
          rowKey={(t) => t.topic}
          empty={
            all.length
              ? 'No topic has this name.'
              : 'There are no topics yet. “baton topic declare” creates one.'
          }
        />
      </section>
      <Source paths={['v1/topics']} />
    </>
  );
}

function groupColumns(t: TopicStatus): Column<GroupLagSummary>[] {
  const columns: (Column<GroupLagSummary> | false)[] = [
    {
      head: 'Group',
      cell: (g) => <a href={groupLink(g.group)}>{g.group}</a>,
      sort: (g) => g.group,
    },
    {
      head: 'Members',
      cell: (g) => formatNumber(g.members),
      sort: (g) => g.members,
      descending: true,
      class: 'number',
    },
    t.groups.some((g) => g.total) && {
      head: 'Lag in this topic',
      cell: (g) => <LagCell total={g.total} />,
      sort: (g) => lagOrder(g.total),
      descending: true,
      class: 'number',
    },
  ];
  return columns.filter((c) => c !== false);
}

function partitionColumns(t: TopicStatus): Column<PartitionStatus>[] {
  const columns: (Column<PartitionStatus> | false)[] = [
    { head: 'Partition', cell: (p) => p.partition, sort: (p) => p.partition },
    t.partitions.some((p) => p.zones.length > 0) && {
      head: 'Zones',
      cell: (p) => p.zones.join(', ') || '–',
    },
    t.partitions.some((p) => p.weight !== 1) && {
      head: 'Weight',
      cell: (p) => formatNumber(p.weight),
      sort: (p) => p.weight,
      descending: true,
      class: 'number',
    },
    t.partitions.some((p) => p.end_offset !== null || p.reason) && {
      head: 'End offset',
      cell: (p) => (p.reason ? <Reason reason={p.reason} /> : formatNumber(p.end_offset!)),
      sort: (p) => p.end_offset ?? -1,
      descending: true,
      class: 'number',
    },
  ];
  return columns.filter((c) => c !== false);
}

function Partitions({ topic: t }: { topic: TopicStatus }) {
  const columns = partitionColumns(t);
  return (
    <section class="compact" aria-labelledby="partitions">
      <h2 id="partitions">Partitions ({formatNumber(t.partitions.length)})</h2>
      <Notes notes={t.notes} />
      {columns.length === 1 ? (
        <p class="dim">No partition has zones or a weight of its own.</p>
      ) : (
        <Table
          label="Partitions"
          columns={columns}
          rows={t.partitions}
          rowKey={(p) => `${p.partition}`}
          limit={SHOWN}
          empty=""
        />
      )}
    </section>
  );
}

export function TopicPage({ topic }: { topic: string }) {
  useTitle(topic);
  const path = `v1/topics/${encodeURIComponent(topic)}/status`;
  const { data: t, error } = useResource<TopicStatus>(path, 5_000);
  if (!t) return <Pending title={topic} error={error} />;
  const facts = [
    count(t.partitions.length, 'partition'),
    t.upstream ? 'a Kafka topic' : 'exists only in Baton',
    `id\u00a0${t.topic_id}`,
  ];
  return (
    <>
      <section>
        <h1>{t.topic}</h1>
        <p class="dim">{facts.join(' · ')}</p>
      </section>
      <section class="compact" aria-labelledby="groups">
        <h2 id="groups">Groups ({formatNumber(t.groups.length)})</h2>
        <LimitNote />
        {t.problems.map((problem) => (
          <p key={problem} class="alert">
            Groups may be missing: {problem}.
          </p>
        ))}
        {t.groups.length === 0 ? (
          <p class="dim">No group subscribes to this topic or has committed an offset for it.</p>
        ) : (
          <Table
            label="Groups"
            columns={groupColumns(t)}
            rows={t.groups}
            rowKey={(g) => g.group}
            limit={SHOWN}
            sortedBy="Lag in this topic"
            empty=""
          />
        )}
      </section>
      <Partitions topic={t} />
      <Source paths={[path]} />
    </>
  );
}
