//! The options of a member that the state machine does not know.

use baton_api_types::HeartbeatRequest;

#[derive(Clone, Default)]
pub(crate) struct JoinOptions {
    pub keys: bool,
    pub singleton: bool,
    pub address: Option<String>,
    pub prepares: bool,
    pub max_partitions: Option<u32>,
}

impl JoinOptions {
    pub fn add_to(&self, request: &mut HeartbeatRequest) {
        request.keys = self.keys && request.subscribed_topics.is_some();
        if request.member_epoch == 0 {
            request.singleton = self.singleton;
            request.address.clone_from(&self.address);
            request.prepares = self.prepares;
            request.max_partitions = self.max_partitions;
        }
    }
}
