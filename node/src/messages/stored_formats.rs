//! Pins the bytes of the messages that nodes exchange outside Raft.

use crate::messages::{
    peer::{PeerRequest, PeerResponse, decode, encode},
    queries::{GroupRead, LagQuery, ShardQuery},
    status::{NodeDetails, NodeStatus, Phase, ShardReport},
};
use baton_coordinator::{
    command::{
        Command, CommitError, GroupError, GroupState, KeysCommand, Listing, MemberState,
        OwnerState, Response,
        classic::{ClassicCode, ClassicCommand, ClassicResponse},
    },
    routes::Selection,
    types::{
        classic::ClassicPhase,
        config::Setting,
        encoding::FeatureLevel,
        topics::{MetaCommand, MetaError},
    },
};
use baton_pinned_formats::Formats;
use std::collections::BTreeMap;

#[test]
fn messages_between_nodes_have_their_pinned_bytes() {
    for level in (FeatureLevel::OLDEST_SERVED.0..=FeatureLevel::NEWEST.0).map(FeatureLevel) {
        check(level);
    }
}

#[test]
fn a_status_has_its_pinned_bytes_at_level_1() {
    let (ping, pong) = (PeerRequest::Ping(status()), PeerResponse::Pong(status()));
    check_values(FeatureLevel::OLDEST, &[ping], &[pong]);
}

/// A new node that runs 0.9 sends it before it knows the cluster's level.
#[test]
fn a_registration_has_its_pinned_bytes_at_level_9() {
    let register = MetaCommand::RegisterDirectory { node: 1, directory: 2 };
    let responses = [
        PeerResponse::Meta(Ok(5)),
        PeerResponse::Meta(Err(MetaError::OtherDirectory { node: 1 })),
        PeerResponse::NotExecuted("why".into()),
    ];
    check_values(FeatureLevel::V0_8, &[PeerRequest::Meta(register)], &responses);
}

fn check_values(level: FeatureLevel, requests: &[PeerRequest], responses: &[PeerResponse]) {
    let mut formats = Formats::default();
    formats.values("PeerRequest", requests, |v| encode(level, v), |b| decode(b).unwrap().1);
    formats.values("PeerResponse", responses, |v| encode(level, v), |b| decode(b).unwrap().1);
    formats.check(format!("{}/tests/formats/level-{level}.txt", env!("CARGO_MANIFEST_DIR")));
}

fn status() -> NodeStatus {
    NodeStatus {
        http: "a:1".into(),
        phase: Phase::Member,
        draining: true,
        shards: 2,
        peers: vec![1, 3],
        newest_level: FeatureLevel::OLDEST,
        hosted_shards: BTreeMap::new(),
        details: NodeDetails::default(),
    }
}

fn check(level: FeatureLevel) {
    // Types are traced at the level of the last encoded value.
    encode(level, &());
    let mut formats = Formats::default();
    formats
        .contains::<ClassicCode>()
        .contains::<ClassicPhase>()
        .contains::<GroupState>()
        .contains::<MemberState>();
    formats
        .contains::<Result<(), CommitError>>()
        .contains::<CommitError>()
        .contains::<OwnerState>()
        .contains::<Phase>()
        .contains::<GroupRead>()
        .contains::<ShardQuery>()
        .contains::<LagQuery>()
        .contains::<Listing>()
        .contains::<KeysCommand>()
        .contains::<Selection>()
        .contains::<Setting>();
    macro_rules! add {
        ($($t:ty),* $(,)?) => {
            $(formats.add::<$t>(stringify!($t), |v| encode(level, v), |b| decode(b).unwrap().1);)*
        };
    }
    add!(
        ClassicCommand,
        ClassicResponse,
        Command,
        GroupError,
        Response,
        MetaCommand,
        MetaError,
        NodeStatus,
        PeerRequest,
        ShardReport
    );
    let responses = [
        PeerResponse::Pong(status()),
        PeerResponse::Done(Ok(Response::Left)),
        PeerResponse::Done(Err(GroupError::FencedIncarnation)),
        PeerResponse::Meta(Ok(5)),
        PeerResponse::Meta(Err(MetaError::ClusterExists)),
        PeerResponse::Transferred(Ok(())),
        PeerResponse::Transferred(Err("why".into())),
        PeerResponse::NotExecuted("why".into()),
        PeerResponse::OutcomeUnknown("why".into()),
    ];
    formats.values("PeerResponse", &responses, |v| encode(level, v), |b| decode(b).unwrap().1);
    formats.check(format!("{}/tests/formats/level-{level}.txt", env!("CARGO_MANIFEST_DIR")));
}
