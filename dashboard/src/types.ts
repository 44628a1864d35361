// The JSON types of the API that the dashboard uses (`api/types/src/`). Optional fields are
// absent in the responses of older nodes.

export interface TopicPartitions {
  topic: string;
  partitions: number[];
  /** If the partitions are keys: their names, in the same order. Empty for a key that is gone. */
  keys?: string[];
}

export interface GroupSummary {
  group: string;
  type: 'consumer' | 'classic';
  state: string;
  members: number;
  revision: number;
  partitions?: number | null;
  unowned_partitions?: number | null;
  problem?: string | null;
  /** For how long; null if that is unknown. */
  problem_since_ms?: number | null;
  protocol_type?: string | null;
  /** Absent if unknown. */
  clients?: 'workers' | 'kafka';
  /** Not part of the API: when the problem began, in the time of the node. */
  problemBegan?: number;
}

export interface MemberView {
  member_id: string;
  instance_id: string | null;
  member_epoch: number;
  member_state: string;
  assigned: TopicPartitions[];
  pending_revocation: TopicPartitions[];
  target: TopicPartitions[];
  subscribed_topics: string[];
  subscribed_regex: string | null;
  session_remaining_ms: number;
  host?: string | null;
  client_id?: string | null;
  joined_at_ms?: number | null;
  since_heartbeat_ms?: number;
  /** `http`, or the protocol of a Kafka client: `consumer` or `classic`. */
  type?: string;
  rack?: string | null;
  /** Where the member takes requests. */
  address?: string;
  draining?: boolean;
  /** Tasks of a Kafka Streams application that the member could take over. */
  standby?: TopicPartitions[];
  max_partitions?: number;
  /** The process stops, and works until its successors are prepared. */
  handing_over?: boolean;
  upcoming?: PreparationView[];
}

/** A partition that moves to a member, or that the member is the standby of. */
export interface PreparationView {
  topic: string;
  partition: number;
  /** The name, if the partition is a key. */
  key?: string;
  standby: boolean;
  state: 'preparing' | 'prepared' | 'failed';
  /** Until the preparation of a move times out. */
  remaining_ms?: number;
}

export interface SubtopologyView {
  subtopology_id: string;
  tasks: number;
  source_topics: string[];
  repartition_source_topics: string[];
  repartition_sink_topics: string[];
  state_changelog_topics: string[];
}

/** The topology of a Kafka Streams application. */
export interface StreamsView {
  topology_epoch: number;
  subtopologies: SubtopologyView[];
  /** Why the application has no tasks, or why it stops. */
  problem: string | null;
}

export interface StuckView {
  member_id: string;
  topic: string;
  partition: number;
  /** The name, if the partition is a key. */
  key?: string;
  since_ms: number;
  at_most_ms: number;
  reason: string;
}

export interface HoldView {
  topic: string;
  partition: number;
  /** The name, if the partition is a key. */
  key?: string;
  member_id: string;
  remaining_ms: number;
}

export interface GroupView {
  group: string;
  type: 'consumer' | 'classic';
  state: string;
  group_epoch: number;
  target_epoch: number;
  assignor: string;
  members: MemberView[];
  missing_topics: string[];
  holds: HoldView[];
  stuck_because: StuckView[];
  quarantined: string | null;
  generation: number | null;
  protocol_type: string | null;
  protocol: string | null;
  paused_for_ms?: number | null;
  /** The number of keys; absent without keys. */
  keys?: number;
  /** Partitions without an owner because every member is at its `max_partitions`. */
  unplaced?: number;
  /** Null or absent in groups of other applications. */
  streams?: StreamsView | null;
  /** Absent if there is nothing to report. */
  health?: GroupHealth;
}

export interface Stall {
  topic: string;
  partition: number;
  key?: string;
  member_id: string;
  /** Null while the partition is loading. */
  error: string | null;
  for_ms: number;
}

export interface Suspension {
  by: string | null;
  reason: string;
  at_ms: number;
  until_ms: number | null;
}

export interface KeyView {
  key: string;
  weight: number;
  member_id: string | null;
  address: string | null;
  offset: number | null;
  stall?: Stall;
  suspended?: Suspension;
}

export interface FoundKey {
  group: string;
  key: string;
}

export interface FoundKeys {
  items: FoundKey[];
  more: boolean;
}

/** Each list has at most 1,000 entries. */
export interface GroupHealth {
  problem: string | null;
  failing: number;
  loading: number;
  stalls: Stall[];
  suspended_count: number;
  suspended: (Suspension & { key: string })[];
  postponed: { member_id: string; partitions: number; reason: string; retry_in_ms: number }[];
  suspects?: {
    crashes: number;
    within_ms: number;
    keys: string[];
    keys_count: number;
    strikes: number;
    other_strikes: number;
  };
}

export interface OwnerView {
  topic: string;
  partition: number;
  /** The name, if the partition is a key. */
  key?: string;
  owner: string | null;
  token: number | null;
  state: 'assigned' | 'pending_revocation' | 'held' | 'free';
}

export interface Moved {
  topic: string;
  partition: number;
  /** The name, if the partition is a key. */
  key?: string;
  from: string | null;
  to: string | null;
}

export interface HistoryRecord {
  revision: number;
  at_ms: number;
  kind: string;
  cause: string;
  member_id: string | null;
  moved: Moved[];
  /** Moves that were decided by load, or that `to` begins to prepare or has not prepared. */
  planned?: Moved[];
  /** Keys that were added, removed, reweighted or given up. */
  keys?: string[];
  took_ms: number | null;
  silent_ms?: number | null;
  /** Moves may be missing. */
  incomplete?: boolean;
}

export interface HistoryResponse {
  records: HistoryRecord[];
  next: number;
  /** Older records were dropped. */
  truncated?: boolean;
}

export interface NodeView {
  node_id: number;
  http: string | null;
  peer: string;
  voter: boolean;
  alive: boolean;
  draining: boolean;
  version?: string | null;
  clock_offset_ms?: number | null;
  /** The name that the node's own settings give the cluster. */
  cluster_name?: string | null;
  divergence?: string;
  principals_differ?: boolean;
  uptime_ms?: number | null;
  disk?: Usage | null;
  memory?: Usage | null;
}

export interface Usage {
  used_bytes: number;
  total_bytes: number;
}

export interface ShardView {
  shard: number;
  quorum: boolean;
  leader: number | null;
  term: number;
  applied: number;
  last_log: number;
  voters: number[];
  serving: boolean;
  stopped: string | null;
}

export interface ClusterView {
  cluster_id: string | null;
  name?: string | null;
  node_id: number;
  next_node_id: number;
  /** How many more nodes can fail; null if a shard has no quorum. */
  spare_nodes?: number | null;
  /** After an upgrade, until the cluster uses the formats of the new version. */
  next_feature_level?: { level: number; begins_at_ms: number } | null;
  nodes: NodeView[];
  meta: ShardView;
  shards: ShardView[];
  /** What keeps groups from working outside Baton, for example at the Kafka cluster. */
  problems?: { group: string | null; text: string }[];
}

export interface CommittedOffset {
  topic: string;
  partition: number;
  /** The name, if the partition is a key. */
  key?: string;
  offset: number;
  metadata: string;
  committed_at_ms: number;
}

export interface Lag {
  /** A lower bound if some partitions are unknown. */
  lag: number | null;
  unknown_partitions: number;
  age_ms: number | null;
  problem: string | null;
  stale_lag: number | null;
}

export type LagReason =
  | 'no_commit'
  | 'beyond_end'
  | 'unknown_topic'
  | 'no_leader'
  | 'missing_acl'
  | 'unreachable'
  | 'stale';

export interface LagNote {
  reason: LagReason;
  text: string;
}

export interface MemberLag {
  member_id: string;
  lag: number | null;
  unknown_partitions: number;
}

export interface PartitionLag {
  topic: string;
  /** Null: a whole topic whose partitions are unknown. */
  partition: number | null;
  owner: string | null;
  committed_offset: number | null;
  end_offset: number | null;
  lag: number | null;
  reason: LagReason | null;
}

export interface GroupLag {
  /** Null if Baton stores the group's offsets. */
  total: Lag | null;
  members: MemberLag[];
  partitions: PartitionLag[];
  notes: LagNote[];
}

export interface GroupLagSummary {
  group: string;
  members: number;
  total: Lag | null;
}

export interface LagList {
  groups: GroupLagSummary[];
  problems: string[];
}

export interface TopicView {
  topic: string;
  partitions: number;
  upstream?: boolean;
}

export interface PartitionStatus {
  partition: number;
  zones: string[];
  weight: number;
  end_offset: number | null;
  reason: LagReason | null;
}

export interface TopicStatus extends LagList {
  topic: string;
  topic_id: string;
  upstream: boolean;
  partitions: PartitionStatus[];
  notes: LagNote[];
}

export interface GroupConfig {
  'consumer.session.timeout.ms': number;
  'streams.session.timeout.ms'?: number;
  'consumer.assignor'?: string;
}

export interface SettingView {
  name: string;
  /** Null if the default applies. */
  value: number | null;
  default: number;
  kafka_default: number | null;
  min: number;
  max: number;
  /** The values from 1 on stand for these names, and 0 for none. */
  choices?: string[];
}

export interface Page<T> {
  items: T[];
  next: string | null;
}

export interface Plan {
  partitions: number;
  moves: Moved[];
  by_load?: LoadMove[];
}

export interface Problem {
  code?: string;
  title?: string;
  detail?: string;
  retry_after_ms?: number;
}

export interface Principal {
  principal: string;
  role: 'read' | 'member' | 'admin';
  /** The prefixes of its groups; absent or empty if it is not limited. */
  groups?: string[];
}

export interface MemberLoad {
  member_id: string;
  load: number;
  /** 1 if all members are even. */
  share: number;
  partitions: number;
  overloaded_since_ms: number | null;
  /** The records per second that a Kafka consumer managed while it fell behind. */
  limit: number | null;
}

export interface PartitionLoad {
  topic: string;
  partition: number;
  /** The name, if the partition is a key. */
  key?: string;
  member_id: string | null;
  load: number;
  share: number;
}

export interface GroupLoad {
  /** Null if nothing was measured. */
  unit: 'cpu' | 'own' | 'records' | null;
  total: number;
  members: MemberLoad[];
  /** At most 500, in descending order. */
  largest: PartitionLoad[];
  peaks: { at_ms: number; share: number }[];
  problems: { code: string; detail: string }[];
}

/** Loads are in shares. */
export interface LoadMove {
  moved: Moved;
  size: number;
  from_before: number;
  from_after: number;
  to_before: number;
  to_after: number;
  /** Below 100 the move is not made. */
  gain_percent: number;
}
