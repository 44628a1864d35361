// Lag as the pages show it. An unknown lag never looks like a number.
import { formatNumber } from './format.ts';
import type { Lag, LagNote, LagReason } from './types.ts';

const REASONS: Record<Exclude<LagReason, 'other'>, string> & { other?: never } = {
  no_commit: 'no commit',
  beyond_end: 'beyond the end',
  unknown_topic: 'no such topic',
  no_leader: 'no leader',
  missing_acl: 'missing ACL',
  unreachable: 'unreachable',
  stale: 'stale',
};

const needsAttention = (reason: LagReason) => reason !== 'no_commit' && reason !== 'stale';

export const Reason = ({ reason }: { reason: LagReason }) => (
  <span class={needsAttention(reason) ? 'alert' : 'dim'}>{REASONS[reason] ?? 'unknown'}</span>
);

type Amount = Pick<Lag, 'lag' | 'unknown_partitions'>;

/** `12`, or `≥ 12` if some partitions are unknown. */
export const amountText = ({ lag, unknown_partitions }: Amount) =>
  lag === null ? 'unknown' : `${unknown_partitions > 0 ? '≥ ' : ''}${formatNumber(lag)}`;

export const hasNoCommits = (t: Lag) =>
  t.lag === null && t.age_ms !== null && t.problem === null && t.unknown_partitions === 0;

/** The lag of a group in a table. Null: Baton stores its offsets. */
export function LagCell({ total }: { total: Lag | null | undefined }) {
  if (!total) return <span class="dim">–</span>;
  return (
    <span class={total.problem ? 'alert' : total.lag ? '' : 'dim'} title={total.problem ?? ''}>
      {hasNoCommits(total) ? 'no commits' : amountText(total)}
    </span>
  );
}

/** Unknown lags sort between the groups that are behind and those that are not. */
export const lagOrder = (total: Amount | null | undefined) => (total ? (total.lag ?? 0.5) : -1);

/** Why partitions have no lag or no end offset. */
export const Notes = ({ notes }: { notes: LagNote[] }) => (
  <>
    {notes.map((note) => (
      <p key={note.reason} class={needsAttention(note.reason) ? 'alert' : 'dim'}>
        {note.text}
      </p>
    ))}
  </>
);

/** A number with a bar for its share of the largest one. */
export const Bar = ({ value, max }: { value: number; max: number }) => (
  <span class="bar">
    <span class={value ? '' : 'dim'}>{formatNumber(value)}</span>
    <span class="track wide" aria-hidden="true">
      <span style={{ width: `${value && Math.max(2, (100 * value) / max)}%` }} />
    </span>
  </span>
);
