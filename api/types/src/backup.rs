//! The records of a backup, which is a file with one JSON object in each line.

use crate::TopicLayout;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The newest format of backups. It has the values and pools of keys.
pub const BACKUP_FORMAT: u16 = 2;
/// The first feature level with values and pools.
const BACKUP_FORMAT_LEVEL: u16 = 10;

/// The format of a cluster's backups. A version that cannot run the cluster must refuse them, or it
/// would drop the fields that it does not know.
pub fn backup_format(feature_level: u16) -> u16 {
    if feature_level < BACKUP_FORMAT_LEVEL { 1 } else { BACKUP_FORMAT }
}

/// One line of a backup. The shards come first, so that the topics of all their offsets are known
/// when the topics are read.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupRecord {
    /// The first line.
    Backup {
        format: u16,
        /// The version of Baton that wrote the file.
        version: String,
        /// 32 hexadecimal digits.
        cluster_id: String,
    },
    /// What groups of a shard have used at most. The offsets of these groups follow.
    Shard {
        shard: u16,
        last_token: u64,
        group_epoch: i32,
        session_timeout_ms: u64,
        /// A group that has this session timeout.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        session_group: Option<String>,
    },
    /// Committed offsets of one group for one topic.
    Offsets { group: String, topic: String, topic_id: String, offsets: Vec<BackupOffset> },
    /// Keys of one group.
    Keys { group: String, keys: Vec<BackupKey> },
    Topic {
        topic: String,
        topic_id: String,
        partitions: i32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        layout: Option<TopicLayout>,
    },
    /// The settings of a group that differ from the defaults, by name.
    Settings { group: String, settings: BTreeMap<String, u64> },
    /// The last line, with the CRC-32C of all lines before it.
    End {
        checksum: u32,
        /// The list of topics is known to be whole, so offsets of other topics are obsolete.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_all_topics: bool,
    },
}

/// The last line of a response of `GET /v1/backup?count=true`. A proxy can truncate a response
/// without an error, and only this line reveals it. It is not part of the file.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupCount {
    /// The number of lines before this one.
    pub count: u64,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupOffset {
    pub partition: i32,
    pub offset: i64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_epoch: Option<i32>,
}

/// A key. It may get another number in the restored cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct BackupKey {
    pub key: String,
    pub weight: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset: Option<BackupOffset>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<BackupSuspension>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
}

/// A manual suspension.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BackupSuspension {
    pub at_ms: u64,
    pub by: Option<String>,
    pub reason: String,
}

/// Query of `GET /v1/backup`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupQuery {
    /// Without it, the response contains the topics and settings.
    pub shard: Option<u16>,
    /// Ends the response with a [`BackupCount`]. Without it, every line is a record.
    #[serde(default)]
    pub count: bool,
}
