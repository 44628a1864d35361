//! A member that prepares partitions before it gets them, and hands its own over when it stops.

use super::*;
use baton_coordinator::types::upcoming::Profile;

/// After this time a preparation that has failed succeeds.
const RETRY_MS: Ms = 3_000;

#[derive(Clone, Debug, Default)]
pub struct Upcoming {
    pub profile: Profile,
    /// No preparation fails or hangs.
    pub is_reliable: bool,
    preparations: BTreeMap<Partition, Preparation>,
    /// The member hands its partitions over until this time on its clock, then it leaves.
    pub hands_over_until: Option<Ms>,
}

#[derive(Clone, Copy, Debug)]
struct Preparation {
    id: AssignmentRevision,
    /// On the member's clock.
    ends_at: Ms,
    fails: bool,
}

impl Upcoming {
    /// Takes the preparations of a newer assignment. Some fail, and some hang for a long time.
    pub(super) fn follow(&mut self, v: &HeartbeatView, local_now: Ms, r: &mut Rng) {
        self.preparations.retain(|p, x| v.upcoming.get(p).is_some_and(|asked| asked.id == x.id));
        let trouble_pct = if self.is_reliable { 0 } else { 10 };
        for (p, asked) in &v.upcoming {
            self.preparations.entry(p.clone()).or_insert_with(|| {
                let longest = if r.pct(trouble_pct) { 20_000 } else { 1_500 };
                Preparation {
                    id: asked.id,
                    ends_at: local_now + r.below(longest),
                    fails: r.pct(trouble_pct),
                }
            });
        }
    }

    /// Every heartbeat repeats all reports, so that late copies contain outdated ones.
    pub(super) fn reports(&self, local_now: Ms) -> BTreeMap<Partition, PreparationReport> {
        let ended = self.preparations.iter().filter(|(_, x)| local_now >= x.ends_at);
        let report = |(p, x): (&Partition, &Preparation)| {
            let has_failed = x.fails && local_now < x.ends_at + RETRY_MS;
            (
                p.clone(),
                PreparationReport { id: x.id, error: has_failed.then(|| "it fails".into()) },
            )
        };
        ended.map(report).collect()
    }

    pub(super) fn discard(&mut self) {
        self.preparations.clear();
    }
}
