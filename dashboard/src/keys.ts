// The state of a key, and the changes that concern it.
import type { Lane } from './ownership.ts';
import { REMOVALS, mayOmitKeys, mayOmitMoves } from './replay.ts';
import type { HistoryRecord, Moved, StallView, Suspension } from './types.ts';

/** The most urgent comes first. */
export const KEY_STATES = [
  'failing',
  'no heartbeat',
  'no owner',
  'suspending',
  'suspended',
  'loading',
  'stopping',
  'unknown',
  'working',
] as const;
export type KeyState = (typeof KEY_STATES)[number];

export const needsAttention = (state: KeyState) =>
  KEY_STATES.indexOf(state) <= KEY_STATES.indexOf('no owner');

export function stateOf(
  lane: Lane | undefined,
  stall?: StallView,
  suspension?: Suspension,
): KeyState {
  const last = lane?.segments.at(-1);
  if (suspension) return last?.member ? 'suspending' : 'suspended';
  if (stall?.error != null) return 'failing';
  if (!last) return 'unknown';
  if (last.kind === 'silent') return 'no heartbeat';
  if (last.kind === 'suspended') return 'suspended';
  if (!last.member) return 'no owner';
  if (stall) return 'loading';
  return last.kind === 'revoking' ? 'stopping' : 'working';
}

export interface KeyChange {
  at: number;
  text: string;
  isUnknown: boolean;
}

function describeMove({ from, to }: Moved): string {
  if (from === to) return `granted to ${to} again, with a new fencing token`;
  if (from && to) return `moved from ${from} to ${to}`;
  return to ? `granted to ${to}` : `no longer owned by ${from}`;
}

/** What happened to a key, the newest first. */
export function listChanges(key: string, records: HistoryRecord[]): KeyChange[] {
  const changes: KeyChange[] = [];
  let owner: string | null = null;
  for (const revision of Map.groupBy(records, (r) => r.revision).values()) {
    const isListed = revision.some((r) => r.moved.some((m) => m.key === key));
    for (const r of revision) {
      const add = (text: string, isUnknown = false) =>
        changes.push({ at: r.at_ms, text, isUnknown });
      const moves = r.moved.filter((m) => m.key === key);
      if (moves.length > 0) {
        owner = moves.at(-1)!.to;
        add(moves.map(describeMove).join(', ') + (r.kind === 'moved' ? '' : `: ${r.cause}`));
      } else if (r.keys?.includes(key) || r.planned?.some((m) => m.key === key)) {
        add(r.kind === 'preparing' ? `${r.member_id} starts preparing it` : r.cause);
      } else if (owner && !isListed && REMOVALS.has(r.kind) && r.member_id === owner) {
        owner = null;
        add(r.cause);
      } else if (mayOmitMoves(r) || mayOmitKeys(r)) {
        if (mayOmitMoves(r)) owner = null;
        add(`unknown whether this affected the key: ${r.cause}`, true);
      }
    }
  }
  return changes.reverse();
}
