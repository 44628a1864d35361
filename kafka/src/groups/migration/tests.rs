use super::*;
use crate::{codec::messages::*, error_codes::*};
use baton_coordinator::{
    consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription},
    types::ids::Partition,
};

const TOPIC: u128 = 7;
const TIMEOUT: Duration = Duration::from_secs(60);

struct Case {
    member: MigratingMember,
    s: Situation,
}

impl Case {
    fn new() -> Self {
        let now = Instant::now();
        let s = Situation { now, is_takeover: false, is_after_loss: false, times_out: true };
        Self { member: MigratingMember::default(), s }
    }

    /// A member that has joined, and was sent partitions 0 and 1.
    fn joined() -> Self {
        let mut case = Self::new();
        assert_eq!(case.heartbeat(0, Some(&[]), Some(&[0, 1])), Ok(Some(vec![0, 1])));
        case
    }

    /// The response that the client gets if the upstream's is `response`. `None`: it is held.
    fn send<R: Migrates>(&mut self, request: &R, mut response: R::Response) -> Option<R::Response> {
        match request.route(&mut self.member, self.s) {
            Route::Upstream => request.follow(&mut response, &mut self.member, self.s),
            Route::Respond(own) => response = own,
            Route::Hold => return None,
        }
        Some(response)
    }

    /// The assignment or the error that the client gets.
    fn heartbeat(
        &mut self,
        member_epoch: i32,
        report: Option<&[i32]>,
        upstream: Option<&[i32]>,
    ) -> Result<Option<Vec<i32>>, i16> {
        let request = ConsumerGroupHeartbeatRequest {
            member_epoch,
            rebalance_timeout_ms: if member_epoch == 0 { TIMEOUT.as_millis() as i32 } else { -1 },
            topic_partitions: report.map(|p| {
                vec![ConsumerGroupHeartbeatRequestTopicPartitions {
                    topic_id: TOPIC,
                    partitions: p.into(),
                }]
            }),
            ..Default::default()
        };
        let assignment = upstream.map(|p| ConsumerGroupHeartbeatResponseAssignment {
            topic_partitions: vec![ConsumerGroupHeartbeatResponseTopicPartitions {
                topic_id: TOPIC,
                partitions: p.into(),
            }],
        });
        let response = ConsumerGroupHeartbeatResponse { assignment, ..Default::default() };
        let response = self.send(&request, response).expect("only joins are held");
        assert_eq!(response.heartbeat_interval_ms, 0, "librdkafka keeps the upstream's interval");
        let topics = response.assignment.map(|a| a.topic_partitions);
        match response.error_code {
            NONE => Ok(topics.map(|t| t.into_iter().flat_map(|t| t.partitions).collect())),
            code => Err(code),
        }
    }

    fn report(&mut self, partitions: &[i32]) -> Option<Vec<i32>> {
        self.heartbeat(1, Some(partitions), None).expect("no error")
    }
}

#[test]
fn an_empty_report_counts_only_after_the_partitions_were_reported() {
    let mut case = Case::joined();
    case.s.is_takeover = true;
    assert_eq!(case.report(&[]), Some(vec![0, 1]));
    assert!(!case.member.is_ready(case.s.now) && case.member.is_ready(case.s.now + TIMEOUT));
    assert_eq!(case.report(&[0, 1]), Some(vec![]));
    assert!(!case.member.has_stopped());
    assert_eq!(case.report(&[]), Some(vec![]));
    assert!(case.member.has_stopped());
}

#[test]
fn a_takeover_that_is_called_off_restores_the_assignment_and_can_be_repeated() {
    let mut case = Case::joined();
    for _ in 0..2 {
        case.s.is_takeover = true;
        assert_eq!(case.report(&[0, 1]), Some(vec![]));
        case.s.is_takeover = false;
        assert_eq!(case.heartbeat(1, None, None), Ok(Some(vec![])), "it is still releasing");
        assert_eq!(case.report(&[]), Some(vec![0, 1]));
        assert!(!case.member.has_stopped() && !case.member.is_ready(case.s.now));
    }
    assert_eq!(case.report(&[0, 1]), None);
}

#[test]
fn a_member_that_ignores_the_takeover_counts_as_stopped_after_its_rebalance_timeout() {
    let mut case = Case::joined();
    case.s.is_takeover = true;
    case.report(&[0, 1]);
    for (waited, has_stopped) in [(TIMEOUT / 2, false), (TIMEOUT, true)] {
        assert!(case.member.enforce_timeout(case.s.now + waited));
        assert_eq!(case.member.has_stopped(), has_stopped);
    }
}

#[test]
fn a_new_leader_provokes_a_report_and_assumes_no_timeout() {
    for report in [Some(&[0][..]), None] {
        let mut case = Case::new();
        assert_eq!(case.heartbeat(1, None, None), Ok(None));
        case.member.learn_assignment(&[(TOPIC, 0)].into(), case.s.now);
        assert_eq!(case.heartbeat(1, None, None), Err(COORDINATOR_NOT_AVAILABLE));
        assert!(!case.member.is_ready(case.s.now));
        case.s.is_after_loss = true;
        assert_eq!(case.heartbeat(1, report, None), Ok(Some(vec![0])));
        (case.s.is_after_loss, case.s.is_takeover) = (false, true);
        assert_eq!(case.heartbeat(1, None, None), Ok(Some(vec![])));
        assert!(!case.member.enforce_timeout(case.s.now + USUAL_REBALANCE_TIMEOUT));
        case.s.is_after_loss = true;
        assert_eq!(case.report(&[]), Some(vec![0]), "it may be answering the earlier leader");
    }
}

fn join(strategy: &str, owned: &[i32]) -> JoinGroupRequest {
    let owned = owned.iter().map(|p| Partition::new("t", *p)).collect();
    let metadata = ConsumerProtocolSubscription { owned, ..Default::default() }.encode(1).unwrap();
    JoinGroupRequest {
        member_id: "m".into(),
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: strategy.into(), metadata }],
        ..Default::default()
    }
}

/// A takeover begins after the upstream has sent an assignment with this user data.
fn takeover_after(user_data: &[u8]) -> Case {
    let mut case = Case::new();
    let assigned =
        ConsumerProtocolAssignment { partitions: vec![], user_data: Some(user_data.into()) };
    let synced =
        SyncGroupResponse { assignment: assigned.encode(0).unwrap(), ..Default::default() };
    case.send(&SyncGroupRequest::default(), synced).unwrap();
    case.s.is_takeover = true;
    case
}

#[test]
fn a_cooperative_member_gives_up_its_partitions_under_its_generation() {
    for strategy in ["cooperative-sticky", "stream", "custom"] {
        let mut case = takeover_after(b"x");
        let heartbeat = HeartbeatRequest { generation_id: 4, ..Default::default() };
        let code = |case: &mut Case| case.send(&heartbeat, Default::default()).unwrap().error_code;
        assert_eq!(code(&mut case), REBALANCE_IN_PROGRESS);
        assert_eq!(case.send(&join(strategy, &[0]), Default::default()).unwrap().generation_id, 4);
        let synced = case.send(&SyncGroupRequest::default(), Default::default()).unwrap();
        assert_eq!(synced.error_code, NONE);
        let assigned = ConsumerProtocolAssignment::decode(&synced.assignment).unwrap();
        assert_eq!(assigned.partitions, []);
        assert_eq!(assigned.user_data.unwrap() == b"x", strategy != "stream");
        assert!(!case.member.has_stopped());
        assert_eq!(case.send(&join(strategy, &[]), Default::default()), None);
        assert!(case.member.has_stopped());

        case.s.is_takeover = false;
        assert_eq!(code(&mut case), REBALANCE_IN_PROGRESS, "only a join restores its partitions");
        assert!(case.send(&join(strategy, &[]), Default::default()).is_some());
        assert_eq!(code(&mut case), NONE);
    }
}
