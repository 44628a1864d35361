//! The state machine of the meta group, and the metadata image that it publishes.

use super::{SharedShard, UnappliedEntry, choose_layout};
use crate::{locks::lock, replica::checksums::Checksums};
use baton_coordinator::types::{
    encoding::{self, FeatureLevel},
    ids::Term,
    topics::{MetaCommand, MetaError, Metadata},
};
use baton_raft::{CheckpointReader, FrozenChanges, StateMachine};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The metadata image of this node.
pub struct SharedMetadata {
    image: Mutex<Arc<Metadata>>,
    pub checksums: Mutex<Checksums>,
    stopped: Mutex<Option<String>>,
    shards: Vec<Arc<SharedShard>>,
    changed: Notify,
}

impl SharedMetadata {
    /// An empty image. Every change wakes the drivers of `shards`.
    pub fn new(shards: Vec<Arc<SharedShard>>) -> Arc<Self> {
        Arc::new(Self {
            image: Mutex::default(),
            checksums: Mutex::default(),
            stopped: Mutex::new(None),
            shards,
            changed: Notify::new(),
        })
    }

    /// The metadata that this node has applied.
    pub fn image(&self) -> Arc<Metadata> {
        lock(&self.image).clone()
    }

    /// Why the meta group has stopped applying entries.
    pub fn stopped(&self) -> Option<String> {
        lock(&self.stopped).clone()
    }

    /// Waits until the image satisfies the condition.
    pub async fn wait(&self, condition: impl Fn(&Metadata) -> bool) -> Arc<Metadata> {
        loop {
            let changed = self.changed.notified();
            tokio::pin!(changed);
            // Before the image is read, so that no change is missed.
            changed.as_mut().enable();
            let image = self.image();
            if condition(&image) {
                return image;
            }
            changed.await;
        }
    }

    fn publish(&self, image: Arc<Metadata>) {
        *lock(&self.image) = image;
        self.changed.notify_waiters();
        for s in &self.shards {
            s.wake.notify_one();
        }
    }
}

/// Keys of the stored metadata: at feature level 1 the value has no level, later it starts with one.
const METADATA_LEVEL_1: &[u8] = b"whole";
const METADATA: &[u8] = b"metadata";

/// Encodes a command at the current feature level. A command that raises the level has the new one,
/// so that nodes that do not support it stop here.
pub fn encode_meta(current: FeatureLevel, command: &MetaCommand) -> Vec<u8> {
    let level = match command {
        MetaCommand::RaiseFeatureLevel { level } => *level,
        _ => current,
    };
    encoding::encode(level, command)
}

/// Decodes the result of a command, as returned by [`MetaStateMachine`].
pub fn decode_meta_reply(reply: &[u8]) -> Result<Result<u64, MetaError>, String> {
    bincode::deserialize(reply).map_err(|_| "the meta group has stopped on this node".to_string())
}

/// Applies the log of the meta group.
pub struct MetaStateMachine {
    shared: Arc<SharedMetadata>,
    stored: Option<CheckpointReader>,
    pub(super) unapplied: Vec<UnappliedEntry>,
}

impl MetaStateMachine {
    pub fn new(shared: Arc<SharedMetadata>) -> Self {
        Self { shared, stored: None, unapplied: Vec::new() }
    }

    /// Returns the encoded result, or nothing if the meta group has stopped.
    fn replay(&mut self, index: u64, term: Term, payload: &[u8]) -> Vec<u8> {
        if self.unapplied.is_empty() {
            match encoding::decode::<MetaCommand>(payload) {
                Ok((_, command)) => {
                    let reply = self.apply_command(&command);
                    let (entry, image) = ((index, term, payload), self.shared.image());
                    lock(&self.shared.checksums).add(entry, image.feature_level, &[image.revision]);
                    return reply;
                }
                Err(reason) => {
                    let reason = format!("entry {index}: {reason}");
                    tracing::error!(
                        %reason,
                        "meta group stopped on this node: cannot apply a log entry"
                    );
                    *lock(&self.shared.stopped) = Some(reason);
                }
            }
        }
        self.unapplied.push((index, term, payload.to_vec()));
        Vec::new()
    }

    fn apply_command(&self, command: &MetaCommand) -> Vec<u8> {
        let mut image = self.shared.image();
        let result = Arc::make_mut(&mut image).apply(command);
        if result.is_ok() {
            self.shared.publish(image);
        }
        bincode::serialize(&result).expect("the result can be serialized")
    }
}

impl StateMachine for MetaStateMachine {
    fn apply(&mut self, index: u64, term: u64, payload: &[u8]) -> Vec<u8> {
        self.replay(index, term, payload)
    }

    fn freeze(&mut self) -> FrozenChanges {
        let (image, unapplied) = (self.shared.image(), self.unapplied.clone());
        self.stored.iter().for_each(|stored| choose_layout(stored, image.feature_level));
        let checksum = lock(&self.shared.checksums).freeze();
        Box::new(move || {
            let (level, state) = (image.feature_level, (&*image, &unapplied));
            if level == FeatureLevel::OLDEST {
                return vec![(METADATA_LEVEL_1.to_vec(), Some(level.encode_body(&state)))];
            }
            let state = encoding::encode(level, &state);
            let changes = [(METADATA_LEVEL_1.to_vec(), None), (METADATA.to_vec(), Some(state))];
            changes.into_iter().chain(checksum).collect()
        })
    }

    fn attach_checkpoint(&mut self, stored: CheckpointReader) {
        self.stored = Some(stored);
    }

    fn load(&mut self, stored: &CheckpointReader) -> Result<(), String> {
        let get = |key| stored.get(key).map_err(|e| e.to_string());
        let (level, state) = match (get(METADATA)?, get(METADATA_LEVEL_1)?) {
            (Some(state), _) => encoding::decode(&state),
            (None, Some(state)) => {
                FeatureLevel::OLDEST.decode_body(&state).map(|s| (FeatureLevel::OLDEST, s))
            }
            (None, None) => Err("it is missing".into()),
        }
        .map_err(|e| format!("cannot read the metadata: {e}"))?;
        let (mut image, unapplied): (Metadata, Vec<UnappliedEntry>) = state;
        image.feature_level = level;
        lock(&self.shared.checksums).replace(Checksums::load(stored, level, &[image.revision])?);
        *lock(&self.shared.stopped) = None;
        self.unapplied.clear();
        self.shared.publish(Arc::new(image));
        for (index, term, payload) in unapplied {
            self.replay(index, term, &payload);
        }
        Ok(())
    }

    fn on_applied(&mut self, index: u64, _term: u64) {
        lock(&self.shared.checksums).note_applied(index, !self.unapplied.is_empty());
    }
}
