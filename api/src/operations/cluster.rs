//! The operations for topics, events, nodes and monitoring.

use super::{
    Content::{Empty, Events, Json, JsonLines, Text},
    Operation, PAGE, PREFIX, Type, optional,
};
use crate::{backend::Backend, backup, events, metrics, nodes, ops, topics, upgrade};
use axum::{Extension, routing::on};
use baton_security::Role::{Admin, Read};

impl<B: Backend> Operation<B> {
    /// All operations that do not concern one group.
    pub(super) const CLUSTER: &'static [Operation<B>] = &[
        Operation {
            method: "get",
            path: "/v1/topics",
            role: Some(Read),
            handler: |method, _| on(method, topics::list::<B>),
            summary: "List topics by name",
            body: None,
            response: Json("TopicPage"),
            query: &[PREFIX, PAGE],
        },
        Operation {
            method: "get",
            path: "/v1/topics/{topic}",
            role: Some(Read),
            handler: |method, _| on(method, topics::get::<B>),
            summary: "Get a topic",
            body: None,
            response: Json("TopicView"),
            query: &[],
        },
        Operation {
            method: "put",
            path: "/v1/topics/{topic}",
            role: Some(Admin),
            handler: |method, _| on(method, topics::put::<B>),
            summary: "Create a topic or add partitions to it; idempotent",
            body: Some("TopicRequest"),
            response: Json("TopicView"),
            query: &[],
        },
        Operation {
            method: "delete",
            path: "/v1/topics/{topic}",
            role: Some(Admin),
            handler: |method, _| on(method, topics::delete::<B>),
            summary: "Delete a topic",
            body: None,
            response: Empty,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/topics/{topic}/layout",
            role: Some(Read),
            handler: |method, _| on(method, topics::layout::<B>),
            summary: "Get the zones and weights of a topic's partitions",
            body: None,
            response: Json("TopicLayout"),
            query: &[],
        },
        Operation {
            method: "put",
            path: "/v1/topics/{topic}/layout",
            role: Some(Admin),
            handler: |method, _| on(method, topics::put_layout::<B>),
            summary: "Replace the zones and weights; the next target assignment of a group uses \
                      them",
            body: Some("TopicLayout"),
            response: Json("TopicLayout"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/events",
            role: Some(Read),
            handler: |method, _| {
                on(method, events::stream::<B>).layer(Extension(events::Slots::default()))
            },
            summary: "Follow what changes in the groups and in the cluster, as server-sent events",
            body: None,
            response: Events,
            query: &[
                optional("group", Type::Text, "Only events of this group."),
                optional(
                    "since",
                    Type::Text,
                    "Continue after the event with this id, at any node. The header Last-Event-ID \
                     has the same effect. Default: begin now.",
                ),
            ],
        },
        Operation {
            method: "get",
            path: "/v1/cluster",
            role: Some(Read),
            handler: |method, _| on(method, ops::cluster::<B>),
            summary: "Get the nodes and shards as the responding node sees them",
            body: None,
            response: Json("ClusterView"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/whoami",
            role: Some(Read),
            handler: |method, _| on(method, ops::whoami),
            summary: "Get the name and the role of the principal that sends the request",
            body: None,
            response: Json("Whoami"),
            query: &[],
        },
        Operation {
            method: "put",
            path: "/v1/nodes/{id}",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::put::<B>),
            summary: "Add a node to the cluster, or replace another; repeat until `done` is true",
            body: Some("NodeRequest"),
            response: Json("NodeChangeResponse"),
            query: &[],
        },
        Operation {
            method: "delete",
            path: "/v1/nodes/{id}",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::delete::<B>),
            summary: "Remove a node from the cluster, or cancel its addition; repeat until `done` is true",
            body: None,
            response: Json("NodeChangeResponse"),
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/nodes/{id}/drain",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::drain::<B>),
            summary: "Start to transfer the leaderships of a node to others, until it restarts",
            body: None,
            response: Empty,
            query: &[],
        },
        Operation {
            method: "delete",
            path: "/v1/nodes/{id}/drain",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::cancel_drain::<B>),
            summary: "Cancel the drain of a node, so that it accepts leaderships again",
            body: None,
            response: Empty,
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/upgrade/finish",
            role: Some(Admin),
            handler: |method, _| on(method, upgrade::finish::<B>),
            summary: "Use the formats of the new version now; no node can return to the earlier \
                      one",
            body: None,
            response: Json("FinishUpgradeResponse"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/backup",
            // It contains the offsets of all groups.
            role: Some(Admin),
            handler: |method, _| on(method, backup::get::<B>),
            summary: "Get the records of a backup; the leader of the shard has them",
            body: None,
            response: JsonLines,
            query: &[
                optional(
                    "shard",
                    Type::Count,
                    "The shard whose groups are returned. Without it, the topics and settings are.",
                ),
                optional(
                    "count",
                    Type::Boolean,
                    "End with the line {\"count\":N}, the number of records. A response that \
                     lacks it is truncated.",
                ),
            ],
        },
        Operation {
            method: "get",
            path: "/metrics",
            role: Some(Read),
            handler: |method, shared| {
                on(method, metrics::get).layer(Extension(shared.registry.clone()))
            },
            summary: "Get metrics in the text format of Prometheus",
            body: None,
            response: Text,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/healthz",
            role: None,
            handler: |method, _| on(method, ops::healthz),
            summary: "Check that the process runs",
            body: None,
            response: Text,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/readyz",
            role: None,
            handler: |method, _| on(method, ops::readyz::<B>),
            summary: "Check that the node can serve requests: a quorum answers for every shard",
            body: None,
            response: Text,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/openapi.json",
            role: Some(Read),
            handler: |method, shared| on(method, ops::openapi).layer(Extension(shared.document)),
            summary: "Get this document",
            body: None,
            response: Json("OpenApi"),
            query: &[],
        },
    ];
}
