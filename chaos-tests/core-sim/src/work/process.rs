//! A worker process as the libraries run it: it loads, prepares, retries, reports and gives up.

use super::plan::{LOAD_MS, Library, Plan, TOPIC, Trouble};
use baton_coordinator::{
    command::*,
    types::{ids::*, keys::KEYS_TOPIC, upcoming::Profile},
};
use baton_shard_harness::{GROUP, HttpMember, ShardHarness};
use baton_testkit::Rng;
use std::collections::BTreeMap;

const POLL_MS: u64 = 2_000;
const GIVE_UP_AFTER_MS: u64 = 5_000;
/// The time until a process notices that a message is lost, and retries.
const RETRY_MS: u64 = 500;
/// A library reports a failure until a retry has run for this time.
const RECOVERY_MS: u64 = 5_000;
/// A run of this length resets the backoff, and so does an absence.
const RESET_MS: u64 = 60_000;

pub struct Process {
    pub member: HttpMember,
    pub started_at: u64,
    pub keys: BTreeMap<usize, Key>,
    pub hands_over: bool,
    /// The time that it has spent waiting to retry lost messages.
    pub lost_ms: u64,
    machine: usize,
    upcoming: BTreeMap<usize, Preparation>,
    /// The open request, and when it was sent.
    open: Option<(Ticket, u64)>,
    has_news: bool,
    network: Rng,
    retries_at: u64,
    /// Outlasts the grants.
    backoffs: BTreeMap<usize, Backoff>,
}

#[derive(Default)]
struct Backoff {
    pause_ms: u64,
    retries_at: u64,
    /// The last failure is still reported.
    is_reported: bool,
}

pub struct Key {
    token: FencingToken,
    pub granted_at: u64,
    loaded_at: u64,
    is_loaded: bool,
    failures: u64,
    pub state: State,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum State {
    Loading,
    /// The handler is going to fail, which its library does not know yet.
    Hanging,
    Working,
    FailingSince(u64),
    GivenUp,
}

struct Preparation {
    id: AssignmentRevision,
    ends_at: u64,
    has_succeeded: Option<bool>,
    is_reported: bool,
}

impl Process {
    pub fn start(machine: usize, plan: &Plan, now: u64) -> Process {
        let topics: &[&str] = if plan.has_topic { &[KEYS_TOPIC, TOPIC] } else { &[KEYS_TOPIC] };
        Process {
            member: HttpMember::new(&format!("w{machine}-{now}"), topics),
            started_at: now,
            keys: BTreeMap::new(),
            hands_over: false,
            lost_ms: 0,
            machine,
            upcoming: BTreeMap::new(),
            open: None,
            has_news: false,
            network: Rng(plan.seed << 32 | (now + machine as u64)),
            retries_at: 0,
            backoffs: BTreeMap::new(),
        }
    }

    /// Runs the handlers. Returns false if a key kills the process.
    pub fn work(&mut self, plan: &Plan, now: u64) -> bool {
        if let Some(backoff_max_ms) = plan.backoff_max_ms {
            self.work_with_backoff(plan, backoff_max_ms, now);
            return true;
        }
        let trouble = plan.during.contains(&now).then_some(plan.trouble);
        let (can_load, can_start) = match trouble {
            Some(Trouble::StoreDown | Trouble::NoStarts { fails_to_prepare: true }) => {
                (false, true)
            }
            Some(Trouble::NoStarts { .. }) => (true, false),
            _ => (true, true),
        };
        let is_bad = |n: usize| trouble.is_some() && plan.is_bad(n);
        let mut has_bad_key = false;
        for (n, x) in self.upcoming.iter_mut().filter(|(_, x)| x.ends_at == now) {
            (x.has_succeeded, self.has_news) = (Some(can_load), true);
            has_bad_key |= is_bad(*n);
        }
        for (n, key) in self.keys.iter_mut().filter(|(_, key)| now >= key.loaded_at) {
            key.is_loaded |= can_load;
            has_bad_key |= is_bad(*n);
            let fails = !key.is_loaded
                || !can_start && key.state != State::Working
                || plan.fails(*n, now)
                || trouble == Some(Trouble::FailingWorker(self.machine));
            let gives_up = plan.library != Library::RetriesForever;
            let hangs = plan.fails(*n, now) && plan.hang_ms > 0;
            // Baton times the failures of a library that reports them, so each attempt is slow.
            let is_timed = hangs && plan.library != Library::Old;
            let retries_ms = GIVE_UP_AFTER_MS + if is_timed { 2 * plan.hang_ms } else { 0 };
            let next = match key.state {
                State::GivenUp => State::GivenUp,
                _ if !fails => State::Working,
                State::Working if is_timed && now < key.loaded_at + plan.hang_ms => State::Hanging,
                State::Loading | State::Hanging if hangs && now < key.loaded_at + plan.hang_ms => {
                    State::Hanging
                }
                State::FailingSince(at) if gives_up && now >= at + retries_ms => State::GivenUp,
                State::FailingSince(at) => State::FailingSince(at),
                _ => State::FailingSince(now),
            };
            self.has_news |= std::mem::replace(&mut key.state, next) != next;
        }
        !(has_bad_key && matches!(trouble, Some(Trouble::Poison(_))))
    }

    fn is_cut_off(&self, plan: &Plan, now: u64) -> bool {
        plan.during.contains(&now)
            && match plan.trouble {
                Trouble::Database { ends_at, stay_broken } => {
                    now < ends_at || self.machine < stay_broken && self.started_at < ends_at
                }
                Trouble::CannotPrepare => self.machine == plan.workers,
                _ => false,
            }
    }

    /// An attempt fails at once. The third failure under a grant gives the key up.
    fn work_with_backoff(&mut self, plan: &Plan, backoff_max_ms: u64, now: u64) {
        let is_cut_off = self.is_cut_off(plan, now);
        for x in self.upcoming.values_mut().filter(|x| x.ends_at == now) {
            (x.has_succeeded, self.has_news) = (Some(!is_cut_off), true);
        }
        for (n, key) in self.keys.iter_mut().filter(|(_, key)| key.state != State::GivenUp) {
            let backoff = self.backoffs.entry(*n).or_default();
            if now < backoff.retries_at {
                key.loaded_at = backoff.retries_at + LOAD_MS;
            } else if is_cut_off || plan.fails(*n, now) {
                if now >= backoff.retries_at + RESET_MS {
                    (backoff.pause_ms, key.failures) = (0, 0);
                }
                backoff.pause_ms = (2 * backoff.pause_ms).clamp(1_000, backoff_max_ms);
                backoff.retries_at = now + backoff.pause_ms * self.network.range(80, 100) / 100;
                key.failures += 1;
                key.state =
                    if key.failures < 3 { State::FailingSince(now) } else { State::GivenUp };
                self.has_news |= !backoff.is_reported || key.state == State::GivenUp;
                backoff.is_reported = true;
            } else if now >= key.loaded_at {
                self.has_news |= key.state == State::Loading;
                key.state = State::Working;
                backoff.is_reported &= now < key.loaded_at.max(key.granted_at) + RECOVERY_MS;
            }
        }
    }

    /// Whether the network loses the next message. The reports are then repeated.
    fn loses_message(&mut self, plan: &Plan, now: u64) -> bool {
        let is_lost = self.network.pct(plan.loss_percent);
        if is_lost {
            (self.open, self.retries_at) = (None, now + RETRY_MS);
            self.lost_ms += RETRY_MS;
            self.upcoming.values_mut().for_each(|x| x.is_reported = false);
        }
        is_lost
    }

    /// Takes the response to the open request, if it has arrived.
    pub fn receive(&mut self, w: &mut ShardHarness, plan: &Plan) {
        let Some(response) = self.open.and_then(|(ticket, _)| w.response(ticket)) else { return };
        self.open = None;
        if self.loses_message(plan, w.now.mono_ms) {
            return;
        }
        let Ok(Response::Heartbeat(v)) = response else { return };
        self.member.apply(&v);
        let (Some(assignment), now) = (&v.assignment, w.now.mono_ms) else { return };
        self.keys.retain(|n, key| assignment.get(&plan.partition(*n)) == Some(&key.token));
        for (p, &token) in assignment {
            let (loaded_at, is_loaded) = match self.upcoming.get(&plan.number(p)) {
                Some(x) if x.has_succeeded != Some(false) => (x.ends_at, x.has_succeeded.is_some()),
                _ => (now + LOAD_MS, false),
            };
            let state = State::Loading;
            let key = Key { token, granted_at: now, loaded_at, is_loaded, failures: 0, state };
            self.keys.entry(plan.number(p)).or_insert(key);
        }
        self.upcoming
            .retain(|n, x| v.upcoming.get(&plan.partition(*n)).is_some_and(|u| u.id == x.id));
        for (p, &UpcomingView { id, .. }) in &v.upcoming {
            let new =
                Preparation { id, ends_at: now + LOAD_MS, has_succeeded: None, is_reported: false };
            self.upcoming.entry(plan.number(p)).or_insert(new);
        }
    }

    /// Keeps a long poll open, and replaces it when there is something to report.
    pub fn send(&mut self, w: &mut ShardHarness, plan: &Plan) {
        if !std::mem::take(&mut self.has_news) && self.open.is_some() {
            return;
        }
        if w.now.mono_ms < self.retries_at || self.loses_message(plan, w.now.mono_ms) {
            return;
        }
        let ticket = Ticket(w.now.mono_ms * 100 + self.machine as u64);
        let heartbeat = match self.member.epoch {
            0 => Heartbeat {
                instance_id: plan.is_static.then(|| format!("i{}", self.machine).into()),
                predecessor_dead: plan.is_static,
                profile: Profile {
                    prepares: plan.prepares,
                    max_partitions: plan.maximum,
                    ..Profile::default()
                },
                obeys_taken: true,
                ..self.member.join_request()
            },
            _ => Heartbeat { poll: Some(poll_id(ticket)), ..self.heartbeat(plan) },
        };
        let request = Request::new(GROUP.into(), Command::Heartbeat(heartbeat));
        w.shard.handle(ticket, Request { budget_ms: Some(1_500), ..request }, w.now);
        self.open = Some((ticket, w.now.mono_ms));
    }

    fn heartbeat(&mut self, plan: &Plan) -> Heartbeat {
        let mut h = self.member.heartbeat_request();
        (h.wait_ms, h.obeys_taken, h.hands_over) = (POLL_MS, true, self.hands_over);
        for (&n, key) in &self.keys {
            let has_failed = matches!(key.state, State::FailingSince(_) | State::GivenUp)
                || self.backoffs.get(&n).is_some_and(|backoff| backoff.is_reported);
            if !has_failed && key.state != State::Loading {
                continue;
            }
            let error = has_failed.then(|| "it has failed".to_string());
            if key.state == State::GivenUp {
                h.owned.get_or_insert_default().remove(&plan.partition(n));
                h.give_up.insert(plan.partition(n), error.unwrap_or_default());
            } else if plan.library != Library::Old && (plan.prepares || error.is_some()) {
                let Partition { topic, partition } = plan.partition(n);
                h.stalled.push(StallReport { topic, partitions: vec![partition], error });
            }
        }
        for (n, x) in self.upcoming.iter_mut().filter(|(_, x)| !x.is_reported) {
            let Some(has_succeeded) = x.has_succeeded else { continue };
            let error = (!has_succeeded).then(|| "the store is down".into());
            h.prepared.insert(plan.partition(*n), PreparationReport { id: x.id, error });
            x.is_reported = true;
        }
        h
    }

    /// The kernel closes the connection of a process that dies.
    pub fn crash(self, w: &mut ShardHarness) {
        let Some((ticket, sent_at)) = self.open else { return };
        let (member, open_ms) = (self.member.id, w.now.mono_ms - sent_at);
        let aborted = AbortedPoll { group: GROUP.into(), member, poll: poll_id(ticket), open_ms };
        w.shard.poll_aborted(&aborted, w.now);
        w.shard.cancel_requests(&[ticket].into());
    }
}

fn poll_id(ticket: Ticket) -> PollId {
    PollId { node: 1, number: ticket.0 }
}
