//! The subscription of a lock, which keeps the upstream from expiring offsets.

use super::*;
use crate::groups::lock::Subscription;
use baton_coordinator::consumer_protocol::ConsumerProtocolSubscription;

/// The topics that Kafka finds in the lock's subscription. `None`: it cannot parse it.
fn subscribed(upstream: &FakeUpstream) -> Option<Vec<String>> {
    let version_0 = [&[0, 0], &upstream.group().subscription[2..]].concat();
    let subscription = ConsumerProtocolSubscription::decode(&version_0).ok()?;
    Some(subscription.topics.iter().map(ToString::to_string).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_subscribes_to_stored_offsets_from_the_start_even_if_it_replaces_another() {
    for earlier in [None, Some("an earlier leader".to_owned())] {
        let (groups, upstream) = start().await;
        upstream.group().offsets.insert(0, 5);
        upstream.group().lock_owner = earlier;
        join(&groups).await;
        assert_eq!(subscribed(&upstream), Some(vec![TOPIC.into()]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_group_extends_the_subscription_without_a_new_lock() {
    let (groups, upstream) = start().await;
    upstream.group().session_max_ms = Some(6_000);
    let epoch = join(&groups).await;
    assert_eq!(subscribed(&upstream), Some(Vec::new()));
    eventually_async("a renewal extends the subscription", async || {
        assert_eq!(commit(&groups, "m", epoch, 5).await, 0);
        subscribed(&upstream) == Some(vec![TOPIC.into()])
    })
    .await;
    assert_eq!(upstream.group().joins, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_leader_that_extends_its_subscription_displaces_no_lock() {
    let (groups, upstream) = start().await;
    let (locks, address) = (&groups.lanes.0.upstream, format!("127.0.0.1:{}", upstream.port));
    let nothing = Subscription::Topics([].into());
    let former = locks.take(&address, "g", 1, nothing.clone()).await.expect("taken");
    let current = locks.take(&address, "g", 2, nothing).await.expect("taken over");
    upstream.group().offsets.insert(0, 5);
    assert!(locks.renew(&address, "g", former).await.expect("answered").is_none());
    assert_eq!(upstream.group().lock_owner, Some(current.member_id));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_subscription_is_unreadable_if_the_account_may_miss_offsets() {
    let (groups, upstream) = start().await;
    upstream.group().hides_topics = true;
    join(&groups).await;
    assert_eq!(subscribed(&upstream), None);
}
