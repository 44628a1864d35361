//! One walk for every state of the member and every error. The coordinator repeats the error.

use super::{Kind, Rng, Walk, config};
use baton_api_types::*;
use baton_client::{clock::MS, machine::*};
use serde_json::{Value, json};

/// The refusals of a walk. The pauses reach their maximum with the fifth.
const REFUSALS: usize = 6;
const LEASE_MS: u64 = 12_750;

/// The state in which the first error arrives.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Joining,
    Rejoining,
    Joined,
    /// With a coordinator that accepts no statements.
    JoinedWithoutStatements,
    LeaseAboutToExpire,
    Revoking,
    GivingUp,
    /// The lease has expired, and the listener has yet to stop the partitions.
    Losing,
    HandingOver,
    Leaving,
    LeavingWithoutStatements,
    LeavingDuringJoin,
}
const STATES: [State; 12] = [
    State::Joining,
    State::Rejoining,
    State::Joined,
    State::JoinedWithoutStatements,
    State::LeaseAboutToExpire,
    State::Revoking,
    State::GivingUp,
    State::Losing,
    State::HandingOver,
    State::Leaving,
    State::LeavingWithoutStatements,
    State::LeavingDuringJoin,
];

/// Every code of today, two of a later version, an overload, and no response at all.
fn errors() -> Vec<Option<Problem>> {
    let known = code::TABLE.iter().map(|code| (code.code, code.retriable));
    let problem = |(code, retriable)| {
        let mut problem = Problem::new(code, "");
        problem.retriable = retriable;
        Some(problem)
    };
    let unknown = [("A_CODE_OF_2031", true), ("A_CODE_OF_2032", false)];
    let overload = Problem::new(code::UNAVAILABLE, "").at_limit(LOAD_LIMIT).after(300);
    known.chain(unknown).map(problem).chain([Some(overload), None]).collect()
}

pub fn walks() -> impl Iterator<Item = Value> {
    // An error arrives at once. Silence also lasts for a moment, or until the timeout.
    let errors = errors().into_iter().map(|error| (error, 0));
    let errors: Vec<_> = errors.chain([(None, 400), (None, 1_500)]).collect();
    let cases =
        STATES.into_iter().flat_map(move |s| errors.clone().into_iter().map(move |e| (s, e)));
    cases.zip(1..).map(|((state, (error, took_ms)), seed)| walk(seed, state, error, took_ms))
}

fn walk(seed: u64, state: State, error: Option<Problem>, took_ms: u64) -> Value {
    let is_plain =
        matches!(state, State::JoinedWithoutStatements | State::LeavingWithoutStatements);
    let mut rng = Rng(seed);
    let config = config(&mut rng);
    let mut w = Walk::new(seed, rng, config, if is_plain { Kind::Plain } else { Kind::Statements });
    let code = error.as_ref().map_or("no response", |problem| &problem.code);
    w.recording["case"] = json!(format!("{state:?}: {code} after {took_ms} ms"));
    w.enter(state);
    for _ in 0..REFUSALS {
        let Some(ticket) = w.await_heartbeat() else { break };
        let outcome = error.clone().map_or(HeartbeatOutcome::NoAnswer, HeartbeatOutcome::Refused);
        w.now += took_ms * MS;
        w.apply(|w| w.deliver(ticket, outcome));
    }
    w.recording
}

impl Walk {
    fn apply(&mut self, step: impl FnOnce(&mut Walk) -> Value) {
        let step = step(self);
        self.record(step);
    }

    fn enter(&mut self, state: State) {
        if !matches!(state, State::Joining | State::LeavingDuringJoin) {
            self.accept(10, &[0, 1], &[]);
        }
        match state {
            State::Joining | State::Joined | State::JoinedWithoutStatements => {}
            State::Rejoining => self.now += LEASE_MS * MS,
            State::LeaseAboutToExpire => self.now += (LEASE_MS - 100) * MS,
            State::Revoking => self.accept(11, &[0], &[1]),
            State::GivingUp => self.apply(|w| w.give_up().expect("it uses a partition")),
            State::Losing => {
                self.apply(Walk::send);
                self.now += LEASE_MS * MS;
            }
            State::HandingOver => self.apply(|w| w.hand_over_within(30_000, 5_000)),
            State::Leaving | State::LeavingWithoutStatements => self.apply(Walk::leave),
            State::LeavingDuringJoin => {
                self.apply(Walk::send);
                self.apply(Walk::leave);
            }
        }
    }

    /// Waits until a heartbeat is on its way. The listener stops lost partitions at once, but keeps
    /// working on revoked ones. Returns None if the member sends no further heartbeat.
    fn await_heartbeat(&mut self) -> Option<HeartbeatTicket> {
        while self.sent.is_none() {
            if let Some(index) = self.calls.iter().position(|(call, _)| *call == Callback::Lost) {
                self.apply(|w| w.finish_callback(index));
                continue;
            }
            let wakeup = Some(self.machine.next_wakeup()).filter(|at| *at != u64::MAX)?;
            self.now = self.now.max(wakeup);
            self.apply(Walk::send);
        }
        self.sent.take().map(|(ticket, _)| ticket)
    }

    /// Accepts the next heartbeat with these partitions of topic `a`.
    fn accept(&mut self, revision: u64, assigned: &[i32], revoked: &[i32]) {
        let ticket = self.await_heartbeat().expect("a member sends heartbeats");
        let grant =
            |&partition: &i32| AssignedPartition { partition, token: 1, key: None, value: None };
        let assigned = AssignedTopic {
            topic: "a".into(),
            topic_id: String::new(),
            partitions: assigned.iter().map(grant).collect(),
        };
        let revoke = |&partition: &i32| TopicPartitions {
            topic: "a".into(),
            partitions: vec![partition],
            keys: Default::default(),
        };
        let statements = [RequestField::ObeysTaken, RequestField::LeavingMs, RequestField::GiveUp];
        let response = HeartbeatResponse {
            member_id: "m".into(),
            member_epoch: 1,
            group_epoch: 1,
            member_state: MemberState::Stable,
            heartbeat_interval_ms: 1_000,
            session_timeout_ms: 15_000,
            lease_ms: LEASE_MS,
            assignment_revision: revision,
            assignment: Some(vec![assigned]),
            granted: None,
            assignment_count: None,
            pending_revocation: revoked.iter().map(revoke).collect(),
            taken: vec![],
            waited_at_most_ms: 0,
            notices: vec![],
            accepts: if self.server.statements { statements.into() } else { vec![] },
            upcoming: vec![],
        };
        self.apply(|w| w.deliver(ticket, HeartbeatOutcome::Accepted(Box::new(response))));
    }
}
