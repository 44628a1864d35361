//! The checksums of one replica, and how they compare with those of its peers (`safety.md` 26).
//!
//! They cover the raw bytes of the applied entries. Nothing is encoded again, so different versions
//! agree.

use crate::voters::{Nodes, is_majority};
use baton_coordinator::types::{encoding::FeatureLevel, ids::Term};
use baton_raft::{CheckpointReader, NodeId};
use crc32c::crc32c_append;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// The number of indexes at which a peer's checksum can still be compared.
const RECENT_MAX: usize = 1_024;
/// The key in a checkpoint. Its value is the applied index, then the checksum of the entries.
const KEY: &[u8] = b"c";

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Checksum {
    pub index: u64,
    /// CRC-32C of all entries from feature level 7 on. None if a checkpoint lacked it.
    entries: Option<u32>,
    /// CRC-32C of the state's counters, which also reveal many older differences.
    counters: u32,
}

impl Checksum {
    fn matches(self, other: Checksum) -> bool {
        self.counters == other.counters
            && self.entries.zip(other.entries).is_none_or(|(a, b)| a == b)
    }
}

/// What a replica concludes about itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub enum Standing {
    /// It agrees with a quorum, or differs only from outvoted replicas.
    #[default]
    Sound,
    /// It differs from a peer, and no quorum backs either of them.
    Disputed,
    /// It differs from a quorum whose members agree with each other. It stays out of use.
    Outvoted,
}

/// What a replica tells its peers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ChecksumReport {
    pub checksum: Checksum,
    /// The peers whose checksum matched at the last comparison.
    pub agreeing: Nodes,
    pub standing: Standing,
}

struct Peer {
    report: ChecksumReport,
    /// A checksum at an index that this replica has not applied yet.
    awaited: Option<Checksum>,
    /// The index of the last comparison, and whether the checksums matched.
    compared: Option<(u64, bool)>,
}

#[derive(Default)]
pub struct Checksums {
    /// None below feature level 7.
    current: Option<Checksum>,
    /// The index stored with a loaded checksum, until that of the checkpoint is known.
    loaded_at: Option<u64>,
    recent: VecDeque<Checksum>,
    peers: BTreeMap<NodeId, Peer>,
    standing: Standing,
}

fn append_numbers(crc: u32, numbers: &[u64]) -> u32 {
    numbers.iter().fold(crc, |crc, number| crc32c_append(crc, &number.to_be_bytes()))
}

impl Checksums {
    /// Continues from a checkpoint whose state has this feature level and these counters.
    pub fn load(
        stored: &CheckpointReader,
        level: FeatureLevel,
        counters: &[u64],
    ) -> Result<Checksums, String> {
        let value = stored.get(KEY).map_err(|e| e.to_string())?.unwrap_or_default();
        Ok(Checksums::decode(&value, level, counters))
    }

    fn decode(value: &[u8], level: FeatureLevel, counters: &[u64]) -> Checksums {
        let loaded_at = value.first_chunk().copied().map(u64::from_be_bytes);
        let entries = value.last_chunk().copied().map(u32::from_be_bytes);
        let current = Checksum { index: 0, entries, counters: append_numbers(0, counters) };
        let current = (level >= FeatureLevel::V0_5).then_some(current);
        Checksums { current, loaded_at, ..Checksums::default() }
    }

    /// Continues with the checksums of a checkpoint or snapshot. Neither clears a verdict.
    pub fn replace(&mut self, loaded: Checksums) {
        let was_outvoted = self.standing == Standing::Outvoted;
        *self = loaded;
        if was_outvoted {
            self.restore_verdict();
        }
    }

    /// The replica was outvoted earlier.
    pub fn restore_verdict(&mut self) {
        self.standing = Standing::Outvoted;
    }

    /// The change to a checkpoint at the last applied index.
    pub fn freeze(&self) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
        let Checksum { index, entries, .. } = self.current?;
        let value = entries.map(|crc| [&index.to_be_bytes()[..], &crc.to_be_bytes()].concat());
        Some((KEY.to_vec(), value))
    }

    /// Adds a replayed entry, after which the state has this feature level and these counters.
    pub fn add(
        &mut self,
        (index, term, payload): (u64, Term, &[u8]),
        level: FeatureLevel,
        counters: &[u64],
    ) {
        if level >= FeatureLevel::V0_5 {
            let before = self.current.map_or(Some(0), |checksum| checksum.entries);
            let entries =
                before.map(|crc| crc32c_append(append_numbers(crc, &[index, term]), payload));
            self.current = Some(Checksum { index, entries, counters: append_numbers(0, counters) });
        }
    }

    /// Follows every entry, and the loading of a checkpoint. A stopped replica reports nothing.
    pub fn note_applied(&mut self, index: u64, is_stopped: bool) {
        let Some(current) = &mut self.current else { return };
        current.index = index;
        // A build without checksums has advanced the checkpoint.
        if self.loaded_at.take().is_some_and(|at| at != index) {
            current.entries = None;
        }
        if is_stopped {
            return self.recent.clear();
        }
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(*current);
        for peer in self.peers.values_mut() {
            let due = peer.awaited.take_if(|theirs| theirs.index <= index);
            if let Some(theirs) = due.filter(|theirs| theirs.index == index) {
                peer.compared = Some((index, current.matches(theirs)));
            }
        }
    }

    pub fn report(&self) -> Option<ChecksumReport> {
        let agreeing = self.compared(true).map(|(node, ..)| node).collect();
        let checksum = match self.recent.back() {
            Some(checksum) => *checksum,
            // Peers must still learn the verdict. No replica compares at index 0.
            None if self.standing == Standing::Outvoted => Checksum::default(),
            None => return None,
        };
        Some(ChecksumReport { checksum, agreeing, standing: self.standing })
    }

    /// Compares a peer's checksum with this replica's at the same index, now or once it is applied.
    /// `None`: the peer has no checksum, for example because it has left the shard.
    pub fn receive(&mut self, from: NodeId, report: Option<&ChecksumReport>) {
        let known = self.peers.remove(&from);
        let Some(report) = report.cloned() else { return };
        let (mut awaited, mut compared) = known.map_or((None, None), |p| (p.awaited, p.compared));
        let theirs = report.checksum;
        match self.recent.binary_search_by_key(&theirs.index, |own| own.index) {
            Ok(at) => {
                (awaited, compared) = (None, Some((theirs.index, self.recent[at].matches(theirs))))
            }
            // A replica that always lags would never reach the newest index.
            Err(at) if at == self.recent.len() => awaited = awaited.or(Some(theirs)),
            Err(_) => {}
        }
        self.peers.insert(from, Peer { report, awaited, compared });
    }

    /// The peers that differ, each with the index of the comparison.
    pub fn differing(&self) -> BTreeMap<NodeId, u64> {
        self.compared(false).map(|(node, index, _)| (node, index)).collect()
    }

    pub fn standing(&self) -> Standing {
        self.standing
    }

    /// Decides the standing of this replica among the voters.
    pub fn judge(&mut self, voters: &Nodes, is_alive: impl Fn(NodeId) -> bool) {
        self.peers.retain(|node, _| voters.contains(node));
        let is_quorum = |others: usize| is_majority(others + 1, voters.len());
        let differing = self.differing();
        let opposes = |node: &&NodeId| differing.contains_key(node) && is_alive(**node);
        let is_outvoted = self.compared(false).any(|(node, _, report)| {
            is_alive(node) && is_quorum(report.agreeing.iter().filter(opposes).count())
        });
        let is_backed = is_quorum(self.compared(true).count());
        let is_sound = is_backed
            || self.compared(false).all(|(.., report)| report.standing == Standing::Outvoted);
        self.standing = match self.standing {
            // Nothing that happens to another node repairs this replica.
            Standing::Outvoted => Standing::Outvoted,
            _ if is_outvoted => Standing::Outvoted,
            _ if is_sound => Standing::Sound,
            _ => Standing::Disputed,
        };
    }

    /// The peers whose last comparison had this result.
    fn compared(&self, matched: bool) -> impl Iterator<Item = (NodeId, u64, &ChecksumReport)> {
        self.peers.iter().filter_map(move |(node, peer)| {
            let (index, _) = peer.compared.filter(|(_, result)| *result == matched)?;
            Some((*node, index, &peer.report))
        })
    }
}

#[cfg(all(test, not(madsim)))]
mod tests;
