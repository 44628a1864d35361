//! The settings that a group has at the upstream.

use super::{Lane, LaneError, LaneState, LockError};
use crate::{
    codec::messages::{
        DescribeConfigsRequest, DescribeConfigsRequestDescribeConfigsResource as Resource,
        DescribeConfigsResponseDescribeConfigsResourceResult as Config,
    },
    error_codes::GROUP_AUTHORIZATION_FAILED,
    groups::configs::{GROUP, GROUP_CONFIG},
    upstream::warnings,
};
use baton_coordinator::types::{
    config::{GroupConfig, Overrides, Setting},
    topics::{MetaCommand, MetaError},
};
use baton_node::MetaRequestError;

impl Lane {
    /// Takes the settings over once, unless the group has settings in Baton.
    pub(super) async fn take_settings(&self, state: &mut LaneState) -> Result<(), LaneError> {
        if self.node.metadata().group_configs.contains_key(&self.group) {
            state.has_settings = true;
            return Ok(());
        }
        let coordinator = self.coordinator(state).await?;
        let connections = &self.upstream.connections;
        let newest = connections.newest_version::<DescribeConfigsRequest>(&coordinator, 1..=4);
        let mut results = Vec::new();
        if let Some(version) = newest.await.map_err(LockError::from)? {
            let resource_name = self.group.to_string();
            let resource = Resource { resource_type: GROUP, resource_name, ..Default::default() };
            let describe =
                DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
            let described = connections.request(&coordinator, &describe, version).await;
            results = described.map_err(LockError::from)?.results;
        }
        // Before Kafka 3.8 groups have no settings, and the request is refused.
        state.has_settings = true;
        let Some(result) = results.pop() else { return Ok(()) };
        if result.error_code == GROUP_AUTHORIZATION_FAILED && warnings::is_due("group settings") {
            tracing::info!(
                group = self.group.as_str(),
                "group settings at the upstream are ignored: Baton's account lacks the \
                 DESCRIBE_CONFIGS ACL on groups"
            );
        }
        let settings = settings(&result.configs);
        if settings.is_empty() {
            return Ok(());
        }
        let changes = settings.iter().map(|(setting, value)| (*setting, Some(*value)));
        let change =
            MetaCommand::SetGroupConfig { group: self.group.clone(), settings: changes.collect() };
        match self.node.change_metadata(change).await {
            Ok(_) => tracing::info!(
                group = self.group.as_str(),
                ?settings,
                "imported the group's settings from the upstream"
            ),
            Err(MetaRequestError::Meta(error @ MetaError::Invalid { .. })) => tracing::warn!(
                group = self.group.as_str(),
                %error,
                "the group's settings at the upstream are ignored: set them in Baton"
            ),
            Err(error) => {
                state.has_settings = false;
                return Err(LaneError::Unavailable(error.to_string()));
            }
        }
        Ok(())
    }
}

/// The settings of Baton that correspond to those of the group.
fn settings(configs: &[Config]) -> Overrides {
    let known = configs.iter().filter_map(|c| {
        let value = c.value.as_deref()?.parse().ok()?;
        let setting = Setting::named(&c.name)?;
        Some((setting, value, c.config_source == GROUP_CONFIG))
    });
    let known: Vec<(Setting, u64, bool)> = known.collect();
    let own = known.iter().filter(|(_, _, is_own)| *is_own);
    let mut settings: Overrides = own.map(|(setting, value, _)| (*setting, *value)).collect();
    // The defaults of Kafka are longer, so one of these may need the other.
    if GroupConfig::with(&settings).validate().is_err() {
        let both = [Setting::SessionTimeout, Setting::HeartbeatInterval];
        let both = known.iter().filter(|(setting, ..)| both.contains(setting));
        settings.extend(both.map(|(setting, value, _)| (*setting, *value)));
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_settings_of_the_group_itself_count() {
        let config = |name: &str, value: &str, config_source| Config {
            name: name.into(),
            value: Some(value.into()),
            config_source,
            ..Default::default()
        };
        let (session, heartbeat) =
            ("consumer.session.timeout.ms", "consumer.heartbeat.interval.ms");
        let defaults = [config(session, "45000", 5), config(heartbeat, "5000", 5)];
        assert_eq!(settings(&defaults), Overrides::new());
        let own = [config(session, "50000", 8), config(heartbeat, "5000", 5)];
        assert_eq!(settings(&own), [(Setting::SessionTimeout, 50_000)].into());
        // Three heartbeats of 15 s do not fit into Baton's default session.
        let own = [config(session, "45000", 5), config(heartbeat, "15000", 8)];
        let both = [(Setting::SessionTimeout, 45_000), (Setting::HeartbeatInterval, 15_000)];
        assert_eq!(settings(&own), both.into());
        assert_eq!(settings(&[config("share.session.timeout.ms", "45000", 8)]), Overrides::new());
        let standbys = [config("streams.num.standby.replicas", "1", 8)];
        assert_eq!(settings(&standbys), [(Setting::StreamsStandbys, 1)].into());
    }
}
