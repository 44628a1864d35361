//! CreateTopics.

use super::FakeUpstream;
use crate::{codec::messages::*, error_codes::NONE};
use std::sync::atomic::Ordering::Relaxed;

/// Clients may not create this topic.
pub const FORBIDDEN: &str = "forbidden";

impl FakeUpstream {
    pub(super) fn create_topics(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let mut created = self.created.lock().expect("no panic");
        let create = |t: CreateTopicsRequestCreatableTopic| {
            let error_code = match () {
                () if self.is_not_controller.load(Relaxed) => 41,
                () if t.name == FORBIDDEN => 29,
                () => 0,
            };
            if error_code == NONE {
                created.push(t.name.clone());
            }
            CreateTopicsResponseCreatableTopicResult {
                error_code,
                error_message: (error_code != NONE).then(|| "no right to create it".into()),
                name: t.name,
                ..Default::default()
            }
        };
        let topics = request.topics.into_iter().map(create).collect();
        CreateTopicsResponse { topics, ..Default::default() }
    }
}
