//! Runs one assignor on one workload, and measures it.

use super::{
    group::Group,
    workloads::{HOUR, MINUTE, TICK_MS, WARM_UP, Workload},
};

/// An event is dealt with when the peak without noise is at most this.
const REACTED: f64 = 1.25;

#[derive(Clone, Copy, Debug)]
pub struct Outcome {
    /// The mean and the 99th percentile of the peaks of all minutes.
    pub peak: f64,
    pub p99: f64,
    /// Includes the moves that a leave forces.
    pub moves_per_hour: f64,
    /// The moves that took back another within 10 minutes, if a leave forced neither.
    pub undone: f64,
    pub reaction_seconds: Option<f64>,
    /// For each key.
    pub moves_per_restart: Option<f64>,
}

impl Outcome {
    pub fn mean(runs: &[Outcome]) -> Outcome {
        let of = |field: fn(&Outcome) -> Option<f64>| mean(runs.iter().filter_map(field));
        Outcome {
            peak: of(|o| Some(o.peak)).unwrap_or(0.0),
            p99: of(|o| Some(o.p99)).unwrap_or(0.0),
            moves_per_hour: of(|o| Some(o.moves_per_hour)).unwrap_or(0.0),
            undone: runs.iter().map(|o| o.undone).sum(),
            reaction_seconds: of(|o| o.reaction_seconds),
            moves_per_restart: of(|o| o.moves_per_restart),
        }
    }

    /// The geometric mean of the moves keeps the largest workload from deciding alone.
    pub fn total(workloads: &[Outcome]) -> Outcome {
        let logarithm = mean(workloads.iter().map(|o| o.moves_per_hour.ln_1p()));
        Outcome { moves_per_hour: logarithm.map_or(0.0, f64::exp_m1), ..Outcome::mean(workloads) }
    }
}

fn mean(values: impl Iterator<Item = f64>) -> Option<f64> {
    let (sum, count) = values.fold((0.0, 0.0), |(sum, count), x| (sum + x, count + 1.0));
    (count > 0.0).then(|| sum / count)
}

/// The owners of the keys, and how they have changed.
struct Moves {
    owners: Vec<usize>,
    last: Vec<Option<Move>>,
    count: u32,
    undone: u32,
}

#[derive(Clone, Copy)]
struct Move {
    tick: usize,
    from: usize,
    is_forced: bool,
}

impl Moves {
    fn note(&mut self, owners: Vec<usize>, alive: &[bool], tick: usize) {
        for (key, (&from, &to)) in self.owners.iter().zip(&owners).enumerate() {
            if from == to {
                continue;
            }
            let is_forced = !alive[from];
            let last = self.last[key].replace(Move { tick, from, is_forced });
            let returns = |m: Move| m.from == to && !m.is_forced && tick - m.tick <= 10 * MINUTE;
            if tick >= WARM_UP {
                self.count += 1;
                self.undone += u32::from(!is_forced && last.is_some_and(returns));
            }
        }
        self.owners = owners;
    }

    /// How busy each key keeps its owner.
    fn costs(&self, w: &Workload, tick: usize) -> Vec<f64> {
        let cost = |(key, demand): (usize, &f64)| {
            let is_cold = self.last[key].is_some_and(|m| tick - m.tick < MINUTE);
            demand / w.speeds[self.owners[key]] * if is_cold { 1.0 + w.cold_cost } else { 1.0 }
        };
        w.demand[tick].iter().enumerate().map(cost).collect()
    }

    fn sums(&self, of_keys: &[f64], members: usize) -> Vec<f64> {
        let mut sums = vec![0.0; members];
        self.owners.iter().zip(of_keys).for_each(|(owner, x)| sums[*owner] += x);
        sums
    }

    fn has_reacted(&self, w: &Workload, tick: usize) -> bool {
        let sums = self.sums(&w.calm[tick], w.speeds.len());
        let busy: Vec<f64> = sums.iter().zip(&w.speeds).map(|(sum, speed)| sum / speed).collect();
        peak(&busy, &w.calm[tick], &w.speeds_alive(tick)) <= REACTED
    }
}

pub fn run(w: &Workload, assignor: &str) -> Outcome {
    let (ticks, keys) = (w.demand.len(), w.demand[0].len());
    let mut group = Group::new(keys, assignor, &w.alive[0]);
    let mut moves = Moves { owners: group.owners(), last: vec![None; keys], count: 0, undone: 0 };
    let (mut busy, mut reactions, mut event) = (Vec::new(), Vec::new(), None);
    for tick in 0..ticks {
        if w.failovers.contains(&tick) {
            group.fail_over();
        }
        if tick > 0 && w.alive[tick] != w.alive[tick - 1] {
            group.set_members(&w.alive[tick]);
            moves.note(group.owners(), &w.alive[tick], tick);
        }
        if w.events.contains(&tick) {
            reactions.extend(event.replace(tick).map(|start| tick - start));
        }
        let ended = event.take_if(|_| tick == ticks - 1 || moves.has_reacted(w, tick));
        reactions.extend(ended.map(|start| tick - start));

        let costs = moves.costs(w, tick);
        let sums = moves.sums(&costs, w.speeds.len());
        // No member is more than fully busy.
        let cpu = costs.iter().zip(&moves.owners).map(|(cost, owner)| cost / sums[*owner].max(1.0));
        group.end_tick(&cpu.collect::<Vec<_>>(), w.reports_sums);
        busy.push(sums);
        moves.note(group.owners(), &w.alive[tick], tick + 1);
    }
    let mut peaks = peaks_of_minutes(w, &busy);
    peaks.sort_by(f64::total_cmp);
    let (count, seconds) = (f64::from(moves.count), TICK_MS as f64 / 1e3);
    Outcome {
        peak: mean(peaks.iter().copied()).unwrap_or(0.0),
        p99: peaks[(0.99 * (peaks.len() - 1) as f64).round() as usize],
        moves_per_hour: count * HOUR as f64 / (ticks - WARM_UP) as f64,
        undone: f64::from(moves.undone),
        reaction_seconds: mean(reactions.iter().map(|ticks| *ticks as f64 * seconds)),
        moves_per_restart: (w.restarts > 0).then(|| count / (w.restarts * keys) as f64),
    }
}

fn peaks_of_minutes(w: &Workload, busy: &[Vec<f64>]) -> Vec<f64> {
    let means = |rows: &[Vec<f64>]| -> Vec<f64> {
        (0..rows[0].len()).filter_map(|n| mean(rows.iter().map(|row| row[n]))).collect()
    };
    let of_minute = |start: usize| {
        let minute = start..(start + MINUTE).min(busy.len());
        let speeds: Vec<_> = minute.clone().map(|tick| w.speeds_alive(tick)).collect();
        peak(&means(&busy[minute.clone()]), &means(&w.demand[minute]), &means(&speeds))
    };
    (WARM_UP..busy.len()).step_by(MINUTE).map(of_minute).collect()
}

/// The busiest member, relative to what no assignment can undercut.
fn peak(busy: &[f64], demand: &[f64], speeds: &[f64]) -> f64 {
    let max = |values: &[f64]| values.iter().copied().fold(0.0, f64::max);
    let even = demand.iter().sum::<f64>() / speeds.iter().sum::<f64>();
    let bound = even.max(max(demand) / max(speeds));
    if bound > 0.0 { max(busy) / bound } else { 1.0 }
}
