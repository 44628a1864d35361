//! Planned moves, standbys and maximums while everything else fails.

use super::*;
use baton_coordinator::types::{config::Setting, upcoming::Profile};

/// The share of runs in which most HTTP members prepare, of those with a takeover timeout, and of
/// those with the assignor `load`.
const WARM_PCT: u64 = 45;
const TAKEOVER_PCT: u64 = 30;
const LOAD_PCT: u64 = 20;
/// The share of runs in which tombstones expire.
const OLD_AGE_PCT: u64 = 25;
const PREPARE_TIMEOUT_MS: Ms = 5_000;

/// Gives some runs these options. The others stay as the seed has drawn them.
pub(super) fn with_options(seed: u64, plan: FaultPlan) -> FaultPlan {
    let mut r = Rng(seed ^ 0x3a73);
    let (warm, takes_over) = (r.pct(WARM_PCT), r.pct(TAKEOVER_PCT));
    let takeover_ms = if takes_over { r.range(100, 600) } else { 0 };
    let (by_load, old_age) = (r.pct(LOAD_PCT), r.pct(OLD_AGE_PCT));
    FaultPlan { warm, takeover_ms, by_load, old_age, wait: plan.wait || takes_over, ..plan }
}

impl Simulation {
    pub(super) fn set_up_options(&mut self, group: &GroupId) {
        let mut settings = BTreeMap::new();
        if self.plan.warm {
            settings.insert(Setting::PrepareTimeout, Some(PREPARE_TIMEOUT_MS));
            settings.insert(Setting::StandbyReplicas, Some(self.rng.below(2)));
        }
        if self.plan.takeover_ms > 0 {
            settings.insert(Setting::TakeoverTimeout, Some(self.plan.takeover_ms));
        }
        if self.plan.by_load {
            settings.insert(Setting::Assignor, Setting::Assignor.parse("load").ok());
        }
        if !settings.is_empty() {
            self.change_metadata(MetaCommand::SetGroupConfig { group: group.clone(), settings });
        }
    }

    pub(super) fn random_profile(&mut self) -> Profile {
        let pools = self.random_pools();
        if !self.plan.warm {
            return Profile { pools, ..Profile::default() };
        }
        let max_partitions = self.rng.pct(25).then(|| self.rng.range(1, 4) as u32);
        Profile { prepares: self.rng.pct(80), max_partitions, pools }
    }

    pub(super) fn upcoming_faults(&mut self) {
        if !self.plan.warm {
            return;
        }
        if !self.plan.strict && self.rng.ppm(300) {
            let group = self.groups[0].clone();
            self.set_up_options(&group);
        }
        let Some(i) = self.random_member(1_000) else { return };
        let p = &mut self.processes[i];
        if p.makes_statements() && !p.zombie && !p.is_leaving() && p.instance.is_none() {
            let until = p.clock.at(self.now) + self.rng.below(8_000);
            p.upcoming.hands_over_until.get_or_insert(until);
            self.log_event(|w| format!("{} hands its partitions over", w.processes[i].name));
        }
    }

    /// A member that hands over leaves when it has nothing left, or when its time is up.
    pub(super) fn end_hand_over(&mut self, i: usize) {
        let p = &mut self.processes[i];
        let is_over = |until: &mut Ms| p.clock.at(self.now) >= *until || p.target.is_empty();
        if p.upcoming.hands_over_until.take_if(is_over).is_some() && p.makes_statements() {
            p.leave_within(self.now, &mut self.rng, 2_000);
        }
    }

    /// Tells the checker which preparations a member has really finished.
    pub(super) fn note_reports(&mut self, command: &Command) {
        let Command::Heartbeat(h) = command else { return };
        for (p, report) in h.prepared.iter().filter(|(_, report)| report.error.is_none()) {
            self.checker.note_prepared(p, report.id);
        }
    }
}
