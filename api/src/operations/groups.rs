//! The operations under `/v1/groups`.

use super::{
    Content::{Empty, Json},
    MIN_META_REVISION, Operation, PAGE, PREFIX, Parameter, Type,
    Waits::{AsRead, InNode},
    optional,
};
use crate::{
    backend::Backend,
    handlers::{groups, history, lag, load, member, offsets, tickets},
};
use axum::routing::on;
use baton_security::Role::{Admin, Member, Read};

const ABOUT_KEY: Parameter = optional(
    "key",
    Type::Text,
    "List only this key, and a few others that explain the group's delays and failures.",
);

impl<B: Backend> Operation<B> {
    /// Heartbeats come first, because each request searches its operation here.
    pub(super) const GROUPS: &'static [Operation<B>] = &[
        Operation {
            method: "post",
            path: "/v1/groups/{group}/members/{member}/heartbeat",
            role: Some(Member),
            waits: InNode,
            handler: |method, _| on(method, member::heartbeat::<B>),
            summary: "Send a heartbeat: join the group, renew the session, confirm revocations \
                      and wait for changes",
            body: Some("HeartbeatRequest"),
            response: Json("HeartbeatResponse"),
            query: &[MIN_META_REVISION],
        },
        Operation {
            method: "delete",
            path: "/v1/groups/{group}/members/{member}",
            // The handler asks for `admin` if the request is not a member's.
            role: Some(Member),
            waits: InNode,
            handler: |method, _| on(method, member::delete::<B>),
            summary: "Leave the group, or remove a member as an administrator",
            body: None,
            response: Empty,
            query: &[
                optional(
                    "incarnation",
                    Type::Id,
                    "The incarnation of the leaving process. With `dead`: the incarnation that \
                     the group's description shows for the member or its holds.",
                ),
                optional(
                    "assignment_revision",
                    Type::Count,
                    "Leave: revision of the last assignment that the member has fully applied.",
                ),
                optional(
                    "static",
                    Type::Boolean,
                    "Leave: a static member leaves temporarily. It keeps its place and its \
                     partitions for one session.",
                ),
                optional(
                    "force",
                    Type::Boolean,
                    "Remove the member as an administrator; omit the other parameters. Its \
                     partitions are held until it is certain to have stopped.",
                ),
                optional(
                    "dead",
                    Type::Boolean,
                    "State as an administrator that the process with this `incarnation` has \
                     exited, which frees its partitions and holds at once. It must have been \
                     silent for 15 s. If it is still running, its partitions get two owners.",
                ),
            ],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/offsets",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, offsets::fetch::<B>),
            summary: "Get committed offsets",
            body: None,
            response: Json("OffsetsResponse"),
            query: &[
                optional("topic", Type::Text, "Only offsets for this topic."),
                optional(
                    "partition",
                    Type::Count,
                    "Only the offset for this partition; requires `topic`.",
                ),
                optional("key", Type::Text, "Only the offset for this key."),
            ],
        },
        Operation {
            method: "put",
            path: "/v1/groups/{group}/offsets",
            // The handler asks for `admin` if the request is not a member's.
            role: Some(Member),
            waits: InNode,
            handler: |method, _| on(method, offsets::commit::<B>),
            summary: "Commit offsets as a member, or as an administrator for an empty group or a \
                      suspended key",
            body: Some("CommitRequest"),
            response: Json("CommitResponse"),
            query: &[optional(
                "min_meta_revision",
                Type::Count,
                "Not needed: an administrator's commit always waits until the leader has the \
                 current topics.",
            )],
        },
        Operation {
            method: "delete",
            path: "/v1/groups/{group}/offsets",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, offsets::delete::<B>),
            summary: "Delete a group's committed offsets for a topic or a key",
            body: None,
            response: Json("DeleteOffsetsResponse"),
            query: &[
                optional("topic", Type::Text, "The topic whose offsets are deleted."),
                optional(
                    "key",
                    Type::Text,
                    "Delete this key's offset instead. If the group has members, the key must be \
                     suspended and free.",
                ),
            ],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/tickets",
            role: Some(Member),
            waits: InNode,
            handler: |method, _| on(method, tickets::for_group::<B>),
            summary: "Get a ticket for one attempt to change a group, its keys or its offsets",
            body: Some("TicketRequest"),
            response: Json("TicketResponse"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/lag",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, lag::of_group::<B>),
            summary: "Get a Kafka group's offsets and its lag per partition, per member and in \
                      total",
            body: None,
            response: Json("GroupLagView"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/lag",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, lag::list::<B>),
            summary: "List the lag of all Kafka groups, as last read by their leaders",
            body: None,
            response: Json("LagList"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/groups",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, groups::list::<B>),
            summary: "List groups by name",
            body: None,
            response: Json("GroupPage"),
            query: &[
                optional("state", Type::Schema("GroupState"), "Only groups in this state."),
                optional("type", Type::Schema("GroupType"), "Only groups that use this protocol."),
                PREFIX,
                PAGE,
            ],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, groups::describe::<B>),
            summary: "Get a group with its members, held partitions and the reasons for any delay",
            body: None,
            response: Json("GroupView"),
            query: &[ABOUT_KEY, MIN_META_REVISION],
        },
        Operation {
            method: "delete",
            path: "/v1/groups/{group}",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::delete::<B>),
            summary: "Delete an empty group. Its settings remain, and apply to a new group with the \
                      same name",
            body: None,
            response: Empty,
            query: &[
                optional("keys", Type::Boolean, "Delete the group even if it has keys."),
                optional(
                    "force",
                    Type::Boolean,
                    "Delete the group even if it has keys or held partitions. A removed member and a \
                 new owner may then use the same partition.",
                ),
            ],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/repair",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::repair::<B>),
            summary: "Lift a group's quarantine after a fault",
            body: None,
            response: Empty,
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/rebalance",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::rebalance::<B>),
            summary: "Compute a new target assignment now, or make a classic group rejoin. Fails \
                      if the group has no members",
            body: None,
            response: Json("RebalanceResponse"),
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/plan",
            // A plan changes nothing.
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, groups::plan::<B>),
            summary: "Preview which partitions would move if the group changed (a dry run)",
            body: Some("PlanRequest"),
            response: Json("PlanResponse"),
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/pause",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::pause::<B>),
            summary: "Pause rebalancing, for example during a deployment. A joining member \
                      replaces a member that left; nothing else moves",
            body: Some("PauseRequest"),
            response: Json("PauseResponse"),
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/members/{member}/drain",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::drain_member::<B>),
            summary: "Drain a member: it hands over its partitions and keeps running. The drain \
                      lasts until its process exits",
            body: None,
            response: Json("DrainResponse"),
            query: &[],
        },
        Operation {
            method: "delete",
            path: "/v1/groups/{group}/members/{member}/drain",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::end_drain::<B>),
            summary: "Cancel a member's drain so that it can own partitions again",
            body: None,
            response: Json("DrainResponse"),
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/drain",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::drain::<B>),
            summary: "Drain several members, or all members in a rack, in a single rebalance",
            body: Some("DrainRequest"),
            response: Json("DrainResponse"),
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/groups/{group}/resume",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::resume::<B>),
            summary: "Resume rebalancing. A single rebalance covers all changes made during the \
                      pause",
            body: None,
            response: Empty,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/assignment",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, groups::assignment::<B>),
            summary: "Get the owner and the fencing token of every partition",
            body: None,
            response: Json("AssignmentResponse"),
            query: &[ABOUT_KEY, MIN_META_REVISION],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/load",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, load::of_group::<B>),
            summary: "Get the measured load of a group that uses the `load` assignor",
            body: None,
            response: Json("GroupLoad"),
            query: &[
                optional(
                    "per_member",
                    Type::Number,
                    "The load that one member should carry. The response then includes \
                 `members_needed`, or has status 503 until a minute has been measured.",
                ),
                optional("key", Type::Text, "List only this key in `largest`."),
                optional("pool", Type::Text, "Count only the keys and members of this pool."),
            ],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/history",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, history::get::<B>),
            summary: "Get a group's history: its changes and their causes, oldest first",
            body: None,
            response: Json("HistoryResponse"),
            query: &[
                optional(
                    "since",
                    Type::Count,
                    "First revision to return; use `next` from the previous response.",
                ),
                optional("until", Type::Count, "Last revision to return."),
                optional("member", Type::Text, "Only changes that affect this member."),
                optional(
                    "partition",
                    Type::Text,
                    "Only changes that move this partition, in the form topic:number.",
                ),
                optional(
                    "key",
                    Type::Text,
                    "Only changes that add, remove, move or give up this key.",
                ),
            ],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/settings",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, groups::settings::<B>),
            summary: "Get a group's settings with their defaults and ranges",
            body: None,
            response: Json("SettingList"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/config",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, groups::config::<B>),
            summary: "Get a group's effective settings. The group need not exist yet",
            body: None,
            response: Json("GroupConfig"),
            query: &[],
        },
        Operation {
            method: "patch",
            path: "/v1/groups/{group}/config",
            role: Some(Admin),
            waits: InNode,
            handler: |method, _| on(method, groups::patch_config::<B>),
            summary: "Change a group's settings; null resets a setting to its default",
            body: Some("GroupConfigPatch"),
            response: Json("GroupConfig"),
            query: &[],
        },
    ];
}
