//! Brings the topics of the upstream into Baton's metadata, on the node that leads it.

use super::{account, topics::TopicFollower, warnings};
use crate::{codec::messages::MetadataResponse, gateway::Gateway};
use baton_coordinator::types::{
    ids::TopicName,
    topics::{FollowedTopic, MetaCommand, Metadata},
};
use baton_node::{MetaRequestError, Node};
use futures_util::{StreamExt, stream};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Instant,
};
use tokio::sync::watch;

/// Changes that are made at the same time. Together they need few writes to the disk.
const CHANGES_AT_ONCE: usize = 64;

/// Topics in one command, and partitions with racks. Their names make it some hundred KB long.
const TOPICS_AT_ONCE: usize = 2_000;
const PARTITIONS_AT_ONCE: usize = 5_000;

/// The newest answer of the upstream, and the broker that gave it.
pub type Answer = Option<(i32, Arc<MetadataResponse>)>;

/// Follows the topics until the sender is gone. Thousands of new topics take some time, so this has
/// a task of its own.
pub async fn follow(gateway: Arc<Gateway>, node: Node, mut answers: watch::Receiver<Answer>) {
    // Until the cluster exists, only the restore of a backup changes topics (`safety.md` 16).
    node.cluster_id().await;
    let mut follower = TopicFollower::default();
    while answers.changed().await.is_ok() {
        let Some((broker, answer)) = answers.borrow_and_update().clone() else { continue };
        let cluster = node.cluster();
        if cluster.meta.leader == Some(cluster.node) && shows_topics(&gateway, &answer) {
            follow_topics(&node, &mut follower, broker, &answer).await;
        }
    }
}

/// Whether Baton's account sees any topic. An upstream that is in use always has one, for offsets. So
/// an empty list is a lack of rights, and members keep the partitions of the known topics.
fn shows_topics(gateway: &Gateway, answer: &MetadataResponse) -> bool {
    let is_denied = answer.topics.is_empty() && gateway.config.upstream.credentials.is_some();
    if is_denied {
        account::warn_of_missing(account::READ_TOPICS, "the upstream has no topics, or shows none");
    }
    !is_denied
}

async fn follow_topics(
    node: &Node,
    follower: &mut TopicFollower,
    broker: i32,
    answer: &MetadataResponse,
) {
    let known = match node.fresh_metadata().await {
        Ok(known) => known,
        Err(error) => {
            return tracing::debug!(%error, "cannot read the metadata yet, retrying");
        }
    };
    let mut changes = follower.changes(Instant::now(), broker, answer, &known);
    let left_out = leave_out(&mut changes, &known);
    if left_out > 0 && warnings::is_due("too many topics") {
        tracing::warn!(
            left_out,
            max = known.topics_max(),
            "the upstream has more topics than Baton can follow: members get no partitions of the \
             others"
        );
    }
    if changes.len() > CHANGES_AT_ONCE {
        changes = combine(changes, &known);
    }
    // A topic must exist before its layout.
    let (layouts, topics): (Vec<_>, Vec<_>) =
        changes.into_iter().partition(|c| matches!(c, MetaCommand::SetLayout { .. }));
    for commands in [topics, layouts] {
        change(node, commands).await;
    }
}

/// Removes changes of new topics for which there is no room. Returns the number of these topics.
fn leave_out(changes: &mut Vec<MetaCommand>, known: &Metadata) -> usize {
    let room = known.topics_max().saturating_sub(known.topics.len());
    let new = changes.iter().filter_map(|change| match change {
        MetaCommand::FollowTopic { name, .. } if !known.topics.contains_key(name) => Some(name),
        _ => None,
    });
    let left_out: BTreeSet<TopicName> = new.skip(room).cloned().collect();
    changes.retain(|change| match change {
        MetaCommand::FollowTopic { name, .. } | MetaCommand::SetLayout { name, .. } => {
            !left_out.contains(name)
        }
        _ => true,
    });
    left_out.len()
}

/// Puts the changes of many topics into few commands.
fn combine(changes: Vec<MetaCommand>, known: &Metadata) -> Vec<MetaCommand> {
    let (mut commands, mut topics) = (Vec::new(), BTreeMap::<TopicName, FollowedTopic>::new());
    let unchanged = |name: &TopicName| {
        let topic = known.topics.get(name).map_or((0, 0), |t| (t.partitions, t.id));
        let layout = known.layouts.get(name).cloned().unwrap_or_default().take();
        FollowedTopic { name: name.clone(), partitions: topic.0, id: topic.1, layout }
    };
    for change in changes {
        match change {
            MetaCommand::FollowTopic { name, partitions, id, .. } => {
                let topic = topics.entry(name).or_insert_with_key(unchanged);
                (topic.partitions, topic.id) = (partitions, id);
            }
            MetaCommand::SetLayout { name, layout } => {
                topics.entry(name).or_insert_with_key(unchanged).layout = layout;
            }
            other => commands.push(other),
        }
    }
    let (mut others, mut partitions) = (Vec::new(), 0);
    let mut topics = topics.into_values().peekable();
    while let Some(topic) = topics.next() {
        partitions += topic.layout.zones.len();
        others.push(topic);
        let is_full = others.len() >= TOPICS_AT_ONCE || partitions >= PARTITIONS_AT_ONCE;
        if is_full || topics.peek().is_none() {
            partitions = 0;
            let first: &FollowedTopic = &others[0];
            let (name, partitions, id) = (first.name.clone(), first.partitions, first.id);
            let others = std::mem::take(&mut others);
            commands.push(MetaCommand::FollowTopic { name, partitions, id, others });
        }
    }
    commands
}

/// Makes changes of different topics. One that is refused does not stop the others.
async fn change(node: &Node, commands: Vec<MetaCommand>) {
    let failed = Mutex::new((0, None));
    stream::iter(commands)
        .for_each_concurrent(CHANGES_AT_ONCE, async |command| {
            if let Err(error) = node.change_metadata(command.clone()).await {
                tracing::debug!(%error, ?command, "cannot import an upstream topic");
                let mut failed = super::locked(&failed);
                failed.0 += 1;
                if matches!(error, MetaRequestError::Meta(_)) || failed.1.is_none() {
                    failed.1 = Some(error);
                }
            }
        })
        .await;
    let (topics, error) = failed.into_inner().unwrap_or_default();
    let Some(error) = error else { return warnings::end("topics") };
    let text = "cannot import upstream topics, retrying: members get none of their partitions";
    if warnings::is_due("topics") {
        tracing::warn!(topics, %error, "{text}");
    }
    warnings::show("topics", None, format!("{text} ({topics} topics: {error})"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use baton_coordinator::types::encoding::FeatureLevel;
    use baton_coordinator::types::topics::Layout;

    #[test]
    fn topics_beyond_the_limit_are_not_proposed() {
        let follow = |n: usize| {
            let (name, layout) = (TopicName::from(format!("t{n}")), Layout::default());
            let id = n as u128 + 1;
            [
                MetaCommand::FollowTopic {
                    name: name.clone(),
                    partitions: 1,
                    id,
                    others: Vec::new(),
                },
                MetaCommand::SetLayout { name, layout },
            ]
        };
        let mut known = Metadata::default();
        let max = known.topics_max();
        for command in (1..max).map(|n| follow(n)[0].clone()) {
            known.apply(&command).expect("there is room");
        }
        let mut changes = [1, max, max + 1, max + 2].map(follow).concat();
        assert_eq!(leave_out(&mut changes, &known), 2);
        assert_eq!(changes, [follow(1), follow(max)].concat());
    }

    #[test]
    fn combined_changes_have_the_same_result() {
        let layout = |zone: &str| Layout {
            zones: vec![BTreeSet::from([zone.to_owned()]); 3],
            ..Default::default()
        };
        let follow = |n: u32, partitions| {
            let (name, id) = (TopicName::from(format!("t{n}")), u128::from(n) + 1);
            MetaCommand::FollowTopic { name, partitions, id, others: Vec::new() }
        };
        let set_layout = |n: u32, zone: &str| {
            let name = TopicName::from(format!("t{n}"));
            MetaCommand::SetLayout { name, layout: layout(zone) }
        };
        let mut known = Metadata { feature_level: FeatureLevel::NEWEST, ..Default::default() };
        let before = (0..9).flat_map(|n| [follow(n, 3), set_layout(n, "a")]);
        for command in before {
            known.apply(&command).expect("accepted");
        }
        let delete = MetaCommand::DeleteTopic { name: "t8".into() };
        let mut changes = vec![delete, follow(1, 4), set_layout(2, "b")];
        changes.extend((20..5_000).flat_map(|n| [follow(n, 3), set_layout(n, "c")]));

        let apply = |commands: &[MetaCommand]| {
            let mut metadata = known.clone();
            for command in commands {
                metadata.apply(command).expect("accepted");
            }
            metadata
        };
        let combined = combine(changes.clone(), &known);
        assert_eq!(combined.len(), 4);
        let (one_by_one, together) = (apply(&changes), apply(&combined));
        assert_eq!(together.topics, one_by_one.topics);
        assert_eq!(together.layouts, one_by_one.layouts);
        assert_eq!(together.upstream_topics, one_by_one.upstream_topics);
    }
}
