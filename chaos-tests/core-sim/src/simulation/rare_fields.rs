//! Fields and settings that the protocols offer, but that the model members and administrators have
//! no reason to use. Some runs add them anyway; `request_fields` checks that none is left out.

use super::Simulation;
use crate::plan::{FaultPlan, Mix};
use baton_coordinator::{
    command::{Command, Heartbeat, KeysCommand, Request, StallReport, StreamsHeartbeat},
    types::{config::Setting, ids::GroupId, topics::MetaCommand},
};
use baton_testkit::Rng;

const RUNS_PCT: u64 = 40;
const RACKS: [&str; 2] = ["north", "south"];

/// The settings that no other step changes, each with its lowest and highest value here.
const SETTINGS: [(Setting, u64, u64); 11] = [
    (Setting::PendingInterval, 0, 300),
    (Setting::AssignmentInterval, 0, 2_000),
    (Setting::HeartbeatHold, 0, 1),
    (Setting::MovePrice, 25, 1_000),
    (Setting::ColdMoves, 0, 1),
    (Setting::SuspendAfter, 0, 5),
    (Setting::StreamsSessionTimeout, 45_000, 47_000),
    (Setting::StreamsHeartbeatInterval, 5_000, 6_000),
    (Setting::StreamsAssignmentInterval, 0, 2_000),
    (Setting::StreamsOffsetInterval, 15_000, 60_000),
    (Setting::StreamsRecoveryLag, 0, 100),
];

pub(super) fn with_rare_fields(seed: u64, plan: FaultPlan) -> FaultPlan {
    let rare_fields = Rng(seed ^ 0xf1e1d).pct(RUNS_PCT);
    let has_only_http = plan.mixes.iter().take(plan.groups).all(|mix| *mix == Mix::Http);
    FaultPlan { rare_fields, singleton: rare_fields && has_only_http && plan.keys == 0, ..plan }
}

impl Simulation {
    pub(super) fn set_rare_settings(&mut self, group: &GroupId) {
        if self.plan.rare_fields {
            let draw = |(setting, low, high)| (setting, Some(self.admin_rng.range(low, high)));
            let settings = SETTINGS.map(draw).into();
            self.change_metadata(MetaCommand::SetGroupConfig { group: group.clone(), settings });
        }
    }

    /// A field that describes the sender has the same value in all of its requests. The others are
    /// set in every third request during the faults.
    pub(super) fn add_rare_fields(&self, call: usize, request: &mut Request) {
        let client = self.calls[call].client;
        let sender = self.calls[call].process.or(client).unwrap_or(call) % 2;
        match &mut request.command {
            Command::Heartbeat(heartbeat) => {
                heartbeat.authenticated = sender == 0;
                heartbeat.singleton = self.plan.singleton && heartbeat.epoch == 0;
            }
            Command::ConsumerGroupHeartbeat(join) if join.epoch == 0 => {
                join.rack = Some(RACKS[sender].into());
                join.assignor = Some(["uniform", "range"][sender].into());
            }
            Command::StreamsHeartbeat(join) if join.epoch == 0 => {
                join.rack = Some(RACKS[sender].into());
                join.tags = Some([("zone".into(), RACKS[sender].into())].into());
            }
            command @ Command::DeleteGroup { force: false } => {
                *command = Command::Keys(KeysCommand::DeleteGroup);
            }
            _ => {}
        }
        if !self.faults_over() && call.is_multiple_of(3) {
            // Kafka's protocols have no such parameter.
            if client.is_none() {
                request.min_meta_revision = self.metadata.revision;
            }
            self.vary_command(call, request);
        }
    }

    fn vary_command(&self, call: usize, request: &mut Request) {
        match &mut request.command {
            Command::Heartbeat(heartbeat) if !self.plan.warm => report_loading(heartbeat),
            Command::StreamsHeartbeat(heartbeat) => report_progress(heartbeat, call),
            Command::Drain(drain) => drain.racks = [RACKS[call % 2].into()].into(),
            Command::Keys(KeysCommand::Change(change)) => {
                change.force = false;
                change.dry_run = call.is_multiple_of(2);
            }
            Command::Commit(commit) => {
                let group = self.replicas.newest().shard.group(&request.group);
                let names = commit.offsets.iter().map(|o| group?.key_of(&o.partition).cloned());
                if let Some(keys) = names.collect() {
                    let commit = commit.clone();
                    request.command = Command::Keys(KeysCommand::Commit { keys, commit });
                }
            }
            _ => {}
        }
    }
}

/// The report is false, so it would let a partition that is in use move without preparation. The
/// simulation of failing workers combines preparation with true reports, including errors.
fn report_loading(heartbeat: &mut Heartbeat) {
    if let Some(first) = heartbeat.owned.iter().flatten().next() {
        let partitions = vec![first.partition];
        heartbeat.stalled.push(StallReport { topic: first.topic.clone(), partitions, error: None });
    }
}

fn report_progress(heartbeat: &mut StreamsHeartbeat, call: usize) {
    let at = |offset| {
        let tasks = heartbeat.standby.as_ref()?;
        Some(tasks.iter().map(|task| (task.clone(), offset)).collect())
    };
    heartbeat.offsets = at(call as i64 % 200);
    heartbeat.end_offsets = at(200);
    heartbeat.shutdown = call.is_multiple_of(10);
}
