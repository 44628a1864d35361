//! Pins the bytes of Raft entries, votes, checkpoints, snapshot files and peer messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use baton_pinned_formats::{Formats, hex};
use baton_storage::{Disk, DiskFile, Kv, SimDisk, SimKv};
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteResponse,
};
use openraft::vote::RaftLeaderId;
use openraft::{BasicNode, EntryPayload, Membership};

use crate::checkpoint::{AppliedPosition, GroupCheckpoint, Header};
use crate::identity::IdentityClaim;
use crate::log_slots::Removal;
use crate::network::wire::{AppendResponse, VoteRequest};
use crate::restore_guard::Statement;
use crate::snapshot::{SnapshotDir, SnapshotFile};
use crate::types::{Entry, LogId, Payload, SnapshotMeta, TypeConfig, Vote, decode, encode};

#[test]
fn raft_types_have_their_pinned_bytes() {
    let mut formats = Formats::default();
    macro_rules! add {
        ($($t:ty),* $(,)?) => {
            $(formats.add::<$t>(stringify!($t), |v| encode(v).unwrap(), |b| decode(b).unwrap());)*
        };
    }
    add!(
        Payload,
        LogId,
        Vote,
        EntryPayload<Payload, Membership<u64, BasicNode>>,
        Entry,
        SnapshotMeta,
        Header,
        Removal,
        Statement
    );
    let id = LogId::new(LeaderId::new(2, 1).to_committed(), 3);
    let vote = Vote::new_committed(2, 1);
    let entry = Entry { log_id: id, payload: EntryPayload::Normal(Payload::new(Arc::new([5]))) };
    macro_rules! values {
        ($t:ty: $($value:expr),* $(,)?) => { formats.values::<$t>(
            stringify!($t),
            &[$($value),*],
            |v| encode(v).unwrap(),
            |b| decode(b).unwrap()
        ) };
    }
    values!(
        AppendEntriesRequest<TypeConfig>: AppendEntriesRequest {
            vote,
            prev_log_id: Some(id),
            entries: vec![entry],
            leader_commit: Some(id)
        }
    );
    values!(AppendResponse:
        AppendResponse::Success,
        AppendResponse::PartialSuccess(Some(id)),
        AppendResponse::Conflict,
        AppendResponse::HigherVote(vote)
    );
    values!(VoteRequest:
        VoteRequest { vote, last_log_id: Some(id), leadership_transfer: false },
        VoteRequest { vote, last_log_id: Some(id), leadership_transfer: true }
    );
    values!(VoteResponse<TypeConfig>: VoteResponse::new(vote, Some(id), true));
    values!(SnapshotResponse<TypeConfig>: SnapshotResponse::new(vote));
    values!(TransferLeaderRequest<TypeConfig>: TransferLeaderRequest::new(vote, 3, Some(id)));
    values!(TransferLeaderResponse<TypeConfig>:
        Ok(()),
        Err(TransferLeaderError::VoteChanged { expected: vote, actual: Vote::new(3, 2) }),
        Err(TransferLeaderError::LogNotFlushed { expected: Some(id), actual: None })
    );
    let nodes = BTreeMap::from([1, 2, 3].map(|n| (n, BasicNode::new(n))));
    let joint = Membership::new(vec![[1].into(), [2].into()], nodes).unwrap();
    values!(Membership<u64, BasicNode>: joint);
    formats.check(concat!(env!("CARGO_MANIFEST_DIR"), "/src/stored_formats.txt"));
}

#[test]
fn snapshot_file_has_its_pinned_bytes() {
    let disk = SimDisk::new();
    let file = SnapshotDir::new(disk.clone(), 3);
    file.save(&SnapshotMeta::default(), b"state").unwrap();
    let file = disk.open("snapshot-00003").unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(0, &mut bytes).unwrap();
    assert_eq!(hex(&bytes), "424154534e415032806780d327..05000000000000007374617465");
}

#[test]
fn snapshot_pair_has_its_pinned_bytes() {
    let file = SnapshotDir::new(SimDisk::new(), 3);
    file.write(&SnapshotMeta::default(), &|each| each(b"key", b"value")).unwrap();
    let (_, stored) = file.open().unwrap().unwrap();
    assert_eq!(hex(&stored.dump().unwrap()), "000000036b65790000000576616c7565");
}

#[test]
fn checkpoint_has_its_pinned_bytes_in_both_layouts() {
    let kv = Arc::new(SimKv::default());
    let mut checkpoint = GroupCheckpoint::open(kv.clone(), 3, [7; 24]).unwrap();
    let mut stored = |value: &[u8]| {
        let changes = vec![(b"k\0".to_vec(), Some(value.to_vec()))];
        checkpoint.advance(AppliedPosition::default(), changes).unwrap();
        let pairs = kv.scan(&[0, 3]).unwrap();
        checkpoint.stored().allow_parts();
        // The first pair is the header.
        let pairs = pairs.into_iter().skip(1).map(|(k, v)| format!("{}: {}", hex(&k), v.len()));
        pairs.collect::<Vec<_>>()
    };
    assert_eq!(stored(&[1; 5_000]), ["0003016b00: 5000"]);
    let parts = ["0003026b00ff000000000000: 4096", "0003026b00ff000000000001: 904"];
    assert_eq!(stored(&[1; 5_000]), parts);
}

#[test]
fn handshake_claim_has_its_pinned_bytes() {
    assert_eq!(
        hex(&IdentityClaim { cluster: 1, directory: 2 }.encode()),
        "0000000000000000000000000000000100000000000000000000000000000002"
    );
}
