//! The end of a run: all members disappear, and weeks pass (`safety.md` 18).

use super::*;
use baton_coordinator::types::config::Setting;
use baton_shard_harness::ShardHarness;

const DAY_MS: Ms = 86_400_000;
/// Longer than twice the retention of an empty group.
const IDLE_DAYS: u64 = 16;

impl Simulation {
    /// Only groups that set a retention lose offsets, and they lose all those of topics.
    pub(super) fn check_idle_weeks(&mut self) -> CheckResult {
        let before = self.replicas.nodes[0].shard.clone();
        let after = self.let_weeks_pass();
        for (id, group) in &before.state().groups {
            let has_retention = self.metadata.sets(id, Setting::OffsetsRetention);
            for (partition, offset) in &group.offsets {
                // The offset of a deleted topic or a removed key goes with it.
                let topic = self.metadata.topics.get(&partition.topic);
                let exists = match partition.topic.is_keys() {
                    true => group
                        .keys
                        .as_ref()
                        .is_some_and(|keys| keys.live(partition.partition).is_some()),
                    false => topic.is_some_and(|topic| topic.id == offset.topic_id),
                };
                let must_stay = partition.topic.is_keys() || !has_retention;
                let found = after.shard.group(id).and_then(|group| group.offsets.get(partition));
                if exists && found != must_stay.then_some(offset) {
                    let text =
                        format!("{id} {partition} has {found:?} after {IDLE_DAYS} idle days");
                    return violation("durable", text);
                }
                if exists && must_stay {
                    self.event_counts.hit("offset kept through idle weeks");
                }
            }
        }
        Ok(())
    }

    /// Leads a copy of the shard. Each day, its clock jumps and then runs for an hour.
    fn let_weeks_pass(&self) -> ShardHarness {
        let now = self.replicas.clocks(0, self.now);
        let mut idle = ShardHarness::starting_at(now, crate::replicas::limits());
        idle.shard = self.replicas.nodes[0].shard.clone();
        idle.metadata = self.metadata.clone();
        idle.shard.step_down();
        idle.pass_metadata();
        idle.shard.lead(1, self.replicas.term + 1, now);
        for _ in 0..IDLE_DAYS {
            let end = idle.now.mono_ms + DAY_MS / 24;
            while idle.move_to_deadline(end).is_some() {
                idle.shard.handle_timeout(idle.now);
                loop {
                    match idle.next_entry() {
                        Some(entry) => idle.shard.replay(&entry),
                        None if idle.run_job() => {}
                        None => break,
                    }
                }
            }
            idle.move_to(end + DAY_MS);
        }
        idle
    }
}
