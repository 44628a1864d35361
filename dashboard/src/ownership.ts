// Who owned each partition over time, computed from the history of a group.
import { KEYS_TOPIC, idOf } from './format.ts';
import { buildPreparations, type Preparation } from './preparations.ts';
import type {
  GroupView,
  HistoryRecord,
  MemberView,
  OwnerView,
  StuckView,
  TopicPartitions,
} from './types.ts';

/**
 * `owned`: a member works on the partition. `revoking`: it was asked to stop and may still work.
 * `silent`: the owner sends no heartbeats. `unowned`: the partition has no owner. `unrecorded`: it
 * had an owner whose name is not in the history (classic groups). `suspended`: the key has no owner
 * on purpose.
 */
export type SegmentKind = 'owned' | 'revoking' | 'silent' | 'unowned' | 'unrecorded' | 'suspended';

export interface Segment {
  from: number;
  /** Infinity: it lasts until now. */
  to: number;
  kind: SegmentKind;
  member: string | null;
}

export interface Lane extends TopicPartitions {
  segments: Segment[];
  preparations: Preparation[];
}

/** A rebalance, or a change that moved nothing. */
export interface Episode {
  at: number;
  causes: string[];
  records: HistoryRecord[];
  moved: number;
  /** How many moves began to wait for their next owners, and how many waited no longer. */
  planned: number;
  cold: number;
  /** The longest time that a partition stood still. */
  pause: number;
  /** How many partitions were stalled for at least a second. */
  stalled: number;
  took: number | null;
  done: boolean;
}

/** Kinds of records after which a member has no partitions. */
const REMOVALS = new Set(['left', 'expired', 'takeover', 'removed', 'fenced']);
/** Kinds of records that describe the course of a rebalance. All others are causes. */
const COURSE = new Set(['moved', 'revoking', 'assigned', 'generation', 'stable']);

export const standsStill = (s: Segment | undefined) =>
  s?.kind === 'silent' || s?.kind === 'unowned';

/** How long ago a member was heard when its group was described. Older nodes tell only the rest. */
export const lastHeartbeatAge = (m: MemberView, sessionMs: number) =>
  m.since_heartbeat_ms ?? Math.max(0, sessionMs - m.session_remaining_ms);

/**
 * The members that send no heartbeats, as the coordinator names them. It is the only one that waits
 * for a partition which its member is to keep.
 */
export function silentMembers(view: GroupView): Set<string> {
  const members = new Map(view.members.map((m) => [m.member_id, m]));
  const has = (topics: TopicPartitions[] | undefined, s: StuckView) =>
    topics?.some((t) => t.topic === s.topic && t.partitions.includes(s.partition));
  const keeps = (s: StuckView) => {
    const m = members.get(s.member_id);
    return has(m?.assigned, s) && has(m?.target, s);
  };
  return new Set(view.stuck_because.filter(keeps).map((s) => s.member_id));
}

/** How long a member was silent before its session expired. Older nodes do not tell. */
const silenceOf = (removal: HistoryRecord, sessionMs: number) => removal.silent_ms ?? sessionMs;

class Builder {
  readonly lanes = new Map<string, Lane>();
  /** Keys that may be new, and so need not have had an owner before. */
  readonly added = new Set<string | undefined>();
  readonly suspended = new Set<string | undefined>();

  lane(p: Pick<OwnerView, 'topic' | 'partition' | 'key'>): Lane {
    let lane = this.lanes.get(idOf(p));
    if (!lane) {
      const keys = p.key ? { keys: [p.key] } : {};
      lane = { topic: p.topic, partitions: [p.partition], ...keys, segments: [], preparations: [] };
      this.lanes.set(idOf(p), lane);
    }
    return lane;
  }

  /** A key without an owner starts anew: it was not stalled while it did not exist. */
  addKey(key: string, at: number) {
    this.added.add(key);
    const lane = this.lanes.get(idOf({ topic: KEYS_TOPIC, partition: null, key }));
    if (lane?.segments.at(-1)?.kind !== 'unowned') return;
    lane.segments = [];
    this.change(lane, at, 'unowned', null);
  }

  /** Suspends or resumes a key. An owner keeps it until its release. */
  setSuspended(key: string, isSuspended: boolean, at: number) {
    if (isSuspended) this.suspended.add(key);
    else this.suspended.delete(key);
    const lane = this.lanes.get(idOf({ topic: KEYS_TOPIC, partition: null, key }));
    if (lane?.segments.at(-1)?.member === null) this.change(lane, at, 'unowned', null);
  }

  /** Ends the last segment of a lane at `at` and starts another one. */
  change(lane: Lane, at: number, kind: SegmentKind, member: string | null) {
    if (kind === 'unowned' && this.suspended.has(lane.keys?.[0])) kind = 'suspended';
    const last = lane.segments.at(-1);
    if (last && last.kind === kind && last.member === member) return;
    if (last) last.to = Math.max(last.from, at);
    if (last && last.from === last.to) lane.segments.pop();
    lane.segments.push({ from: at, to: Infinity, kind, member });
  }

  /** A member is removed: its partition has no owner. `asked`: since when it had to release it. */
  remove(lane: Lane, removal: HistoryRecord, asked: number | undefined, sessionMs: number) {
    const from = lane.segments.at(-1)!.from;
    const { at_ms: at, member_id: member } = removal;
    if (asked !== undefined) this.change(lane, Math.max(from, asked), 'revoking', member);
    // Otherwise nothing was heard for a whole session.
    else if (removal.kind === 'expired')
      this.change(lane, Math.max(from, at - silenceOf(removal, sessionMs)), 'silent', member);
    this.change(lane, at, 'unowned', null);
  }

  /** Lanes whose partitions the member owns at the end. */
  *ownedBy(member: string): Generator<Lane> {
    for (const lane of this.lanes.values()) {
      const last = lane.segments.at(-1);
      if (last && last.member === member && last.kind !== 'unowned') yield lane;
    }
  }
}

/** Replays the records and ends with the current owners. The lanes are in the order of `owners`. */
export function buildLanes(
  view: GroupView,
  owners: OwnerView[],
  records: HistoryRecord[],
  sessionMs: number,
  now: number,
): Lane[] {
  const b = new Builder();
  const revokingSince = new Map<string, number>();
  const joined = new Set<string>();
  /** Members that were removed in this rebalance and joined before the first record. */
  let removed: HistoryRecord[] = [];
  for (const o of owners) b.lane(o);
  for (const r of records) {
    const member = r.member_id;
    if (r.kind === 'revoking' && member) revokingSince.set(member, r.at_ms);
    else if (r.kind === 'joined' && member) joined.add(member);
    else if (r.kind === 'stable') {
      revokingSince.clear();
      removed = [];
    } else if (r.kind === 'keys') {
      for (const key of r.keys ?? []) b.addKey(key, r.at_ms);
    } else if (r.kind === 'keys_suspended' || r.kind === 'keys_resumed') {
      for (const key of r.keys ?? []) b.setSuspended(key, r.kind === 'keys_suspended', r.at_ms);
    } else if (member && REMOVALS.has(r.kind)) {
      for (const lane of b.ownedBy(member)) b.remove(lane, r, revokingSince.get(member), sessionMs);
      if (!joined.has(member)) removed.push(r);
    } else if (view.type === 'classic' && (r.kind === 'rebalance' || r.kind === 'assigned')) {
      // All members of a classic group stop until the new generation is assigned.
      const kind = r.kind === 'rebalance' ? 'unowned' : 'unrecorded';
      for (const lane of b.lanes.values()) b.change(lane, r.at_ms, kind, null);
    }
    for (const m of r.moved) {
      const lane = b.lane(m);
      // Removing a key also ends its suspension.
      if (m.to) b.suspended.delete(m.key);
      if (lane.segments.length === 0 && m.from) b.change(lane, 0, 'owned', m.from);
      if (lane.segments.length === 0 && removed.length === 1 && !b.added.has(m.key)) {
        // No record names the former owner, but it can only be this member.
        b.change(lane, 0, 'owned', removed[0]!.member_id);
        b.remove(lane, removed[0]!, undefined, sessionMs);
      }
      const since = m.from ? revokingSince.get(m.from) : undefined;
      const last = lane.segments.at(-1);
      if (since !== undefined && last)
        b.change(lane, Math.max(last.from, since), 'revoking', m.from);
      b.change(lane, r.at_ms, m.to ? 'owned' : 'unowned', m.to);
    }
  }
  addCurrentState(b, view, owners, revokingSince, sessionMs, now);
  const preparations = buildPreparations(view, records, now);
  return owners.map((o) => ({ ...b.lane(o), preparations: preparations.get(idOf(o)) ?? [] }));
}

/** The description of the group is newer than the history, and says more about the present. */
function addCurrentState(
  b: Builder,
  view: GroupView,
  owners: OwnerView[],
  revokingSince: Map<string, number>,
  sessionMs: number,
  now: number,
) {
  const silent = silentMembers(view);
  const silentSince = new Map(
    view.members
      .filter((m) => silent.has(m.member_id))
      .map((m) => [m.member_id, now - lastHeartbeatAge(m, sessionMs)]),
  );
  const suspended = view.health?.suspended ?? [];
  if (suspended.length === (view.health?.suspended_count ?? 0)) b.suspended.clear();
  for (const s of suspended) b.suspended.add(s.key);
  for (const o of owners) {
    const lane = b.lane(o);
    const last = lane.segments.at(-1);
    if (!o.owner || o.state === 'held' || o.state === 'free') {
      b.change(lane, last ? now : 0, 'unowned', null);
      continue;
    }
    if (last?.kind === 'unrecorded') last.member = o.owner;
    else if (last?.member !== o.owner) b.change(lane, last ? now : 0, 'owned', o.owner);
    const from = lane.segments.at(-1)!.from;
    if (last?.kind === 'unrecorded') last.kind = 'owned';
    const heard = silentSince.get(o.owner);
    const revoking = revokingSince.get(o.owner) ?? now;
    if (heard !== undefined) b.change(lane, Math.max(from, heard), 'silent', o.owner);
    else if (o.state === 'pending_revocation')
      b.change(lane, Math.max(from, revoking), 'revoking', o.owner);
  }
}

/** One lane for all partitions of a topic that had the same owners and successors at the same times. */
export function foldLanes(lanes: Lane[]): Lane[] {
  const folded = new Map<string, Lane>();
  for (const lane of lanes) {
    const owners = lane.segments.map((s) => [s.from, s.kind, s.member]);
    const key = JSON.stringify([lane.topic, owners, lane.preparations]);
    const same = folded.get(key);
    if (same) {
      same.partitions.push(...lane.partitions);
      same.keys?.push(...(lane.keys ?? []));
    } else {
      const keys = lane.keys && { keys: [...lane.keys] };
      folded.set(key, { ...lane, partitions: [...lane.partitions], ...keys });
    }
  }
  return [...folded.values()];
}

/** The times in which a partition stood still: adjacent segments without a working owner. */
export function* pauses(lane: Lane, now: number): Generator<{ from: number; to: number }> {
  let from: number | null = null;
  for (const s of lane.segments) {
    if (standsStill(s)) from ??= s.from;
    else if (from !== null) {
      yield { from, to: s.from };
      from = null;
    }
  }
  if (from !== null) yield { from, to: now };
}

/** A shorter pause is part of every handover. */
const STALLED_MS = 1_000;

/** A member announces its leave with the time that it may still need, which is rarely of interest. */
const causeOf = (r: HistoryRecord) =>
  r.kind === 'leaving' ? `${r.member_id} is leaving` : r.cause;

/** The rebalances and other changes in the records, the newest first. */
export function buildEpisodes(records: HistoryRecord[], lanes: Lane[], now: number): Episode[] {
  const all: Episode[] = [];
  let current: Episode | null = null;
  for (const r of records) {
    if (!current) {
      current = {
        at: r.at_ms,
        causes: [],
        records: [],
        moved: 0,
        planned: 0,
        cold: 0,
        pause: 0,
        stalled: 0,
        took: null,
        done: false,
      };
      all.push(current);
    }
    current.records.push(r);
    if (!COURSE.has(r.kind)) current.causes.push(causeOf(r));
    current.moved += r.moved.filter((m) => m.to !== null).length;
    if (r.kind === 'preparing') current.planned += r.planned?.length ?? 0;
    if (r.kind === 'cold') current.cold += r.planned?.length ?? 0;
    if (r.kind === 'stable' || r.kind === 'assigned') {
      [current.took, current.done] = [r.took_ms, true];
      current = null;
    }
  }
  for (const lane of lanes) {
    const stalled = new Set<Episode>();
    for (const { from, to } of pauses(lane, now)) {
      const episode = all.findLast((e) => e.at <= to);
      if (!episode || from === 0) continue;
      episode.pause = Math.max(episode.pause, to - from);
      if (to - from >= STALLED_MS) stalled.add(episode);
    }
    for (const episode of stalled) episode.stalled += lane.partitions.length;
  }
  return all.reverse();
}
