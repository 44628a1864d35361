//! What goes wrong in a run, and how its group is set up.

use baton_coordinator::types::{config::ASSIGNOR_NAMES, ids::Partition, keys::key_partition};
use baton_testkit::Rng;
use std::{collections::BTreeSet, ops::Range};

/// The time to load or prepare a key.
pub const LOAD_MS: u64 = 3_000;
const SESSION_MS: u64 = 15_000;
/// How long the worker stays away in [`Trouble::NoStarts`]. By then every library has reported.
pub const RESTART_MS: u64 = 15_000;
/// The libraries' default. That of 0.5 is a minute.
pub const BACKOFF_MAX_MS: u64 = 10_000;
pub const TOPIC: &str = "t";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Trouble {
    /// No key can be loaded or prepared. Those that are loaded keep working.
    StoreDown,
    /// No handler can start, and a worker restarts. Running handlers keep working.
    NoStarts { fails_to_prepare: bool },
    /// Every handler of this worker fails.
    FailingWorker(usize),
    /// The handlers of this many keys fail on every worker.
    FailingKeys(usize),
    /// This many keys kill their process.
    Poison(usize),
    /// This many workers crash soon after each start.
    CrashLoop(usize),
    /// This many workers crash at the same moment, once.
    Crash(usize),
    /// The workers are replaced one by one.
    Deployment { kills: bool },
    /// Baton is unreachable for a minute.
    Outage,
    /// Every handler and preparation fails until `ends_at`. The first `stay_broken` processes keep
    /// failing for as long as the trouble lasts.
    Database { ends_at: u64, stay_broken: usize },
    /// The worker that is added cannot load or prepare any key.
    CannotPrepare,
}

/// What an operator or the cluster does during the trouble.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    AddWorker,
    NewLeader,
    Pause,
    Rebalance,
    Drain(bool),
    Suspend(bool),
    /// This worker hands its keys over, and starts again.
    Stop(usize),
}

/// What a library does about a handler that keeps failing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Library {
    GivesUp,
    RetriesForever,
    /// It gives up, and reports nothing else.
    Old,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub trouble: Trouble,
    pub during: Range<u64>,
    pub events: Vec<(u64, Event)>,
    pub workers: usize,
    pub keys: usize,
    /// A topic with one partition per key. A run numbers these partitions after the keys.
    pub has_topic: bool,
    pub weights: Vec<u32>,
    /// Keys that fail on every worker, whatever the trouble.
    pub background: BTreeSet<usize>,
    pub background_during: Range<u64>,
    /// How long each attempt at a key that fails everywhere hangs before its error.
    pub hang_ms: u64,
    /// The longest pause between two attempts. None: a handler works as soon as it can.
    pub backoff_max_ms: Option<u64>,
    /// The share of requests, and of responses, that are lost.
    pub loss_percent: u64,
    pub seed: u64,
    /// As the setting `consumer.assignor` counts them.
    pub assignor: u64,
    pub library: Library,
    pub prepares: bool,
    pub has_standbys: bool,
    pub is_static: bool,
    pub has_takeover: bool,
    pub maximum: Option<u32>,
    pub suspend_after: u64,
    /// Restarts are delayed as in Kubernetes. Otherwise they take a second.
    pub backs_off: bool,
    /// How long one healthy key may be idle in total, and all of them on average.
    pub idle_max_ms: u64,
    pub mean_idle_max_ms: u64,
}

impl Plan {
    /// Half an hour with 200 keys and no options.
    pub fn plain(trouble: Trouble, workers: usize) -> Plan {
        Plan {
            trouble,
            during: 30_000..1_830_000,
            events: Vec::new(),
            workers,
            keys: 200,
            has_topic: false,
            weights: Vec::new(),
            background: BTreeSet::new(),
            background_during: 10_000..u64::MAX,
            hang_ms: 0,
            backoff_max_ms: None,
            loss_percent: 0,
            seed: 0,
            assignor: 1,
            library: Library::GivesUp,
            prepares: false,
            has_standbys: false,
            is_static: false,
            has_takeover: false,
            maximum: None,
            suspend_after: 4,
            backs_off: true,
            idle_max_ms: u64::MAX,
            mean_idle_max_ms: u64::MAX,
        }
    }

    /// Any 40 consecutive seeds combine each trouble with each assignor.
    pub fn draw(seed: u64) -> Plan {
        let mut r = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0x776b);
        let (workers, has_topic, prepares) = (r.range(4, 6) as usize, r.pct(40), r.pct(50));
        let topics = 1 + usize::from(has_topic);
        let keys = r.range(16, 30) as usize / topics;
        let trouble = match seed % 8 {
            0 => Trouble::StoreDown,
            1 => Trouble::FailingWorker(0),
            2 => Trouble::FailingWorker(workers),
            3 => Trouble::FailingKeys(r.range(1, keys as u64 / 2) as usize),
            4 => Trouble::FailingKeys(keys),
            5 => Trouble::Poison(1),
            6 => Trouble::CrashLoop(1),
            _ => Trouble::NoStarts { fails_to_prepare: prepares && r.pct(50) },
        };
        let prepares = trouble == Trouble::StoreDown || prepares;
        let libraries = [Library::GivesUp, Library::GivesUp, Library::RetriesForever, Library::Old];
        let during = 60_000..660_000;
        let quiet_ms = if matches!(trouble, Trouble::NoStarts { .. }) { RESTART_MS } else { 0 };
        let mut events = vec![(during.end, Event::Drain(false))];
        for event in [
            Event::AddWorker,
            Event::NewLeader,
            Event::Pause,
            Event::Drain(true),
            Event::Suspend(true),
        ] {
            if event == Event::AddWorker || r.pct(30) {
                events.push((during.start + quiet_ms + 1_000 * r.range(1, 200), event));
                events.extend(
                    (event == Event::Suspend(true)).then_some((during.end, Event::Suspend(false))),
                );
            }
        }
        let plan = Plan {
            during,
            events,
            keys,
            has_topic,
            weights: (0..keys).map(|_| if r.pct(25) { r.range(2, 5) as u32 } else { 1 }).collect(),
            background: (0..3).map(|_| r.below((topics * keys) as u64) as usize).collect(),
            hang_ms: if r.pct(30) { 16_000 } else { 0 },
            loss_percent: if r.pct(50) { 3 } else { 0 },
            seed,
            assignor: 1 + seed % 5,
            library: libraries[r.below(4) as usize],
            prepares,
            has_standbys: prepares && r.pct(40),
            is_static: r.pct(25),
            has_takeover: r.pct(40),
            maximum: r.pct(30).then_some((topics * keys.div_ceil(workers - 2)) as u32),
            backs_off: false,
            ..Plan::plain(trouble, workers)
        };
        let idle_max_ms = plan.unavoidable_idle_ms();
        Plan { idle_max_ms, mean_idle_max_ms: idle_max_ms / 3, ..plan }
    }

    /// The second run of a seed: the same group, whose workers back off as the libraries do.
    pub fn draw_repair(seed: u64) -> Plan {
        let mut r = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0x7265);
        let (workers, start) = (r.range(2, 5) as usize, 1_000 * r.range(20, 90));
        let longest_s = [20, 120, 700][r.below(3) as usize];
        let ends_at = start + 1_000 * r.range(1, longest_s);
        let database = |stay_broken| Trouble::Database { ends_at, stay_broken };
        let (trouble, end) = match seed % 8 {
            0 | 1 => (database(0), ends_at),
            2 | 3 => (database(r.range(1, workers as u64 - 1) as usize), ends_at + 120_000),
            4 => (database(workers), ends_at + 60_000),
            5 => (Trouble::FailingKeys(1), start + 720_000),
            _ => (Trouble::CannotPrepare, start + 120_000),
        };
        let events = match trouble {
            Trouble::CannotPrepare => {
                vec![(start, Event::AddWorker), (start + 1_000 * r.range(30, 90), Event::Stop(0))]
            }
            // A rollback: the new processes work.
            _ if seed % 8 == 4 => {
                (0..workers).map(|n| (ends_at + 200 * n as u64, Event::Stop(n))).collect()
            }
            _ => Vec::new(),
        };
        let first = Plan::draw(seed);
        Plan {
            during: start..end,
            events,
            keys: first.keys,
            has_topic: first.has_topic,
            weights: first.weights,
            loss_percent: first.loss_percent,
            seed,
            assignor: first.assignor,
            prepares: first.prepares || trouble == Trouble::CannotPrepare,
            has_standbys: first.has_standbys,
            backoff_max_ms: Some(if r.pct(80) { BACKOFF_MAX_MS } else { 60_000 }),
            ..Plan::plain(trouble, workers)
        }
    }

    /// The cold moves and expired sessions that ten minutes of this trouble may cost a healthy key.
    fn unavoidable_idle_ms(&self) -> u64 {
        let (moves, sessions) = match self.trouble {
            Trouble::StoreDown => (2, 0),
            Trouble::FailingKeys(_) | Trouble::NoStarts { .. } => (10, 0),
            Trouble::FailingWorker(_) => (20, 0),
            // This includes a minute of suspension for a key that is wrongly blamed.
            Trouble::CrashLoop(_) => (10, 9),
            _ => (20, 20),
        };
        moves * LOAD_MS + sessions * SESSION_MS
    }

    /// The number of keys and partitions.
    pub fn size(&self) -> usize {
        self.keys * (1 + usize::from(self.has_topic))
    }

    pub fn partition(&self, n: usize) -> Partition {
        n.checked_sub(self.keys)
            .map_or(key_partition(n as i32), |n| Partition::new(TOPIC, n as i32))
    }

    pub fn number(&self, p: &Partition) -> usize {
        p.partition as usize + if p.topic.is_keys() { 0 } else { self.keys }
    }

    pub fn assignor_name(&self) -> &str {
        ASSIGNOR_NAMES[self.assignor as usize - 1]
    }

    /// What a key counts for the assignor.
    pub fn cost(&self, n: usize) -> u32 {
        let uses_weights = matches!(self.assignor_name(), "weighted" | "load");
        self.weights.get(n).copied().filter(|_| uses_weights).unwrap_or(1)
    }

    /// How many keys the assignor keeps together.
    pub fn unit_size(&self) -> u32 {
        1 + u32::from(self.has_topic && self.assignor_name() == "range")
    }

    /// The first key of a unit.
    pub fn unit_of(&self, n: usize) -> usize {
        if self.unit_size() > 1 { n % self.keys } else { n }
    }

    /// Whether the key fails on every worker at this time.
    pub fn fails(&self, n: usize, now: u64) -> bool {
        self.background_during.contains(&now) && self.background.contains(&n)
            || self.during.contains(&now) && self.is_bad(n)
    }

    /// Whether the key is one of those that fail or kill. They start in the middle.
    pub fn is_bad(&self, key: usize) -> bool {
        match self.trouble {
            Trouble::FailingKeys(n) | Trouble::Poison(n) => {
                let step = self.keys / n;
                key % step == step / 2 && key / step < n
            }
            _ => false,
        }
    }
}
