// Who owned each partition over time, computed from the history of a group.
import { idOf } from './format.ts';
import { buildPreparations, type Preparation } from './preparations.ts';
import { NAMED_MAX, Replay, mayOmitMoves, type Segment } from './replay.ts';
import type { GroupView, HistoryRecord, MemberView, OwnerView, TopicPartitions } from './types.ts';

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
  /** More partitions may have moved. */
  isIncomplete: boolean;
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

/** Kinds of records that describe the course of a rebalance. All others are causes. */
const COURSE = new Set(['moved', 'revoking', 'assigned', 'generation', 'stable']);

export const standsStill = (s: Segment | undefined) =>
  s?.kind === 'silent' || s?.kind === 'unowned';

/**
 * The members that send no heartbeats, as the coordinator names them. It is the only one that waits
 * for a partition which its member is to keep.
 */
export function silentMembers(view: GroupView): Set<string> {
  const stuck = Map.groupBy(view.stuck_because, (s) => s.member_id);
  const ids = (topics: TopicPartitions[] = []) =>
    new Set(
      topics.flatMap(({ topic, partitions }) =>
        partitions.map((partition) => idOf({ topic, partition })),
      ),
    );
  const isSilent = (m: MemberView) => {
    const awaited = stuck
      .get(m.member_id)
      ?.map(({ topic, partition }) => idOf({ topic, partition }));
    if (!awaited) return false;
    const [assigned, target] = [ids(m.assigned), ids(m.target)];
    return awaited.some((id) => assigned.has(id) && target.has(id));
  };
  return new Set(view.members.filter(isSilent).map((m) => m.member_id));
}

/** A group with its history. */
export interface Snapshot {
  view: GroupView;
  owners: OwnerView[];
  records: HistoryRecord[];
  /** Older records were dropped. */
  isTruncated: boolean;
  /** When the view was read, in the time of the node. */
  readAt: number;
}

/** Replays the records and ends with the current owners. The lanes are in the order of `owners`. */
export function buildLanes(snapshot: Snapshot): Lane[] {
  const { view, owners, records, isTruncated, readAt } = snapshot;
  const replay = new Replay(view, owners, records[0]?.at_ms ?? readAt, isTruncated);
  for (const r of records) replay.apply(r);
  addCurrentState(replay, snapshot);
  const preparations = buildPreparations(view, records, readAt);
  return owners.map((o) => ({
    topic: o.topic,
    partitions: [o.partition],
    ...(o.key && { keys: [o.key] }),
    segments: replay.tracks.get(idOf(o))!.segments,
    preparations: preparations.get(idOf(o)) ?? [],
  }));
}

/** The description of the group is newer than the history, and says more about the present. */
function addCurrentState(replay: Replay, { view, owners, records, readAt }: Snapshot) {
  const silent = silentMembers(view);
  const silentSince = new Map(
    view.members
      .filter((m) => silent.has(m.member_id))
      .map((m) => [m.member_id, readAt - m.since_heartbeat_ms]),
  );
  const suspended = new Map(view.health?.suspended.map((s) => [s.key, s.at_ms]));
  const listsAll = suspended.size >= (view.health?.suspended_count ?? 0);
  for (const o of owners) {
    const track = replay.tracks.get(idOf(o))!;
    const owner = o.state === 'held' || o.state === 'free' ? null : o.owner;
    replay.observe(track, owner, readAt, records.at(-1)?.at_ms ?? 0);
    if (!owner) {
      const suspendedAt = suspended.get(o.key ?? '');
      track.isSuspended = suspendedAt !== undefined || (track.isSuspended && !listsAll);
      track.setOwner(suspendedAt ?? track.activeSince, null);
    } else if (silentSince.has(owner)) {
      track.change(silentSince.get(owner)!, 'silent', owner);
    } else if (o.state === 'pending_revocation') {
      track.change(replay.revokingSince.get(owner) ?? readAt, 'revoking', owner);
    }
  }
}

/** Joins the records that one large change was split into. */
export function joinRecords(records: HistoryRecord[]): HistoryRecord[] {
  const joined: HistoryRecord[] = [];
  for (const [i, r] of records.entries()) {
    const last = joined.at(-1);
    const continues =
      r.kind === 'moved' &&
      !r.incomplete &&
      r.revision === last?.revision &&
      r.member_id === last.member_id &&
      records[i - 1]!.moved.length === NAMED_MAX;
    if (continues) last.moved.push(...r.moved);
    else joined.push({ ...r, moved: [...r.moved] });
  }
  return joined;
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

/** A cause that comes this long after the start of an episode gets its own, with its own time. */
const EPISODE_MS = 5_000;
/** Kinds of records that raise no epoch in a stable group, so that no `stable` record follows. */
const WITHOUT_EPOCH = new Set(['rejoined', 'paused', 'resumed', 'keys_forgotten', 'keys_summary']);

/** A member announces its leave with the time that it may still need, which is rarely of interest. */
const causeOf = (r: HistoryRecord) =>
  r.kind === 'leaving' ? `${r.member_id} is leaving` : r.cause;

/** Why a segment began; undefined if no record explains it. */
export function causeOfSegment(s: Segment, records: HistoryRecord[]): string | undefined {
  const episodes = buildEpisodes(records, [], 0);
  return episodes.find((e) => e.records.some((r) => r.at_ms === s.from))?.causes[0];
}

/** The rebalances and other changes in the records, the newest first. */
export function buildEpisodes(records: HistoryRecord[], lanes: Lane[], now: number): Episode[] {
  const all: Episode[] = [];
  let current: Episode | null = null;
  for (const r of records) {
    const isOver = current?.done || r.at_ms - (current?.at ?? 0) > EPISODE_MS;
    if (isOver && !COURSE.has(r.kind)) current = null;
    if (!current) {
      current = {
        at: r.at_ms,
        causes: [],
        records: [],
        moved: 0,
        isIncomplete: false,
        planned: 0,
        cold: 0,
        pause: 0,
        stalled: 0,
        took: null,
        done: WITHOUT_EPOCH.has(r.kind) || (r.kind === 'keys' && r.took_ms === 0),
      };
      all.push(current);
    }
    current.records.push(r);
    current.isIncomplete ||= mayOmitMoves(r);
    if (!COURSE.has(r.kind)) current.causes.push(causeOf(r));
    current.moved += r.moved.filter((m) => m.to !== null && m.to !== m.from).length;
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
