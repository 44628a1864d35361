//! The operations for topics, events, nodes and monitoring.

use super::{
    Content::{Empty, Events, Json, JsonLines, Text},
    Operation, PAGE, PREFIX, Type, optional,
};
use crate::{backend::Backend, backup, events, lag, metrics, nodes, ops, topics, upgrade};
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
            path: "/v1/topics/{topic}/status",
            role: Some(Read),
            handler: |method, _| on(method, lag::topic_status::<B>),
            summary: "Get a topic's partitions with their end offsets, and the groups that use it",
            body: None,
            response: Json("TopicStatus"),
            query: &[],
        },
        Operation {
            method: "get",
            path: "/v1/topics/{topic}/layout",
            role: Some(Read),
            handler: |method, _| on(method, topics::layout::<B>),
            summary: "Get a topic's partition zones and weights",
            body: None,
            response: Json("TopicLayout"),
            query: &[],
        },
        Operation {
            method: "put",
            path: "/v1/topics/{topic}/layout",
            role: Some(Admin),
            handler: |method, _| on(method, topics::put_layout::<B>),
            summary: "Replace a topic's partition zones and weights. Groups whose assignor uses \
                      them rebalance",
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
            summary: "Stream group and cluster changes as server-sent events",
            body: None,
            response: Events,
            query: &[
                optional("group", Type::Text, "Only events for this group."),
                optional(
                    "since",
                    Type::Text,
                    "Resume after the event with this id, on any node. The Last-Event-ID header \
                     has the same effect. Default: start now.",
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
            summary: "Get the caller's principal name and role",
            body: None,
            response: Json("Whoami"),
            query: &[],
        },
        Operation {
            method: "put",
            path: "/v1/nodes/{id}",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::put::<B>),
            summary: "Add a node to the cluster, or replace another. Poll until `done` is true",
            body: Some("NodeRequest"),
            response: Json("NodeChangeResponse"),
            query: &[],
        },
        Operation {
            method: "delete",
            path: "/v1/nodes/{id}",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::delete::<B>),
            summary: "Remove a node from the cluster, or cancel its addition. Poll until `done` \
                      is true",
            body: None,
            response: Json("NodeChangeResponse"),
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/nodes/{id}/drain",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::drain::<B>),
            summary: "Drain a node: move its shard leaderships to other nodes until it restarts",
            body: None,
            response: Empty,
            query: &[],
        },
        Operation {
            method: "delete",
            path: "/v1/nodes/{id}/drain",
            role: Some(Admin),
            handler: |method, _| on(method, nodes::cancel_drain::<B>),
            summary: "Cancel a node's drain so that it can lead shards again",
            body: None,
            response: Empty,
            query: &[],
        },
        Operation {
            method: "post",
            path: "/v1/upgrade/finish",
            role: Some(Admin),
            handler: |method, _| on(method, upgrade::finish::<B>),
            summary: "Finish an upgrade: switch to the new version's formats. No node can be \
                      rolled back afterwards",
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
            summary: "Get backup records from the shard's leader",
            body: None,
            response: JsonLines,
            query: &[
                optional(
                    "shard",
                    Type::Count,
                    "The shard whose groups to return. Omit it to get the topics and settings.",
                ),
                optional(
                    "count",
                    Type::Boolean,
                    "End with the line {\"count\":N}, the number of records. A response without it \
                     is truncated.",
                ),
            ],
        },
        Operation {
            method: "get",
            path: "/metrics",
            role: Some(Read),
            handler: |method, shared| {
                on(method, metrics::get::<B>).layer(Extension(shared.registry.clone()))
            },
            summary: "Get metrics in the Prometheus text format",
            body: None,
            response: Text,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/healthz",
            role: None,
            handler: |method, _| on(method, ops::healthz),
            summary: "Liveness probe: check that the process is running",
            body: None,
            response: Text,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/readyz",
            role: None,
            handler: |method, _| on(method, ops::readyz::<B>),
            summary: "Readiness probe: check that the node can serve requests",
            body: None,
            response: Text,
            query: &[],
        },
        Operation {
            method: "get",
            path: "/openapi.json",
            role: Some(Read),
            handler: |method, shared| on(method, ops::openapi).layer(Extension(shared.document)),
            summary: "Get the OpenAPI document",
            body: None,
            response: Json("OpenApi"),
            query: &[],
        },
    ];
}
