//! Whose settings a request is about: those of groups, of nodes of Baton, or others.

use super::Requests;
use crate::{
    codec::{DecodeError, Message, RequestHeader, api, encode, messages::*},
    error_codes::{INVALID_REQUEST, NONE},
    frames::ConnectionError,
    upstream::Upstream,
};
use tokio::io::AsyncRead;

/// Kafka's types of the settings and of the log levels of a broker.
const BROKER: [i8; 2] = [4, 8];
/// The operation of IncrementalAlterConfigs that resets a setting.
const DELETE: i8 = 1;

/// Whether the upstream has this setting of a group, because it coordinates groups of this kind.
fn is_at_upstream(name: &str) -> bool {
    name.starts_with("share.")
}

/// The resource type of a group.
const GROUP: i8 = 32;

/// Requests about groups are answered by Baton, unless they change settings of share groups. All
/// others are answered by the upstream.
pub fn is_for_groups(key: i16, version: i16, body: &[u8]) -> Result<bool, DecodeError> {
    let Some(Resources { types, changed }) = resources(key, version, body)? else {
        return Ok(true);
    };
    let is_for_upstream = !changed.is_empty() && changed.iter().all(|name| is_at_upstream(name));
    Ok(!types.is_empty() && types.iter().all(|t| *t == GROUP) && !is_for_upstream)
}

/// Whether a request for settings concerns any group.
pub fn includes_groups(key: i16, version: i16, body: &[u8]) -> Result<bool, DecodeError> {
    // Since version 1, an empty list asks for the resources of all types.
    let lists_all =
        |types: &[i8]| key == api::LIST_CONFIG_RESOURCES && version > 0 && types.is_empty();
    Ok(resources(key, version, body)?
        .is_some_and(|r| r.types.contains(&GROUP) || lists_all(&r.types)))
}

/// What a request for settings names.
struct Resources {
    types: Vec<i8>,
    /// The settings that it changes.
    changed: Vec<String>,
}

/// None for a request that is not about settings.
fn resources(key: i16, version: i16, body: &[u8]) -> Result<Option<Resources>, DecodeError> {
    let mut changed = Vec::new();
    let types: Vec<i8> = match key {
        api::DESCRIBE_CONFIGS => {
            let request = DescribeConfigsRequest::decode(body, version)?;
            request.resources.iter().map(|r| r.resource_type).collect()
        }
        api::ALTER_CONFIGS => {
            let request = AlterConfigsRequest::decode(body, version)?;
            let configs = request.resources.iter().flat_map(|r| &r.configs);
            changed.extend(configs.map(|c| c.name.clone()));
            request.resources.iter().map(|r| r.resource_type).collect()
        }
        api::INCREMENTAL_ALTER_CONFIGS => {
            let request = IncrementalAlterConfigsRequest::decode(body, version)?;
            let configs = request.resources.iter().flat_map(|r| &r.configs);
            changed.extend(configs.map(|c| c.name.clone()));
            request.resources.iter().map(|r| r.resource_type).collect()
        }
        api::LIST_CONFIG_RESOURCES => {
            ListConfigResourcesRequest::decode(body, version)?.resource_types
        }
        _ => return Ok(None),
    };
    Ok(Some(Resources { types, changed }))
}

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Adds the settings that the upstream has for share groups to a response of Baton. The client
    /// sees those that it may see there.
    pub(super) async fn add_upstream_configs(
        &mut self,
        header: &RequestHeader,
        request: &[u8],
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let (key, version) = (header.key, header.version);
        let upstream = self.session.gateway.upstream();
        let supported = &upstream.versions(self.session.broker).api_keys;
        let has_share_groups = supported.iter().any(|k| k.api_key == api::SHARE_GROUP_HEARTBEAT);
        if !has_share_groups || !upstream.is_reachable() {
            return Ok(response);
        }
        match key {
            api::DESCRIBE_CONFIGS => {
                let request = DescribeConfigsRequest::decode(request, version)?;
                let mut own = DescribeConfigsResponse::decode(&response, version)?;
                for theirs in self.ask(&request, version).await?.results {
                    let is_same = |r: &&mut DescribeConfigsResponseDescribeConfigsResult| {
                        r.resource_name == theirs.resource_name && r.error_code == NONE
                    };
                    if let Some(result) = own.results.iter_mut().find(is_same) {
                        let configs = theirs.configs.into_iter();
                        result.configs.extend(configs.filter(|c| is_at_upstream(&c.name)));
                    }
                }
                Ok(encode(&own, version))
            }
            api::LIST_CONFIG_RESOURCES => {
                let request = ListConfigResourcesRequest::decode(request, version)?;
                let mut own = ListConfigResourcesResponse::decode(&response, version)?;
                for theirs in self.ask(&request, version).await?.config_resources {
                    if !own.config_resources.contains(&theirs) {
                        own.config_resources.push(theirs);
                    }
                }
                Ok(encode(&own, version))
            }
            _ => Ok(response),
        }
    }
}

/// The answer to a request about nodes of Baton only. For Kafka's tools they are brokers without any
/// settings, so that these can be reset but not set.
pub fn of_node(key: i16, version: i16, body: &[u8], upstream: &Upstream) -> Option<Vec<u8>> {
    let is_node = |kind: i8, name: &str| {
        BROKER.contains(&kind) && name.parse().is_ok_and(|id| upstream.is_node(id))
    };
    let result = |sets: bool| match sets {
        true => (INVALID_REQUEST, Some("a Baton node has no Kafka broker settings".to_owned())),
        false => (0, None),
    };
    match key {
        api::DESCRIBE_CONFIGS => {
            let resources = DescribeConfigsRequest::decode(body, version).ok()?.resources;
            let are_nodes = resources.iter().all(|r| is_node(r.resource_type, &r.resource_name));
            let results =
                resources.into_iter().map(|r| DescribeConfigsResponseDescribeConfigsResult {
                    resource_type: r.resource_type,
                    resource_name: r.resource_name,
                    ..Default::default()
                });
            let response =
                DescribeConfigsResponse { results: results.collect(), ..Default::default() };
            are_nodes.then(|| encode(&response, version))
        }
        api::ALTER_CONFIGS => {
            let resources = AlterConfigsRequest::decode(body, version).ok()?.resources;
            let are_nodes = resources.iter().all(|r| is_node(r.resource_type, &r.resource_name));
            let responses = resources.into_iter().map(|r| {
                let (error_code, error_message) = result(!r.configs.is_empty());
                AlterConfigsResponseAlterConfigsResourceResponse {
                    error_code,
                    error_message,
                    resource_type: r.resource_type,
                    resource_name: r.resource_name,
                }
            });
            let response =
                AlterConfigsResponse { responses: responses.collect(), ..Default::default() };
            are_nodes.then(|| encode(&response, version))
        }
        api::INCREMENTAL_ALTER_CONFIGS => {
            let resources = IncrementalAlterConfigsRequest::decode(body, version).ok()?.resources;
            let are_nodes = resources.iter().all(|r| is_node(r.resource_type, &r.resource_name));
            let responses = resources.into_iter().map(|r| {
                let (error_code, error_message) =
                    result(r.configs.iter().any(|c| c.config_operation != DELETE));
                IncrementalAlterConfigsResponseAlterConfigsResourceResponse {
                    error_code,
                    error_message,
                    resource_type: r.resource_type,
                    resource_name: r.resource_name,
                }
            });
            let response = IncrementalAlterConfigsResponse {
                responses: responses.collect(),
                ..Default::default()
            };
            are_nodes.then(|| encode(&response, version))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_of_share_groups_are_changed_at_the_upstream() {
        let is_answered = |names: &[&str]| {
            let config = |name: &&str| IncrementalAlterConfigsRequestAlterableConfig {
                name: (*name).into(),
                ..Default::default()
            };
            let resource = IncrementalAlterConfigsRequestAlterConfigsResource {
                resource_type: 32,
                resource_name: "g".into(),
                configs: names.iter().map(config).collect(),
            };
            let request =
                IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
            is_for_groups(api::INCREMENTAL_ALTER_CONFIGS, 1, &encode(&request, 1))
        };
        let (share, session) = ("share.auto.offset.reset", "consumer.session.timeout.ms");
        assert_eq!(is_answered(&["streams.num.standby.replicas"]), Ok(true));
        assert_eq!(is_answered(&[share]), Ok(false));
        assert_eq!(is_answered(&[session]), Ok(true));
        assert_eq!(
            is_answered(&[share, session]),
            Ok(true),
            "Baton names the one it does not have"
        );
        assert_eq!(is_answered(&[]), Ok(true));
    }
}
