//! The schemas of the OpenAPI document, one constant for each JSON object in `baton-api-types`.

mod cluster;
mod groups;
mod requests;

use baton_api_types::code;
use baton_coordinator::types::{config::Setting, names::NAME_MAX};
use cluster::*;
use groups::*;
use requests::*;
use serde_json::{Map, Value, json};

/// Name, schema and description of each field. A name that ends with `!` is required, one with `?`
/// may be null.
type Fields = &'static [(&'static str, fn() -> Value, &'static str)];

/// All schemas by name.
pub fn all() -> Value {
    let codes: Vec<&str> = code::TABLE.iter().map(|r| r.code).collect();
    let mut all = Map::from_iter([
        (
            "MemberState".into(),
            one_of(&["stable", "unrevoked_partitions", "unreleased_partitions"]),
        ),
        ("GroupState".into(), one_of(GROUP_STATES)),
        ("GroupType".into(), one_of(&["consumer", "classic"])),
        ("OwnerState".into(), one_of(&["assigned", "pending_revocation", "held", "free"])),
        ("ErrorCode".into(), one_of(&codes)),
        ("CommitErrorCode".into(), one_of(code::COMMIT)),
        ("OpenApi".into(), json!({"type": "object"})),
        ("GroupConfig".into(), object(SETTINGS, "!")),
    ]);
    let requests = [
        ("HeartbeatRequest", object(HEARTBEAT_REQUEST, "")),
        ("GiveUp", object(GIVE_UP, "")),
        ("CommitRequest", object(COMMIT_REQUEST, "")),
        ("CommitOffset", object(COMMIT_OFFSET, "")),
        ("PlanRequest", object(PLAN_REQUEST, "")),
        ("PauseRequest", object(PAUSE_REQUEST, "")),
        ("DrainRequest", object(DRAIN_REQUEST, "")),
        ("TopicRequest", object(TOPIC_REQUEST, "")),
        ("TopicLayout", object(TOPIC_LAYOUT, "")),
        ("GroupConfigPatch", object(SETTINGS, "?")),
    ];
    for (name, mut schema) in requests {
        schema["additionalProperties"] = json!(false);
        all.insert(name.into(), schema);
    }
    all.extend(RESPONSES.iter().map(|(name, fields)| (name.to_string(), object(fields, ""))));
    Value::Object(all)
}

/// An object with these fields. `mark` is appended to every name.
fn object(fields: Fields, mark: &str) -> Value {
    let (mut properties, mut required) = (Map::new(), vec![]);
    for (name, schema, description) in fields {
        let marked = format!("{name}{mark}");
        let name = marked.trim_end_matches(['!', '?']);
        if marked.contains('!') {
            required.push(json!(name));
        }
        let mut schema = schema();
        if marked.contains('?') {
            schema = json!({"anyOf": [schema, {"type": "null"}]});
        }
        if !description.is_empty() {
            schema["description"] = json!(description);
        }
        properties.insert(name.to_string(), schema);
    }
    json!({"type": "object", "properties": properties, "required": required})
}

pub fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}
pub fn string() -> Value {
    json!({"type": "string"})
}
/// The id of a group or a member, a topic, or another name.
pub fn name() -> Value {
    json!({"type": "string", "minLength": 1, "maxLength": NAME_MAX})
}
pub fn boolean() -> Value {
    json!({"type": "boolean"})
}
pub fn count() -> Value {
    json!({"type": "integer", "format": "int64", "minimum": 0})
}
/// 128 bits as 32 hexadecimal digits.
pub fn id128() -> Value {
    json!({"type": "string", "pattern": "^[0-9a-fA-F]{32}$"})
}
fn epoch() -> Value {
    json!({"type": "integer", "format": "int32"})
}
fn partition() -> Value {
    json!({"type": "integer", "format": "int32", "minimum": 0})
}
fn list(of: Value) -> Value {
    json!({"type": "array", "items": of})
}
fn one_of(words: &[&str]) -> Value {
    json!({"type": "string", "enum": words})
}
fn strings() -> Value {
    list(string())
}
fn topic_partitions() -> Value {
    list(reference("TopicPartitions"))
}
fn setting(setting: Setting) -> Value {
    let range = setting.range();
    json!({"type": "integer", "minimum": range.start(), "maximum": range.end()})
}

const NOTICES: &[&str] =
    &["METADATA_IGNORED", "REVOCATION_UNCONFIRMED", "MISSING_TOPICS", "REGEX_MATCHES_NOTHING"];
const GROUP_STATES: &[&str] = &[
    "empty",
    "assigning",
    "reconciling",
    "stable",
    "preparing_rebalance",
    "completing_rebalance",
    "dead",
];

const RESPONSES: &[(&str, Fields)] = &[
    ("TopicPartitions", &[("topic!", string, ""), ("partitions!", || list(partition()), "")]),
    ("HeartbeatResponse", HEARTBEAT_RESPONSE),
    (
        "AssignedTopic",
        &[
            ("topic!", string, ""),
            ("topic_id!", id128, "Changes if the topic is deleted and created again."),
            ("partitions!", || list(reference("AssignedPartition")), ""),
        ],
    ),
    (
        "AssignedPartition",
        &[
            ("partition!", partition, ""),
            ("token!", count, "Fencing token; increases with every grant, below 2^53."),
        ],
    ),
    (
        "CommitResponse",
        &[("results!", || list(reference("CommitResult")), "In the order of the request.")],
    ),
    (
        "CommitResult",
        &[
            ("topic!", string, ""),
            ("partition!", partition, ""),
            ("code!?", || reference("CommitErrorCode"), "Null if the offset is committed."),
        ],
    ),
    ("OffsetsResponse", &[("offsets!", || list(reference("CommittedOffset")), "")]),
    (
        "CommittedOffset",
        &[
            ("topic!", string, ""),
            ("partition!", partition, ""),
            ("offset!", count, ""),
            ("metadata!", string, ""),
            ("leader_epoch!?", epoch, ""),
            ("committed_at_ms!", count, "Unix time in milliseconds."),
        ],
    ),
    ("DeleteOffsetsResponse", &[("count!", count, "Number of deleted offsets.")]),
    ("GroupSummary", GROUP_SUMMARY),
    ("ChangeEvent", &[("group!", string, ""), ("record!", || reference("HistoryRecord"), "")]),
    ("GroupDeletedEvent", &[("group!", string, ""), ("deleted!", boolean, "Always true.")]),
    ("GroupPage", &[("items!", || list(reference("GroupSummary")), ""), NEXT, AS_OF_INDEX]),
    ("GroupView", GROUP_VIEW),
    ("StreamsView", STREAMS_VIEW),
    ("SubtopologyView", SUBTOPOLOGY_VIEW),
    ("MemberView", MEMBER_VIEW),
    (
        "HoldView",
        &[
            ("topic!", string, ""),
            ("partition!", partition, ""),
            ("member_id!", string, "The removed member that may still use the partition."),
            ("remaining_ms!", count, "The partition is free after this time."),
        ],
    ),
    (
        "StuckView",
        &[
            (
                "member_id!",
                string,
                "The member that has not released the partition, or sends no heartbeats.",
            ),
            ("topic!", string, ""),
            ("partition!", partition, ""),
            (
                "since_ms!",
                count,
                "Time since the last change of this member, or its last heartbeat.",
            ),
            ("at_most_ms!", count, "Upper limit for the delay."),
            ("reason!", string, "What the group waits for."),
        ],
    ),
    (
        "RebalanceResponse",
        &[(
            "group_epoch!",
            epoch,
            "The rebalance is complete when `target_epoch` is at least this epoch and the group is \
             stable. In a classic group: the generation that the rebalance replaces.",
        )],
    ),
    (
        "PlanResponse",
        &[
            ("assignor!", string, ""),
            ("partitions!", count, "Number of partitions of all subscribed topics."),
            ("moves!", || list(reference("Moved")), "Partitions that would change their owner."),
            ("members!", || list(reference("PlannedMember")), "Current members."),
            (
                "moves_left!",
                boolean,
                "Whether consumer.assignment.moves.max delays further moves until these are done.",
            ),
        ],
    ),
    ("PauseResponse", &[("paused_for_ms!", count, "")]),
    ("DrainResponse", &[("members!", strings, "The members that the request selected.")]),
    (
        "PlannedMember",
        &[
            ("member_id!", string, ""),
            ("before!", count, "Number of its partitions now."),
            ("after!", count, "Number of its partitions after the change."),
        ],
    ),
    (
        "Notice",
        &[("code!", || one_of(NOTICES), ""), ("detail!", string, "What happened and what to do.")],
    ),
    ("AssignmentResponse", &[("partitions!", || list(reference("OwnerView")), "")]),
    (
        "OwnerView",
        &[
            ("topic!", string, ""),
            ("partition!", partition, ""),
            ("owner!?", string, "Member id; null if the partition has no owner."),
            ("token!?", count, "Fencing token of the owner."),
            ("state!", || reference("OwnerState"), ""),
        ],
    ),
    (
        "HistoryResponse",
        &[
            ("records!", || list(reference("HistoryRecord")), ""),
            ("next!", count, "Value of `since` to continue after this response."),
            (
                "outages!",
                || list(reference("Outage")),
                "When no quorum answered, so that nothing could change, since the node started.",
            ),
        ],
    ),
    (
        "Outage",
        &[
            ("from_ms!", count, "Unix time in milliseconds."),
            ("until_ms!?", count, "Null while it goes on."),
        ],
    ),
    (
        "HistoryRecord",
        &[
            ("revision!", count, "Revision of the group after the change."),
            ("at_ms!", count, "Unix time in milliseconds."),
            ("kind!", string, "Kind of the change."),
            ("cause!", string, "Reason for the change."),
            ("member_id!?", string, "The member that the change concerns."),
            (
                "moved!",
                || list(reference("Moved")),
                "Partitions whose owner changed, at most 1,000.",
            ),
            ("took_ms!?", count, "Duration of a completed rebalance."),
        ],
    ),
    (
        "Moved",
        &[
            ("topic!", string, ""),
            ("partition!", partition, ""),
            ("from!?", string, "Previous owner."),
            ("to!?", string, "New owner."),
        ],
    ),
    ("TopicPage", &[("items!", || list(reference("TopicView")), ""), NEXT, AS_OF_INDEX]),
    (
        "TopicView",
        &[
            ("topic!", string, ""),
            ("topic_id!", id128, "Changes if the topic is deleted and created again."),
            ("partitions!", partition, "Number of partitions."),
        ],
    ),
    ("ClusterView", CLUSTER_VIEW),
    ("ClusterProblem", CLUSTER_PROBLEM),
    (
        "NodeView",
        &[
            ("node_id!", count, ""),
            ("http!?", string, "HTTP address; null if the responding node does not know it."),
            ("peer!", string, "Address for the other nodes."),
            ("voter!", boolean, "False while the node joins the cluster and has no vote."),
            ("alive!", boolean, "Whether the node has recently answered the responding node."),
            ("draining!", boolean, "Whether the node transfers its leaderships before it stops."),
            (
                "version!?",
                string,
                "Version and commit; null if the responding node does not know it.",
            ),
            ("stall!?", string, "Why the node makes no progress; null if it works."),
            (
                "clock_offset_ms!?",
                || json!({"type": "integer"}),
                "How far its wall clock is ahead of that of the cluster; null if that is unknown.",
            ),
        ],
    ),
    (
        "NextFeatureLevel",
        &[
            ("level!", count, ""),
            (
                "begins_at_ms!",
                count,
                "Unix time. Until then, all nodes can return to the earlier version.",
            ),
        ],
    ),
    (
        "NodeRequest",
        &[
            ("peer!", string, "Address at which the other nodes reach the new one."),
            ("replaces?", count, "Id of the node that the new one replaces."),
        ],
    ),
    (
        "NodeChangeResponse",
        &[
            ("done!", boolean, "Whether the change is complete."),
            ("detail!", string, "What the change waits for, or its result."),
        ],
    ),
    ("ShardView", SHARD_VIEW),
    ("FinishUpgradeResponse", &[("feature_level!", count, "The level that the cluster uses now.")]),
    (
        "Whoami",
        &[
            ("principal!", string, "`anonymous` without authentication."),
            ("role!", || one_of(&["read", "member", "admin"]), ""),
        ],
    ),
    ("Problem", PROBLEM),
];

type Field = (&'static str, fn() -> Value, &'static str);
const NEXT: Field = ("next!?", string, "Value of `page` for the next page; null on the last page.");
const AS_OF_INDEX: Field = (
    "as_of_index?",
    count,
    "Set if the response is the local state of one node: the revision or log index that the node \
     has applied.",
);

const HEARTBEAT_RESPONSE: Fields = &[
    ("member_id!", string, ""),
    ("member_epoch!", epoch, "Send it with the next heartbeat."),
    ("group_epoch!", epoch, ""),
    ("member_state!", || reference("MemberState"), ""),
    ("heartbeat_interval_ms!", count, "Time until the next heartbeat."),
    ("session_timeout_ms!", count, "The member is removed after this time without a heartbeat."),
    (
        "lease_ms!",
        count,
        "How long the member may use its partitions, counted from the time it sent the request.",
    ),
    ("assignment_revision!", count, "Send it once the assignment is fully applied."),
    (
        "assignment!?",
        || list(reference("AssignedTopic")),
        "All partitions of the member; null only if the assignment_revision of the request is \
         current.",
    ),
    (
        "pending_revocation!",
        topic_partitions,
        "Stop using these partitions, then confirm with this assignment_revision.",
    ),
    (
        "taken!",
        topic_partitions,
        "Stop using these partitions at their previous deadline; their lease is not renewed.",
    ),
    ("waited_at_most_ms!", count, "The limit of the long poll that the server applied."),
    (
        "notices!",
        || list(reference("Notice")),
        "What the request did not achieve although it was accepted.",
    ),
    (
        "accepts?",
        strings,
        "The newer fields that the next heartbeat may contain: obeys_taken, leaving_ms, give_up.",
    ),
];
const PROBLEM: Fields = &[
    ("type!", string, "urn:baton:problem: and the code in lower case."),
    ("title!", string, "Short name of the error."),
    ("status!", count, "HTTP status."),
    ("code!", || reference("ErrorCode"), ""),
    ("detail!", string, "What happened."),
    ("action!", string, "What to do."),
    ("retriable!", boolean, "Whether the same request, unchanged, may succeed later."),
    ("retry_after_ms!?", count, "Minimum time before a retry."),
    ("limit!?", string, "The limit that was reached."),
];
