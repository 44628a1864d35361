// One group: why it is not stable, who owned each partition when, members, history.
import { signal } from '@preact/signals';
import { useMemo } from 'preact/hooks';
import { groupPath, mayAdminister } from '../api.ts';
import {
  byTopic,
  count,
  duration,
  formatNumber,
  idOf,
  isKeys,
  nameOf,
  nounOf,
  stateText,
} from '../format.ts';
import {
  buildEpisodes,
  buildLanes,
  foldLanes,
  pauses,
  standsStill,
  type Lane,
} from '../ownership.ts';
import { amountText, hasNoCommits } from '../lag.tsx';
import { Announce, Command, GroupTabs, Source, useTitle } from '../parts.tsx';
import { describePreparation, movesOf, standbysOf } from '../preparations.ts';
import type { Segment } from '../replay.ts';
import { detail, failure, isOld, shownTime, type GroupDetail } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import { Timeline, describeSegment, describeStart } from '../timeline.tsx';
import type { Lag, StreamsView, SubtopologyView } from '../types.ts';
import { explain } from '../why.ts';
import { ActionDialog, action } from './actions.tsx';
import { History } from './history.tsx';
import { Keys, useAllHealth } from './keys.tsx';
import { Load, showsLoad } from './load.tsx';
import { Members } from './members.tsx';
import { Offsets, useOffsets } from './offsets.tsx';
import { WhatIf } from './what-if.tsx';

const asTable = signal(false);
/** With more rows than this, those that stand still come first. */
const ROWS_IN_ORDER = 18;

function Why({ detail: d }: { detail: GroupDetail }) {
  const reasons = explain(d, shownTime.value);
  if (reasons.length === 0) return null;
  return (
    <section class="attention" aria-labelledby="why">
      <h2 id="why">What it is waiting for</h2>
      {reasons.map((r, i) => {
        const member = d.view.members.find((m) => m.member_id === r.member);
        return (
          <div key={i} class="reason">
            <div>
              <p>
                <strong>{r.text}</strong> {r.then}
              </p>
              {r.command && <Command text={r.command} />}
              {r.detail && <p class="dim">{r.detail}</p>}
            </div>
            {member && mayAdminister() && (
              <button onClick={() => (action.value = { kind: 'remove', member })}>
                Remove {member.member_id} …
              </button>
            )}
          </div>
        );
      })}
    </section>
  );
}

/** The members that are standbys of the partitions or tasks of a lane. */
function standbyFinder(d: GroupDetail): ((lane: Lane) => string[]) | undefined {
  const all = d.view.members.flatMap((m) =>
    [...(m.standby ?? []), ...byTopic(standbysOf(m))].flatMap(({ topic, partitions }) =>
      partitions.map((partition) => ({ id: idOf({ topic, partition }), member: m.member_id })),
    ),
  );
  if (all.length === 0 && !d.view.streams) return undefined;
  const byId = Map.groupBy(all, (s) => s.id);
  return ({ topic, partitions }) => {
    const found = partitions.flatMap((partition) => byId.get(idOf({ topic, partition })) ?? []);
    return [...new Set(found.map((s) => s.member))];
  };
}

function nowText(lane: Lane, last: Segment): string {
  const next = lane.preparations.filter((p) => p.to === Infinity).map(describePreparation);
  return [describeSegment(last), ...next].join('; ');
}

const ownerColumns = (
  noun: string,
  standbys: ((lane: Lane) => string[]) | undefined,
): Column<Lane>[] => [
  {
    head: noun === 'task' ? 'Task' : 'Partition',
    cell: (l) => <span title={nameOf(l)}>{nameOf(l)}</span>,
  },
  {
    head: 'Now',
    cell: (l) => {
      const last = l.segments.at(-1);
      return last && <span class={standsStill(last) ? 'alert' : ''}>{nowText(l, last)}</span>;
    },
  },
  ...(standbys ? [{ head: 'Standby', cell: (l: Lane) => standbys(l).join(', ') || '–' }] : []),
  {
    head: 'Since',
    cell: (l) => describeStart(l, l.segments.at(-1)!),
  },
  {
    head: 'Longest pause',
    cell: (l) => {
      const lengths = [...pauses(l, shownTime.value)]
        .filter((p) => p.from > 0)
        .map((p) => p.to - p.from);
      return lengths.length ? duration(Math.max(...lengths)) : '–';
    },
    class: 'number wide',
  },
];

function ownershipTitle(lanes: Lane[]): string {
  if (nounOf(lanes) === 'task') return 'Active tasks';
  const { topic } = lanes[0]!;
  return lanes.every((l) => l.topic === topic) ? `Partitions of ${topic}` : 'Partitions';
}

function Ownership({ detail: d, lanes }: { detail: GroupDetail; lanes: Lane[] }) {
  const rows = useMemo(() => {
    const folded = foldLanes(lanes);
    if (folded.length <= ROWS_IN_ORDER) return folded;
    const still = (l: Lane) => (standsStill(l.segments.at(-1)) ? 0 : 1);
    return folded.sort((a, b) => still(a) - still(b));
  }, [lanes]);
  const unowned = lanes.filter((l) => standsStill(l.segments.at(-1))).length;
  const noun = nounOf(lanes);
  const label = `Owners of ${count(lanes.length, noun)} over time. Now ${unowned ? `${unowned} stalled` : 'all have an owner'}. Choose “Table” for the details.`;
  if (lanes.length === 0) return null;
  return (
    <section aria-labelledby="owners">
      <div class="title">
        <h2 id="owners">{ownershipTitle(lanes)} and their owners</h2>
        <button aria-pressed={asTable.value} onClick={() => (asTable.value = !asTable.value)}>
          Table
        </button>
      </div>
      {asTable.value ? (
        <Table
          label="Owners"
          columns={ownerColumns(noun, standbyFinder(d))}
          rows={rows}
          rowKey={(l) => `${l.topic} ${l.partitions[0]}`}
          empty=""
        />
      ) : (
        <Timeline detail={d} lanes={rows} now={shownTime.value} label={label} />
      )}
    </section>
  );
}

const SUBTOPOLOGY_COLUMNS: Column<SubtopologyView>[] = [
  { head: 'Subtopology', cell: (s) => s.subtopology_id, sort: (s) => s.subtopology_id },
  { head: 'Tasks', cell: (s) => formatNumber(s.tasks), sort: (s) => s.tasks, class: 'number' },
  {
    head: 'Reads',
    cell: (s) => [...s.source_topics, ...s.repartition_source_topics].join(', '),
  },
  {
    head: 'State stored in',
    cell: (s) => s.state_changelog_topics.join(', ') || '–',
    class: 'wide',
  },
];

function Topology({ streams }: { streams: StreamsView }) {
  return (
    <section aria-labelledby="topology">
      <h2 id="topology">Topology</h2>
      <Table
        label="Topology"
        columns={SUBTOPOLOGY_COLUMNS}
        rows={streams.subtopologies}
        rowKey={(s) => s.subtopology_id}
        empty=""
      />
    </section>
  );
}

function Actions({ detail: { view: g } }: { detail: GroupDetail }) {
  const button = (kind: 'rebalance' | 'pause' | 'resume', name: string) => (
    <button onClick={() => (action.value = { kind })}>{name} …</button>
  );
  const [isPaused, isEmpty] = [g.paused_for_ms != null, g.members.length === 0];
  return (
    <div class="buttons">
      {isPaused && button('resume', 'Resume')}
      {!isPaused && !isEmpty && button('rebalance', 'Rebalance now')}
      {!isPaused && !isEmpty && g.type === 'consumer' && !g.streams && button('pause', 'Pause')}
      {isEmpty && <button onClick={() => (action.value = { kind: 'delete' })}>Delete …</button>}
    </div>
  );
}

function lagText(total: Lag | undefined): string {
  if (!total || hasNoCommits(total)) return '';
  if (total.lag === null) return 'The lag is unknown.';
  return total.lag === 0 ? 'No lag.' : `Lag: ${amountText(total)}.`;
}

interface SummaryProps {
  detail: GroupDetail;
  lanes: Lane[];
  total: Lag | undefined;
}

function Summary({ detail: d, lanes, total }: SummaryProps) {
  const g = d.view;
  const still = lanes.filter((l) => standsStill(l.segments.at(-1))).length;
  const noun = nounOf(lanes);
  const last = d.records.at(-1);
  const facts = [
    `${stateText(g.state)}${last ? ` for ${duration(Math.max(1_000, shownTime.value - last.at_ms))}` : ''}`,
    g.members.length > 0 && count(g.members.length, 'member'),
    `${g.type === 'classic' ? (g.protocol ?? 'classic protocol') : g.assignor}`,
    `${g.type === 'classic' ? `generation ${g.generation}` : `epoch ${g.group_epoch}`}`,
  ];
  const { failing = 0, loading = 0, suspended_count: suspended = 0 } = g.health ?? {};
  const idle = Object.entries({ stalled: still, failing, loading, suspended })
    .filter(([, n]) => n > 0)
    .map(
      ([state, n], i) =>
        `${formatNumber(n)}${i === 0 ? ` of ${count(lanes.length, noun)}` : ''} ${state}`,
    );
  const headline = isOld.value
    ? 'The current state is unknown.'
    : idle.length > 0
      ? `${idle.join(', ')}.`
      : lanes.length > 0
        ? `All ${count(lanes.length, noun)} have an owner.`
        : '';
  const paused = g.paused_for_ms ?? null;
  const waiting = g.members.flatMap(movesOf).flatMap((p) => p.remaining_ms ?? []);
  const longest = waiting.reduce((a, b) => Math.max(a, b), 0) - (shownTime.value - d.readAt);
  return (
    <section>
      <Announce text={headline} />
      <div class="title head">
        <h1>{g.group}</h1>
        {mayAdminister() && <Actions detail={d} />}
      </div>
      <p>
        <strong class={isOld.value || still || failing ? 'alert' : ''}>{headline}</strong>{' '}
        <strong class={total?.problem ? 'alert' : 'nowrap'}>
          {!isOld.value && lagText(total)}
        </strong>{' '}
        <span class="dim">
          {isOld.value && 'As last known: '}
          {facts.filter(Boolean).join(' · ')}
        </span>
      </p>
      {waiting.length > 0 && (
        <p>
          Next owners prepare {count(waiting.length, noun)} while the current owners work, for at
          most {duration(Math.max(0, longest))} more.
        </p>
      )}
      {paused !== null && (
        <p class="alert">
          Rebalancing is paused for {duration(Math.max(0, paused - (shownTime.value - d.readAt)))}{' '}
          more.
        </p>
      )}
      <GroupTabs group={g.group} />
    </section>
  );
}

export function GroupPage({ group }: { group: string }) {
  useTitle(group);
  const offsets = useOffsets(group);
  const d = useAllHealth(detail.value);
  const lanes = useMemo(() => (d ? buildLanes(d) : []), [d]);
  const keys = useMemo(() => lanes.filter((l) => l.keys), [lanes]);
  const partitions = useMemo(() => lanes.filter((l) => !isKeys(l)), [lanes]);
  const episodes = useMemo(() => (d ? buildEpisodes(d.records, lanes, d.readAt) : []), [lanes]);
  if (!d) {
    return failure.value ? (
      <p>
        <a href="#/">All groups</a>
      </p>
    ) : (
      <p class="dim">Loading …</p>
    );
  }
  return (
    <>
      <Summary detail={d} lanes={lanes} total={offsets.kafka?.total} />
      <Why detail={d} />
      {keys.length > 0 && <Keys detail={d} lanes={keys} offsets={offsets} />}
      <Ownership detail={d} lanes={partitions} />
      {showsLoad(d) && <Load detail={d} />}
      {(keys.length === 0 || offsets.stored?.some((o) => !isKeys(o))) && (
        <Offsets offsets={offsets} />
      )}
      <Members detail={d} lags={offsets.kafka?.members ?? []} />
      {d.view.streams && <Topology streams={d.view.streams} />}
      <History
        episodes={episodes}
        running={!['stable', 'empty'].includes(d.view.state)}
        isTruncated={d.isTruncated}
        outages={d.outages}
      />
      {mayAdminister() && d.view.type === 'consumer' && d.view.members.length > 0 && (
        <WhatIf detail={d} />
      )}
      <ActionDialog detail={d} offsets={offsets} />
      <Source
        paths={[
          '',
          '/assignment',
          ...(showsLoad(d) ? ['/load'] : []),
          offsets.kafka ? '/lag' : '/offsets',
          '/history',
        ].map((rest) => groupPath(group, rest))}
      />
    </>
  );
}
