//! The reference client of Kafka's classic protocol.

use crate::harness::ShardHarness;
use baton_coordinator::{
    command::{classic::*, *},
    consumer_protocol::*,
    types::{classic::*, ids::*},
};
use std::collections::{BTreeMap, BTreeSet};

/// A client that builds the requests of the classic protocol. The test decides when to send them.
#[derive(Clone, Debug, Default)]
pub struct ClassicClient {
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub generation: i32,
    pub owned: BTreeSet<Partition>,
    pub protocol_type: &'static str,
    /// Its strategies with their metadata. Empty metadata stands for a subscription to topic t that
    /// reports `owned`.
    pub protocols: Vec<(String, Opaque)>,
    pub session_ms: u64,
    pub rebalance_ms: u64,
    /// The random part of a member id that the coordinator generates.
    pub random: u128,
    /// The members of its generation, if it is the group leader.
    pub members: Vec<MemberId>,
    /// The version of its JoinGroup requests.
    pub version: i16,
}

pub fn opaque(s: &str) -> Opaque {
    s.as_bytes().into()
}

impl ClassicClient {
    /// A client of protocol type `connect` with its name as metadata.
    pub fn new(name: &str) -> Self {
        Self {
            generation: NO_GENERATION,
            protocol_type: "connect",
            protocols: ["range", "sticky"].map(|s| (s.into(), opaque(name))).into(),
            session_ms: 10_000,
            rebalance_ms: 30_000,
            version: 9,
            random: name.bytes().fold(1_000, |h, b| h * 31 + u128::from(b)),
            ..Self::default()
        }
    }
    pub fn with_instance(instance: &str) -> Self {
        Self { instance: Some(instance.into()), ..Self::new(instance) }
    }
    /// A client of protocol type `consumer` that subscribes to topic t.
    pub fn consumer(random: u128) -> Self {
        Self {
            protocol_type: "consumer",
            protocols: vec![("range".into(), Opaque::default())],
            rebalance_ms: 20_000,
            random,
            ..Self::new("")
        }
    }
    fn subscription(&self) -> Opaque {
        ConsumerProtocolSubscription {
            topics: vec!["t".into()],
            owned: self.owned.iter().cloned().collect(),
            generation: self.generation,
            ..ConsumerProtocolSubscription::default()
        }
        .encode(VERSION_MAX)
        .expect("a short subscription")
        .into()
    }
    pub fn join(&self) -> Command {
        let metadata = |m: &Opaque| if m.0.is_empty() { self.subscription() } else { m.clone() };
        Command::Classic(ClassicCommand::Join(Box::new(JoinGroup {
            member: self.id.clone(),
            instance_id: self.instance.clone(),
            client_id: "c".into(),
            client_host: "h".into(),
            session_timeout_ms: self.session_ms,
            rebalance_timeout_ms: self.rebalance_ms,
            protocol_type: self.protocol_type.into(),
            protocols: self.protocols.iter().map(|(s, m)| (s.clone(), metadata(m))).collect(),
            version: self.version,
            random: self.random,
            reason: None,
            expected: None,
        })))
    }
    pub fn sync_with(&self, assignments: BTreeMap<MemberId, Opaque>) -> Command {
        Command::Classic(ClassicCommand::Sync(SyncGroup {
            member: self.id.clone(),
            instance_id: self.instance.clone(),
            generation: self.generation,
            assignments,
            ..SyncGroup::default()
        }))
    }
    /// A sync that assigns a text to each client.
    pub fn sync(&self, assignments: &[(&ClassicClient, &str)]) -> Command {
        self.sync_with(assignments.iter().map(|(c, a)| (c.id.clone(), opaque(a))).collect())
    }
    /// A sync that assigns partitions of topic t to each client.
    pub fn sync_partitions(&self, assignments: &[(&ClassicClient, &[i32])]) -> Command {
        let encode = |ps: &[i32]| {
            let partitions = ps.iter().map(|p| Partition::new("t", *p)).collect();
            ConsumerProtocolAssignment { partitions, user_data: None }
                .encode(VERSION_MAX)
                .expect("a short assignment")
                .into()
        };
        self.sync_with(assignments.iter().map(|(c, ps)| (c.id.clone(), encode(ps))).collect())
    }
    pub fn heartbeat(&self) -> Command {
        Command::Classic(ClassicCommand::Heartbeat(ClassicHeartbeat {
            member: self.id.clone(),
            instance_id: self.instance.clone(),
            generation: self.generation,
            ignores_leaves: false,
        }))
    }
    pub fn leave(&self) -> Command {
        Command::Classic(ClassicCommand::Leave(vec![Leaver {
            member: self.id.clone(),
            instance_id: self.instance.clone(),
            reason: None,
        }]))
    }
    pub fn commit(&self, offsets: Vec<CommitOffset>) -> Command {
        Command::Classic(ClassicCommand::Commit(GenerationCommit {
            member: self.id.clone(),
            instance_id: None,
            generation: self.generation,
            offsets,
        }))
    }
    /// Adopts the member id, the generation and, on the group leader, the member list.
    pub fn adopt(&mut self, j: &JoinedGeneration) {
        let assigns = !j.skip_assignment;
        self.members = j.members.iter().filter(|_| assigns).map(|m| m.member.clone()).collect();
        (self.id, self.generation) = (j.member.clone(), j.generation);
    }
    /// Forgets its membership, like a new process.
    pub fn forget(&mut self) {
        (self.id, self.generation) = (MemberId::default(), NO_GENERATION);
        self.members.clear();
        self.owned.clear();
    }
    /// Handles a successful response to its join.
    pub fn joined(&mut self, r: Result<Response, GroupError>) -> JoinedGeneration {
        let Ok(Response::Classic(ClassicResponse::Joined(j))) = r else {
            panic!("expected a generation, got {r:?}")
        };
        self.adopt(&j);
        *j
    }
}

impl ShardHarness {
    /// Sends the first join of a dynamic client and adopts the member id of the response.
    pub fn request_member_id(&mut self, c: &mut ClassicClient) {
        match self.request(c.join()) {
            Err(GroupError::Classic { code: ClassicCode::MemberIdRequired, member: Some(m) }) => {
                c.id = m
            }
            other => panic!("expected a member id, got {other:?}"),
        }
    }
    /// Sends the join of a client, for a dynamic client after it has got its member id.
    pub fn start_join(&mut self, c: &mut ClassicClient) -> Ticket {
        if c.instance.is_none() {
            self.request_member_id(c);
        }
        self.send(c.join())
    }
}
