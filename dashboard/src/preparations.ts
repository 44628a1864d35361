// Who prepared each partition while its owner worked, computed from the history of a group.
import { idOf } from './format.ts';
import type { GroupView, HistoryRecord, MemberView } from './types.ts';

export interface Preparation {
  from: number;
  /** Infinity: it lasts until now. */
  to: number;
  member: string;
  /** It failed or took too long, so the move waited no longer. */
  isCold: boolean;
}

/** Kinds of records that cannot cancel a planned move. */
const KEEPS_PLANS = new Set([
  ...['moved', 'revoking', 'stable'],
  ...['preparing', 'prepared', 'cold', 'postponed', 'standby_failed'],
]);

export const movesOf = (m: MemberView) => (m.upcoming ?? []).filter((p) => !p.standby);
export const standbysOf = (m: MemberView) => (m.upcoming ?? []).filter((p) => p.standby);

export const describePreparation = (p: Preparation) =>
  p.isCold
    ? `cold move: ${p.member} did not prepare it`
    : p.to === Infinity
      ? `${p.member} prepares it`
      : `${p.member} prepared it`;

/** The preparations of each partition, oldest first, by `idOf`. */
export function buildPreparations(
  view: GroupView,
  records: HistoryRecord[],
  now: number,
): Map<string, Preparation[]> {
  const all = new Map<string, Preparation[]>();
  // The history does not record a cancellation. So a preparation ends at the next change that can
  // have cancelled it, unless a later record or the description shows that it continued.
  const open = new Map<string, Preparation>();
  let unchallenged: Preparation[] = [];
  const lastAsked = new Map<string | null, number>();
  const begin = (id: string, member: string, from: number) => {
    const preparation = { from, to: Infinity, member, isCold: false };
    end(id, null, from);
    all.set(id, [...(all.get(id) ?? []), preparation]);
    open.set(id, preparation);
    unchallenged.push(preparation);
    return preparation;
  };
  const end = (id: string, member: string | null, at: number) => {
    const preparation = open.get(id);
    if (preparation)
      preparation.to = preparation.member === member ? at : Math.min(preparation.to, at);
    open.delete(id);
  };
  const continued = (id: string, member: string, from: number) =>
    open.get(id)?.member === member ? open.get(id)! : begin(id, member, from);

  for (const r of records) {
    if (!KEEPS_PLANS.has(r.kind)) {
      for (const p of unchallenged) p.to = Math.min(p.to, r.at_ms);
      unchallenged = [];
    }
    if (r.kind === 'preparing') lastAsked.set(r.member_id, r.at_ms);
    for (const m of r.planned ?? []) {
      if (r.kind === 'preparing') begin(idOf(m), m.to!, r.at_ms);
      if (r.kind !== 'cold') continue;
      continued(idOf(m), m.to!, r.at_ms).isCold = true;
      end(idOf(m), m.to, r.at_ms);
    }
    for (const m of r.moved) if (m.to) end(idOf(m), m.to, r.at_ms);
  }
  for (const p of unchallenged) p.to = Math.min(p.to, now);
  for (const m of view.members) {
    for (const p of movesOf(m)) {
      if (p.state === 'failed') continue;
      continued(idOf(p), m.member_id, lastAsked.get(m.member_id) ?? now).to = Infinity;
    }
  }
  return all;
}
