//! The operations for the keys and the routes of a group.

use super::{
    Content::Json,
    Operation, PAGE, PREFIX, Parameter, Type,
    Waits::{AsRead, InNode},
    optional,
};
use crate::{
    backend::Backend,
    handlers::{key_routes, keys},
};
use axum::routing::on;
use baton_security::Role::{Member, Read};

const LIMIT: Parameter =
    optional("limit", Type::Count, "Page size. The default and maximum is 1,000.");
const RESTORE: Parameter = optional(
    "restore",
    Type::Boolean,
    "By default, keys that were removed within the last day get their offsets, weights, values, \
     pools and suspensions back. With `false`, they start fresh, and the request fails with \
     KEY_NOT_RELEASED while one of them still has an owner.",
);
const DRY_RUN: Parameter = optional("dry_run", Type::Boolean, "Only report what would change.");

impl<B: Backend> Operation<B> {
    pub(super) const KEYS: &'static [Operation<B>] = &[
        Operation {
            method: "get",
            path: "/v1/groups/{group}/keys",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, keys::list::<B>),
            summary: "List a group's keys by name, with their owners",
            body: None,
            response: Json("KeyPage"),
            query: &[
                PREFIX,
                optional("suspended", Type::Boolean, "With `true`, only suspended keys."),
                PAGE,
                LIMIT,
            ],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/removed-keys",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, keys::list_removed::<B>),
            summary: "List a group's removed keys that can still be restored",
            body: None,
            response: Json("RemovedKeyPage"),
            query: &[PREFIX, PAGE, LIMIT],
        },
        Operation {
            method: "get",
            path: "/v1/keys",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, keys::search::<B>),
            summary: "Search for keys in all groups",
            body: None,
            response: Json("KeySearchResponse"),
            query: &[
                optional("search", Type::Text, "Text in the key's name. ASCII case is ignored."),
                LIMIT,
            ],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/keys/{key}",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, keys::get::<B>),
            summary: "Get a key with its owner. If a client or proxy rewrites slashes or dots in \
                      the path, list the keys with the name as prefix",
            body: None,
            response: Json("KeyView"),
            query: &[],
        },
        Operation {
            method: "patch",
            path: "/v1/groups/{group}/keys",
            role: Some(Member),
            waits: InNode,
            handler: |method, _| on(method, keys::patch::<B>),
            summary: "Add, remove, change, suspend and resume keys. Creates the group if needed",
            body: Some("KeysPatch"),
            response: Json("KeysChangeResponse"),
            query: &[
                optional(
                    "force",
                    Type::Boolean,
                    "Allow moving a key with an owner to a pool without members, and restoring a \
                     key with another value.",
                ),
                DRY_RUN,
                RESTORE,
                optional("min_meta_revision", Type::Count, "Has no effect."),
            ],
        },
        Operation {
            method: "put",
            path: "/v1/groups/{group}/keys",
            role: Some(Member),
            waits: InNode,
            handler: |method, _| on(method, keys::put::<B>),
            summary: "Replace all keys at once. Creates the group if needed",
            body: Some("KeysRequest"),
            response: Json("KeysChangeResponse"),
            query: &[
                optional(
                    "force",
                    Type::Boolean,
                    "Allow removing more than half of the keys or changing their values, moving \
                     a key with an owner to a pool without members, and restoring a key with \
                     another value.",
                ),
                DRY_RUN,
                RESTORE,
            ],
        },
        Operation {
            method: "get",
            path: "/v1/groups/{group}/routes",
            role: Some(Read),
            waits: AsRead,
            handler: |method, _| on(method, key_routes::get::<B>),
            summary: "Get the owners of keys or partitions with their addresses, or wait for \
                      changes",
            body: None,
            response: Json("RoutesResponse"),
            query: &[
                optional(
                    "topic",
                    Type::Text,
                    "Return this topic's partitions instead of the keys.",
                ),
                optional(
                    "key",
                    Type::Text,
                    "Only this key. With `topic`: only the partition that the key's hash selects.",
                ),
                optional("hash", Type::Schema("KeyHash"), "The hash function. Default: murmur2."),
                optional(
                    "since",
                    Type::Count,
                    "The `revision` from the previous response, to get only what has changed.",
                ),
                optional(
                    "wait_ms",
                    Type::Count,
                    "With `since`: how long to wait for a change, at most 10,000 ms.",
                ),
            ],
        },
    ];
}
