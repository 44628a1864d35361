//! The values of keys. A response omits those that the member already has (`safety.md` 51).

use crate::partition::Partition;
use baton_api_types::HeartbeatResponse;
use std::collections::BTreeMap;

/// The values in the newest assignment, by partition and by token or preparation id.
#[derive(Default)]
pub(super) struct Values(BTreeMap<(Partition, u64), String>);

impl Values {
    /// Fills in the values that a newer assignment omits, and forgets those that it does not need.
    pub fn complete(&mut self, response: &mut HeartbeatResponse) {
        let known = std::mem::take(&mut self.0);
        let mut fill = |topic: &str, partition: i32, number: u64, value: &mut Option<String>| {
            if value.is_none() && known.is_empty() {
                return;
            }
            let id = (Partition::new(topic, partition), number);
            *value = value.take().or_else(|| known.get(&id).cloned());
            self.0.extend(value.clone().map(|value| (id, value)));
        };
        for topic in response.assignment.iter_mut().flatten() {
            for x in &mut topic.partitions {
                fill(&topic.topic, x.partition, x.token, &mut x.value);
            }
        }
        for topic in &mut response.upcoming {
            for x in &mut topic.partitions {
                fill(&topic.topic, x.partition, x.id, &mut x.value);
            }
        }
    }

    pub fn get(&self, id: &(Partition, u64)) -> Option<&str> {
        self.0.get(id).map(String::as_str)
    }
}
