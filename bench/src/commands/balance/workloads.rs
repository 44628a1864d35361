//! Generated and recorded workloads, in ticks of 10 s.

use anyhow::{Context, Result, ensure};
use baton_testkit::Rng;
use std::f64::consts::TAU;

pub const TICK_MS: u64 = 10_000;
pub const MINUTE: usize = 6;
pub const HOUR: usize = 60 * MINUTE;
/// The first ticks are not measured.
pub const WARM_UP: usize = 30 * MINUTE;
/// How busy a member is on average.
pub const BUSY: f64 = 0.5;
const TICKS: usize = WARM_UP + 3 * HOUR;

#[derive(Clone, Default)]
pub struct Workload {
    /// By tick and key. 1 keeps a member of speed 1 fully busy.
    pub demand: Vec<Vec<f64>>,
    /// The demand without noise.
    pub calm: Vec<Vec<f64>>,
    /// By tick and member.
    pub alive: Vec<Vec<bool>>,
    /// By member. The assignor is not told.
    pub speeds: Vec<f64>,
    /// The ticks from which the time to react counts.
    pub events: Vec<usize>,
    /// The ticks at which the leader changes.
    pub failovers: Vec<usize>,
    /// How often all members are replaced.
    pub restarts: usize,
    /// A key costs this much more in the minute after its move.
    pub cold_cost: f64,
    /// Members know only their sum.
    pub reports_sums: bool,
}

pub type Named = (&'static str, fn(&mut Rng) -> Workload);

/// The constants of the assignor were chosen on these.
pub const TUNING: &[Named] = &[
    ("steady", |r| flat(r, 200, 12, 0.6).noisy(r)),
    ("steady 2000/50", |r| flat(r, 2_000, 50, 0.55).noisy(r)),
    ("64 keys, 16 members", |r| flat(r, 64, 16, 0.45).vary(r, 0.25, 0.25)),
    ("diurnal", diurnal),
    ("hot key", hot_key),
    ("spikes", spikes),
    ("restart", |r| flat(r, 200, 12, 0.6).restart(r, false).noisy(r)),
    ("scale", |r| flat(r, 600, 16, 0.6).scale(r, 24).noisy(r)),
    ("speeds", |r| flat(r, 400, 12, 0.6).speeds(&[0.5, 1.0, 1.5]).noisy(r)),
    ("one key of 2 shares", |r| flat(r, 200, 12, 1.0).noisy(r)),
    ("48 keys", |r| flat(r, 48, 12, 0.5).noisy(r)),
    ("2000/12, hot key", |r| flat(r, 2_000, 12, 0.6).heat(r, 0.6, 30 * MINUTE).noisy(r)),
    ("loud", |r| flat(r, 400, 16, 0.6).vary(r, 0.6, 0.4)),
    ("cron", cron),
    ("surge restart", |r| flat(r, 600, 24, 0.6).restart(r, true).noisy(r)),
    ("cold moves", |r| Workload { cold_cost: 1.0, ..hot_key(r) }),
    ("failovers", |r| Workload {
        failovers: (7 * MINUTE..TICKS).step_by(17 * MINUTE).collect(),
        ..hot_key(r)
    }),
    ("sums only", |r| flat(r, 200, 12, 0.6).noisy(r).sums_only()),
];

/// With few members, a hot key also raises the mean, and hides its own excess.
pub const SMALL: &[Named] =
    &[("4 members, hot key", |r| flat(r, 68, 4, 0.6).heat(r, 0.8, 30 * MINUTE).noisy(r))];

/// These had no influence on the constants.
pub const VALIDATION: &[Named] = &[
    ("waking tenants", waking),
    ("1000/40, hot key, speeds", |r| {
        flat(r, 1_000, 40, 0.5).heat(r, 0.6, 20 * MINUTE).speeds(&[0.8, 1.0, 1.2, 1.0]).noisy(r)
    }),
    ("scale 12 to 36", |r| flat(r, 900, 12, 0.5).scale(r, 36).noisy(r)),
    ("drifting, cold moves", |r| Workload {
        cold_cost: 0.5,
        ..flat(r, 500, 30, 0.4).vary(r, 0.25, 0.5)
    }),
    ("sums only, hot key", |r| hot_key(r).sums_only()),
    ("sums only, one key of 2 shares", |r| flat(r, 200, 12, 1.0).noisy(r).sums_only()),
];

/// A number above 0 and below 1.
fn uniform(r: &mut Rng) -> f64 {
    (r.below(1 << 52) as f64 + 0.5) / (1_u64 << 52) as f64
}

fn normal(r: &mut Rng) -> f64 {
    (-2.0 * uniform(r).ln()).sqrt() * (TAU * uniform(r)).cos()
}

fn below(r: &mut Rng, n: usize) -> usize {
    r.below(n as u64) as usize
}

fn permutation(r: &mut Rng, n: usize) -> Vec<usize> {
    let mut all: Vec<usize> = (0..n).collect();
    (1..n).rev().for_each(|i| all.swap(i, below(r, i + 1)));
    all
}

/// Loads with a Zipf distribution, in random order.
pub fn zipf(r: &mut Rng, keys: usize, members: usize, skew: f64) -> Vec<f64> {
    let of_rank = |rank: usize| (rank as f64 + 1.0).powf(-skew);
    let scale = members as f64 * BUSY / (0..keys).map(of_rank).sum::<f64>();
    permutation(r, keys).into_iter().map(|rank| of_rank(rank) * scale).collect()
}

/// Multiplies each key by a log-normal factor with mean 1 that forgets its value within `seconds`.
fn wander(r: &mut Rng, demand: &mut [Vec<f64>], sigma: f64, seconds: f64) {
    let keep = (-(TICK_MS as f64) / 1e3 / seconds).exp();
    let mut state: Vec<f64> = demand[0].iter().map(|_| normal(r)).collect();
    for row in demand {
        for (load, x) in row.iter_mut().zip(&mut state) {
            *x = keep * *x + (1.0 - keep * keep).sqrt() * normal(r);
            *load *= (sigma * *x - sigma * sigma / 2.0).exp();
        }
    }
}

fn flat(r: &mut Rng, keys: usize, members: usize, skew: f64) -> Workload {
    Workload::new(vec![zipf(r, keys, members, skew); TICKS], members)
}

/// Every 20 minutes another key takes on 80 % of the load of a member.
fn hot_key(r: &mut Rng) -> Workload {
    flat(r, 200, 12, 0.6).heat(r, 0.8, 20 * MINUTE).noisy(r)
}

/// Eight hours of a day. Each tenant has its own time zone, and varies by a factor of 9.
fn diurnal(r: &mut Rng) -> Workload {
    let keys: Vec<_> = zipf(r, 600, 24, 0.6).into_iter().map(|load| (load, uniform(r))).collect();
    let at = |tick: usize| {
        let day = tick as f64 / (24 * HOUR) as f64;
        keys.iter().map(|(load, zone)| load * (1.0 + 0.8 * (TAU * (day + zone)).sin())).collect()
    };
    Workload::new((0..WARM_UP + 8 * HOUR).map(at).collect(), 24).noisy(r)
}

/// About every two minutes some key adds 50 to 150 % of the load of a member, for 10 to 60 s.
fn spikes(r: &mut Rng) -> Workload {
    let mut w = flat(r, 200, 12, 0.6).noisy(r);
    for tick in 0..TICKS {
        if below(r, 2 * MINUTE) == 0 {
            let (key, ticks, size) = (below(r, 200), 1 + below(r, 6), 0.5 + uniform(r));
            w.demand[tick..].iter_mut().take(ticks).for_each(|row| row[key] += size * BUSY);
        }
    }
    w
}

/// A third of the keys work in one minute of every five or ten.
fn cron(r: &mut Rng) -> Workload {
    let mut w = flat(r, 300, 12, 0.5);
    for key in 0..100 {
        let period = [5, 10][below(r, 2)];
        let minute = below(r, period);
        for (tick, row) in w.demand.iter_mut().enumerate() {
            row[key] *= if tick / MINUTE % period == minute { period as f64 } else { 0.0 };
        }
    }
    w.shuffled(r).noisy(r)
}

/// Nine tenants in ten are idle. Each is active for about half an hour at a time.
fn waking(r: &mut Rng) -> Workload {
    let mut w = flat(r, 1_000, 20, 0.4);
    for key in 0..1_000 {
        let mut is_active = r.one_in(10);
        for row in &mut w.demand {
            is_active ^= below(r, if is_active { 30 * MINUTE } else { 270 * MINUTE }) == 0;
            row[key] *= if is_active { 10.0 } else { 0.0 };
        }
    }
    w.noisy(r)
}

impl Workload {
    fn new(demand: Vec<Vec<f64>>, members: usize) -> Workload {
        let alive = vec![vec![true; members]; demand.len()];
        Workload { demand, alive, speeds: vec![1.0; members], ..Workload::default() }
    }

    /// Reads a line for each tick, with a number for each key.
    pub fn parse(text: &str, members: usize) -> Result<Workload> {
        let mut demand: Vec<Vec<f64>> = Vec::new();
        for (n, line) in (1..).zip(text.lines()) {
            let load = |word: &str| {
                let load = word.parse().ok().filter(|x| (0.0..=1e12).contains(x));
                load.with_context(|| format!("line {n}: {word:?} is not a number from 0 to 1e12"))
            };
            let row = line.split_whitespace().map(load).collect::<Result<Vec<f64>>>()?;
            let keys = demand.first().map_or(row.len(), Vec::len);
            ensure!(row.len() == keys, "line {n} has {} numbers, line 1 has {keys}", row.len());
            demand.push(row);
        }
        ensure!(demand.len() > WARM_UP, "a workload needs more than {WARM_UP} lines");
        ensure!(demand[0].len() <= baton_api_types::KEYS_MAX, "a group cannot have so many keys");
        let total = demand.iter().flatten().sum::<f64>() / demand.len() as f64;
        ensure!(total > 0.0, "all loads are 0");
        demand.iter_mut().flatten().for_each(|load| *load *= members as f64 * BUSY / total);
        Ok(Workload::new(demand, members))
    }

    /// With the keys in random order, since the first assignment depends on it.
    pub fn shuffled(&self, r: &mut Rng) -> Workload {
        let order = permutation(r, self.demand[0].len());
        let demand = self.demand.iter().map(|row| order.iter().map(|key| row[*key]).collect());
        Workload::new(demand.collect(), self.speeds.len())
    }

    /// The speed of each member, or 0 while it is not in the group.
    pub fn speeds_alive(&self, tick: usize) -> Vec<f64> {
        let members = self.speeds.iter().zip(&self.alive[tick]);
        members.map(|(speed, is_alive)| if *is_alive { *speed } else { 0.0 }).collect()
    }

    fn noisy(self, r: &mut Rng) -> Workload {
        self.vary(r, 0.25, 0.1)
    }

    /// Adds noise of about 30 s, and a drift of about half an hour.
    fn vary(mut self, r: &mut Rng, noise: f64, drift: f64) -> Workload {
        wander(r, &mut self.demand, drift, 1_800.0);
        self.calm = self.demand.clone();
        wander(r, &mut self.demand, noise, 30.0);
        self
    }

    fn sums_only(self) -> Workload {
        Workload { reports_sums: true, ..self }
    }

    fn speeds(mut self, speeds: &[f64]) -> Workload {
        self.speeds = speeds.iter().copied().cycle().take(self.speeds.len()).collect();
        self
    }

    /// In each period another key takes on this part of the load of a member.
    fn heat(mut self, r: &mut Rng, size: f64, period: usize) -> Workload {
        self.events = (WARM_UP + 1..TICKS).step_by(period).map(|t| t + below(r, MINUTE)).collect();
        for (start, end) in self.events.iter().zip(self.events[1..].iter().chain([&TICKS])) {
            let key = below(r, self.demand[0].len());
            self.demand[*start..*end].iter_mut().for_each(|row| row[key] += size * BUSY);
        }
        self
    }

    /// Once an hour all members are replaced, one each minute. The new one is 30 s late, or early.
    fn restart(mut self, r: &mut Rng, is_early: bool) -> Workload {
        let members = self.speeds.len();
        self.add_absent_members(2 * members);
        for (round, start) in (WARM_UP + 5 * MINUTE..TICKS).step_by(HOUR).enumerate() {
            self.restarts += 1;
            for m in 0..members {
                let (old, new) = if round % 2 == 0 { (m, m + members) } else { (m + members, m) };
                let tick = start + m * MINUTE + below(r, 3);
                let (leave, join) = if is_early { (tick + 3, tick) } else { (tick, tick + 3) };
                self.alive[leave..].iter_mut().for_each(|row| row[old] = false);
                self.alive[join..].iter_mut().for_each(|row| row[new] = true);
            }
        }
        self
    }

    /// Every half hour the group grows to `most` members, or shrinks again.
    fn scale(mut self, r: &mut Rng, most: usize) -> Workload {
        let fewest = self.speeds.len();
        self.add_absent_members(most);
        self.events = (WARM_UP..TICKS).step_by(HOUR / 2).map(|t| t + below(r, MINUTE)).collect();
        for (n, tick) in self.events.iter().enumerate() {
            let count = if n % 2 == 0 { most } else { fewest };
            self.alive[*tick..].fill(permutation(r, most).iter().map(|m| *m < count).collect());
        }
        self
    }

    fn add_absent_members(&mut self, total: usize) {
        self.speeds.resize(total, 1.0);
        self.alive.iter_mut().for_each(|row| row.resize(total, false));
    }
}
