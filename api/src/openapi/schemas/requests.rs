//! The schemas of requests, and of the settings of a group.

use super::*;
use baton_coordinator::types::pause::PAUSE_MAX_MS;

pub const HEARTBEAT_REQUEST: Fields = &[
    ("member_epoch!", epoch, "0 to join or rejoin, otherwise the epoch of the last response."),
    ("incarnation!", id128, "Random number, new at every process start."),
    (
        "predecessor_dead?",
        boolean,
        "States that every earlier process with this member id is dead. The join then does not \
         wait for its session to expire.",
    ),
    ("instance_id?", name, "Makes the member static: it can leave and return with `static`."),
    ("rack?", name, "Zone of the member; used by the assignor rack-aware."),
    (
        "capacity?",
        count,
        "Share of the load relative to the other members, 0 to 1,000,000; 1 if never set. Used by \
         the assignor weighted.",
    ),
    (
        "rebalance_timeout_ms?",
        count,
        "Maximum time to confirm a revocation, 1,000 to 3,600,000; 60,000 if not set at the join.",
    ),
    ("subscribed_topics?", || list(name()), "At most 100,000 topics; null leaves them unchanged."),
    (
        "subscribed_regex?",
        || json!({"type": "string", "maxLength": 16384}),
        "RE2 expression that subscribes to topics by their whole name, in addition to \
         subscribed_topics. An empty string removes it.",
    ),
    (
        "assignor?",
        string,
        "uniform, range, rack-aware or weighted. The group uses the one that most members name.",
    ),
    ("owned?", topic_partitions, "Partitions that the member uses now; null confirms nothing."),
    (
        "assignment_revision?",
        count,
        "Revision of the last assignment that the member has fully applied.",
    ),
    (
        "wait_ms?",
        count,
        "Long poll: delay the response until something changes, at most this long. The server \
         limits it to 10,000 and to a third of lease_ms.",
    ),
    (
        "timeout_ms?",
        count,
        "How long the client waits for the response in addition to wait_ms; 5,000 if not set, at \
         most 30,000.",
    ),
    (
        "obeys_taken?",
        boolean,
        "States that the member stops partitions in `taken` at their last deadline, and confirms \
         each partition alone. Send this field and the next two only if `accepts` in the last \
         response names them.",
    ),
    (
        "leaving_ms?",
        count,
        "The process stops, and can still work for this time, 0 to 3,600,000. The member gets \
         nothing more, and each of its partitions is free when it is confirmed.",
    ),
    (
        "give_up?",
        || list(reference("GiveUp")),
        "Partitions that the member cannot work on, at most 1,000. Others get them, and this \
         member not for ten minutes.",
    ),
];
pub const GIVE_UP: Fields = &[
    ("topic!", name, ""),
    ("partition!", partition, ""),
    (
        "reason!",
        || json!({"type": "string", "maxLength": 1024}),
        "For operators: the history of the group contains it.",
    ),
];
pub const COMMIT_REQUEST: Fields = &[
    (
        "member_id?",
        name,
        "A member sets member_id, incarnation and commit_seq. An administrator sets none of them.",
    ),
    ("incarnation?", id128, "The incarnation of the member."),
    ("commit_seq?", count, "Increases with every commit of an incarnation."),
    ("timeout_ms?", count, "How long the client waits for the response; 5,000 if not set."),
    ("offsets!", || list(reference("CommitOffset")), "At most 10,000 offsets."),
];
pub const COMMIT_OFFSET: Fields = &[
    ("topic!", name, ""),
    ("partition!", partition, ""),
    ("token?", count, "Fencing token of the partition; required if a member commits."),
    ("offset!", count, ""),
    ("metadata?", string, "At most 4,096 bytes."),
    ("leader_epoch?", epoch, ""),
];
pub const PAUSE_REQUEST: Fields = &[(
    "for_ms!",
    || json!({"type": "integer", "minimum": 1, "maximum": PAUSE_MAX_MS}),
    "Length of the pause.",
)];
pub const DRAIN_REQUEST: Fields =
    &[("members?", strings, ""), ("racks?", strings, "Racks whose members are drained.")];
pub const PLAN_REQUEST: Fields = &[
    ("without?", strings, "Members that are gone."),
    ("without_racks?", strings, "Racks whose members are gone."),
    (
        "partitions?",
        || json!({"type": "object", "additionalProperties": partition()}),
        "Number of partitions by topic. The topic may not exist yet.",
    ),
    ("assignor?", string, "uniform, range, rack-aware or weighted."),
];
pub const TOPIC_REQUEST: Fields =
    &[("partitions!", partition, "1 to 100,000. A topic cannot lose partitions.")];
pub const TOPIC_LAYOUT: Fields = &[
    (
        "zones?",
        || list(strings()),
        "For each partition the zones that are close to it, at most 16. Used by the assignor \
         rack-aware.",
    ),
    (
        "weights?",
        || list(json!({"type": "integer", "minimum": 1, "maximum": 1_000_000})),
        "The weight of each partition. Used by the assignor weighted.",
    ),
];
/// The settings of a group. In a response all are present, in a patch each may be absent or null.
pub const SETTINGS: Fields = &[
    (
        "consumer.session.timeout.ms",
        || setting(Setting::SessionTimeout),
        "A member without a heartbeat for this long is removed. At least three intervals. Where \
         nobody has set it, members of Kafka's consumer protocol have 45000.",
    ),
    (
        "consumer.heartbeat.interval.ms",
        || setting(Setting::HeartbeatInterval),
        "Time between two heartbeats of a member.",
    ),
    (
        "consumer.heartbeat.interval.pending.ms",
        || setting(Setting::PendingInterval),
        "Shorter heartbeat interval for members with a pending change; 0 turns it off.",
    ),
    (
        "consumer.assignment.interval.ms",
        || setting(Setting::AssignmentInterval),
        "Minimum time between two target assignments.",
    ),
    (
        "offsets.retention.minutes",
        || setting(Setting::OffsetsRetention),
        "How long an offset is kept after its commit if no member subscribes to its topic, and an \
         empty group after its last change.",
    ),
    (
        "consumer.assignment.moves.max",
        || setting(Setting::MovesMax),
        "Maximum number of partitions that one run of the assignor weighted moves away from an \
         owner that could keep them; 0 for no limit.",
    ),
    (
        "consumer.disconnect.timeout.ms",
        || setting(Setting::DisconnectTimeout),
        "A Kafka client whose connection has ended is removed if it does not return within this \
         time; 0 turns it off. It applies to classic members only if it is set for the group. \
         Static members keep their partitions until their session expires.",
    ),
    (
        "consumer.heartbeat.hold",
        || setting(Setting::HeartbeatHold),
        "1: the response to a Kafka client's heartbeat may wait until the assignment changes, \
         which speeds up rebalances. 0: it is sent at once.",
    ),
    (
        "streams.session.timeout.ms",
        || setting(Setting::StreamsSessionTimeout),
        "A member of a Kafka Streams application without a heartbeat for this long is removed.",
    ),
    (
        "streams.heartbeat.interval.ms",
        || setting(Setting::StreamsHeartbeatInterval),
        "Time between two heartbeats of a member of a Kafka Streams application.",
    ),
    (
        "streams.initial.rebalance.delay.ms",
        || setting(Setting::StreamsInitialDelay),
        "How long an empty group of a Kafka Streams application waits for more members before \
         it assigns tasks.",
    ),
    (
        "streams.assignment.interval.ms",
        || setting(Setting::StreamsAssignmentInterval),
        "Minimum time between two assignments of the tasks of a Kafka Streams application.",
    ),
    (
        "streams.num.standby.replicas",
        || setting(Setting::StreamsStandbys),
        "Number of standby tasks for each task with state. The setting of the application is \
         ignored.",
    ),
    (
        "streams.task.offset.interval.ms",
        || setting(Setting::StreamsOffsetInterval),
        "How often members of a Kafka Streams application report how far the state of their \
         tasks is.",
    ),
    (
        "streams.acceptable.recovery.lag",
        || setting(Setting::StreamsRecoveryLag),
        "Number of records that a standby task may lack and still count as up to date.",
    ),
];
