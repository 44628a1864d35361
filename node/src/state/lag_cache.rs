//! The offsets that this node has read for the groups that it leads.

use crate::{
    locks::lock,
    messages::offsets::{OffsetSource, TopicOffsets},
};
use baton_coordinator::types::ids::{GroupId, Millis};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tokio::{sync::Semaphore, time::timeout};

/// How long a user waits for a read. Then the cache answers, unless it is older than a round.
const USER_TIMEOUT: Duration = Duration::from_millis(700);

/// Reads for users that run at the same time.
const READS_MAX: usize = 4;

pub struct LagCache {
    pub source: OnceLock<Arc<dyn OffsetSource>>,
    reads: Arc<Semaphore>,
    pub groups: Mutex<BTreeMap<GroupId, Reading>>,
}

impl Default for LagCache {
    fn default() -> Self {
        Self {
            source: OnceLock::new(),
            reads: Arc::new(Semaphore::new(READS_MAX)),
            groups: Mutex::default(),
        }
    }
}

#[derive(Clone, Default)]
pub struct Reading {
    /// The result of the last successful read, and when that began.
    pub topics: Arc<Vec<TopicOffsets>>,
    pub read_at: Option<Millis>,
    /// When the last read began, and why it failed.
    pub tried_at: Millis,
    pub problem: Option<String>,
}

impl LagCache {
    pub fn get(&self, group: &GroupId) -> Option<Reading> {
        lock(&self.groups).get(group).cloned()
    }

    /// None if the read is too slow for a user. It continues then, so the next request profits.
    pub async fn read_for_user<T: Send + 'static>(
        &self,
        read: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let result = timeout(USER_TIMEOUT, async {
            let permit = self.reads.clone().acquire_owned().await;
            let task = tokio::spawn(async move {
                let _permit = permit;
                read.await
            });
            task.await.ok()
        });
        result.await.ok().flatten()
    }

    /// Keeps the earlier offsets if the read failed.
    pub fn store(&self, group: &GroupId, began: Millis, result: Result<Vec<TopicOffsets>, String>) {
        let mut groups = lock(&self.groups);
        let reading = groups.entry(group.clone()).or_default();
        if began < reading.tried_at {
            return;
        }
        reading.tried_at = began;
        match result {
            Ok(topics) => {
                (reading.topics, reading.read_at) = (Arc::new(topics), Some(began));
                reading.problem = None;
            }
            Err(problem) => reading.problem = Some(problem),
        }
    }
}
