// Replays a group's history. A segment states only what the records prove; the rest is `unknown`.
import { KEYS_TOPIC, idOf } from './format.ts';
import type { GroupView, HistoryRecord, Moved, OwnerView } from './types.ts';

/**
 * `owned`: a member works on the partition. `revoking`: it was asked to stop and may still work.
 * `silent`: the owner sends no heartbeats. `unowned`: no member of the group owns the partition.
 * `suspended`: the key has no owner on purpose. `unknown`: the history does not say.
 */
export type SegmentKind = 'owned' | 'revoking' | 'silent' | 'unowned' | 'suspended' | 'unknown';

export interface Segment {
  from: number;
  /** Infinity: it lasts until now. */
  to: number;
  kind: SegmentKind;
  member: string | null;
}

/**
 * Kinds of records after which a member has no partitions. A stored history can contain records of
 * these kinds from version 0.3, which list no moves.
 */
export const REMOVALS = new Set(['left', 'expired', 'takeover', 'removed', 'fenced']);
/** Other kinds whose stored records from version 0.3 change owners without listing moves. */
const REPLACEMENTS = new Set(['returned', 'replaced', 'converted', 'repaired']);
/** Kinds of records that can bring a topic's partitions into the group. */
const SUBSCRIPTIONS = new Set(['joined', 'rejoined', 'changed', 'subscription', 'metadata']);
/** Classic assignors whose members all stop during a rebalance. */
const EAGER = new Set(['range', 'roundrobin', 'sticky']);
/** A record names at most this many keys or moves. */
export const NAMED_MAX = 1_000;

export const mayOmitKeys = (r: HistoryRecord) => (r.keys?.length ?? 0) >= NAMED_MAX;
export const mayOmitMoves = (r: HistoryRecord) =>
  r.incomplete || r.kind === 'assigned' || (REPLACEMENTS.has(r.kind) && r.moved.length === 0);

/** The past of one partition or key. */
export class Track {
  readonly segments: Segment[] = [];
  isSuspended = false;
  /** The number of omissions in the history that the segments account for. */
  omissions = 0;
  /** When the key may last have been added or resumed. It was not stalled before that. */
  activeSince = 0;

  constructor(readonly isKey: boolean) {}

  get last() {
    return this.segments.at(-1);
  }

  /** Starts a segment at `at`, or replaces the last segment if that started no earlier. */
  change(at: number, kind: SegmentKind, member: string | null = null) {
    if (kind === 'unowned' && this.isSuspended) kind = 'suspended';
    const from = Math.max(at, this.last?.from ?? 0);
    if (this.last?.from === from) this.segments.pop();
    const { last } = this;
    const continues = last?.kind === kind && last.member === member;
    if (last) last.to = continues ? Infinity : from;
    if (!continues) this.segments.push({ from, to: Infinity, kind, member });
  }

  /** Makes the time since the last known owner unknown. */
  forgetGap() {
    const [first] = this.segments.splice(this.segments.findLastIndex((s) => s.member) + 1);
    if (first) this.change(first.from, 'unknown');
  }

  setOwner(at: number, member: string | null) {
    this.change(at, member ? 'owned' : 'unowned', member);
  }
}

export class Replay {
  readonly tracks: Map<string, Track>;
  readonly revokingSince = new Map<string | null, number>();
  /** The times at which any partition may have moved without being listed. */
  private readonly omissions: number[];
  /** Removed members, whose partitions can still be held for them. */
  private readonly removed = new Set<string | null>();
  private lastRemoval = 0;
  private lastSubscription = 0;

  /** `start` is the time of the first record. */
  constructor(
    private readonly view: GroupView,
    owners: OwnerView[],
    private readonly start: number,
    isTruncated: boolean,
  ) {
    this.tracks = new Map(owners.map((o) => [idOf(o), new Track(o.topic === KEYS_TOPIC)]));
    this.omissions = isTruncated ? [0, start] : [];
  }

  apply(r: HistoryRecord) {
    if (r.kind === 'revoking') this.revokingSince.set(r.member_id, r.at_ms);
    if (r.kind === 'stable') this.revokingSince.clear();
    if (SUBSCRIPTIONS.has(r.kind)) this.lastSubscription = r.at_ms;
    if (r.kind.startsWith('keys')) this.changeKeys(r);
    const listed = r.moved.flatMap((m) => this.move(r, m) ?? []);
    if (REMOVALS.has(r.kind)) this.removeMember(r);
    if (this.view.type === 'classic' && r.kind === 'rebalance') this.startClassicRebalance(r.at_ms);
    if (!mayOmitMoves(r)) return;
    this.omissions.push(r.at_ms);
    for (const track of listed) track.omissions = this.omissions.length;
  }

  /**
   * Learns who owned a partition just before `at`, and fills in the time since its last change. If
   * the replay expected another owner, the time from `doubtFrom` on is unknown.
   */
  observe(track: Track, owner: string | null, at: number, doubtFrom: number) {
    this.markOmissions(track);
    const { last } = track;
    if (last && last.kind !== 'unknown') {
      if (last.member === owner) return;
      track.change(doubtFrom, 'unknown');
      return track.setOwner(at, owner);
    }
    if (!last && owner) track.change(0, 'unknown');
    const listedSince = this.omissions.at(-1) ?? this.start;
    const activeSince = track.isKey ? track.activeSince : this.lastSubscription;
    track.setOwner(
      owner ? listedSince : Math.max(listedSince, activeSince, this.lastRemoval),
      owner,
    );
  }

  private markOmissions(track: Track) {
    const first = this.omissions[track.omissions];
    if (first !== undefined) track.change(first, 'unknown');
    track.omissions = this.omissions.length;
  }

  private move(r: HistoryRecord, m: Moved): Track | undefined {
    const wasHeld = r.kind === 'hold-released' || this.removed.has(m.from);
    this.removed.delete(m.to);
    const track = this.tracks.get(idOf(m));
    if (!track) return;
    this.observe(track, wasHeld ? null : m.from, r.at_ms, 0);
    const asked = this.revokingSince.get(m.from);
    if (asked !== undefined && r.kind === 'moved') track.change(asked, 'revoking', m.from);
    if (m.from === r.member_id) markSilence(track, r);
    // Removing a key also ends its suspension.
    if (m.to && !m.from) track.isSuspended = false;
    track.setOwner(r.at_ms, m.to);
    return track;
  }

  private removeMember(r: HistoryRecord) {
    this.lastRemoval = r.at_ms;
    if (!r.member_id) return;
    this.removed.add(r.member_id);
    this.revokingSince.delete(r.member_id);
    for (const track of this.tracks.values()) {
      this.markOmissions(track);
      if (track.last?.member !== r.member_id) continue;
      markSilence(track, r);
      track.setOwner(r.at_ms, null);
    }
  }

  private startClassicRebalance(at: number) {
    this.omissions.push(at);
    if (!EAGER.has(this.view.protocol ?? '')) return;
    for (const track of this.tracks.values()) {
      this.markOmissions(track);
      track.setOwner(at, null);
    }
  }

  private changeKeys(r: HistoryRecord) {
    const find = (key: string) =>
      this.tracks.get(idOf({ topic: KEYS_TOPIC, partition: null, key }));
    const named = new Set(r.keys?.flatMap((key) => find(key) ?? []));
    for (const track of mayOmitKeys(r) ? this.tracks.values() : named) {
      if (!track.isKey) continue;
      this.markOmissions(track);
      track.activeSince = r.at_ms;
      const isFree = track.last?.kind === 'unowned' || track.last?.kind === 'suspended';
      if (r.kind === 'keys') {
        // The record does not say whether the key existed until now.
        track.forgetGap();
      } else if (named.has(track)) {
        if (isFree && r.kind === 'keys_resumed') track.change(0, 'suspended');
        track.isSuspended = r.kind === 'keys_suspended';
        if (isFree) track.setOwner(r.at_ms, null);
      } else if (isFree && r.kind === 'keys_resumed') {
        track.change(track.isSuspended ? r.at_ms : 0, 'unknown');
        track.isSuspended = false;
      }
    }
  }
}

function markSilence(track: Track, r: HistoryRecord) {
  if (r.silent_ms && track.last?.member) track.change(r.at_ms - r.silent_ms, 'silent', r.member_id);
}
