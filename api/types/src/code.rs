//! The error codes of the API with their HTTP status and the text that says what to do. The meaning
//! of a code never changes.

/// An error code and its fixed properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code {
    pub code: &'static str,
    /// HTTP status.
    pub status: u16,
    /// Whether the same request, unchanged, may succeed later.
    pub retriable: bool,
    /// Short name of the error.
    pub title: &'static str,
    /// What the caller can do.
    pub action: &'static str,
}

macro_rules! codes {
    ($($name:ident $status:literal $retriable:literal $title:literal $action:literal)*) => {
        $(#[doc = $title] pub const $name: &str = stringify!($name);)*
        /// All error codes.
        pub const TABLE: &[Code] = &[$(Code {
            code: stringify!($name),
            status: $status,
            retriable: $retriable,
            title: $title,
            action: $action,
        }),*];
    };
}

// Name, HTTP status, retriable, title, action.
codes! {
    INVALID_JSON 400 false
        "The body is not valid JSON"
        "Send one JSON object as described in /openapi.json."
    INVALID_FIELD 400 false
        "A field is unknown, missing or invalid"
        "Correct the field that the detail names."
    INVALID_REQUEST 400 false
        "The request is malformed"
        "Correct the request as described in the detail."
    UNSUPPORTED_ASSIGNOR 400 false
        "Unknown assignor"
        "Use uniform, range, rack-aware, weighted or load, or omit the field."
    UNAUTHENTICATED 401 false
        "The request is not authenticated"
        "Send a valid API token as authorization: Bearer TOKEN, or use a client certificate."
    FORBIDDEN 403 false
        "Permission denied"
        "Use the API token of a principal that has the required role and groups."
    FOREIGN_ORIGIN 403 false
        "The request may come from a foreign web page"
        "Open the dashboard at a node's address. Behind a proxy, use HTTPS or have the proxy \
         forward the Host header. Programs must not send the Origin header. On loopback, a node \
         without API tokens accepts a domain name only if it is in --advertise."
    NOT_FOUND 404 false
        "The path does not exist"
        "See /openapi.json for the paths."
    METHOD_NOT_ALLOWED 405 false
        "The path does not support this method"
        "See /openapi.json for the supported methods."
    REQUEST_TIMEOUT 408 true
        "The body did not arrive in time"
        "Retry, and send the body immediately after the headers."
    BODY_TOO_LARGE 413 false
        "The body is too large"
        "Split the request. The limit is 1 MiB. With a content-length header, it is 8 MiB for \
         heartbeats and layouts, and 64 MiB for keys."
    HEADERS_TOO_LARGE 431 false
        "The headers are too large"
        "Send at most 16 KiB of headers."
    UNKNOWN_GROUP 404 false
        "The group does not exist"
        "Check the group id. The first join or commit creates a group. If Kafka clients use it, Kafka \
         coordinates it until all of them use Baton's address."
    UNKNOWN_MEMBER 404 false
        "The member is not in the group"
        "Stop using all partitions, then join with member_epoch 0."
    UNKNOWN_TOPIC 404 false
        "The topic does not exist"
        "Create the topic with PUT /v1/topics/{topic}."
    UNKNOWN_KEY 404 false
        "The key does not exist in this group"
        "Check the name, or add the key with `baton keys add` or PATCH /v1/groups/{group}/keys."
    GROUP_HAS_KEYS 409 false
        "The group has keys"
        "Remove the keys first, or delete with keys=true."
    TOO_MANY_KEYS_REMOVED 409 false
        "The replacement would remove more than half of the keys"
        "Check that the list is complete. If it is, retry with force=true."
    FORCE_REQUIRED 409 false
        "The change would restart most keys, or move a working key to a pool without members"
        "Check the values and pools. If they are right, retry with force=true."
    KEY_VALUE_DIFFERS 409 false
        "A removed key returns with another value"
        "Add just these keys first: with force=true to continue at their offsets, or with \
         restore=false to start fresh."
    KEY_NOT_RELEASED 409 true
        "A removed key cannot start fresh while it has an owner"
        "Nothing was changed. Retry until the owner has released the key, or its lease has expired."
    FENCED_MEMBER_EPOCH 409 false
        "The member epoch is not valid"
        "Stop using all partitions, then join with member_epoch 0."
    FENCED_INCARNATION 409 false
        "The process has left the group or was replaced"
        "Stop this process. A new process needs a new incarnation."
    FENCED_REMOVED 409 false
        "The member was removed from the group"
        "Stop using all partitions, then leave, or join with member_epoch 0."
    MEMBER_ID_IN_USE 409 true
        "Another process uses this member id"
        "Wait, use another member id, or set predecessor_dead if you are sure that the other \
         process is dead."
    MEMBER_MAY_BE_ALIVE 409 true
        "The process has not been silent for long enough to be declared dead"
        "Confirm that the process has exited, then retry after retry_after_ms."
    UNRELEASED_INSTANCE_ID 409 false
        "The instance id belongs to another member"
        "Stop that member, or use another instance id."
    INCONSISTENT_GROUP_PROTOCOL 409 false
        "The group uses a different protocol"
        "Use another group, or stop the members that use the other protocol."
    STALE_LEAVE 409 false
        "The leave request is older than the member's last join"
        "Nothing to do. The request changed nothing."
    NON_EMPTY_GROUP 409 true
        "The group has members"
        "Stop all members of the group. Those that no longer run are gone after retry_after_ms."
    GROUP_DRAINING 409 true
        "Partitions of removed members are still held"
        "Retry after retry_after_ms. If those members are certainly dead, delete with force=true."
    GROUP_SUBSCRIBED_TO_TOPIC 409 true
        "A member subscribes to the topic"
        "Stop the members that the detail names. Those that no longer run are gone after \
         retry_after_ms."
    TOPIC_CANNOT_SHRINK 409 false
        "A topic cannot lose partitions"
        "Delete the topic and create it again."
    NODE_ID_USED 409 false
        "The node id belongs to another data directory"
        "Start the node with a new node id."
    CLUSTER_EXISTS 409 false
        "The cluster already exists"
        "Join the existing cluster."
    WRONG_CLUSTER 409 true
        "The node belongs to a different cluster"
        "Correct the node addresses, or the cluster id in BATON_CLUSTER."
    TICKET_EXPIRED 428 true
        "The ticket has expired, or was used or replaced"
        "Fetch a new ticket, and send the change again. This request changed nothing."
    LIMIT_REACHED 429 false
        "A limit was reached"
        "Stay within the limit named in the response."
    STATE_BUDGET_EXCEEDED 429 true
        "The cluster's state budget is exhausted"
        "Delete groups, offsets or topics that are no longer needed, or give the nodes more memory."
    INTERNAL 500 false
        "Internal server error"
        "Report this error together with the server log."
    FENCED_INSTANCE_ID 409 false
        "Another process has taken over the instance id"
        "Stop this process. Restart it only after the other process has exited."
    STALE_MEMBER_EPOCH 409 false
        "The member epoch is out of date"
        "Send a heartbeat, then retry with the new epoch."
    NOT_QUARANTINED 409 false
        "The group is not quarantined"
        "Nothing to do. The group needs no repair."
    EMPTY_GROUP 409 false
        "The group has no members"
        "Nothing to do. A new target assignment is computed when the first member joins."
    REBALANCING_PAUSED 409 true
        "Rebalancing is paused for this group"
        "Wait for retry_after_ms, or send POST /v1/groups/{group}/resume."
    UPGRADE_INCOMPLETE 409 true
        "The cluster upgrade is not finished"
        "Run the new version on every node. Then run `baton upgrade finish`, or send POST \
         /v1/upgrade/finish. No node can be rolled back afterwards."
    CLASSIC_GROUP 409 false
        "The group uses the classic protocol"
        "Move its members to the protocol in which the coordinator assigns partitions: in Kafka \
         clients, set group.protocol=consumer."
    GROUP_QUARANTINED 503 true
        "The group is quarantined after a fault"
        "Run `baton group repair GROUP`, or send POST /v1/groups/{group}/repair."
    UNAVAILABLE 503 true
        "The group or the cluster is unavailable"
        "Retry after retry_after_ms. The outcome of this request is unknown."
    NOT_READY 503 true
        "The node is not ready"
        "Wait, or use another node."
    TOO_MANY_CONNECTIONS 503 true
        "The node has too many connections"
        "Reuse connections, or use another node."
}

/// Codes for a single offset of a commit. They appear inside a response with status 200.
pub const COMMIT: &[&str] = &[
    STALE_TOKEN,
    STALE_COMMIT,
    UNKNOWN_TOPIC_OR_PARTITION,
    OFFSET_METADATA_TOO_LARGE,
    INVALID_OFFSET,
];
/// The member does not own the partition under this token.
pub const STALE_TOKEN: &str = "STALE_TOKEN";
/// A later commit under the same token was applied before.
pub const STALE_COMMIT: &str = "STALE_COMMIT";
/// The topic or the partition does not exist.
pub const UNKNOWN_TOPIC_OR_PARTITION: &str = "UNKNOWN_TOPIC_OR_PARTITION";
/// The metadata is longer than 4,096 bytes.
pub const OFFSET_METADATA_TOO_LARGE: &str = "OFFSET_METADATA_TOO_LARGE";
/// The offset is negative.
pub const INVALID_OFFSET: &str = "INVALID_OFFSET";

/// The properties of a code; None if it comes from a newer server.
pub fn row(code: &str) -> Option<&'static Code> {
    TABLE.iter().find(|r| r.code == code)
}
