//! Topics and group settings: the state of the meta group, and the image of it that shards read.

use super::{
    config::{GroupConfig, Overrides, Setting},
    encoding::{FeatureLevel, since_level_2, since_v0_2},
    ids::*,
    names::{NAME_MAX, check_id, check_topic_name},
    shared::Shared,
    shared_map::SharedMap,
    shared_set::SharedSet,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// The metadata of a topic that groups depend on. Records contain it, so replay reads no image.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicMetadata {
    /// A topic that is deleted and created again has a new id.
    pub id: u128,
    /// 1 to 100,000.
    pub partitions: i32,
}

/// Zones and weights of a topic's partitions. Only assignors read them, so no record contains them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// For each partition, the zones with a replica, or close to one. Partitions beyond the end
    /// have none.
    pub zones: Vec<BTreeSet<String>>,
    /// For each partition, its weight, 1 or more. Partitions beyond the end have weight 1.
    pub weights: Vec<u32>,
}

/// The metadata revisions at which the zones and the weights of a topic last changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutChange {
    pub zones: u64,
    pub weights: u64,
}

/// Lower bounds of counters in a cluster that was restored from a backup (`safety.md` 16). 0: none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CounterFloors {
    pub token: u64,
    pub group_epoch: Epoch,
}

impl CounterFloors {
    /// 30 days in µs.
    const TOKEN_GAP: u64 = 30 * 24 * 3_600 * 1_000_000;
    const EPOCH_GAP: Epoch = 1_000_000;

    /// Floors above everything that the lost cluster has issued, also after the backup. A token is
    /// the wall clock of its leader in µs, or follows the one before it.
    ///
    /// The floor follows the clock alone where it can. Then each restore starts above all earlier
    /// ones, whichever backup they used.
    pub fn above(last_token: u64, last_epoch: Epoch, wall_us: u64) -> CounterFloors {
        let base = if Self::is_ahead(last_token, wall_us) { last_token } else { wall_us };
        CounterFloors {
            token: base + Self::TOKEN_GAP,
            group_epoch: last_epoch.saturating_add(Self::EPOCH_GAP),
        }
    }

    /// Whether a token is further ahead of the clock than an earlier restore explains.
    pub fn is_ahead(token: u64, wall_us: u64) -> bool {
        token >= wall_us + Self::TOKEN_GAP
    }
}

/// The committed state of the meta group: the result of all `MetaCommand`s. Every node has a copy,
/// the metadata image. Successive images share what did not change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Metadata {
    /// Increases by one with each change.
    pub revision: u64,
    /// Set once by `CreateCluster`.
    pub cluster_id: u128,
    /// The number of shards. Never changes.
    pub shards: u16,
    pub topics: Shared<SharedMap<TopicName, TopicMetadata>>,
    /// Topics whose partitions have zones or weights; the others are absent.
    pub layouts: Shared<SharedMap<TopicName, Shared<Layout>>>,
    /// When the layouts of topics changed.
    #[serde(default, with = "since_level_2")]
    pub layout_changes: Shared<SharedMap<TopicName, LayoutChange>>,
    /// Topics of the upstream Kafka cluster. All others exist only in Baton.
    #[serde(default, with = "since_level_2")]
    pub upstream_topics: Shared<SharedSet<TopicName>>,
    /// The revision at which a topic was last created. Regular expressions that were resolved
    /// before it may match more topics now.
    pub topics_made_at: u64,
    /// Settings that differ from the defaults, for each group that has any.
    pub group_configs: Shared<SharedMap<GroupId, Overrides>>,
    /// Node id → the random id of its data directory (`safety.md` 22).
    pub directories: BTreeMap<u64, u128>,
    /// Set by `CreateCluster`. No group is served before, so every leader knows them.
    #[serde(default, with = "since_level_2")]
    pub floors: CounterFloors,
    /// The feature level at which nodes write. Stored as the level of the encoded metadata itself.
    #[serde(skip)]
    pub feature_level: FeatureLevel,
}

/// A change of the metadata. It contains every random value that it needs, so that applying it is a
/// pure function.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MetaCommand {
    CreateCluster {
        cluster_id: u128,
        shards: u16,
        #[serde(default, with = "since_level_2")]
        floors: CounterFloors,
    },
    RegisterDirectory {
        node: u64,
        directory: u128,
    },
    /// Creates a topic or adds partitions. Idempotent.
    DeclareTopic {
        name: TopicName,
        partitions: i32,
        id_if_new: u128,
    },
    DeleteTopic {
        name: TopicName,
    },
    /// Replaces the layout of a topic. Groups whose assignor uses it compute a new target.
    SetLayout {
        name: TopicName,
        layout: Layout,
    },
    /// Changes the named settings; None resets one to its default. All of them change, or none.
    SetGroupConfig {
        group: GroupId,
        settings: BTreeMap<Setting, Option<u64>>,
    },
    /// Raises the feature level; a lower or equal one changes nothing. Proposed once every node
    /// supports the level.
    RaiseFeatureLevel {
        level: FeatureLevel,
    },
    /// Creates a topic of the upstream Kafka cluster with its id there, or adds partitions.
    /// Idempotent.
    FollowTopic {
        name: TopicName,
        partitions: i32,
        id: u128,
        /// Further topics, with their layouts. Thousands of new ones then need few log entries. One
        /// that is refused does not stop the others.
        #[serde(default, with = "since_v0_2", skip_serializing_if = "Vec::is_empty")]
        others: Vec<FollowedTopic>,
    },
}

/// A topic of the upstream Kafka cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FollowedTopic {
    pub name: TopicName,
    pub partitions: i32,
    pub id: u128,
    pub layout: Layout,
}

/// Why a command was refused. The metadata is unchanged.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, Error)]
pub enum MetaError {
    #[error("topic {name} does not exist")]
    UnknownTopic { name: TopicName },
    #[error("topic {name} has {have} partitions: it can grow, never shrink to {asked}")]
    TopicCannotShrink { name: TopicName, have: i32, asked: i32 },
    #[error("{field}: {detail}")]
    Invalid { field: String, detail: String },
    #[error("{limit} is limited to {max}")]
    LimitReached { limit: String, max: u64 },
    #[error(
        "node {node} is registered with another data directory: node ids are never reused; join \
         with a new id"
    )]
    OtherDirectory { node: u64 },
    #[error("the cluster already exists")]
    ClusterExists,
    #[error("the ticket has expired, or was used or replaced: nothing was changed")]
    TicketExpired,
}

/// Maximum number of topics in a cluster.
pub const TOPICS_MAX: usize = 100_000;
/// The maximum below [`FeatureLevel::V0_2`]. All nodes must decide alike.
const TOPICS_MAX_BEFORE: usize = 10_000;
/// Maximum number of partitions of a topic.
pub const PARTITIONS_MAX: i32 = 100_000;
/// Maximum number of groups with their own settings.
pub const GROUP_CONFIGS_MAX: usize = 100_000;

impl Metadata {
    /// Applies one command and returns the revision that contains it. Pure: every node has the same
    /// result.
    pub fn apply(&mut self, command: &MetaCommand) -> Result<u64, MetaError> {
        self.check_level(command)?;
        let changed = match command {
            MetaCommand::CreateCluster { cluster_id, shards, floors } => {
                self.create_cluster(*cluster_id, *shards, *floors)?
            }
            MetaCommand::RegisterDirectory { node, directory } => {
                self.register_directory(*node, *directory)?
            }
            MetaCommand::DeclareTopic { name, partitions, id_if_new } => {
                self.declare_topic(name, *partitions, *id_if_new)?
            }
            MetaCommand::DeleteTopic { name } => self.delete_topic(name)?,
            MetaCommand::SetLayout { name, layout } => self.set_layout(name, layout)?,
            MetaCommand::SetGroupConfig { group, settings } => {
                self.set_group_config(group, settings)?
            }
            MetaCommand::RaiseFeatureLevel { level } => {
                let raised = *level > self.feature_level;
                self.feature_level = self.feature_level.max(*level);
                raised
            }
            MetaCommand::FollowTopic { name, partitions, id, others } => {
                let mut changed = self.follow_topic(name, *partitions, *id)?;
                for t in others {
                    if let Ok(followed) = self.follow_topic(&t.name, t.partitions, t.id) {
                        changed |= followed | self.set_layout(&t.name, &t.layout).unwrap_or(false);
                    }
                }
                changed
            }
        };
        self.revision += u64::from(changed);
        Ok(self.revision)
    }

    /// Refuses a command that nodes of the cluster's feature level cannot read. It must not reach the
    /// log: such a node would stop at it.
    pub fn check_level(&self, command: &MetaCommand) -> Result<(), MetaError> {
        let MetaCommand::SetGroupConfig { settings, .. } = command else { return Ok(()) };
        match settings.keys().find(|s| !s.is_known_at(self.feature_level)) {
            Some(new) => Err(MetaError::Invalid {
                field: new.name().into(),
                detail: "it can be set only after `baton upgrade finish`".into(),
            }),
            None => Ok(()),
        }
    }

    /// The maximum number of topics.
    pub fn topics_max(&self) -> usize {
        match self.feature_level >= FeatureLevel::V0_2 {
            true => TOPICS_MAX,
            false => TOPICS_MAX_BEFORE,
        }
    }

    fn create_cluster(
        &mut self,
        cluster_id: u128,
        shards: u16,
        floors: CounterFloors,
    ) -> Result<bool, MetaError> {
        if self.cluster_id != 0 {
            return Err(MetaError::ClusterExists);
        }
        (self.cluster_id, self.shards, self.floors) = (cluster_id, shards, floors);
        Ok(true)
    }

    fn register_directory(&mut self, node: u64, directory: u128) -> Result<bool, MetaError> {
        match self.directories.get(&node) {
            Some(d) if *d == directory => return Ok(false),
            Some(_) => return Err(MetaError::OtherDirectory { node }),
            None => self.directories.insert(node, directory),
        };
        Ok(true)
    }

    fn declare_topic(
        &mut self,
        name: &TopicName,
        partitions: i32,
        id_if_new: u128,
    ) -> Result<bool, MetaError> {
        check_topic_name(name.as_str())
            .map_err(|detail| MetaError::Invalid { field: "topic".into(), detail })?;
        if !(1..=PARTITIONS_MAX).contains(&partitions) {
            return Err(MetaError::Invalid {
                field: "partitions".into(),
                detail: format!("{partitions} is not in 1 to {PARTITIONS_MAX}"),
            });
        }
        let max = self.topics_max();
        let full = self.topics.len() >= max;
        match self.topics.get_mut(name) {
            Some(t) if t.partitions == partitions => return Ok(false),
            Some(t) if t.partitions > partitions => {
                return Err(MetaError::TopicCannotShrink {
                    name: name.clone(),
                    have: t.partitions,
                    asked: partitions,
                });
            }
            Some(t) => t.partitions = partitions,
            None if full => {
                return Err(MetaError::LimitReached { limit: "topics".into(), max: max as u64 });
            }
            None => {
                self.topics.insert(name.clone(), TopicMetadata { id: id_if_new, partitions });
                self.topics_made_at = self.revision + 1;
            }
        }
        Ok(true)
    }

    fn follow_topic(
        &mut self,
        name: &TopicName,
        partitions: i32,
        id: u128,
    ) -> Result<bool, MetaError> {
        if self.topics.get(name).is_some_and(|t| t.id != id) {
            return Err(MetaError::Invalid {
                field: "topic".into(),
                detail: format!("{name} exists with another id: delete it first"),
            });
        }
        let declared = self.declare_topic(name, partitions, id)?;
        Ok(self.upstream_topics.insert(name.clone()) || declared)
    }

    fn delete_topic(&mut self, name: &TopicName) -> Result<bool, MetaError> {
        if self.topics.remove(name).is_none() {
            return Err(MetaError::UnknownTopic { name: name.clone() });
        }
        self.layouts.remove(name);
        self.layout_changes.remove(name);
        self.upstream_topics.remove(name);
        Ok(true)
    }

    fn set_layout(&mut self, name: &TopicName, layout: &Layout) -> Result<bool, MetaError> {
        let topic =
            self.topics.get(name).ok_or_else(|| MetaError::UnknownTopic { name: name.clone() })?;
        layout.check(topic.partitions)?;
        let before = self.layouts.get(name).cloned().unwrap_or_default();
        if *before == *layout {
            return Ok(false);
        }
        let mut changed = self.layout_changes.get(name).copied().unwrap_or_default();
        if before.zones != layout.zones {
            changed.zones = self.revision + 1;
        }
        if before.weights != layout.weights {
            changed.weights = self.revision + 1;
        }
        self.layout_changes.insert(name.clone(), changed);
        if *layout == Layout::default() {
            self.layouts.remove(name);
        } else {
            self.layouts.insert(name.clone(), layout.clone().into());
        }
        Ok(true)
    }

    fn set_group_config(
        &mut self,
        group: &GroupId,
        settings: &BTreeMap<Setting, Option<u64>>,
    ) -> Result<bool, MetaError> {
        let invalid = |detail| MetaError::Invalid { field: "group".into(), detail };
        check_id(group.as_str()).map_err(invalid)?;
        // Feature level 1 allows only names that a topic can have.
        if self.feature_level == FeatureLevel::OLDEST {
            check_topic_name(group.as_str()).map_err(|detail| {
                invalid(format!("{detail}. Other names are possible after `baton upgrade finish`"))
            })?;
        }
        let mut overrides = self.group_configs.get(group).cloned().unwrap_or_default();
        for (setting, value) in settings {
            match value {
                Some(v) => overrides.insert(*setting, *v),
                None => overrides.remove(setting),
            };
        }
        GroupConfig::with(&overrides)
            .validate()
            .map_err(|(field, detail)| MetaError::Invalid { field, detail })?;
        let known = self.group_configs.get(group);
        if known == Some(&overrides) {
            return Ok(false);
        }
        if overrides.is_empty() {
            self.group_configs.remove(group);
        } else if known.is_none() && self.group_configs.len() >= GROUP_CONFIGS_MAX {
            return Err(MetaError::LimitReached {
                limit: "groups with their own settings".into(),
                max: GROUP_CONFIGS_MAX as u64,
            });
        } else {
            self.group_configs.insert(group.clone(), overrides);
        }
        Ok(true)
    }

    /// The settings of a group. The group need not exist.
    pub fn config_of(&self, group: &GroupId) -> GroupConfig {
        self.group_configs.get(group).map(GroupConfig::with).unwrap_or_default()
    }

    /// Whether the group has a value of its own for this setting.
    pub fn sets(&self, group: &GroupId, setting: Setting) -> bool {
        self.group_configs.get(group).is_some_and(|settings| settings.contains_key(&setting))
    }

    /// The session timeout of members of Kafka's consumer protocol. Where nobody has set one, it is
    /// that of Kafka: longer than for HTTP members, whose partitions are held until it ends.
    pub fn kafka_session_ms(&self, group: &GroupId) -> u64 {
        match self.sets(group, Setting::SessionTimeout) {
            true => self.config_of(group).session_timeout_ms,
            false => KAFKA_SESSION_MS,
        }
    }

    /// The settings as they apply, and as operators see them. The disconnect timeout applies only
    /// where it is set, whatever default the stored formats have (`safety.md` 37). So does the
    /// retention of offsets: without one, operators see the longest.
    pub fn effective_config(&self, group: &GroupId) -> GroupConfig {
        let mut config = self.config_of(group);
        if !self.sets(group, Setting::DisconnectTimeout) {
            config.disconnect_timeout.0 = 0;
        }
        if !self.sets(group, Setting::OffsetsRetention) {
            config.offsets_retention_minutes = *Setting::OffsetsRetention.range().end();
        }
        config
    }
}

/// Kafka's default of `consumer.session.timeout.ms`.
const KAFKA_SESSION_MS: u64 = 45_000;
/// Maximum number of zones of one partition.
const ZONES_MAX: usize = 16;
/// Maximum weight of one partition.
pub const WEIGHT_MAX: u32 = 1_000_000;
impl Layout {
    /// Refuses lists that are longer than the topic.
    pub fn check_lengths(zones: usize, weights: usize, partitions: i32) -> Result<(), MetaError> {
        for (field, given) in [("zones", zones), ("weights", weights)] {
            if given > usize::try_from(partitions).unwrap_or(0) {
                let detail = format!("got {given} entries for {partitions} partitions");
                return Err(MetaError::Invalid { field: field.into(), detail });
            }
        }
        Ok(())
    }

    /// Checks all limits for a topic with this number of partitions.
    fn check(&self, partitions: i32) -> Result<(), MetaError> {
        let invalid =
            |field: &str, detail: String| Err(MetaError::Invalid { field: field.into(), detail });
        Self::check_lengths(self.zones.len(), self.weights.len(), partitions)?;
        if let Some((p, zones)) = self.zones.iter().enumerate().find(|(_, z)| {
            z.len() > ZONES_MAX || z.iter().any(|n| n.is_empty() || n.len() > NAME_MAX)
        }) {
            return invalid(
                "zones",
                format!(
                    "partition {p} has {}: at most {ZONES_MAX} names of 1 to {NAME_MAX} bytes are \
                     allowed",
                    zones.len()
                ),
            );
        }
        match self.weights.iter().position(|w| !(1..=WEIGHT_MAX).contains(w)) {
            Some(p) => invalid(
                "weights",
                format!("{} of partition {p} is not in 1 to {WEIGHT_MAX}", self.weights[p]),
            ),
            None => Ok(()),
        }
    }
}
