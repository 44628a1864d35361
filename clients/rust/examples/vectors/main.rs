//! Writes random walks of the member's state machine as JSON lines: every call, every random number
//! that it drew, and everything that it answered. Clients in other languages replay them.
//!
//! `cargo xtask vectors` writes the files in `clients/vectors/`. To look at some walks: `cargo run -p
//! baton-client --example vectors -- statements 3`.

pub mod errors;
mod server;
mod upcoming;

use baton_api_types::*;
use baton_client::{Granted, Partition, clock::MS, machine::*};
use serde_json::{Value, json};
use server::Server;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

/// The walks of a file, and the steps of each.
const WALKS: u64 = 40;
const STEPS: usize = 500;

/// What the coordinator of a walk supports. Each kind includes those before it.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub enum Kind {
    Plain,
    /// What members state about their partitions.
    Statements,
    /// Partitions that members prepare.
    Upcoming,
    /// Keys have values.
    Values,
    /// Responses list only the new grants.
    Differences,
}

/// SplitMix64.
struct Rng(u64);
impl Rng {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
    fn below(&mut self, n: u64) -> u64 {
        self.next() % n
    }
    fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

fn granted(g: &[Granted]) -> Value {
    g.iter().map(|(p, t)| json!([p.topic, p.partition, t])).collect()
}

fn effect(e: &Effect) -> Value {
    match e {
        Effect::Lease { deadline } => json!(["lease", deadline]),
        Effect::Grant(g) => json!(["grant", granted(g)]),
        Effect::Revoke(g) => json!(["revoke", granted(g)]),
        Effect::Stop(g) => json!(["stop", granted(g)]),
        Effect::Lose { granted: g, reason, at } => {
            json!(["lose", granted(g), format!("{reason:?}").to_lowercase(), at])
        }
        Effect::Cap(g, at) => json!(["cap", granted(std::slice::from_ref(g)), at]),
        Effect::IncarnationChanged { member_id, incarnation } => {
            json!(["incarnation", member_id, hex128(*incarnation)])
        }
        Effect::Joined => json!(["joined"]),
        Effect::Refused(p) => json!(["refused", p.code]),
        Effect::Prepare(all) => json!(["prepare", upcoming::preparations(all)]),
        Effect::Use(ids) => json!(["use", upcoming::ids(ids)]),
        Effect::Discard(ids) => json!(["discard", upcoming::ids(ids)]),
    }
}

const CODES: [(&str, bool); 8] = [
    (code::FENCED_MEMBER_EPOCH, false),
    (code::FENCED_REMOVED, false),
    (code::UNKNOWN_MEMBER, false),
    (code::FENCED_INCARNATION, false),
    (code::MEMBER_ID_IN_USE, true),
    (code::UNAVAILABLE, true),
    (code::INVALID_FIELD, false),
    ("A_CODE_OF_2031", true),
];

fn config(r: &mut Rng) -> Config {
    Config {
        member_id: "m".into(),
        member_id_is_random: r.chance(50),
        topics: vec!["a".into(), "b".into()],
        rebalance_timeout_ms: 5_000,
        instance_id: r.chance(30).then(|| "i".into()),
        rack: r.chance(30).then(|| "r".into()),
        assignor: r.chance(30).then(|| "weighted".into()),
        predecessor_dead: r.chance(30),
        long_poll_ms: [0, 2_000][r.below(2) as usize],
        request_timeout_ms: 1_500,
        self_fencing: true,
    }
}

fn config_json(c: &Config) -> Value {
    json!({
        "member_id": c.member_id,
        "member_id_is_random": c.member_id_is_random,
        "topics": c.topics,
        "rebalance_timeout_ms": c.rebalance_timeout_ms,
        "instance_id": c.instance_id,
        "rack": c.rack,
        "assignor": c.assignor,
        "predecessor_dead": c.predecessor_dead,
        "long_poll_ms": c.long_poll_ms,
        "request_timeout_ms": c.request_timeout_ms
    })
}

struct Walk {
    rng: Rng,
    machine: MemberStateMachine,
    server: Server,
    now: u64,
    /// Callbacks that have not returned.
    calls: Vec<(Callback, Vec<Granted>)>,
    /// The partitions that the member may use.
    used: BTreeMap<Partition, u64>,
    preparing: Vec<PreparationId>,
    /// A heartbeat on its way.
    sent: Option<(HeartbeatTicket, HeartbeatRequest)>,
    /// The last response, which can arrive again.
    old: Option<(HeartbeatTicket, HeartbeatResponse)>,
    /// The random numbers that the machine has drawn since the last recorded step.
    drawn: Arc<Mutex<Vec<u64>>>,
    /// The line of the file.
    recording: Value,
}

impl Walk {
    fn new(seed: u64, rng: Rng, config: Config, kind: Kind) -> Walk {
        let drawn: Arc<Mutex<Vec<u64>>> = Arc::default();
        let (log, mut entropy) = (drawn.clone(), Rng(seed ^ 0x00ab_cdef));
        let config_json = config_json(&config);
        let machine = MemberStateMachine::new(
            config,
            Box::new(move || {
                let value = entropy.next() >> 32;
                log.lock().expect("no thread has panicked").push(value);
                u128::from(value)
            }),
        );
        let random = take(&drawn);
        Walk {
            rng,
            machine,
            server: Server::new(kind),
            now: 1_000 * MS,
            calls: Vec::new(),
            used: BTreeMap::new(),
            preparing: Vec::new(),
            sent: None,
            old: None,
            drawn,
            recording: json!({"seed": seed, "config": config_json, "random": random, "steps": []}),
        }
    }

    /// Records a step with all that followed from it.
    fn record(&mut self, mut step: Value) {
        let effects = self.effects();
        let grants =
            effects.iter().flat_map(|e| if let Effect::Grant(g) = e { &g[..] } else { &[] });
        let values: Vec<&str> = grants.filter_map(|g| self.machine.value(g)).collect();
        if !values.is_empty() {
            step["values"] = json!(values);
        }
        step["effects"] = effects.iter().map(effect).collect();
        let wakeup = self.machine.next_wakeup();
        step["wakeup"] = if wakeup == u64::MAX { json!(null) } else { json!(wakeup) };
        step["can_leave"] = json!(self.machine.can_leave());
        step["random"] = json!(take(&self.drawn));
        self.recording["steps"].as_array_mut().expect("it is a list").push(step);
    }

    fn pass_time(&mut self) {
        let waiting = self.sent.is_some();
        let r = &mut self.rng;
        self.now += match r.below(20) {
            0 => 0,
            1..=9 => r.below(60) * MS,
            10..=18 if waiting => r.below(90) * MS,
            10..=18 => self.machine.next_wakeup().saturating_sub(self.now).min(20_000 * MS),
            _ if r.chance(10) => 14_000 * MS,
            _ => r.below(700) * MS,
        };
    }

    /// Does one step. None if the drawn one is not possible.
    fn step(&mut self) -> Option<Value> {
        // Mostly in the order of a healthy member.
        let choice = match self.rng.below(10) {
            0..=5 if self.sent.is_some() => 5,
            0..=5 if !self.calls.is_empty() && !self.server.differences => 8,
            0..=5 => 1,
            _ => self.rng.below(10),
        };
        let now = self.now;
        match choice {
            0 => {
                self.machine.tick(now);
                Some(json!({"do": "tick", "now": now}))
            }
            1..=4 => Some(self.send()),
            5..=7 => self.receive(),
            8 if self.calls.is_empty() => None,
            8 => {
                let overlaps = self.server.differences && self.rng.chance(50);
                Some(self.finish_callback(if overlaps { self.calls.len() - 1 } else { 0 }))
            }
            _ if self.server.asked.is_some() && self.rng.chance(75) => self.report_prepared(),
            _ if self.server.asked.is_some() && self.rng.chance(25) => Some(self.hand_over()),
            _ if self.server.statements && self.rng.chance(40) => self.give_up(),
            _ if self.rng.chance(if self.server.statements { 8 } else { 2 }) => Some(self.leave()),
            _ => None,
        }
    }

    fn finish_callback(&mut self, index: usize) -> Value {
        let (callback, g) = self.calls.remove(index);
        self.machine.callback_finished(callback, &g, self.now);
        let callback = format!("{callback:?}").to_lowercase();
        json!({"do": "finished", "now": self.now, "callback": callback, "granted": granted(&g)})
    }

    fn leave(&mut self) -> Value {
        if !self.server.statements {
            self.machine.leave();
            return json!({"do": "leave", "now": self.now});
        }
        let can_work_ms = self.rng.below(30_000);
        self.machine.leave_within(can_work_ms, self.now);
        json!({"do": "leave", "now": self.now, "can_work_ms": can_work_ms})
    }

    fn give_up(&mut self) -> Option<Value> {
        let n = self.rng.below(self.used.len().max(1) as u64) as usize;
        let (p, token) = self.used.iter().nth(n)?;
        let (granted, ended) = ((p.clone(), *token), self.rng.chance(50));
        let done = self.machine.give_up(&granted, "it fails", ended, self.now);
        let (p, token) = granted;
        Some(json!({
            "do": "give_up", "now": self.now, "granted": [p.topic, p.partition, token],
            "reason": "it fails", "ended": ended, "returns": done
        }))
    }

    fn send(&mut self) -> Value {
        let h = self.machine.next_heartbeat(self.now);
        let returns = h.as_ref().map(|h| {
            json!({
                "ticket": h.ticket.number, "member_id": h.member_id, "timeout_ms": h.timeout_ms,
                "hedged": h.hedged, "body": h.body
            })
        });
        if let Some(h) = h {
            self.sent = Some((h.ticket, h.body));
        }
        json!({"do": "heartbeat", "now": self.now, "returns": returns})
    }

    fn receive(&mut self) -> Option<Value> {
        let r = &mut self.rng;
        let (ticket, body) = if r.chance(3) {
            self.old.clone().map(|(ticket, _)| (ticket, HeartbeatRequest::default()))?
        } else {
            self.sent.take()?
        };
        let outcome = match (r.below(20), &self.old) {
            (0, _) => {
                self.server.answer(&body, r);
                HeartbeatOutcome::NoAnswer
            }
            (1, _) => HeartbeatOutcome::NoAnswer,
            (2, _) => {
                let (code, retriable) = CODES[r.below(8) as usize];
                let mut p = Problem::new(code, "");
                p.retriable = retriable;
                p.retry_after_ms = r.chance(50).then(|| r.below(3_000));
                HeartbeatOutcome::Refused(p)
            }
            (3, Some((_, again))) => HeartbeatOutcome::Accepted(Box::new(again.clone())),
            _ => {
                let mut answer = self.server.answer(&body, r);
                self.server.asked.iter().for_each(|asked| asked.add_to(&body, &mut answer));
                self.server.shorten(&body, &mut answer, r);
                self.old = Some((ticket, answer.clone()));
                HeartbeatOutcome::Accepted(Box::new(answer))
            }
        };
        Some(self.deliver(ticket, outcome))
    }

    fn deliver(&mut self, ticket: HeartbeatTicket, outcome: HeartbeatOutcome) -> Value {
        let recorded = match &outcome {
            HeartbeatOutcome::NoAnswer => json!(null),
            HeartbeatOutcome::Accepted(response) => json!({"response": response}),
            HeartbeatOutcome::Refused(p) => json!({"problem": {
                "code": p.code,
                "retriable": p.retriable,
                "retry_after_ms": p.retry_after_ms,
                "limit": p.limit,
            }}),
        };
        self.machine.handle_response(ticket, outcome, self.now);
        json!({"do": "response", "now": self.now, "ticket": ticket.number, "outcome": recorded})
    }

    /// The effects of the last step.
    fn effects(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        while let Some(e) = self.machine.next_effect() {
            match &e {
                Effect::Grant(g) => self.used.extend(g.iter().cloned()),
                Effect::Revoke(g) => self.calls.push((Callback::Revoke, g.clone())),
                Effect::Lose { granted, .. } => {
                    self.calls.push((Callback::Lost, granted.clone()));
                }
                Effect::Stop(g) => self.used.retain(|p, _| !g.iter().any(|(x, _)| x == p)),
                _ => {}
            }
            self.note_preparations(&e);
            effects.push(e);
        }
        effects
    }
}

fn take(drawn: &Mutex<Vec<u64>>) -> Vec<u64> {
    std::mem::take(&mut *drawn.lock().expect("no thread has panicked"))
}

pub fn walk(seed: u64, steps: usize, kind: Kind) -> Value {
    let mut rng = Rng(seed);
    let config = config(&mut rng);
    let mut w = Walk::new(seed, rng, config, kind);
    for _ in 0..steps {
        if w.rng.chance(25) {
            w.server.change(&mut w.rng);
        }
        w.pass_time();
        let Some(step) = w.step() else { continue };
        w.record(step);
        if w.machine.can_leave() {
            break;
        }
    }
    w.recording
}

/// The lines of a file in `clients/vectors/`.
pub fn walks(kind: Kind, count: u64) -> impl Iterator<Item = String> {
    (1..=count).map(move |seed| walk(seed, STEPS, kind).to_string())
}

#[allow(dead_code, reason = "the test of the files has another main function")]
fn main() {
    let mut args = std::env::args().skip(1);
    let kind = match args.next().as_deref() {
        Some("statements") => Kind::Statements,
        Some("upcoming") => Kind::Upcoming,
        Some("values") => Kind::Values,
        Some("differences") => Kind::Differences,
        Some("errors") => return errors::walks().for_each(|walk| println!("{walk}")),
        _ => Kind::Plain,
    };
    let count = args.next().and_then(|n| n.parse().ok()).unwrap_or(WALKS);
    walks(kind, count).for_each(|line| println!("{line}"));
}
