//! What a backup contains, and whether its records fit together.

use super::{Error, Reader};
use baton_api_types::{BackupRecord, SESSION_TIMEOUT_SETTING};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

/// The result of reading a whole backup.
#[derive(Debug, Default)]
pub struct Summary {
    /// The id and the number of partitions of each topic, by name.
    pub topics: BTreeMap<String, (String, i32)>,
    /// The number of groups with offsets.
    pub groups: usize,
    /// The number of keys of all groups.
    pub keys: usize,
    /// The size of a backup that has just been written.
    pub bytes: u64,
    pub has_suspensions: bool,
    /// The names of the settings that any group has changed.
    pub settings: BTreeSet<String>,
    pub last_token: u64,
    pub group_epoch: i32,
    /// The longest session timeout of any group.
    pub session_timeout_ms: u64,
    /// A group that has it, if the backup names one.
    pub session_group: Option<String>,
    /// The highest partition with an offset, by name and id of its topic.
    used: BTreeMap<(String, String), i32>,
    /// The list of topics is known to be whole.
    pub(super) has_all_topics: bool,
    shards: u16,
    /// The group of the latest offset.
    last_group: String,
}

impl Summary {
    /// Reads and checks the whole file.
    pub fn read(path: &Path) -> Result<Summary, Error> {
        Summary::of(Reader::open(path)?)
    }

    /// Reads and checks all records.
    pub fn of(mut reader: Reader) -> Result<Summary, Error> {
        let mut summary = Summary::default();
        while let Some(record) = reader.next_record()? {
            summary.add(record).map_err(|why| reader.damaged(&why))?;
        }
        summary.has_all_topics |= reader.has_all_topics;
        Ok(summary)
    }

    /// Fails if the record contradicts the earlier ones.
    pub(super) fn add(&mut self, record: BackupRecord) -> Result<(), String> {
        match record {
            BackupRecord::Shard {
                shard,
                last_token,
                group_epoch,
                session_timeout_ms,
                session_group,
            } => {
                if shard != self.shards {
                    return Err(format!("has shard {shard}, not {}", self.shards));
                }
                self.shards += 1;
                self.last_token = self.last_token.max(last_token);
                self.group_epoch = self.group_epoch.max(group_epoch);
                self.note_session(session_timeout_ms, session_group);
            }
            BackupRecord::Offsets { group, topic, topic_id, offsets } => {
                self.groups += usize::from(group != self.last_group);
                self.last_group = group;
                let highest = self.used.entry((topic, topic_id)).or_default();
                *highest = offsets.iter().map(|o| o.partition).fold(*highest, i32::max);
            }
            BackupRecord::Keys { group, keys } => {
                self.keys += keys.len();
                self.has_suspensions |= keys.iter().any(|key| key.suspended.is_some());
                if keys.iter().any(|key| key.offset.is_some()) {
                    self.groups += usize::from(group != self.last_group);
                    self.last_group = group;
                }
            }
            BackupRecord::Topic { topic, topic_id, partitions, .. } => {
                let key = (topic, topic_id);
                if self.used.get(&key).is_some_and(|highest| *highest >= partitions) {
                    return Err("has a topic with fewer partitions than offsets".into());
                }
                self.topics.insert(key.0, (key.1, partitions));
            }
            BackupRecord::Settings { group, settings } => {
                if let Some(session_ms) = settings.get(SESSION_TIMEOUT_SETTING) {
                    self.note_session(*session_ms, Some(group));
                }
                self.settings.extend(settings.into_keys());
                // Settings follow the last topic.
                self.has_all_topics = true;
            }
            BackupRecord::Backup { .. } | BackupRecord::End { .. } => {}
        }
        Ok(())
    }

    fn note_session(&mut self, session_ms: u64, group: Option<String>) {
        if (session_ms, group.is_some()) > (self.session_timeout_ms, self.session_group.is_some()) {
            self.session_timeout_ms = session_ms;
            self.session_group = group;
        }
    }

    /// A sentence to append to a report; empty without keys.
    pub fn describe_keys(&self) -> String {
        if self.keys == 0 { String::new() } else { format!(" Keys: {}.", self.keys) }
    }

    /// Whether the backup contains the topic with this id.
    pub fn has_topic(&self, name: &str, id: &str) -> bool {
        self.topics.get(name).is_some_and(|(known, _)| known == id)
    }

    /// The topics that have offsets, but are not in the backup. A shard keeps the offsets of a
    /// deleted topic until its next sweep.
    pub fn deleted_topics(&self) -> Vec<&str> {
        let deleted = self.used.keys().filter(|(name, id)| !self.has_topic(name, id));
        let mut names: Vec<&str> = deleted.map(|(name, _)| name.as_str()).collect();
        names.dedup();
        names
    }

    /// Why offsets may belong to a topic that is missing rather than deleted. A backup from version
    /// 0.2 can have a truncated list of topics. The list is ordered by name, so only its end is in
    /// doubt.
    pub fn doubt(&self) -> Option<String> {
        let last = self.topics.keys().next_back().map(String::as_str);
        let name = self.deleted_topics().into_iter().find(|name| Some(*name) > last)?;
        (!self.has_all_topics).then(|| {
            format!(
                "the backup has offsets of the topic {name:?}, but not the topic: either it had \
                 just been deleted, or the list of topics is truncated"
            )
        })
    }
}
