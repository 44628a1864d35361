// The measured load of a group: by member and partition now, and its peak over time.
import { groupPath } from '../api.ts';
import { count, nounOf, plain, shortTime, time } from '../format.ts';
import { WINDOW_MS, axisEnd, buildBars, buildMarks, loadText, shareText } from '../load.ts';
import type { Bar, Mark } from '../load.ts';
import { useResource } from '../resource.ts';
import { shownTime, type GroupDetail } from '../store.ts';
import { Table, type Column } from '../table.tsx';
import type { GroupLoad } from '../types.ts';

const POLL_MS = 5_000;
const MEMBERS_SHOWN = 12;
/** The tooltip of a mark names at most so many moves. */
const CAUSES_SHOWN = 5;

/** Also if the setting has no effect, so that the page says why. */
export const showsLoad = (d: GroupDetail) =>
  d.view.members.length > 0 && [d.view.assignor, d.chosenAssignor].includes('load');

const percent = (fraction: number) => `${(100 * fraction).toFixed(2)}%`;

function MemberBar({ bar, end, unit }: { bar: Bar; end: number; unit: GroupLoad['unit'] }) {
  const texts = bar.pieces.map((p) => `${p.name}: ${loadText(p.load, unit)}`);
  return (
    <div class="load-bar" role="img" aria-label={texts.join(', ') || 'nothing'}>
      {bar.pieces.map((p, i) => (
        <span
          key={i}
          class={p.isRest ? 'rest' : ''}
          style={{ width: percent((p.fraction * bar.share) / end) }}
          title={texts[i]}
        >
          {p.name}
        </span>
      ))}
      <i style={{ left: percent(1 / end) }} />
    </div>
  );
}

function columns({ members, largest, unit }: GroupLoad): Column<Bar>[] {
  const end = axisEnd(members.map((m) => m.share));
  const limit: Column<Bar> = {
    head: 'Limit',
    cell: (b) => (b.limit === null ? '–' : loadText(b.limit, unit)),
    class: 'number',
  };
  const share = (b: Bar) =>
    b.overloaded_since_ms === null ? (
      shareText(b.share)
    ) : (
      <strong title={`Overloaded since ${time(b.overloaded_since_ms)}`}>
        {shareText(b.share)}
      </strong>
    );
  return [
    {
      head: 'Member',
      cell: (b) => <span title={b.member_id}>{b.member_id}</span>,
      sort: (b) => b.member_id,
      class: 'name',
    },
    {
      head: nounOf(largest) === 'key' ? 'Keys' : 'Partitions',
      cell: (b) => <MemberBar bar={b} end={end} unit={unit} />,
      class: 'pieces',
    },
    { head: 'Share', cell: share, sort: (b) => b.share, descending: true, class: 'number' },
    { head: 'Load', cell: (b) => loadText(b.load, unit), class: 'number wide' },
    ...(members.some((m) => m.limit !== null) ? [limit] : []),
  ];
}

function markText({ at, causes }: Mark): string {
  const more = causes.length > CAUSES_SHOWN ? ['…'] : [];
  return [time(at), ...causes.slice(0, CAUSES_SHOWN), ...more].join('\n');
}

function Peaks({ peaks, marks, now }: { peaks: GroupLoad['peaks']; marks: Mark[]; now: number }) {
  const end = axisEnd(peaks.map((p) => p.share));
  const x = (at: number) => Math.min(1, 1 - (now - at) / WINDOW_MS);
  const points = peaks.map((p) => `${x(p.at_ms)},${1 - p.share / end}`);
  const highest = Math.max(...peaks.map((p) => p.share));
  const moves = marks.reduce((sum, m) => sum + m.moves, 0);
  return (
    <figure class="peaks">
      <figcaption class="dim">
        The busiest member’s share in the last 15 minutes: at most {shareText(highest)}, now{' '}
        {shareText(peaks.at(-1)!.share)}. ▲ {count(moves, 'move')} by load.
      </figcaption>
      <div class="plot">
        <svg viewBox="0 0 1 1" preserveAspectRatio="none" aria-hidden="true">
          <line x1="0" x2="1" y1={1 - 1 / end} y2={1 - 1 / end} />
          {/* The last point twice, so that a single one shows as a dot. */}
          <polyline points={[...points, points.at(-1)].join(' ')} />
        </svg>
        {[1, end].map((share) => (
          <small key={share} style={{ top: percent(1 - share / end) }}>
            {share.toFixed(1)}
          </small>
        ))}
        {marks.map((m) => (
          <b
            key={m.at}
            role="img"
            aria-label={markText(m)}
            title={markText(m)}
            style={{ left: percent(x(m.at)) }}
          />
        ))}
      </div>
      <div class="times dim">
        <span>{shortTime(now - WINDOW_MS)}</span>
        <span>now</span>
      </div>
    </figure>
  );
}

export function Load({ detail: d }: { detail: GroupDetail }) {
  const { data, error } = useResource<GroupLoad>(groupPath(d.view.group, '/load'), POLL_MS);
  const now = shownTime.value;
  return (
    <section class="load" aria-labelledby="load">
      <h2 id="load">Load</h2>
      {!data && <p class={error ? 'alert' : 'dim'}>{error ?? 'Loading …'}</p>}
      {data?.problems.map((p, i) => (
        <p key={i} class="alert">
          {plain(p.detail)}.
        </p>
      ))}
      {data?.unit === null && data.problems.length === 0 && (
        <p class="dim">Nothing has been measured yet. That takes up to a minute.</p>
      )}
      {data?.unit && (
        <>
          <p class="dim">
            {loadText(data.total, data.unit)} in total, in the last minute. The line marks an even
            share, 1.00.
          </p>
          <Table
            label="Load"
            columns={columns(data)}
            rows={buildBars(data)}
            rowKey={(b) => b.member_id}
            empty="No member can take partitions."
            limit={MEMBERS_SHOWN}
            sortedBy="Share"
          />
        </>
      )}
      {data && data.peaks.length > 0 && (
        <Peaks peaks={data.peaks} marks={buildMarks(d.records, now)} now={now} />
      )}
    </section>
  );
}
