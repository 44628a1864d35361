//! The settings of groups: DescribeConfigs, AlterConfigs, IncrementalAlterConfigs and
//! ListConfigResources.

use super::{
    batches::concurrently,
    service::{Caller, NodeGroups},
};
use crate::{codec::messages::*, error_codes::*};
use baton_coordinator::types::{
    config::{GroupConfig, Setting},
    topics::{MetaCommand, MetaError},
};
use baton_node::MetaRequestError;
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};

/// The resource type of groups.
pub const GROUP: i8 = 32;

/// Sources of a value, as Kafka's `DescribeConfigsResponse.ConfigSource`.
const DEFAULT_CONFIG: i8 = 5;
pub const GROUP_CONFIG: i8 = 8;
/// Kafka's types of values.
const STRING: i8 = 2;
const INT: i8 = 3;

/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

type Settings = BTreeMap<Setting, Option<u64>>;
type Refused = (i16, String);

impl NodeGroups {
    pub(super) async fn describe_configs(
        &self,
        caller: &Caller,
        request: DescribeConfigsRequest,
    ) -> DescribeConfigsResponse {
        let metadata = self.node.metadata();
        let results = request.resources.into_iter().map(|r| {
            if let Err((error_code, message)) = check_group(caller, &r.resource_name) {
                return DescribeConfigsResponseDescribeConfigsResult {
                    error_code,
                    error_message: Some(message),
                    resource_type: r.resource_type,
                    resource_name: r.resource_name,
                    ..Default::default()
                };
            }
            let group = r.resource_name.as_str().into();
            let changed = metadata.group_configs.get(&group);
            let config = GroupConfig {
                session_timeout_ms: metadata.kafka_session_ms(&group),
                // Kafka's own retention applies, which has this default too.
                offsets_retention_minutes: metadata.config_of(&group).offsets_retention_minutes,
                ..metadata.effective_config(&group)
            };
            let is_asked = |s: &Setting| match &r.configuration_keys {
                Some(keys) if !keys.is_empty() => keys.iter().any(|key| key == s.name()),
                _ => true,
            };
            let configs = Setting::all().filter(is_asked).map(|s| {
                let is_changed = changed.is_some_and(|c| c.contains_key(&s));
                DescribeConfigsResponseDescribeConfigsResourceResult {
                    name: s.name().into(),
                    value: match s.choices() {
                        [] => Some(config.get(s).to_string()),
                        _ => s.choice(config.get(s)).map(String::from),
                    },
                    config_source: if is_changed { GROUP_CONFIG } else { DEFAULT_CONFIG },
                    config_type: if s.choices().is_empty() { INT } else { STRING },
                    read_only: s == Setting::OffsetsRetention,
                    ..Default::default()
                }
            });
            DescribeConfigsResponseDescribeConfigsResult {
                resource_type: r.resource_type,
                configs: configs.collect(),
                resource_name: r.resource_name,
                ..Default::default()
            }
        });
        DescribeConfigsResponse { results: results.collect(), ..Default::default() }
    }

    /// Changes the named settings.
    pub(super) async fn incremental_alter_configs(
        &self,
        caller: &Caller,
        request: IncrementalAlterConfigsRequest,
    ) -> IncrementalAlterConfigsResponse {
        let changes = request.resources.iter().map(|r| {
            let settings = r.configs.iter().map(|c| match c.config_operation {
                SET => self.new_value(&c.name, c.value.as_deref()),
                DELETE => self.setting(&c.name, None),
                _ => Err((INVALID_REQUEST, format!("{} is not a list", c.name))),
            });
            (r.resource_name.clone(), settings.collect())
        });
        let changes = changes.collect();
        let results = self.alter_groups(caller, changes, request.validate_only).await;
        let answered = request.resources.into_iter().zip(results);
        let responses = answered.map(|(r, (error_code, error_message))| {
            IncrementalAlterConfigsResponseAlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: r.resource_type,
                resource_name: r.resource_name,
            }
        });
        IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() }
    }

    /// Changes the named settings, and resets all others.
    pub(super) async fn alter_configs(
        &self,
        caller: &Caller,
        request: AlterConfigsRequest,
    ) -> AlterConfigsResponse {
        let changes = request.resources.iter().map(|r| {
            let others = Setting::all().map(|s| Ok((s, None)));
            let named = r.configs.iter().map(|c| self.new_value(&c.name, c.value.as_deref()));
            (r.resource_name.clone(), others.chain(named).collect())
        });
        let changes = changes.collect();
        let results = self.alter_groups(caller, changes, request.validate_only).await;
        let answered = request.resources.into_iter().zip(results);
        let responses = answered.map(|(r, (error_code, error_message))| {
            AlterConfigsResponseAlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type: r.resource_type,
                resource_name: r.resource_name,
            }
        });
        AlterConfigsResponse { responses: responses.collect(), ..Default::default() }
    }

    /// Changes the groups concurrently, unless one is named twice: its later change must win.
    async fn alter_groups(
        &self,
        caller: &Caller,
        changes: Vec<(String, Result<Settings, Refused>)>,
        validate_only: bool,
    ) -> Vec<(i16, Option<String>)> {
        let groups: BTreeSet<&String> = changes.iter().map(|(group, _)| group).collect();
        let has_repeats = groups.len() < changes.len();
        let alter = |(group, settings): (String, _)| async move {
            self.alter_group(caller, &group, settings, validate_only).await
        };
        match has_repeats {
            true => stream::iter(changes).then(alter).collect().await,
            false => concurrently(changes, alter).collect().await,
        }
    }

    async fn alter_group(
        &self,
        caller: &Caller,
        group: &str,
        settings: Result<Settings, Refused>,
        validate_only: bool,
    ) -> (i16, Option<String>) {
        let change = async {
            check_group(caller, group)?;
            let command = MetaCommand::SetGroupConfig { group: group.into(), settings: settings? };
            if validate_only {
                let mut copy = (*self.node.metadata()).clone();
                return copy.apply(&command).map_err(|e| (meta_code(&e), e.to_string()));
            }
            self.node.change_metadata(command).await.map_err(|e| match &e {
                MetaRequestError::Meta(refused) => (meta_code(refused), refused.to_string()),
                MetaRequestError::Unavailable { .. } => (REQUEST_TIMED_OUT, e.to_string()),
            })
        };
        match change.await {
            Ok(_) => (NONE, None),
            Err((code, message)) => (code, Some(message)),
        }
    }

    /// The groups with settings of their own.
    pub(super) async fn list_config_resources(
        &self,
        _: &Caller,
        _: ListConfigResourcesRequest,
    ) -> ListConfigResourcesResponse {
        let metadata = self.node.metadata();
        let config_resources =
            metadata.group_configs.keys().map(|group| ListConfigResourcesResponseConfigResource {
                resource_name: group.to_string(),
                resource_type: GROUP,
            });
        let config_resources = config_resources.collect();
        ListConfigResourcesResponse { config_resources, ..Default::default() }
    }

    fn new_value(
        &self,
        name: &str,
        value: Option<&str>,
    ) -> Result<(Setting, Option<u64>), Refused> {
        let message = || format!("{name} has no value: delete a setting to reset it");
        self.setting(name, Some(value.ok_or_else(|| (INVALID_REQUEST, message()))?))
    }

    /// `value`: `None` resets the setting to its default.
    fn setting(&self, name: &str, value: Option<&str>) -> Result<(Setting, Option<u64>), Refused> {
        let known = Setting::all().find(|s| s.name() == name).ok_or_else(|| {
            let names: Vec<&str> = Setting::all().map(Setting::name).collect();
            let names = names.join(", ");
            (
                INVALID_CONFIG,
                format!("{name} is not a Baton group setting; the settings are {names}"),
            )
        })?;
        if known == Setting::OffsetsRetention && value.is_some() {
            let detail = "offset retention for Kafka clients is controlled by this setting on the \
                          Kafka brokers";
            return Err((INVALID_CONFIG, format!("{name}: {detail}")));
        }
        let value =
            value.map(|v| known.parse(v).map_err(|e| (INVALID_CONFIG, format!("{name}: {e}"))));
        Ok((known, value.transpose()?))
    }
}

fn check_group(caller: &Caller, group: &str) -> Result<(), Refused> {
    caller.check(group).map_err(|e| (e.code(), e.to_string()))?;
    match group.is_empty() {
        true => Err((INVALID_REQUEST, "the group id is empty".into())),
        false => Ok(()),
    }
}

fn meta_code(error: &MetaError) -> i16 {
    match error {
        MetaError::Invalid { .. } => INVALID_CONFIG,
        _ => INVALID_REQUEST,
    }
}
