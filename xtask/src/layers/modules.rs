//! The order of the modules inside of crates.

/// The modules of a crate or of a module, lowest first. Each may import only those of lower layers,
/// and nothing from their parent, which is above all of them. So they have no cycle.
pub type Layers = &'static [&'static [&'static str]];

/// The modules that have an order: the folder of the crate, their parent in it, and the order.
pub const MODULES: &[(&str, &[&str], Layers)] = &[
    ("coordinator", &[], COORDINATOR_LAYERS),
    ("coordinator", &["decide"], DECIDE_LAYERS),
    ("coordinator", &["decide", "http"], HTTP_LAYERS),
    ("coordinator", &["decide", "consumer"], &[&["heartbeat"]]),
    ("coordinator", &["decide", "classic"], CLASSIC_LAYERS),
    ("coordinator", &["decide", "streams"], STREAMS_LAYERS),
    ("coordinator", &["decide", "admin"], &[&["pause"], &["drain", "group"], &["plan"]]),
    (
        "coordinator",
        &["decide", "describe"],
        &[&["health", "load", "silence"], &["overview"], &["shown"], &["view"]],
    ),
    ("coordinator", &["shard"], SHARD_LAYERS),
    ("raft", &[], RAFT_LAYERS),
    ("node", &[], NODE_LAYERS),
    ("node", &["replica"], REPLICA_LAYERS),
    (
        "node",
        &["messages"],
        &[&["offsets", "status"], &["queries"], &["peer"], &["response", "stored_formats"]],
    ),
    (
        "node",
        &["state"],
        &[
            &[
                "freshness",
                "lag_cache",
                "outages",
                "pauses",
                "peers",
                "served_routes",
                "stuck_copies",
                "upstream_history",
            ],
            &["work"],
            &["inner"],
            &["hosts"],
        ],
    ),
    (
        "node",
        &["requests"],
        &[
            &["admission", "forward", "meta_leader"],
            &["leader"],
            &["aborted_polls", "gateway_calls", "routing"],
        ],
    ),
    (
        "node",
        &["health"],
        &[
            &["clocks", "divergence", "hosting", "principals", "upgrade", "vitals"],
            &["status"],
            &["gather"],
            &["cluster_status", "quorum"],
        ],
    ),
    (
        "node",
        &["policy"],
        &[&["leadership", "zones"], &["placement", "readiness"], &["membership"]],
    ),
    ("node", &["cluster"], CLUSTER_LAYERS),
    (
        "node",
        &["reads"],
        &[
            &["keys", "pages", "sizes"],
            &["groups"],
            &["problems"],
            &["events", "lag", "routes", "stopped"],
        ],
    ),
    ("clients/rust", &[], CLIENT_LAYERS),
    ("cli", &[], CLI_LAYERS),
    ("api", &[], API_LAYERS),
    ("api", &["handlers"], HANDLER_LAYERS),
];

pub const COORDINATOR_LAYERS: Layers = &[
    &["credentials", "panics", "types"],
    &["command", "consumer_protocol", "invariants", "load", "routes", "timer"],
    &["health", "records"],
    &["footprint", "replay"],
    &["budget"],
    &["draft"],
    &["reconcile", "assign"],
    &["decide"],
    &["shard"],
];

pub const DECIDE_LAYERS: Layers = &[
    &[
        "errors",
        "given_up",
        "health",
        "suspension",
        "joins",
        "late_keys",
        "late_members",
        "load",
        "regexes",
        "sessions",
        "tombstones",
        "topics",
        "upcoming",
        "withheld",
    ],
    &["removed_keys"],
    &["crashes", "request_limits", "retention", "target"],
    &["conversion", "metadata", "placement"],
    &["key_options", "offsets"],
    &["returning_keys"],
    &["keys", "subscription"],
    &["removal"],
    &["dead", "kafka_member", "kafka_offsets"],
    // The protocols. None imports another.
    &["classic", "consumer", "http", "streams"],
    &["admin", "describe"],
    &["offload"],
];

const HTTP_LAYERS: Layers = &[
    &["commit", "leave", "metadata", "prepared", "statements", "view"],
    &["join"],
    &["heartbeat"],
];

const CLASSIC_LAYERS: Layers = &[
    &["generation", "in_consumer_group", "returned"],
    &["volatile_state"],
    &["rebalance"],
    &["join", "leave", "sync"],
];

const STREAMS_LAYERS: Layers =
    &[&["endpoints", "memory", "reconciliation", "topology"], &["view"], &["heartbeat"]];

const SHARD_LAYERS: Layers = &[
    // The data.
    &["actions", "bursts", "last_heard", "queued", "timers", "topic_index"],
    &["leader_group"],
    &["group_timers", "leaves"],
    &["leader_state"],
    &["fields"],
    // The leader's bookkeeping.
    &["health", "load", "long_polls", "sessions", "takeover"],
    &["responses", "timer_updates"],
    // From a command to an entry.
    &["entry_builder"],
    &["effects", "long_reads", "memory"],
    &["classic"],
    &["decide_command"],
    &["decide_queue"],
    // What the driver calls.
    &["fast_path", "lapses", "leadership", "replica"],
];

const RAFT_LAYERS: Layers = &[
    &["faults"],
    // The macro `failpoint_sync` is imported like a module.
    &["failpoint", "failpoint_sync", "failure", "histogram", "ids", "runtime", "timings"],
    &["deliveries", "identity", "message_kinds", "refused_connections", "tick", "types"],
    &["checkpoint", "log_slots", "quorum", "snapshot"],
    &["api", "log_writer", "refusals"],
    &["config", "restore_guard", "voter_disks"],
    &["election", "peer"],
    &["log_store"],
    &["state_machine"],
    &["checkpoint_store", "group", "stored_group"],
    &["lease", "log_retention", "network"],
    &["node"],
    &["network_tests", "stored_formats"],
];

const NODE_LAYERS: Layers = &[
    &["client_socket", "errors", "locks", "panics", "pool", "raft_group", "random", "voters"],
    &["admission", "read_budget", "wall_clock"],
    &["clock"],
    &["config"],
    &["replica"],
    &["messages"],
    &["view"],
    &["policy", "state"],
    &["policy_tests", "requests"],
    &["health"],
    &["cluster", "reads"],
    &["metrics", "peer_requests"],
    &["node"],
    &["start"],
];

const REPLICA_LAYERS: Layers = &[
    &["changes", "checksums", "history", "latency", "queue", "retries", "step_time"],
    &["state_machine"],
    &["budget", "rounds"],
    &["driver"],
];

const CLUSTER_LAYERS: Layers = &[
    &["balance", "bootstrap", "history_budget", "identity", "moved_shards", "pings"],
    &["leaders", "removed_keys"],
    &["drain", "replicas", "stall"],
    &["addresses", "membership"],
];

const CLIENT_LAYERS: Layers = &[
    &["clock", "credentials", "error", "flush_on_write", "fork", "panics", "partition", "random"],
    &["backoff", "keys", "member_id", "readiness"],
    &["cpu", "http", "join_options", "lease_thread", "log", "machine", "signals"],
    &["admin", "event", "meter", "upcoming"],
    &["offsets"],
    &["guard"],
    &["service", "testing"],
    &["context", "load"],
    &["callbacks", "heartbeat"],
    &["driver", "preparations"],
    &["builder"],
    &["member"],
    &["work"],
    &["prepare"],
    &["router", "run"],
];

pub const CLI_LAYERS: Layers = &[
    &["clock", "servers", "text"],
    &["key_list", "output", "unreachable"],
    &["backup_file"],
    &["words"],
    &["api", "rebalances", "warm"],
    &["history", "lag"],
    &["group_list", "question", "report"],
    &["key_details", "stalls"],
    &["focus", "given_up", "group_config", "group_delete"],
    &["load"],
    &["backup", "cluster", "drain", "keys", "offsets", "plan", "topic", "upgrade", "why"],
    &["dead", "member_table"],
    &["group", "health", "member", "node"],
];

const API_LAYERS: Layers = &[
    &["backend", "flush_on_write", "limits", "line", "readings", "stopping"],
    &["error", "node"],
    &["ticket_header"],
    &["caller", "convert", "identity", "json", "metadata", "outdated", "page", "payload"],
    &["extract", "group_request", "origin", "reader", "revocation"],
    &["handlers"],
    &["operations"],
    &["access", "admission", "openapi", "requests"],
    &["routes", "serve"],
];

const HANDLER_LAYERS: Layers = &[&[
    "backup",
    "dashboard",
    "events",
    "groups",
    "history",
    "key_routes",
    "keys",
    "lag",
    "load",
    "member",
    "metrics",
    "nodes",
    "offsets",
    "ops",
    "tickets",
    "topics",
    "upgrade",
]];
