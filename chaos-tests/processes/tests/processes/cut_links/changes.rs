//! Every kind of administrative change, with its reversal. Each gets a group and a topic of its own,
//! whose name replaces `NAME`.

/// Requests have the form `METHOD PATH [BODY]`.
pub struct Change {
    pub request: &'static str,
    /// These also create the state before the change.
    pub reversal: &'static [&'static str],
    /// A read that shows the change, and a JSON pointer into its response.
    pub shown_by: (&'static str, &'static str),
}

const fn change(
    request: &'static str,
    reversal: &'static [&'static str],
    shown_by: (&'static str, &'static str),
) -> Change {
    Change { request, reversal, shown_by }
}

/// The operations other than GET that have no row here.
pub const EXEMPT: [&str; 6] = [
    // Not administrative.
    "POST /v1/groups/{group}/members/{member}/heartbeat",
    // These change nothing.
    "POST /v1/groups/{group}/plan",
    "POST /v1/groups/{group}/tickets",
    "POST /v1/tickets",
    // No request can reverse these two.
    "POST /v1/groups/{group}/repair",
    "POST /v1/upgrade/finish",
];

const GROUP: &str = "GET /v1/groups/NAME";
const KEYS: (&str, &str) = ("GET /v1/groups/NAME/keys", "/items");
const OFFSET: (&str, &str) = ("GET /v1/groups/NAME/offsets", "/offsets/0/offset");
const TOPIC: (&str, &str) = ("GET /v1/topics/NAME", "/partitions");
const MEMBER: (&str, &str) = (GROUP, "/members/0/member_id");
const DRAINING: (&str, &str) = (GROUP, "/members/0/draining");
const HISTORY: (&str, &str) = ("GET /v1/groups/NAME/history", "/records");

const ADD: &str = r#"PATCH /v1/groups/NAME/keys {"add": [{"key": "a"}]}"#;
const REMOVE: &str = r#"PATCH /v1/groups/NAME/keys {"remove": ["a"]}"#;
const WEIGH: &str = r#"PATCH /v1/groups/NAME/keys {"add": [{"key": "a", "weight": 1}]}"#;
const SUSPEND: &str = r#"PATCH /v1/groups/NAME/keys {"suspend": ["a"]}"#;
const RESUME_KEY: &str = r#"PATCH /v1/groups/NAME/keys {"resume": ["a"]}"#;
const SET_KEY_OFFSET: &str =
    r#"PUT /v1/groups/NAME/offsets {"offsets": [{"key": "a", "offset": 1}]}"#;
const SET_OFFSET: &str = r#"PUT /v1/groups/NAME/offsets {"offsets":
    [{"topic": "work", "partition": 0, "offset": 1}]}"#;
const ADVANCE_OFFSET: &str = r#"PUT /v1/groups/NAME/offsets {"offsets":
    [{"topic": "work", "partition": 0, "offset": 2}]}"#;
const DECLARE: &str = r#"PUT /v1/topics/NAME {"partitions": 1}"#;
const DELETE_TOPIC: &str = "DELETE /v1/topics/NAME";
/// The members of these tests send no heartbeats.
const LONG_SESSION: &str =
    r#"PATCH /v1/groups/NAME/config {"consumer.session.timeout.ms": 600000}"#;
const JOIN: &str = r#"POST /v1/groups/NAME/members/m/heartbeat {"member_epoch": 0,
    "incarnation": "INCARNATION", "subscribed_topics": [], "owned": [], "predecessor_dead": true}"#;
const DRAIN: &str = "POST /v1/groups/NAME/members/m/drain";
const END_DRAIN: &str = "DELETE /v1/groups/NAME/members/m/drain";
const PAUSE: &str = r#"POST /v1/groups/NAME/pause {"for_ms": 600000}"#;
const RESUME: &str = "POST /v1/groups/NAME/resume";

/// A removal with `dead=true` needs no row: it names an incarnation, which never returns.
pub const OF_GROUPS_AND_TOPICS: &[Change] = &[
    change(ADD, &[REMOVE], KEYS),
    change(REMOVE, &[ADD], KEYS),
    change(r#"PATCH /v1/groups/NAME/keys {"add": [{"key": "a", "weight": 2}]}"#, &[WEIGH], KEYS),
    change(SUSPEND, &[ADD, RESUME_KEY], KEYS),
    change(RESUME_KEY, &[ADD, SUSPEND], KEYS),
    change(r#"PUT /v1/groups/NAME/keys?force=true {"keys": ["b"]}"#, &[ADD], KEYS),
    change(ADVANCE_OFFSET, &[SET_OFFSET], OFFSET),
    change(SET_KEY_OFFSET, &[ADD, "DELETE /v1/groups/NAME/offsets?key=a"], OFFSET),
    change("DELETE /v1/groups/NAME/offsets?topic=work", &[SET_OFFSET], OFFSET),
    change("DELETE /v1/groups/NAME/offsets?key=a", &[ADD, SET_KEY_OFFSET], OFFSET),
    change("DELETE /v1/groups/NAME", &[SET_OFFSET], OFFSET),
    change("DELETE /v1/groups/NAME?keys=true", &[ADD], KEYS),
    change("DELETE /v1/groups/NAME?force=true", &[ADD], KEYS),
    change("DELETE /v1/groups/NAME/members/m?force=true", &[LONG_SESSION, JOIN], MEMBER),
    change(DRAIN, &[LONG_SESSION, JOIN, END_DRAIN], DRAINING),
    change(END_DRAIN, &[LONG_SESSION, JOIN, DRAIN], DRAINING),
    change(
        r#"POST /v1/groups/NAME/drain {"members": ["m"]}"#,
        &[LONG_SESSION, JOIN, END_DRAIN],
        DRAINING,
    ),
    change(PAUSE, &[LONG_SESSION, JOIN, RESUME], HISTORY),
    change(RESUME, &[LONG_SESSION, JOIN, PAUSE], HISTORY),
    // It has no reversal, but must not be repeated either.
    change("POST /v1/groups/NAME/rebalance", &[LONG_SESSION, JOIN], (GROUP, "/group_epoch")),
    change(
        r#"PATCH /v1/groups/NAME/config {"consumer.session.timeout.ms": 20000}"#,
        &[LONG_SESSION],
        ("GET /v1/groups/NAME/config", ""),
    ),
    change(DECLARE, &[DELETE_TOPIC], TOPIC),
    change(DELETE_TOPIC, &[DECLARE], TOPIC),
    change(
        r#"PUT /v1/topics/NAME/layout {"weights": [2]}"#,
        &[DECLARE, r#"PUT /v1/topics/NAME/layout {"weights": [3]}"#],
        ("GET /v1/topics/NAME/layout", ""),
    ),
];

/// Nothing listens at this address, so node 4 never gets a vote.
const ADD_NODE: &str = r#"PUT /v1/nodes/4 {"peer": "127.0.0.1:1"}"#;
const REMOVE_NODE: &str = "DELETE /v1/nodes/4";
const NEW_NODE: (&str, &str) = ("GET /v1/cluster", "/nodes/3/node_id");
const DRAIN_NODE: &str = "POST /v1/nodes/2/drain";
const END_NODE_DRAIN: &str = "DELETE /v1/nodes/2/drain";
const NODE_DRAINING: (&str, &str) = ("GET /v1/cluster", "/nodes/1/draining");

/// These cannot run together. Each has the node that executes it, if node 1 leads the meta group.
pub const OF_NODES: &[(usize, Change)] = &[
    (1, change(REMOVE_NODE, &[ADD_NODE], NEW_NODE)),
    (1, change(ADD_NODE, &[REMOVE_NODE], NEW_NODE)),
    (2, change(END_NODE_DRAIN, &[DRAIN_NODE], NODE_DRAINING)),
    (2, change(DRAIN_NODE, &[END_NODE_DRAIN], NODE_DRAINING)),
];
