//! What only the leader knows of a streams group: a requested shutdown, the endpoint epoch, and how
//! far each member has restored the state of its tasks.

use crate::{
    command::StreamsHeartbeat,
    draft::{Draft, Effect},
    types::{ids::*, streams::StreamsMemory},
};

/// What the leader remembers, while a heartbeat is decided.
pub struct Memory {
    pub now: StreamsMemory,
    saved: StreamsMemory,
    /// The memory starts with the next heartbeat.
    pub is_new: bool,
}

impl Memory {
    pub fn load(draft: &Draft, is_new: bool, was_empty: bool) -> Memory {
        let saved = draft.context.streams.cloned().unwrap_or_default();
        let mut now = if is_new { StreamsMemory::default() } else { saved.clone() };
        if was_empty {
            now.shutdown = None;
        }
        Memory { now, saved, is_new }
    }
    /// Adds what a heartbeat reports.
    pub fn update(&mut self, draft: &Draft, id: &MemberId, heartbeat: &StreamsHeartbeat) {
        let now = &mut self.now;
        if heartbeat.shutdown {
            now.shutdown = Some(id.clone());
        }
        if heartbeat.offsets.is_some() || heartbeat.end_offsets.is_some() {
            let known = now.offsets.entry(id.clone()).or_default();
            let collect = |all: &Vec<(Partition, i64)>| all.iter().cloned().collect();
            if let Some(offsets) = &heartbeat.offsets {
                known.offsets = collect(offsets);
            }
            if let Some(offsets) = &heartbeat.end_offsets {
                known.end_offsets = collect(offsets);
            }
        }
        if let Some(group) = draft.group() {
            now.offsets.retain(|m, _| group.members.contains_key(m));
        }
    }
    pub fn save(&mut self, draft: &mut Draft) {
        if self.now != self.saved {
            self.saved = self.now.clone();
            draft.effects.push(Effect::RememberStreams(Box::new(self.now.clone())));
        }
    }
}
