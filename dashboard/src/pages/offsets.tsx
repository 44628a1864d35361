// The committed offsets of a group, and for a Kafka group its lag.
import type { ComponentChildren } from 'preact';
import { useMemo, useState } from 'preact/hooks';
import { groupPath } from '../api.ts';
import { ago, duration, formatNumber, idOf, isKeys, time } from '../format.ts';
import { Bar, Notes, Reason, amountText } from '../lag.tsx';
import { TopicLink } from '../parts.tsx';
import { useResource } from '../resource.ts';
import { now } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import type { CommittedOffset, GroupLagView, Lag, PartitionLagView } from '../types.ts';

const POLL_MS = 3_000;
const SHOWN = 12;
const EMPTY = 'The group has not committed an offset.';

export interface GroupOffsets {
  /** Set if the offsets are in Kafka. */
  kafka: (GroupLagView & { total: Lag }) | null;
  /** Set if Baton stores them. */
  stored: CommittedOffset[] | null;
  error: string | null;
}

export function useOffsets(group: string): GroupOffsets {
  const lag = useResource<GroupLagView>(groupPath(group, '/lag'), POLL_MS);
  const isStored = lag.data?.total === null;
  const path = isStored ? groupPath(group, '/offsets') : null;
  const stored = useResource<{ offsets: CommittedOffset[] }>(path, POLL_MS);
  return {
    kafka: lag.data?.total ? (lag.data as GroupOffsets['kafka']) : null,
    stored: stored.data?.offsets ?? null,
    error: lag.error ?? stored.error,
  };
}

type Row = { topic: string; partition: number | null };

const nameOfRow = (p: Row) => `${p.topic} ${p.partition}`;
const offset = (n: number | null) => (n === null ? <span class="dim">–</span> : formatNumber(n));

const PARTITION: Column<Row> = {
  head: 'Partition',
  cell: (p) => (
    <span class="partition">
      <TopicLink topic={p.topic} /> <span>{p.partition}</span>
    </span>
  ),
  sort: nameOfRow,
};

function lagColumns(partitions: PartitionLagView[]): Column<PartitionLagView>[] {
  const max = partitions.reduce((max, p) => Math.max(max, p.lag ?? 0), 0);
  const columns: (Column<PartitionLagView> | false)[] = [
    PARTITION,
    partitions.some((p) => p.owner) && {
      head: 'Member',
      cell: (p) => (p.owner ? <span title={p.owner}>{p.owner}</span> : <span class="dim">–</span>),
      sort: (p) => p.owner ?? '',
      class: 'wide',
    },
    {
      head: 'Committed offset',
      cell: (p) => offset(p.committed_offset),
      sort: (p) => p.committed_offset ?? -1,
      class: 'number',
    },
    {
      head: 'End offset',
      cell: (p) => offset(p.end_offset),
      sort: (p) => p.end_offset ?? -1,
      class: 'number wide',
    },
    {
      head: 'Lag',
      cell: (p) =>
        p.lag === null ? <Reason reason={p.reason!} /> : <Bar value={p.lag} max={max} />,
      sort: (p) => p.lag ?? 0.5,
      descending: true,
      class: 'number',
    },
  ];
  return columns.filter((c) => c !== false);
}

const STORED_COLUMNS: Column<CommittedOffset>[] = [
  PARTITION,
  { head: 'Metadata', cell: (o) => <span title={o.metadata}>{o.metadata}</span>, class: 'wide' },
  {
    head: 'Committed offset',
    cell: (o) => formatNumber(o.offset),
    sort: (o) => o.offset,
    class: 'number',
  },
  {
    head: 'Committed',
    cell: (o) => <span title={time(o.committed_at_ms)}>{ago(now.value - o.committed_at_ms)}</span>,
    sort: (o) => o.committed_at_ms,
    class: 'number',
  },
];

/** Why the offsets cannot be read now. */
function Problem({ total }: { total: Lag }) {
  if (total.problem === null) return null;
  const last = amountText({ ...total, lag: total.stale_lag });
  return (
    <p class="alert">
      <strong>The lag is unknown:</strong> {total.problem}.
      {total.stale_lag !== null && ` ${duration(total.age_ms!)} ago it was ${last}.`}
    </p>
  );
}

interface SectionProps<T> {
  title: string;
  rows: T[];
  columns: Column<T>[];
  sortedBy?: string;
  empty: string;
  children?: ComponentChildren;
}

function Section<T extends Row & { owner?: string | null }>(props: SectionProps<T>) {
  const [search, setSearch] = useState('');
  const rows = useMemo(
    () => props.rows.filter((p) => `${nameOfRow(p)} ${p.owner ?? ''}`.includes(search)),
    [props.rows, search],
  );
  return (
    <section aria-labelledby="offsets">
      <div class="title">
        <h2 id="offsets">{props.title}</h2>
        {props.rows.length > SHOWN && (
          <input
            type="search"
            aria-label="Search offsets"
            placeholder="Search partitions"
            value={search}
            onInput={(e) => setSearch(e.currentTarget.value)}
          />
        )}
      </div>
      {props.children}
      {props.rows.length === 0 ? (
        props.empty && <p class="dim">{props.empty}</p>
      ) : (
        <Table
          label="Offsets"
          columns={props.columns}
          rows={rows}
          rowKey={idOf}
          limit={SHOWN}
          sortedBy={props.sortedBy}
          empty="No partition matches."
        />
      )}
    </section>
  );
}

export function Offsets({ offsets: { kafka, stored, error } }: { offsets: GroupOffsets }) {
  const columns = useMemo(() => lagColumns(kafka?.partitions ?? []), [kafka]);
  if (kafka) {
    return (
      <Section
        key="kafka"
        title="Offsets and lag"
        rows={kafka.partitions}
        columns={columns}
        sortedBy="Lag"
        empty={kafka.total.problem ? '' : EMPTY}
      >
        <Problem total={kafka.total} />
        <Notes notes={kafka.notes} />
      </Section>
    );
  }
  return (
    <Section
      title="Offsets"
      rows={stored?.filter((o) => !isKeys(o)) ?? []}
      columns={STORED_COLUMNS}
      empty={error ? '' : stored ? EMPTY : 'Loading …'}
    >
      {error && <p class="alert">The offsets cannot be read. {error}</p>}
    </Section>
  );
}
