//! What goes wrong in a run, and how its group is set up.

use baton_testkit::Rng;
use std::ops::Range;

/// The time to load or prepare a key.
pub const LOAD_MS: u64 = 3_000;
const SESSION_MS: u64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Trouble {
    /// No key can be loaded or prepared. Those that are loaded keep working.
    StoreDown,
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
}

/// What an operator or the cluster does during the trouble.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Event {
    AddWorker,
    NewLeader,
    Pause,
    Drain(bool),
    Suspend(bool),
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
    /// How long one healthy key may be idle in total.
    pub idle_max_ms: u64,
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
        }
    }

    /// Any 35 consecutive seeds combine each trouble with each assignor.
    pub fn draw(seed: u64) -> Plan {
        let mut r = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0x776b);
        let (workers, keys) = (r.range(4, 6) as usize, r.range(16, 30) as usize);
        let trouble = match seed % 7 {
            0 => Trouble::StoreDown,
            1 => Trouble::FailingWorker(0),
            2 => Trouble::FailingWorker(workers),
            3 => Trouble::FailingKeys(r.range(1, 2) as usize),
            4 => Trouble::FailingKeys(keys),
            5 => Trouble::Poison(1),
            _ => Trouble::CrashLoop(1),
        };
        let prepares = trouble == Trouble::StoreDown || r.pct(50);
        let libraries = [Library::GivesUp, Library::GivesUp, Library::RetriesForever, Library::Old];
        let during = 30_000..630_000;
        let mut events =
            vec![(during.end, Event::Drain(false)), (during.end, Event::Suspend(false))];
        for event in [
            Event::AddWorker,
            Event::NewLeader,
            Event::Pause,
            Event::Drain(true),
            Event::Suspend(true),
        ] {
            if event == Event::AddWorker || r.pct(30) {
                events.push((during.start + 1_000 * r.range(1, 200), event));
            }
        }
        // `range` shifts keys through all members, and one at its maximum has to make room by a cold
        // move (`safety.md` 43).
        let assignor = 1 + seed % 5;
        let allows_maximum = trouble != Trouble::StoreDown || assignor != 2;
        let plan = Plan {
            during,
            events,
            keys,
            assignor,
            library: libraries[r.below(4) as usize],
            prepares,
            has_standbys: prepares && r.pct(40),
            is_static: r.pct(25),
            has_takeover: r.pct(40),
            maximum: (r.pct(30) && allows_maximum).then_some(keys.div_ceil(workers - 2) as u32),
            backs_off: false,
            ..Plan::plain(trouble, workers)
        };
        Plan { idle_max_ms: plan.unavoidable_idle_ms(), ..plan }
    }

    /// The cold moves and expired sessions that ten minutes of this trouble may cost a healthy key.
    fn unavoidable_idle_ms(&self) -> u64 {
        let (moves, sessions) = match self.trouble {
            Trouble::StoreDown => (2, 0),
            Trouble::FailingKeys(_) => (10, 0),
            Trouble::FailingWorker(_) => (20, 0),
            // This includes a minute of suspension for a key that is wrongly blamed.
            Trouble::CrashLoop(_) => (10, 9),
            _ => (20, 20),
        };
        moves * LOAD_MS + sessions * SESSION_MS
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
