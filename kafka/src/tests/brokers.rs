//! How a node finds the upstream after a restart, and what clients can do while it cannot log in.

use super::{Setup, connect, plain, setup, setup_with};
use crate::{
    Gateway, GatewayConfig,
    codec::messages::{MetadataRequest, MetadataRequestTopic},
    test_upstream::PASSWORD,
    upstream::{Access, UpstreamConfig, Watcher},
};
use baton_testkit::reserve_address;
use std::{path::PathBuf, sync::Arc};

/// A watcher of a new process that names only a broker that no longer exists.
fn restarted(s: &Setup, file: PathBuf) -> (Arc<Gateway>, Watcher) {
    // Stored brokers count only for the same bootstrap addresses, so each test keeps its address.
    thread_local!(static DEAD: String = reserve_address());
    let bootstrap = vec![DEAD.with(String::clone)];
    let credentials = s.gateway.config.upstream.credentials.clone();
    let upstream = UpstreamConfig { bootstrap, credentials, ..Default::default() };
    let config = GatewayConfig { upstream, brokers_file: Some(file), ..s.gateway.config.clone() };
    let gateway = Gateway::new(config, s.gateway.groups.clone());
    (gateway.clone(), Watcher::new(gateway))
}

fn file(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("baton-{name}-{}", std::process::id()))
}

#[tokio::test]
async fn a_restarted_node_finds_the_brokers_that_it_has_seen() {
    let (s, file) = (setup(None).await, file("seen"));
    let (_, mut watcher) = restarted(&s, file.clone());
    assert!(watcher.ask().await.is_none(), "no broker is known");
    watcher.store(&s.gateway.upstream().metadata);
    let (gateway, mut watcher) = restarted(&s, file.clone());
    assert!(watcher.ask().await.is_some());
    assert_eq!(gateway.upstream().access, Access::Granted);

    // The address belongs to another cluster now.
    let mut other = (*s.gateway.upstream()).clone().metadata;
    other.cluster_id = Some("other".into());
    watcher.store(&other);
    let (gateway, mut watcher) = restarted(&s, file.clone());
    assert!(watcher.ask().await.is_none());
    assert!(gateway.upstream().metadata.brokers.is_empty());
    std::fs::remove_file(file).expect("written");
}

async fn sees_new_topic(s: &Setup) -> bool {
    let mut client = connect(s, Some(plain("ann", PASSWORD))).await.expect("accepted");
    let topic = MetadataRequestTopic { name: Some("new".into()), ..Default::default() };
    let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
    let answer = client.request(&request, 12).await.expect("answered");
    answer.topics[0].error_code == 0
}

#[tokio::test]
async fn clients_see_new_topics_while_the_account_of_baton_is_refused() {
    let account =
        UpstreamConfig { credentials: Some(plain("baton", PASSWORD)), ..Default::default() };
    let mut s = setup_with(account, None, None).await;
    *s.broker.refused_user.lock().expect("no panic") = Some("baton".into());
    s.watcher = Watcher::new(s.gateway.clone());
    assert!(s.watcher.ask().await.is_none());
    assert_eq!(s.gateway.upstream().access, Access::Refused);
    assert!(!sees_new_topic(&s).await);
    s.broker.created.lock().expect("no panic").push("new".into());
    assert!(sees_new_topic(&s).await);

    // A restart changes nothing for them.
    let file = file("refused");
    let (_, mut watcher) = restarted(&s, file.clone());
    watcher.store(&s.gateway.upstream().metadata);
    let (gateway, mut watcher) = restarted(&s, file.clone());
    assert!(watcher.ask().await.is_none());
    assert_eq!(gateway.upstream().access, Access::Refused);
    assert_eq!(gateway.upstream().address(1), s.gateway.upstream().address(1));
    std::fs::remove_file(file).expect("written");
}
