// Generated. Do not edit: run `BLESS=1 cargo test -p baton-xtask reference`.
// A node of an earlier version omits the fields added since.

export type AssignedPartition = {
  key?: string;
  partition: number;
  token: number;
  value?: string;
};

export type AssignedTopic = {
  partitions: Array<AssignedPartition>;
  topic: string;
  topic_id: string;
};

export type AssignmentResponse = {
  partitions: Array<OwnerView>;
};

export type ChangeEvent = {
  group: string;
  record: HistoryRecord;
};

export type ClusterProblem = {
  group: string | null;
  text: string;
  topics?: Array<string>;
};

export type ClusterView = {
  cluster_id: string | null;
  feature_level: number;
  meta: ShardView;
  meta_revision: number;
  name: string | null;
  new_node_options: Array<string>;
  next_feature_level: NextFeatureLevel | null;
  next_node_id: number;
  node_id: number;
  nodes: Array<NodeView>;
  problems: Array<ClusterProblem>;
  shards: Array<ShardView>;
  spare_nodes: number | null;
  state_budget?: Usage;
  waiting_nodes?: Array<WaitingNode>;
  zone_advice?: string;
  zone_can_fail: boolean | null;
};

export type CommitErrorCode = "STALE_TOKEN" | "STALE_COMMIT" | "UNKNOWN_TOPIC_OR_PARTITION" | "OFFSET_METADATA_TOO_LARGE" | "INVALID_OFFSET";

export type CommitOffset = {
  key?: string;
  leader_epoch?: number;
  metadata?: string;
  offset: number;
  partition?: number;
  token?: number;
  topic?: string;
};

export type CommitRequest = {
  commit_seq?: number;
  incarnation?: string;
  member_id?: string;
  offsets: Array<CommitOffset>;
  timeout_ms?: number;
};

export type CommitResponse = {
  results: Array<CommitResult>;
};

export type CommitResult = {
  code: CommitErrorCode | null;
  key?: string;
  partition: number;
  topic: string;
};

export type CommittedOffset = {
  committed_at_ms: number;
  key?: string;
  leader_epoch: number | null;
  metadata: string;
  offset: number;
  partition: number;
  topic: string;
};

export type DeleteOffsetsResponse = {
  count: number;
};

export type DrainRequest = {
  members?: Array<string>;
  racks?: Array<string>;
};

export type DrainResponse = {
  members: Array<string>;
};

export type ErrorCode = "INVALID_JSON" | "INVALID_FIELD" | "INVALID_REQUEST" | "UNSUPPORTED_ASSIGNOR" | "UNAUTHENTICATED" | "FORBIDDEN" | "FOREIGN_ORIGIN" | "NOT_FOUND" | "METHOD_NOT_ALLOWED" | "REQUEST_TIMEOUT" | "BODY_TOO_LARGE" | "HEADERS_TOO_LARGE" | "UNKNOWN_GROUP" | "UNKNOWN_MEMBER" | "UNKNOWN_TOPIC" | "UNKNOWN_KEY" | "GROUP_HAS_KEYS" | "TOO_MANY_KEYS_REMOVED" | "FORCE_REQUIRED" | "KEY_VALUE_DIFFERS" | "KEY_NOT_RELEASED" | "FENCED_MEMBER_EPOCH" | "FENCED_INCARNATION" | "FENCED_REMOVED" | "MEMBER_ID_IN_USE" | "MEMBER_MAY_BE_ALIVE" | "UNRELEASED_INSTANCE_ID" | "INCONSISTENT_GROUP_PROTOCOL" | "STALE_LEAVE" | "NON_EMPTY_GROUP" | "GROUP_DRAINING" | "GROUP_SUBSCRIBED_TO_TOPIC" | "TOPIC_CANNOT_SHRINK" | "NODE_ID_USED" | "CLUSTER_EXISTS" | "WRONG_CLUSTER" | "TICKET_EXPIRED" | "LIMIT_REACHED" | "STATE_BUDGET_EXCEEDED" | "INTERNAL" | "FENCED_INSTANCE_ID" | "STALE_MEMBER_EPOCH" | "NOT_QUARANTINED" | "EMPTY_GROUP" | "REBALANCING_PAUSED" | "UPGRADE_INCOMPLETE" | "CLASSIC_GROUP" | "GROUP_QUARANTINED" | "UNAVAILABLE" | "NOT_READY" | "TOO_MANY_CONNECTIONS";

export type FinishUpgradeResponse = {
  feature_level: number;
};

export type FoundKey = {
  group: string;
  key: string;
};

export type GiveUp = {
  partition: number;
  reason: string;
  topic: string;
};

export type GroupClients = "workers" | "kafka";

export type GroupConfig = {
  "consumer.assignment.interval.ms": number;
  "consumer.assignment.moves.max": number;
  "consumer.assignor"?: "uniform" | "range" | "rack-aware" | "weighted" | "load";
  "consumer.disconnect.timeout.ms": number;
  "consumer.heartbeat.hold": number;
  "consumer.heartbeat.interval.ms": number;
  "consumer.heartbeat.interval.pending.ms": number;
  "consumer.load.move.price": number;
  "consumer.prepare.cold.moves": number;
  "consumer.prepare.timeout.ms": number;
  "consumer.session.timeout.ms": number;
  "consumer.standby.replicas": number;
  "consumer.suspend.after.crashes": number;
  "consumer.takeover.timeout.ms": number;
  "offsets.retention.minutes": number;
  "streams.acceptable.recovery.lag": number;
  "streams.assignment.interval.ms": number;
  "streams.heartbeat.interval.ms": number;
  "streams.initial.rebalance.delay.ms": number;
  "streams.num.standby.replicas": number;
  "streams.session.timeout.ms": number;
  "streams.task.offset.interval.ms": number;
};

export type GroupConfigPatch = {
  "consumer.assignment.interval.ms"?: number;
  "consumer.assignment.moves.max"?: number;
  "consumer.assignor"?: "uniform" | "range" | "rack-aware" | "weighted" | "load";
  "consumer.disconnect.timeout.ms"?: number;
  "consumer.heartbeat.hold"?: number;
  "consumer.heartbeat.interval.ms"?: number;
  "consumer.heartbeat.interval.pending.ms"?: number;
  "consumer.load.move.price"?: number;
  "consumer.prepare.cold.moves"?: number;
  "consumer.prepare.timeout.ms"?: number;
  "consumer.session.timeout.ms"?: number;
  "consumer.standby.replicas"?: number;
  "consumer.suspend.after.crashes"?: number;
  "consumer.takeover.timeout.ms"?: number;
  "offsets.retention.minutes"?: number;
  "streams.acceptable.recovery.lag"?: number;
  "streams.assignment.interval.ms"?: number;
  "streams.heartbeat.interval.ms"?: number;
  "streams.initial.rebalance.delay.ms"?: number;
  "streams.num.standby.replicas"?: number;
  "streams.session.timeout.ms"?: number;
  "streams.task.offset.interval.ms"?: number;
};

export type GroupDeletedEvent = {
  deleted: boolean;
  group: string;
};

export type GroupHealth = {
  failing: number;
  failing_members: Array<string>;
  loading: number;
  on_probation: Array<string>;
  postponed: Array<PostponedMoves>;
  problem: string | null;
  stalls: Array<StallView>;
  suspects?: Suspects;
  suspended: Array<SuspendedKey>;
  suspended_count: number;
};

export type GroupLagSummary = {
  group: string;
  members: number;
  total: Lag | null;
};

export type GroupLagView = {
  group: string;
  members: Array<MemberLag>;
  notes: Array<LagNote>;
  partitions: Array<PartitionLagView>;
  total: Lag | null;
};

export type GroupLoad = {
  largest: Array<PartitionLoad>;
  members: Array<MemberLoad>;
  members_needed?: number;
  peaks: Array<LoadPeak>;
  problems: Array<LoadProblem>;
  total: number;
  unit: "cpu" | "own" | "records" | null;
};

export type GroupPage = {
  as_of_index?: number;
  items: Array<GroupSummary>;
  next: string | null;
};

export type GroupProblemCode = "NO_QUORUM";

export type GroupState = "empty" | "assigning" | "reconciling" | "stable" | "preparing_rebalance" | "completing_rebalance" | "dead";

export type GroupSummary = {
  clients?: GroupClients;
  group: string;
  members: number;
  partitions: number | null;
  problem: string | null;
  problem_code?: GroupProblemCode;
  problem_since_ms: number | null;
  protocol_type: string | null;
  revision: number;
  state: GroupState;
  state_bytes?: number;
  type: GroupType;
  unowned_partitions: number | null;
};

export type GroupType = "consumer" | "classic";

export type GroupView = {
  assignor: string;
  generation: number | null;
  group: string;
  group_epoch: number;
  health?: GroupHealth;
  holds: Array<HoldView>;
  keys?: number;
  members: Array<MemberView>;
  missing_topics: Array<string>;
  paused_for_ms: number | null;
  protocol: string | null;
  protocol_type: string | null;
  quarantined: string | null;
  state: GroupState;
  streams: StreamsView | null;
  stuck_because: Array<StuckView>;
  target_epoch: number;
  type: GroupType;
  unplaced?: number;
  unserved_pools?: Record<string, number>;
};

export type HeartbeatRequest = {
  address?: string;
  assignment_revision?: number;
  assignor?: string;
  capacity?: number;
  differences?: boolean;
  give_up?: Array<GiveUp>;
  handing_over?: boolean;
  incarnation: string;
  instance_id?: string;
  keys?: boolean;
  leaving_ms?: number;
  load?: LoadReport;
  max_partitions?: number;
  member_epoch: number;
  obeys_taken?: boolean;
  owned?: Array<TopicPartitions>;
  pools?: Array<string>;
  predecessor_dead?: boolean;
  prepared?: Array<Prepared>;
  prepares?: boolean;
  rack?: string;
  rebalance_timeout_ms?: number;
  singleton?: boolean;
  stalled?: Array<StallReport>;
  subscribed_regex?: string;
  subscribed_topics?: Array<string>;
  timeout_ms?: number;
  wait_ms?: number;
};

export type HeartbeatResponse = {
  accepts?: Array<string>;
  assignment: Array<AssignedTopic> | null;
  assignment_count?: number;
  assignment_revision: number;
  granted?: Array<AssignedTopic>;
  group_epoch: number;
  heartbeat_interval_ms: number;
  lease_ms: number;
  member_epoch: number;
  member_id: string;
  member_state: MemberState;
  notices: Array<Notice>;
  pending_revocation: Array<TopicPartitions>;
  session_timeout_ms: number;
  taken: Array<TopicPartitions>;
  upcoming?: Array<UpcomingTopic>;
  waited_at_most_ms: number;
};

export type HistoryRecord = {
  at_ms: number;
  cause: string;
  incomplete?: boolean;
  keys?: Array<string>;
  kind: string;
  member_id: string | null;
  moved: Array<Moved>;
  planned?: Array<Moved>;
  revision: number;
  silent_ms?: number;
  took_ms: number | null;
};

export type HistoryResponse = {
  next: number;
  outages: Array<Outage>;
  records: Array<HistoryRecord>;
  shortened_until?: number;
  truncated?: boolean;
};

export type HoldView = {
  incarnation?: string;
  key?: string;
  member_id: string;
  partition: number;
  remaining_ms: number;
  topic: string;
};

export type InvalidField = {
  field: string;
  range?: OutOfRange;
  reason: string;
};

export type KeyHash = "murmur2" | "crc32";

export type KeyPage = {
  as_of_index?: number;
  items: Array<KeyView>;
  next: string | null;
};

export type KeySearchResponse = {
  items: Array<FoundKey>;
  more: boolean;
};

export type KeyView = {
  address: string | null;
  key: string;
  member_id: string | null;
  offset: number | null;
  partition: number;
  pool?: string;
  stall?: StallView;
  state: OwnerState;
  suspended?: Suspension;
  token: number | null;
  value?: string;
  value_masked?: boolean;
  weight: number;
};

export type KeysChangeResponse = {
  added: Array<string>;
  added_count: number;
  changed?: Array<string>;
  changed_count?: number;
  count: number;
  moved?: Array<string>;
  moved_count?: number;
  needs_force?: string;
  not_restored?: RemovedKeys;
  removed: Array<string>;
  removed_count: number;
  removed_kept?: boolean;
  restored?: RemovedKeys;
  resumed?: Array<string>;
  resumed_count?: number;
  reweighted: Array<string>;
  reweighted_count: number;
  suspended?: Array<string>;
  unserved_pools?: Array<string>;
};

export type KeysPatch = {
  add?: Array<NewKey>;
  reason?: string;
  remove?: Array<string>;
  resume?: Array<string>;
  suspend?: Array<string>;
};

export type KeysRequest = {
  keys: Array<string | NewKey>;
};

export type Lag = {
  age_ms: number | null;
  lag: number | null;
  problem: string | null;
  stale_lag: number | null;
  unknown_partitions: number;
};

export type LagList = {
  groups: Array<GroupLagSummary>;
  problems: Array<string>;
};

export type LagNote = {
  reason: LagReason;
  text: string;
};

export type LagReason = "no_commit" | "beyond_end" | "unknown_topic" | "no_leader" | "missing_acl" | "unreachable" | "stale" | "other";

export type LoadMove = {
  from_after: number;
  from_before: number;
  gain_percent: number;
  moved: Moved;
  size: number;
  to_after: number;
  to_before: number;
};

export type LoadPeak = {
  at_ms: number;
  share: number;
};

export type LoadProblem = {
  code: "OTHER_ASSIGNOR" | "CLASSIC_GROUP" | "NO_REPORTS" | "OTHER_UNIT" | "OFFSETS_UNREADABLE" | "HOT_PARTITION";
  detail: string;
};

export type LoadReport = {
  rest?: number;
  topics?: Array<TopicLoad>;
  unit: "cpu" | "own" | "records";
};

export type MemberLag = {
  lag: number | null;
  member_id: string;
  unknown_partitions: number;
};

export type MemberLoad = {
  limit: number | null;
  load: number;
  member_id: string;
  overloaded_since_ms: number | null;
  partitions: number;
  share: number;
};

export type MemberState = "stable" | "unrevoked_partitions" | "unreleased_partitions";

export type MemberView = {
  address?: string;
  assigned: Array<TopicPartitions>;
  client_id: string | null;
  draining: boolean;
  handing_over?: boolean;
  host: string | null;
  incarnation: string;
  instance_id: string | null;
  joined_at_ms: number | null;
  max_partitions?: number;
  member_epoch: number;
  member_id: string;
  member_state: MemberState;
  pending_revocation: Array<TopicPartitions>;
  pools?: Array<string>;
  prepares?: boolean;
  rack: string | null;
  session_remaining_ms: number;
  since_heartbeat_ms: number;
  standby: Array<TopicPartitions>;
  subscribed_regex: string | null;
  subscribed_topics: Array<string>;
  target: Array<TopicPartitions>;
  type: "http" | "consumer" | "classic";
  upcoming?: Array<PreparationView>;
};

export type Moved = {
  from: string | null;
  key?: string;
  partition: number;
  to: string | null;
  topic: string;
};

export type NewKey = {
  key: string;
  pool?: string;
  value?: string;
  weight?: number;
};

export type NextFeatureLevel = {
  begins_at_ms: number;
  level: number;
};

export type NodeChangeResponse = {
  detail: string;
  done: boolean;
};

export type NodeRequest = {
  peer: string;
  replaces?: number;
};

export type NodeView = {
  alive: boolean;
  clock_offset_ms: number | null;
  cluster_name: string | null;
  disk: Usage | null;
  divergence?: string;
  draining: boolean;
  http: string | null;
  memory: Usage | null;
  node_id: number;
  peer: string;
  principals_differ?: boolean;
  shedding_load?: boolean;
  sickness?: string;
  sickness_code?: string;
  stall: string | null;
  state_budget?: Usage;
  uptime_ms: number | null;
  version: string | null;
  voter: boolean;
  zone?: string;
};

export type Notice = {
  code: "METADATA_IGNORED" | "REVOCATION_UNCONFIRMED" | "MISSING_TOPICS" | "REGEX_MATCHES_NOTHING" | "NO_KEYS" | "LOAD_IGNORED" | "PARTITIONS_WITHHELD";
  detail: string;
};

export type OffsetsResponse = {
  offsets: Array<CommittedOffset>;
};

export type OpenApi = Record<string, unknown>;

export type OutOfRange = {
  max: number;
  min: number;
  value: number;
};

export type Outage = {
  from_ms: number;
  until_ms: number | null;
};

export type OwnerState = "assigned" | "pending_revocation" | "held" | "free";

export type OwnerView = {
  key?: string;
  owner: string | null;
  partition: number;
  state: OwnerState;
  token: number | null;
  topic: string;
};

export type PartitionLagView = {
  committed_offset: number | null;
  end_offset: number | null;
  lag: number | null;
  owner: string | null;
  partition: number | null;
  reason: LagReason | null;
  topic: string;
};

export type PartitionLoad = {
  key?: string;
  load: number;
  member_id: string | null;
  partition: number;
  share: number;
  topic: string;
};

export type PartitionStatus = {
  end_offset: number | null;
  partition: number;
  reason: LagReason | null;
  weight: number;
  zones: Array<string>;
};

export type PauseRequest = {
  for_ms: number;
};

export type PauseResponse = {
  paused_for_ms: number;
};

export type PlanRequest = {
  assignor?: string;
  partitions?: Record<string, number>;
  without?: Array<string>;
  without_racks?: Array<string>;
};

export type PlanResponse = {
  assignor: string;
  by_load?: Array<LoadMove>;
  members: Array<PlannedMember>;
  moves: Array<Moved>;
  moves_left: boolean;
  partitions: number;
};

export type PlannedMember = {
  after: number;
  before: number;
  member_id: string;
};

export type PostponedMoves = {
  member_id: string;
  partitions: number;
  reason: string;
  retry_in_ms: number;
};

export type PreparationView = {
  key?: string;
  partition: number;
  remaining_ms?: number;
  standby: boolean;
  state: "preparing" | "prepared" | "failed";
  topic: string;
};

export type Prepared = {
  error?: string;
  id: number;
  partition: number;
  topic: string;
};

export type Problem = {
  action: string;
  code: ErrorCode;
  detail: string;
  invalid?: InvalidField;
  limit: string | null;
  retriable: boolean;
  retry_after_ms: number | null;
  status: number;
  title: string;
  type: string;
};

export type RebalanceResponse = {
  group_epoch: number;
};

export type RemovedKey = {
  key: string;
  offset: number | null;
  pool?: string;
  removed_at_ms: number;
  suspended: boolean;
  value?: string;
  value_masked?: boolean;
  weight: number;
};

export type RemovedKeyPage = {
  as_of_index?: number;
  items: Array<RemovedKey>;
  next: string | null;
};

export type RemovedKeys = {
  count: number;
  keys: Array<RemovedKey>;
};

export type Route = {
  address: string | null;
  key?: string;
  member_id: string | null;
  partition: number;
  suspended?: boolean;
};

export type RoutesResponse = {
  complete: boolean;
  partitions: number | null;
  removed: Array<string>;
  revision: number;
  routes: Array<Route>;
};

export type SettingList = {
  settings: Array<SettingView>;
};

export type SettingView = {
  choices?: Array<string>;
  default: number;
  kafka_default: number | null;
  max: number;
  min: number;
  name: string;
  value: number | null;
};

export type ShardView = {
  applied: number;
  last_log: number;
  leader: number | null;
  quorum: boolean;
  serving: boolean;
  shard: number;
  state_bytes?: number;
  stopped: string | null;
  stuck_targets?: Array<number>;
  term: number;
  voters: Array<number>;
};

export type StallReport = {
  error?: string;
  partitions: Array<number>;
  topic: string;
};

export type StallView = {
  error: string | null;
  for_ms: number;
  key?: string;
  member_id: string;
  partition: number;
  topic: string;
};

export type StreamsView = {
  problem: string | null;
  subtopologies: Array<SubtopologyView>;
  topology_epoch: number;
};

export type StuckView = {
  at_most_ms: number;
  key?: string;
  member_id: string;
  partition: number;
  reason: string;
  since_ms: number;
  topic: string;
};

export type SubtopologyView = {
  repartition_sink_topics: Array<string>;
  repartition_source_topics: Array<string>;
  source_topics: Array<string>;
  state_changelog_topics: Array<string>;
  subtopology_id: string;
  tasks: number;
};

export type Suspects = {
  crashes: number;
  keys: Array<string>;
  keys_count: number;
  other_strikes: number;
  strikes: number;
  within_ms: number;
};

export type SuspendedKey = {
  at_ms: number;
  by: string | null;
  cause: string;
  key: string;
  reason: string;
  trial: boolean;
  until_ms: number | null;
};

export type Suspension = {
  at_ms: number;
  by: string | null;
  cause: string;
  reason: string;
  trial: boolean;
  until_ms: number | null;
};

export type TicketRequest = {
  replaces?: string;
  valid_for_ms: number;
};

export type TicketResponse = {
  ticket: string | null;
};

export type TopicLayout = {
  weights?: Array<number>;
  zones?: Array<Array<string>>;
};

export type TopicLoad = {
  partitions: Array<number>;
  topic: string;
  values: Array<number | null>;
};

export type TopicPage = {
  as_of_index?: number;
  items: Array<TopicView>;
  next: string | null;
};

export type TopicPartitions = {
  keys?: Array<string>;
  partitions: Array<number>;
  topic: string;
};

export type TopicRequest = {
  partitions: number;
};

export type TopicStatus = {
  groups: Array<GroupLagSummary>;
  notes: Array<LagNote>;
  partitions: Array<PartitionStatus>;
  problems: Array<string>;
  topic: string;
  topic_id: string;
  upstream: boolean;
};

export type TopicView = {
  partitions: number;
  topic: string;
  topic_id: string;
  upstream: boolean;
};

export type UpcomingPartition = {
  from?: string;
  id: number;
  key?: string;
  partition: number;
  standby?: boolean;
  value?: string;
};

export type UpcomingTopic = {
  partitions: Array<UpcomingPartition>;
  topic: string;
  topic_id: string;
};

export type Usage = {
  total_bytes: number;
  used_bytes: number;
};

export type WaitingNode = {
  node_id: number;
  peer: string;
};

export type Whoami = {
  groups?: Array<string>;
  principal: string;
  role: "read" | "member" | "admin";
  role_groups?: Array<string>;
};
