//! Topics that exist at the upstream, and of which groups get no partitions.

use super::warnings;
use crate::{codec::messages::MetadataResponse, error_codes::NONE, gateway::Gateway};
use baton_coordinator::{
    command::{Command, NAMED_MAX, Request, Response},
    types::{
        ids::{GroupId, TopicName},
        topics::Metadata,
    },
};
use baton_node::Node;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::sleep;

/// Interval between two looks at the groups of this node.
const INTERVAL: Duration = Duration::from_secs(10);
/// Groups that are described in each interval.
const GROUPS_MAX: usize = 100;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Shows which topics Baton leaves out, and the groups that subscribe to them, until the process
/// ends.
pub async fn watch(gateway: Arc<Gateway>, node: Node) {
    loop {
        sleep(INTERVAL).await;
        let (upstream, known) = (gateway.upstream(), node.metadata());
        match left_out(&upstream.metadata, &known) {
            0 => warnings::end("topics left out"),
            n => warnings::show("topics left out", None, describe_left_out(n, known.topics_max())),
        }
        // The members of other groups find the partitions of their topics without Baton.
        let groups = node.led_groups().into_iter().filter(|g| g.problem.is_some() && !g.classic);
        for group in groups.take(GROUPS_MAX) {
            let missing = missing_topics(&node, &group.group).await;
            if missing.is_empty() {
                continue;
            }
            if let Some((text, topics)) = explain(&missing, &upstream.metadata, &known) {
                warnings::report_topics("missing topics", group.group.as_str(), text, topics);
            }
        }
    }
}

fn describe_left_out(topics: usize, max: usize) -> String {
    format!(
        "the Kafka cluster has {topics} more topics than the {max} that Baton follows: groups of \
         the consumer protocol get none of their partitions. Delete unused topics"
    )
}

/// The number of topics for which Baton has no room.
fn left_out(upstream: &MetadataResponse, known: &Metadata) -> usize {
    if known.topics.len() < known.topics_max() {
        return 0;
    }
    let topics = upstream.topics.iter().filter(|t| t.error_code == NONE && !t.is_internal);
    let names = topics.filter_map(|t| t.name.as_deref());
    names.filter(|name| !known.topics.contains_key(&TopicName::from(*name))).count()
}

async fn missing_topics(node: &Node, group: &GroupId) -> BTreeSet<TopicName> {
    let request = Request {
        group: group.clone(),
        command: Command::Describe,
        budget_ms: None,
        min_meta_revision: 0,
        principal: None,
        change_ticket: None,
    };
    match node.request(request, REQUEST_TIMEOUT).await {
        Ok(Response::Group(view)) => view.missing_topics,
        _ => BTreeSet::new(),
    }
}

/// Why members get no partitions of topics that exist at the upstream, and the topics that this text
/// names. `None`: none of them exists, or Baton will follow them soon.
fn explain(
    missing: &BTreeSet<TopicName>,
    upstream: &MetadataResponse,
    known: &Metadata,
) -> Option<(String, Vec<TopicName>)> {
    let mut named = Vec::new();
    let mut list = |internal: bool| {
        let topics = upstream.topics.iter().filter(|t| t.is_internal == internal);
        let names = topics.filter_map(|t| t.name.as_deref());
        let names: Vec<&str> = names.filter(|n| missing.contains(&TopicName::from(*n))).collect();
        named.extend(names.iter().take(NAMED_MAX).map(|name| TopicName::from(*name)));
        let listed = names.iter().take(NAMED_MAX).copied().collect::<Vec<_>>().join(", ");
        match names.len().saturating_sub(NAMED_MAX) {
            0 => Some(listed).filter(|listed| !listed.is_empty()),
            more => Some(format!("{listed} and {more} more")),
        }
    };
    let internal = list(true).map(|names| {
        format!(
            "members receive no records from {names}: Baton does not assign internal topics of the \
             Kafka cluster. Set group.protocol=classic for these clients"
        )
    });
    let is_full = known.topics.len() >= known.topics_max();
    let left_out = is_full.then(|| list(false)).flatten().map(|names| {
        format!(
            "members receive no records from {names}: the Kafka cluster has more topics than the \
             {} that Baton follows. Delete unused topics, or set group.protocol=classic for these \
             clients",
            known.topics_max()
        )
    });
    let all: Vec<String> = internal.into_iter().chain(left_out).collect();
    (!all.is_empty()).then(|| (all.join("; "), named))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::messages::MetadataResponseTopic;
    use baton_coordinator::types::topics::MetaCommand;

    #[test]
    fn groups_learn_why_an_existing_topic_has_no_partitions_for_them() {
        let topic = |name: &str, is_internal| MetadataResponseTopic {
            name: Some(name.into()),
            is_internal,
            ..Default::default()
        };
        let topics = vec![topic("__consumer_offsets", true), topic("late", false)];
        let upstream = MetadataResponse { topics, ..Default::default() };
        let mut known = Metadata::default();
        let missing = BTreeSet::from(["typo", "late", "__consumer_offsets"].map(TopicName::from));
        let late = BTreeSet::from(["typo", "late"].map(TopicName::from));
        assert_eq!(explain(&late, &upstream, &known), None, "late will be followed");
        let (text, topics) = explain(&missing, &upstream, &known).expect("one topic is internal");
        assert_eq!(topics, [TopicName::from("__consumer_offsets")]);
        assert!(text.contains("no records from __consumer_offsets: Baton"), "{text}");

        assert_eq!(left_out(&upstream, &known), 0);
        for n in 0..known.topics_max() {
            let (name, id) = (format!("t{n}").into(), n as u128 + 1);
            let follow = MetaCommand::FollowTopic { name, partitions: 1, id, others: Vec::new() };
            known.apply(&follow).expect("there is room");
        }
        assert_eq!(left_out(&upstream, &known), 1);
        let (text, topics) = explain(&late, &upstream, &known).expect("there is no room for late");
        assert_eq!(topics, [TopicName::from("late")]);
        assert!(text.contains("no records from late: the Kafka cluster has more topics"), "{text}");
    }
}
