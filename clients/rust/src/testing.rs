//! Guards for unit-testing a handler without a server. They belong to the group `group`, never
//! expire, and keep their committed offset in memory.

use crate::{guard::Guard, keys::Key, partition::Partition};
use baton_api_types::KEYS_TOPIC;

/// A guard for a partition that this process owns until [`take_away`].
pub fn guard(topic: &str, partition: i32, token: u64) -> Guard {
    Guard::detached(Partition::new(topic, partition), None, token)
}

/// A guard for a key that this process owns until [`take_away`].
pub fn key_guard(key: &str, token: u64) -> Guard {
    key_guard_with_value(key, "", token)
}

/// Like [`key_guard`], for a key with a value. An empty one counts as none.
pub fn key_guard_with_value(key: &str, value: &str, token: u64) -> Guard {
    let key = Key { name: key.into(), value: (!value.is_empty()).then(|| value.into()) };
    Guard::detached(Partition::new(KEYS_TOPIC, 0), Some(key), token)
}

/// Asks the handler to stop: [`Guard::sleep`] returns false, and [`Guard::check`] still succeeds.
pub fn ask_back(guard: &Guard) {
    guard.ask_back();
}

/// Simulates a lost partition: [`Guard::sleep`] returns false, and checks and commits fail.
pub fn take_away(guard: &Guard) {
    guard.take_away();
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test]
    async fn a_handler_commits_until_its_key_is_taken_away() {
        let limit = Duration::from_secs(600);
        let tenant = key_guard("acme", 7);
        assert_eq!(tenant.resource(), "group/@acme");
        assert_eq!(tenant.value(), None);
        assert_eq!(key_guard_with_value("acme", "red", 7).value(), Some("red"));
        assert!(tenant.is_active() && tenant.committed(limit).await.unwrap().is_none());
        ask_back(&tenant);
        assert!(!tenant.sleep(limit).await);
        assert_eq!(tenant.check(), Ok(7));
        tenant.commit(41, limit).await.unwrap();
        assert_eq!(tenant.commit(-1, limit).await.unwrap_err().code(), Some("INVALID_OFFSET"));
        take_away(&tenant);
        assert!(tenant.check().is_err() && tenant.commit(42, limit).await.is_err());
        assert_eq!(tenant.committed(limit).await.unwrap().unwrap().offset, 41);
        assert_eq!(guard("orders", 3, 1).resource(), "group/orders:3");
    }
}
