//! Random sequences of requests of classic clients with leader changes, lapses and lost entries. No
//! generation has two member lists or two assignments, sessions expire exactly, and every request
//! gets a response.
use super::*;
use crate::common::Rng;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Sent {
    Join(usize),
    Sync(usize, i32),
    Other,
}

struct Walk {
    w: ShardHarness,
    r: Rng,
    clients: Vec<ClassicClient>,
    sent: BTreeMap<Ticket, Sent>,
    /// The members of each generation, by instance id if they have one.
    lists: BTreeMap<i32, BTreeSet<String>>,
    /// The assignment of each member in each generation.
    assignments: BTreeMap<(i32, String), Opaque>,
    term: u64,
    /// The last start of each session: at a heartbeat, a leader change, the join or its response.
    session_starts: BTreeMap<MemberId, u64>,
    generation: i32,
    counts: BTreeMap<&'static str, u64>,
}
const SESSION: u64 = 6_000;
const REBALANCE: u64 = 9_000;

fn name(id: &MemberId, instance: Option<&InstanceId>) -> String {
    instance.map_or_else(|| id.to_string(), |i| format!("static {i}"))
}

impl Walk {
    fn new(seed: u64) -> Self {
        let mut r = Rng(seed);
        let clients = (0..5)
            .map(|i| ClassicClient {
                instance: (i < 2).then(|| format!("i{i}").as_str().into()),
                protocol_type: "consumer",
                protocols: ["range", "sticky"]
                    .iter()
                    .skip(r.below(2) as usize)
                    .map(|p| (p.to_string(), Opaque::from(vec![i as u8])))
                    .rev()
                    .collect(),
                session_ms: SESSION,
                rebalance_ms: REBALANCE,
                version: if i == 4 { 3 } else { 9 },
                ..ClassicClient::new("")
            })
            .collect();
        Walk {
            w: ShardHarness::new(&[]),
            r,
            clients,
            sent: BTreeMap::new(),
            lists: BTreeMap::new(),
            assignments: BTreeMap::new(),
            term: 1,
            session_starts: BTreeMap::new(),
            generation: 0,
            counts: BTreeMap::new(),
        }
    }
    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }
    fn state(&self) -> Option<&ClassicGroup> {
        self.w.shard.group(&"g".into()).and_then(|g| g.classic.as_deref())
    }

    fn step(&mut self) {
        let i = self.r.below(self.clients.len() as u64) as usize;
        match self.r.below(20) {
            0..6 => self.join(i),
            6..11 => self.sync(i),
            11..15 => self.heartbeat(i),
            15 if self.r.one_in(2) => self.leave(i),
            16 if self.r.one_in(3) => self.restart(i),
            17 if self.r.one_in(3) => self.change_leader(),
            18 if self.r.one_in(3) => self.lose_entry(i),
            _ => {
                let ms = [1, 50, 700, 3_000, SESSION][self.r.below(5) as usize];
                self.advance(ms);
            }
        }
        self.check();
    }

    fn send(&mut self, what: Sent, command: Command) {
        let t = self.w.send(command);
        self.sent.insert(t, what);
    }
    fn join(&mut self, i: usize) {
        self.clients[i].random = u128::from(self.r.bits());
        let join = self.clients[i].join();
        self.send(Sent::Join(i), join);
    }
    fn sync(&mut self, i: usize) {
        let salt = self.r.bits();
        let c = &self.clients[i];
        // Each assignment is unique, so that a second one for the same generation is detected.
        let assignments = c.members.iter().map(|m| (m.clone(), opaque(&format!("{m} {salt}"))));
        let (generation, sync) = (c.generation, c.sync_with(assignments.collect()));
        self.send(Sent::Sync(i, generation), sync);
    }
    fn heartbeat(&mut self, i: usize) {
        let c = &self.clients[i];
        let id = c.id.clone();
        let t = self.w.send(c.heartbeat());
        let response =
            self.w.response(t).expect("an immediate response without an entry in flight");
        if matches!(
            response,
            Ok(_) | Err(GroupError::Classic { code: ClassicCode::RebalanceInProgress, .. })
        ) {
            self.session_starts.insert(id, self.w.now.mono_ms);
            self.count("accepted heartbeats");
        }
    }
    fn leave(&mut self, i: usize) {
        let leave = self.clients[i].leave();
        self.send(Sent::Other, leave);
    }
    /// A client restarts. A static one keeps its instance id.
    fn restart(&mut self, i: usize) {
        self.clients[i].forget();
        self.join(i);
    }
    fn change_leader(&mut self) {
        self.term += 1;
        if self.r.one_in(3) {
            // a lapse: the same leader restarts all timers
            self.w.shard.lead(1, 1, self.w.now);
            self.count("lapsed leases");
        } else {
            let mut next = Shard::restore(1, Default::default(), &self.w.shard.snapshot())
                .expect("a valid snapshot");
            self.w.shard.step_down();
            self.w.run();
            self.responses();
            next.lead(1, 1, self.w.now);
            self.w.shard = next;
            self.count("leader changes");
        }
        self.w.run();
        let now = self.w.now.mono_ms;
        let all: Vec<MemberId> =
            self.state().map(|c| c.members.keys().cloned().collect()).unwrap_or_default();
        self.session_starts.extend(all.into_iter().map(|m| (m, now)));
    }
    /// A request whose entry is lost, because another entry takes its place in the log.
    fn lose_entry(&mut self, i: usize) {
        self.w.auto_commit = false;
        let before = self.w.log.len();
        self.join(i);
        if self.w.log.len() > before {
            let lost = self.w.log.pop().expect("a proposed entry");
            self.w.shard.replay(&LogEntry {
                node: 9,
                base_sequence: lost.base_sequence,
                ..LogEntry::default()
            });
            self.w.shard.replay(&lost);
            self.count("lost batches");
            let now = self.w.now.mono_ms;
            let all: Vec<MemberId> =
                self.state().map(|c| c.members.keys().cloned().collect()).unwrap_or_default();
            self.session_starts.extend(all.into_iter().map(|m| (m, now)));
        }
        self.w.auto_commit = true;
        self.w.run();
    }
    /// Advances the clock from timer to timer. A member must not expire before its session is over.
    fn advance(&mut self, ms: u64) {
        let end = self.w.now.mono_ms + ms;
        while let Some(at) = self.w.shard.poll_timeout().filter(|at| *at <= end) {
            let from = self.w.log.len();
            self.w.advance(at.saturating_sub(self.w.now.mono_ms));
            let expired: Vec<MemberId> = self.w.log[from..]
                .iter()
                .flat_map(|e| &e.batches)
                .flat_map(|b| &b.records)
                .filter_map(|r| match r {
                    Record::History(h)
                        if h.kind.as_str() == "expired" && h.cause.contains("for its session") =>
                    {
                        h.member.clone()
                    }
                    _ => None,
                })
                .collect();
            for m in expired {
                let silent = self.w.now.mono_ms - self.session_starts.get(&m).copied().unwrap_or(0);
                assert!(silent >= SESSION, "{m} was expired after {silent} ms");
                self.count("expired sessions");
            }
            self.check();
        }
        let rest = end - self.w.now.mono_ms;
        self.w.advance(rest);
    }

    fn responses(&mut self) {
        for (ticket, result) in std::mem::take(&mut self.w.responses) {
            let sent = self.sent.remove(&ticket).expect("each request has one response");
            match (sent, result) {
                (Sent::Join(i), Ok(Response::Classic(ClassicResponse::Joined(j)))) => {
                    self.joined(i, *j)
                }
                (
                    Sent::Join(i),
                    Err(GroupError::Classic {
                        code: ClassicCode::MemberIdRequired,
                        member: Some(m),
                    }),
                ) => self.clients[i].id = m,
                (
                    Sent::Join(i),
                    Err(GroupError::Classic {
                        code: ClassicCode::UnknownMemberId | ClassicCode::FencedInstanceId,
                        ..
                    }),
                ) => self.clients[i].id = "".into(),
                (
                    Sent::Sync(i, generation),
                    Ok(Response::Classic(ClassicResponse::Synced { assignment, .. })),
                ) => {
                    let c = &self.clients[i];
                    let key = (generation, name(&c.id, c.instance.as_ref()));
                    let first =
                        self.assignments.entry(key.clone()).or_insert_with(|| assignment.clone());
                    assert_eq!(*first, assignment, "{key:?} has two assignments");
                    self.count("synced");
                }
                (_, _) => {}
            }
        }
    }
    fn joined(&mut self, i: usize, j: JoinedGeneration) {
        if !j.members.is_empty() {
            let list: BTreeSet<String> =
                j.members.iter().map(|m| name(&m.member, m.instance_id.as_ref())).collect();
            let first = self.lists.entry(j.generation).or_insert_with(|| list.clone());
            assert_eq!(*first, list, "generation {} has two lists", j.generation);
        }
        if j.generation != self.generation {
            self.session_starts.insert(j.member.clone(), self.w.now.mono_ms);
        }
        self.clients[i].adopt(&j);
        self.count("joined");
    }

    /// Checks the state after every step.
    fn check(&mut self) {
        self.responses();
        let now = self.w.now.mono_ms;
        let g: GroupId = "g".into();
        let Some(group) = self.w.shard.group(&g) else { return };
        assert_eq!(invariants::check_group(group), Vec::<String>::new());
        let (Some(c), Some(volatile)) =
            (group.classic.as_deref(), self.w.shard.classic_volatile_state(&g))
        else {
            panic!("a classic group")
        };
        assert!(
            volatile
                .joining
                .keys()
                .chain(volatile.syncing.keys())
                .chain(&volatile.pending_sync)
                .all(|m| c.members.contains_key(m)),
            "waiting clients are members: {volatile:?}"
        );
        assert!(
            volatile.joining.is_empty() || c.phase == ClassicPhase::Preparing,
            "waiting joins in phase {:?}",
            c.phase
        );
        assert!(
            volatile.syncing.is_empty() || c.phase == ClassicPhase::Completing,
            "waiting syncs in phase {:?}",
            c.phase
        );
        if c.phase == ClassicPhase::Preparing {
            assert!(
                volatile.initial.is_some()
                    || c.members.is_empty()
                    || !volatile.pending_joins.is_empty()
                    || volatile.joining.len() < c.members.len(),
                "the join phase continues although all members have joined"
            );
        }
        for m in c.members.keys() {
            self.session_starts.entry(m.clone()).or_insert(now);
        }
        self.generation = c.generation;
        // A member without a waiting request expires after one session. Heartbeats and responses
        // renew it.
        for m in c
            .members
            .keys()
            .filter(|m| !volatile.joining.contains_key(*m) && !volatile.syncing.contains_key(*m))
        {
            let session_starts = self.session_starts[m];
            // A sync can wait for the whole sync phase.
            assert!(
                now < session_starts + REBALANCE + SESSION,
                "{m} is silent for {} ms",
                now - session_starts
            );
        }
        self.session_starts.retain(|m, _| c.members.contains_key(m));
    }

    /// Stops all clients. Every request gets a response, and the group becomes empty.
    fn end(&mut self) {
        self.advance(600_000);
        self.check();
        assert!(self.sent.is_empty(), "requests without a response: {:?}", self.sent);
        if let Some(c) = self.state() {
            assert_eq!((c.phase, c.members.len()), (ClassicPhase::Empty, 0));
        }
    }
}

fn walk(seed: u64, steps: usize) -> BTreeMap<&'static str, u64> {
    let mut walk = Walk::new(seed);
    (0..steps).for_each(|_| walk.step());
    walk.end();
    walk.counts
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 150,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]
    #[test]
    fn generations_are_unique_and_sessions_exact(seed in any::<u64>()) {
        walk(seed, 200);
    }
}

#[test]
fn walks_cover_all_important_events() {
    let mut sum: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..60 {
        for (what, n) in walk(seed, 200) {
            *sum.entry(what).or_default() += n;
        }
    }
    println!("{sum:?}");
    for what in [
        "accepted heartbeats",
        "joined",
        "synced",
        "leader changes",
        "lapsed leases",
        "lost batches",
        "expired sessions",
    ] {
        assert!(sum.get(what).copied().unwrap_or(0) >= 20, "{what} hardly happens: {sum:?}");
    }
}
