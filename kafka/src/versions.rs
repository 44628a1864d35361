//! Which APIs clients may use, and the response to ApiVersions.

use crate::{
    codec::{
        Message, Request, api,
        messages::{
            ApiVersionsRequest, ApiVersionsResponse, ApiVersionsResponseApiVersion as ApiVersion,
            ApiVersionsResponseFinalizedFeatureKey as FinalizedFeature,
            ApiVersionsResponseSupportedFeatureKey as SupportedFeature, DeleteGroupsRequest,
            DescribeClusterRequest, DescribeGroupsRequest, DescribeLogDirsRequest, FetchRequest,
            FindCoordinatorRequest, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
            ListTransactionsRequest, MetadataRequest, OffsetCommitRequest, OffsetDeleteRequest,
            OffsetFetchRequest, ProduceRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
            ShareAcknowledgeRequest, ShareFetchRequest, SyncGroupRequest, TxnOffsetCommitRequest,
        },
    },
    connection::WITH_OLD_VERSIONS,
    error_codes::*,
    groups::GroupService,
};
use std::{collections::BTreeMap, ops::RangeInclusive};

/// APIs that are passed to the upstream unless Baton answers them. All others are for brokers, or
/// for group protocols that Baton does not coordinate.
const PASSED: &[RangeInclusive<i16>] = &[
    api::PRODUCE..=api::METADATA,
    api::OFFSET_COMMIT..=api::SASL_HANDSHAKE,
    api::CREATE_TOPICS..=api::ALTER_USER_SCRAM_CREDENTIALS,
    api::DESCRIBE_QUORUM..=api::DESCRIBE_QUORUM,
    api::UPDATE_FEATURES..=api::UPDATE_FEATURES,
    api::DESCRIBE_CLUSTER..=api::DESCRIBE_PRODUCERS,
    api::UNREGISTER_BROKER..=api::LIST_TRANSACTIONS,
    api::CONSUMER_GROUP_HEARTBEAT..=api::CONSUMER_GROUP_DESCRIBE,
    api::LIST_CONFIG_RESOURCES..=api::SHARE_ACKNOWLEDGE,
    api::DESCRIBE_SHARE_GROUP_OFFSETS..=api::DELETE_SHARE_GROUP_OFFSETS,
];
/// APIs that Baton answers with the help of the upstream, or only for groups.
const NEEDS_UPSTREAM: &[i16] = &[
    api::TXN_OFFSET_COMMIT,
    api::DESCRIBE_CONFIGS,
    api::ALTER_CONFIGS,
    api::INCREMENTAL_ALTER_CONFIGS,
    api::LIST_CONFIG_RESOURCES,
    api::SHARE_GROUP_HEARTBEAT,
    api::SHARE_GROUP_DESCRIBE,
    api::DESCRIBE_SHARE_GROUP_OFFSETS,
    api::ALTER_SHARE_GROUP_OFFSETS,
    api::DELETE_SHARE_GROUP_OFFSETS,
];
/// Features of group protocols that clients cannot use, or that Baton has whatever the upstream
/// supports.
const HIDDEN_FEATURES: &[&str] = &["group.version", "streams.version"];

pub fn is_passed(key: i16) -> bool {
    PASSED.iter().any(|keys| keys.contains(&key))
}

/// The versions of `key` that clients may use, of those that the upstream supports.
fn passed_versions(key: i16, upstream: RangeInclusive<i16>) -> RangeInclusive<i16> {
    let supported = match key {
        // Responses with addresses: Baton must be able to read them.
        api::PRODUCE => ProduceRequest::VERSIONS,
        api::FETCH => FetchRequest::VERSIONS,
        api::METADATA => MetadataRequest::VERSIONS,
        api::FIND_COORDINATOR => FindCoordinatorRequest::VERSIONS,
        api::DESCRIBE_CLUSTER => DescribeClusterRequest::VERSIONS,
        api::SASL_HANDSHAKE => SaslHandshakeRequest::VERSIONS,
        api::SASL_AUTHENTICATE => SaslAuthenticateRequest::VERSIONS,
        api::SHARE_FETCH => return common(&upstream, &ShareFetchRequest::VERSIONS),
        api::SHARE_ACKNOWLEDGE => return common(&upstream, &ShareAcknowledgeRequest::VERSIONS),
        // The listener of a node answers them.
        api::DESCRIBE_LOG_DIRS => DescribeLogDirsRequest::VERSIONS,
        api::LIST_TRANSACTIONS => ListTransactionsRequest::VERSIONS,
        _ => return upstream,
    };
    // Old versions that the table lacks have no addresses that clients depend on.
    *upstream.start()..=*upstream.end().min(supported.end())
}

fn common(a: &RangeInclusive<i16>, b: &RangeInclusive<i16>) -> RangeInclusive<i16> {
    *a.start().max(b.start())..=*a.end().min(b.end())
}

/// The response to a client. `upstream` is that of the broker behind the listener.
pub fn response(upstream: &ApiVersionsResponse, groups: &dyn GroupService) -> ApiVersionsResponse {
    let mut keys: BTreeMap<i16, RangeInclusive<i16>> = upstream
        .api_keys
        .iter()
        .filter(|k| is_passed(k.api_key))
        .map(|k| (k.api_key, passed_versions(k.api_key, k.min_version..=k.max_version)))
        .collect();
    keys.insert(api::API_VERSIONS, ApiVersionsRequest::VERSIONS);
    let answered = groups.versions();
    let has_consumer_protocol = match answered.is_empty() {
        true => upstream.finalized_features.iter().any(|f| f.name == "group.version"),
        false => answered.iter().any(|(key, _)| *key == api::CONSUMER_GROUP_HEARTBEAT),
    };
    for (key, versions) in answered {
        let versions = match keys.get(&key) {
            Some(upstream) if WITH_OLD_VERSIONS.contains(&key) => {
                *versions.start().min(upstream.start())..=*versions.end()
            }
            _ => versions,
        };
        let versions = match keys.get(&key) {
            Some(upstream) if NEEDS_UPSTREAM.contains(&key) => common(&versions, upstream),
            None if NEEDS_UPSTREAM.contains(&key) => continue,
            _ => versions,
        };
        keys.insert(key, versions);
    }
    let is_shown = |name: &str| !HIDDEN_FEATURES.contains(&name);
    let mut response = ApiVersionsResponse {
        api_keys: keys
            .into_iter()
            .filter(|(_, versions)| !versions.is_empty())
            .map(|(api_key, versions)| ApiVersion {
                api_key,
                min_version: *versions.start(),
                max_version: *versions.end(),
            })
            .collect(),
        supported_features: upstream.supported_features.clone(),
        finalized_features: upstream.finalized_features.clone(),
        finalized_features_epoch: upstream.finalized_features_epoch.max(0),
        ..Default::default()
    };
    response.supported_features.retain(|f| is_shown(&f.name));
    response.finalized_features.retain(|f| is_shown(&f.name));
    if has_consumer_protocol {
        let name = || "group.version".to_owned();
        let supported = SupportedFeature { name: name(), min_version: 1, max_version: 1 };
        let finalized =
            FinalizedFeature { name: name(), max_version_level: 1, min_version_level: 1 };
        response.supported_features.push(supported);
        response.finalized_features.push(finalized);
    }
    response
}

/// The body of the response to one request, and its version. `node` is the id that clients know
/// this listener by.
pub fn answer(
    mut response: ApiVersionsResponse,
    version: i16,
    request: &[u8],
    cluster: Option<&str>,
    node: i32,
) -> (Vec<u8>, i16) {
    let mut body = Vec::new();
    if !ApiVersionsRequest::VERSIONS.contains(&version) {
        response.error_code = UNSUPPORTED_VERSION;
        response.encode(0, &mut body);
        return (body, 0);
    }
    let Ok(request) = ApiVersionsRequest::decode(request, version) else {
        response = ApiVersionsResponse { error_code: INVALID_REQUEST, ..Default::default() };
        response.encode(version, &mut body);
        return (body, version);
    };
    response.error_code = match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => 0,
        (None, _) | (_, -1) => INVALID_REQUEST,
        (asked, id) if asked == cluster && id == node => 0,
        _ => REBOOTSTRAP_REQUIRED,
    };
    if version < 4 {
        // Version 3 does not allow 0 here.
        response.supported_features.retain(|f| f.min_version > 0);
    }
    response.encode(version, &mut body);
    (body, version)
}

/// Whether the upstream supports a version of an API.
pub fn supports<R: Request>(upstream: &ApiVersionsResponse, version: i16) -> bool {
    let mut keys = upstream.api_keys.iter();
    keys.any(|k| k.api_key == R::KEY && (k.min_version..=k.max_version).contains(&version))
}

/// The APIs without which Baton cannot store the offsets of groups, and that the upstream lacks.
pub fn missing_for_groups(upstream: &ApiVersionsResponse) -> Vec<String> {
    fn api<R: Request>(upstream: &ApiVersionsResponse, name: &str, version: i16) -> Option<String> {
        (!supports::<R>(upstream, version)).then(|| format!("{name} {version}"))
    }
    let needed = [
        api::<FindCoordinatorRequest>(upstream, "FindCoordinator", 2),
        api::<JoinGroupRequest>(upstream, "JoinGroup", 7),
        api::<SyncGroupRequest>(upstream, "SyncGroup", 3),
        api::<HeartbeatRequest>(upstream, "Heartbeat", 3),
        api::<LeaveGroupRequest>(upstream, "LeaveGroup", 3),
        api::<DescribeGroupsRequest>(upstream, "DescribeGroups", 5),
        api::<OffsetCommitRequest>(upstream, "OffsetCommit", 7),
        api::<OffsetFetchRequest>(upstream, "OffsetFetch", 7),
        api::<TxnOffsetCommitRequest>(upstream, "TxnOffsetCommit", 3),
        api::<DeleteGroupsRequest>(upstream, "DeleteGroups", 1),
        api::<OffsetDeleteRequest>(upstream, "OffsetDelete", 0),
    ];
    needed.into_iter().flatten().collect()
}
