//! Classic members in a migration.

use super::{Migrates, MigratingMember, Phase, Route, Situation};
use crate::{codec::messages::*, error_codes::REBALANCE_IN_PROGRESS};
use baton_coordinator::consumer_protocol::{
    CONSUMER_PROTOCOL_TYPE, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
};

/// The assignor of Kafka Streams with the classic protocol.
const STREAMS_STRATEGY: &str = "stream";
/// Its user data in version 1, which every release reads: no active tasks and no standby tasks.
const NO_TASKS: [u8; 12] = [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];

#[derive(Debug, Default)]
pub struct Generation {
    /// The member's generation at the upstream, under which it commits while it stops.
    number: i32,
    /// The user data of its last assignment from the upstream. Its assignor may fail without it.
    user_data: Option<Vec<u8>>,
    /// The gateway has answered its join, and answers its sync with this.
    local: Option<ConsumerProtocolAssignment>,
}

impl MigratingMember {
    fn note_generation(&mut self, generation: i32) {
        self.classic.number = generation;
        self.note_epoch(generation);
    }
}

/// The strategy of a member that keeps partitions while it joins.
fn strategy_to_empty(join: &JoinGroupRequest) -> Option<&str> {
    let first = join.protocols.first().filter(|_| join.protocol_type == CONSUMER_PROTOCOL_TYPE)?;
    let owned = ConsumerProtocolSubscription::decode(&first.metadata).ok()?.owned;
    (!owned.is_empty() && !join.member_id.is_empty()).then_some(&first.name)
}

impl Migrates for JoinGroupRequest {
    fn route(&self, m: &mut MigratingMember, s: Situation) -> Route<JoinGroupResponse> {
        let strategy = strategy_to_empty(self).filter(|_| s.is_takeover);
        m.note_timeout(self.rebalance_timeout_ms);
        m.classic.local = strategy.map(|name| ConsumerProtocolAssignment {
            partitions: Vec::new(),
            user_data: match name {
                STREAMS_STRATEGY => Some(NO_TASKS.to_vec()),
                _ => m.classic.user_data.clone(),
            },
        });
        match strategy {
            Some(strategy) => {
                m.phase = Phase::Releasing(s.now);
                Route::Respond(JoinGroupResponse {
                    generation_id: m.classic.number,
                    protocol_type: Some(self.protocol_type.clone()),
                    protocol_name: Some(strategy.into()),
                    member_id: self.member_id.clone(),
                    ..Default::default()
                })
            }
            None if s.is_takeover => {
                m.phase = Phase::Stopped;
                Route::Hold
            }
            None => {
                m.phase = Phase::Reading;
                Route::Upstream
            }
        }
    }

    fn follow(&self, response: &mut JoinGroupResponse, m: &mut MigratingMember, _: Situation) {
        m.note_timeout(self.rebalance_timeout_ms);
        m.note_generation(response.generation_id);
    }
}

impl Migrates for SyncGroupRequest {
    fn route(&self, m: &mut MigratingMember, _: Situation) -> Route<SyncGroupResponse> {
        m.note_generation(self.generation_id);
        let Some(assignment) = &m.classic.local else { return Route::Upstream };
        Route::Respond(SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: assignment.encode(0).unwrap_or_default(),
            ..Default::default()
        })
    }

    fn follow(&self, response: &mut SyncGroupResponse, m: &mut MigratingMember, s: Situation) {
        m.classic.user_data = ConsumerProtocolAssignment::decode(&response.assignment)
            .ok()
            .and_then(|assignment| assignment.user_data);
        if s.is_takeover {
            m.ask_to_stop(s.now);
            *response =
                SyncGroupResponse { error_code: REBALANCE_IN_PROGRESS, ..Default::default() };
        } else {
            m.phase = Phase::Reading;
        }
    }
}

impl Migrates for HeartbeatRequest {
    fn route(&self, m: &mut MigratingMember, _: Situation) -> Route<HeartbeatResponse> {
        m.note_generation(self.generation_id);
        Route::Upstream
    }

    /// After a takeover was called off, a join gets the member its partitions back.
    fn follow(&self, response: &mut HeartbeatResponse, m: &mut MigratingMember, s: Situation) {
        if s.is_takeover || m.phase != Phase::Reading {
            m.ask_to_stop(s.now);
            response.error_code = REBALANCE_IN_PROGRESS;
        }
    }
}

impl Migrates for LeaveGroupRequest {}
