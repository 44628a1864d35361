//! The options of a member that the state machine does not know.

use baton_api_types::HeartbeatRequest;

#[derive(Clone, Default)]
pub(crate) struct JoinOptions {
    pub keys: bool,
    pub singleton: bool,
    pub address: Option<String>,
    pub prepares: bool,
    pub max_partitions: Option<u32>,
    pub pools: Option<Vec<String>>,
}

impl JoinOptions {
    pub fn has_valid_pools(&self) -> bool {
        let is_name = |name: &String| {
            (1..=249).contains(&name.len())
                && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
        };
        self.pools.as_ref().is_none_or(|pools| {
            self.keys
                && !self.singleton
                && (1..=100).contains(&pools.len())
                && pools.iter().all(is_name)
        })
    }

    pub fn add_to(&self, request: &mut HeartbeatRequest) {
        request.keys = self.keys && request.subscribed_topics.is_some();
        if request.member_epoch == 0 {
            request.singleton = self.singleton;
            request.address.clone_from(&self.address);
            request.prepares = self.prepares;
            request.max_partitions = self.max_partitions;
            request.pools.clone_from(&self.pools);
        }
    }
}
