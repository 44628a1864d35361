// The measured load of a group, prepared for drawing.
import { count, keyName, isKeys, nounOf } from './format.ts';
import type { GroupLoad, HistoryRecord, MemberLoad } from './types.ts';

/** The time that the chart of peaks shows. */
export const WINDOW_MS = 900_000;
/** A partition below this fraction of a share is too thin to draw. */
const THINNEST = 0.01;

const UNITS = { cpu: ' cores', own: '/s', records: ' records/s' };
const amount = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

export const loadText = (load: number, unit: GroupLoad['unit']) =>
  amount.format(load) + (unit ? UNITS[unit] : '');
export const shareText = (share: number) => share.toFixed(2);

/** `orders 3`, or the name of a key. */
export const partitionName = (p: { topic: string; partition: number; key?: string }) =>
  isKeys(p) ? keyName(p.key) : `${p.topic} ${p.partition}`;

export interface Piece {
  name: string;
  load: number;
  /** Its part of the member's bar, 0 to 1. */
  fraction: number;
  /** It stands for all partitions that are not drawn one by one. */
  isRest: boolean;
}

export interface Bar extends MemberLoad {
  pieces: Piece[];
}

/** A bar for each member, with its largest partition first. */
export function buildBars({ members, largest }: GroupLoad): Bar[] {
  const drawn = largest.filter((p) => p.share >= THINNEST && p.load > 0);
  const byMember = Map.groupBy(drawn, (p) => p.member_id);
  return members.map((m) => {
    const named = byMember.get(m.member_id) ?? [];
    const parts = named.map((p) => ({ name: partitionName(p), load: p.load, isRest: false }));
    const others = m.partitions - named.length;
    if (others > 0) {
      const load = Math.max(0, m.load - named.reduce((sum, p) => sum + p.load, 0));
      const name = count(others, `${named.length > 0 ? 'other ' : ''}${nounOf(largest)}`);
      parts.push({ name, load, isRest: true });
    }
    const pieces = parts.map((p) => ({ ...p, fraction: m.load > 0 ? p.load / m.load : 1 }));
    return { ...m, pieces };
  });
}

/** The moves by load that were decided together. */
export interface Mark {
  at: number;
  moves: number;
  causes: string[];
}

/** The marks of the 15 minutes before `now`, oldest first. */
export function buildMarks(records: HistoryRecord[], now: number): Mark[] {
  const moves = records.filter((r) => r.kind === 'load' && r.at_ms >= now - WINDOW_MS);
  return [...Map.groupBy(moves, (r) => r.at_ms)].map(([at, all]) => ({
    at,
    moves: all.reduce((sum, r) => sum + (r.planned?.length ?? 0), 0),
    causes: all.map((r) => r.cause),
  }));
}

/** The end of an axis of shares: a multiple of 0.5, with room above the even share of 1. */
export const axisEnd = (shares: number[]) =>
  Math.ceil(2 * shares.reduce((a, b) => Math.max(a, b), 1.5)) / 2;
