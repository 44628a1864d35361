//! Runs one seed: members, network, nodes and sinks around the replicas. After the faults have
//! ended, every group must settle. Some runs then go on to the phase of `steady_changes`.

mod aborted_polls;
mod admin_calls;
mod admin_faults;
mod client_checks;
mod client_faults;
mod clients;
mod connections;
mod events;
mod faults;
mod idle_weeks;
mod keys;
mod load;
mod member_faults;
mod nodes;
mod phases;
mod proposals;
mod rare_fields;
mod rebalance_timeouts;
mod requests;
mod scenarios;
mod settled;
pub mod steady_changes;
pub mod streams;
mod ticketed_calls;
mod upcoming;

use crate::{
    client::KafkaClient, client_checker::ClientChecker, member::*, plan::*, replicas::Replicas,
    request_fields::SentFields, timeline::Timeline,
};
use baton_checkers::{
    CheckResult, GroupPartition, InvariantViolation,
    linear::{
        CallHistory, Report,
        history::CallId,
        monotone::{Floor, Monotone},
        offsets::{self, Offsets},
    },
    responses,
    state::{self, StateChecker, Waiver, check_complete},
    timers, violation,
};
use baton_coordinator::{
    command::*, types::config::GroupConfig, types::encoding::FeatureLevel, types::ids::*,
    types::topics::*,
};
use baton_testkit::Rng;
use events::Event;
use requests::Call;
use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

/// The result of a run.
pub struct RunResult {
    pub seed: u64,
    pub plan: FaultPlan,
    /// The time and description of the broken invariant.
    pub broken: Option<(Ms, InvariantViolation)>,
    pub event_counts: EventCounts,
    pub grants: u64,
    /// The cause of each overlap that was waived.
    pub waived: Vec<Waiver>,
    /// A digest of the run. It is equal for two runs of the same seed.
    pub digest: u64,
    /// All events in order. Empty unless requested.
    pub log: Vec<String>,
    /// Owners and faults over time. Empty unless requested.
    pub timeline: Timeline,
    /// The groups and the leader's timers when an invariant was broken.
    pub state: String,
    pub settled_after: Ms,
    /// The extent of the linearizability check.
    pub linearizability: Report,
    pub simulated_ms: Ms,
}

/// Beliefs are checked whenever one may have started, and at least this often.
const BELIEF_CHECK_MS: Ms = 100;

/// The simulated system.
pub struct Simulation {
    rng: Rng,
    plan: FaultPlan,
    now: Ms,
    replicas: Replicas,
    processes: Vec<HttpMember>,
    clients: Vec<KafkaClient>,
    client_checker: ClientChecker,
    /// The names of all topics that ever existed, by id.
    topic_names: BTreeMap<u128, TopicName>,
    /// The topics as clients see them.
    topics: Arc<crate::client::ClientTopics>,
    groups: Vec<GroupId>,
    metadata: Metadata,
    queue: BTreeMap<(Ms, u64), Box<Event>>,
    next_event: u64,
    calls: Vec<Call>,
    checker: StateChecker,
    /// Commits, fetches and administrative calls as the nodes received and answered them. The times
    /// are numbers that grow with every event.
    call_history: CallHistory<GroupPartition, Offsets>,
    linearizability: Report,
    event_number: u64,
    /// The last (assignment revision, epoch) in a response to each member.
    responses: Monotone<(GroupId, MemberId, Incarnation), (u64, Epoch)>,
    /// Random numbers for administrators. They are separate, so that changes here leave the other
    /// events of a seed as they are.
    admin_rng: Rng,
    /// The same for late writes.
    write_rng: Rng,
    ticketed_admin: Option<ticketed_calls::TicketedAdmin>,
    event_counts: EventCounts,
    sent_fields: SentFields,
    log: Option<Vec<String>>,
    timeline: Timeline,
    digest: u64,
    /// The arrival time of the last successful heartbeat of each process.
    last_heartbeats: BTreeMap<(GroupId, MemberId, Incarnation), Ms>,
    /// When each member was last given each epoch.
    member_epochs: BTreeMap<(GroupId, MemberId, Epoch), Ms>,
    /// By process.
    contacts: BTreeMap<(usize, usize), aborted_polls::Contact>,
    /// The last batch that each node proposed: term, base sequence, groups.
    proposed: BTreeMap<usize, (Term, u64, BTreeSet<GroupId>)>,
    offsets: BTreeMap<GroupPartition, i64>,
    /// The greatest commit number that reached a leader, by partition and token.
    commit_numbers: BTreeMap<(GroupPartition, u64), u64>,
    /// (node, call): requests that reached a paused node, which has not read them yet.
    unread_requests: BTreeSet<(usize, usize)>,
    /// (node, call): requests that a node has accepted and not answered yet.
    open_requests: BTreeSet<(usize, usize)>,
    /// Join phases that were proposed. Members that waited for an assignment at that time must be
    /// told.
    join_phases: Vec<phases::JoinPhase>,
    revocations: phases::Revocations,
    wait_starts: rebalance_timeouts::WaitStarts,
    /// The group of a slow member, the end of its repeated session changes, and whether the next
    /// one raises the session.
    session_changes: Option<(GroupId, Ms, bool)>,
    /// Leaders that were paused, and until when.
    leader_pauses: Vec<(usize, Ms)>,
    /// A metadata revision that the next leader may not have received yet.
    unseen_revision: Option<u64>,
    incarnations: u128,
    /// A member may have started to use a partition since the last check. Beliefs start with
    /// responses or steps of clients, and end at any time.
    belief_started: bool,
    /// When the groups had settled after the faults.
    settled_at: Option<Ms>,
    /// No topic is created, extended or deleted any more.
    topics_frozen: bool,
}

/// Runs one seed with a seeded bug (0 for none). `keep_log` records all events.
pub fn run(seed: u64, bug: u8, keep_log: bool) -> RunResult {
    baton_seeded_bugs::set(bug);
    let mut w = Simulation::new(seed, keep_log);
    let plan = w.plan;
    let played = catch_unwind(AssertUnwindSafe(|| w.run(seed)));
    let result = played.unwrap_or_else(|p| {
        let text = p
            .downcast_ref::<String>()
            .cloned()
            .or(p.downcast_ref::<&str>().map(|s| s.to_string()))
            .unwrap_or_default();
        violation("panic", text)
    });
    baton_seeded_bugs::set(0);
    let simulated_ms = w.now;
    let settled_after = w.settled_at.unwrap_or(w.now).saturating_sub(plan.chaos_ms);
    w.timeline.close(w.now, result.as_ref().err());
    // The digest covers the serialized state, so that a refactoring cannot change it unnoticed.
    for node in 0..w.replicas.nodes.len() {
        let digest = w.replicas.nodes[node].shard.digest();
        w.add_to_digest(digest);
    }
    let state = if result.is_err() && w.log.is_some() { w.state() } else { String::new() };
    RunResult {
        seed,
        state,
        simulated_ms,
        timeline: w.timeline,
        plan,
        broken: result.err().map(|b| (w.now, b)),
        event_counts: w.event_counts,
        grants: w.checker.grant_count(),
        waived: w.checker.waived_overlaps().collect(),
        digest: w.digest,
        log: w.log.unwrap_or_default(),
        settled_after,
        linearizability: w.linearizability,
    }
}

impl Simulation {
    fn new(seed: u64, keep_log: bool) -> Simulation {
        let mut r = Rng(seed.wrapping_mul(0x2545_F491_4F6C_DD1D) ^ 0xba70);
        let plan = streams::with_application(seed, FaultPlan::draw(&mut r));
        let plan = upcoming::with_options(seed, plan);
        let plan = keys::with_keys(seed, if is_strict(seed) { plan.strict() } else { plan });
        let plan = rare_fields::with_rare_fields(seed, plan);
        let replicas = Replicas::new(&mut r, &plan);
        let groups = (0..plan.groups).map(|g| GroupId::from(format!("g{g}").as_str())).collect();
        let mut w = Simulation {
            rng: r,
            plan,
            now: 0,
            replicas,
            processes: Vec::new(),
            clients: Vec::new(),
            client_checker: ClientChecker::default(),
            topic_names: BTreeMap::new(),
            topics: Arc::default(),
            groups,
            metadata: Metadata { feature_level: FeatureLevel::NEWEST, ..Metadata::default() },
            queue: BTreeMap::new(),
            next_event: 0,
            calls: Vec::new(),
            checker: StateChecker::bounded(crate::replicas::limits().history_max),
            call_history: CallHistory::default(),
            linearizability: Report::default(),
            event_number: 0,
            responses: Monotone::default(),
            admin_rng: Rng(seed ^ 0x7001),
            write_rng: Rng(seed ^ 0x1a7e),
            ticketed_admin: ticketed_calls::TicketedAdmin::of(seed),
            event_counts: EventCounts::default(),
            sent_fields: SentFields::default(),
            log: keep_log.then(Vec::new),
            timeline: Timeline::default(),
            digest: 0,
            last_heartbeats: BTreeMap::new(),
            member_epochs: BTreeMap::new(),
            contacts: BTreeMap::new(),
            proposed: BTreeMap::new(),
            offsets: BTreeMap::new(),
            commit_numbers: BTreeMap::new(),
            unread_requests: BTreeSet::new(),
            open_requests: BTreeSet::new(),
            join_phases: Vec::new(),
            revocations: phases::Revocations::default(),
            wait_starts: rebalance_timeouts::WaitStarts::default(),
            session_changes: None,
            leader_pauses: Vec::new(),
            unseen_revision: None,
            incarnations: 0,
            belief_started: true,
            settled_at: None,
            topics_frozen: false,
        };
        w.set_up();
        w
    }

    /// Creates the topics and starts the first members.
    fn set_up(&mut self) {
        if self.plan.strict {
            self.checker.waive_nothing();
        }
        for t in ["a", "b"] {
            let partitions = self.plan.partitions;
            self.change_metadata(MetaCommand::DeclareTopic {
                name: t.into(),
                partitions,
                id_if_new: self.metadata.revision as u128 + 1,
            });
        }
        let unread = GroupId::from("forgotten");
        for g in self.groups.clone().into_iter().chain(self.plan.short_retention.then_some(unread))
        {
            if self.plan.short_retention {
                self.change_metadata(MetaCommand::SetGroupConfig {
                    group: g.clone(),
                    settings: [(
                        baton_coordinator::types::config::Setting::OffsetsRetention,
                        Some(1),
                    )]
                    .into(),
                });
            }
        }
        for g in self.groups.clone() {
            if !self.plan.strict {
                self.set_session(&g, self.plan.session_ms);
                self.set_up_application(&g);
                self.set_up_options(&g);
                self.set_rare_settings(&g);
            }
            let mix = self.plan.mixes[self.groups.iter().position(|x| *x == g).unwrap_or(0)];
            for m in 0..self.plan.members {
                match mix {
                    Mix::Http => self.spawn(&g, &format!("m{m}"), false),
                    Mix::All if self.rng.pct(35) => self.spawn(&g, &format!("m{m}"), false),
                    _ => self.spawn_any_client(&g),
                }
            }
        }
    }

    /// Adds a line to the log and an event to the timeline, if the log is kept.
    fn log_event(&mut self, text: impl FnOnce(&Simulation) -> String) {
        if self.log.is_some() {
            let text = text(self);
            self.timeline.record_event(self.now, text.clone());
            self.log_message(|_| text);
        }
    }
    /// Adds a line to the log only. The timeline has no messages, because there are too many.
    fn log_message(&mut self, text: impl FnOnce(&Simulation) -> String) {
        if self.log.is_some() {
            let line = format!("{:>7} ms  {}", self.now, text(self));
            self.log.get_or_insert_default().push(line);
        }
    }
    fn state(&self) -> String {
        let n = self.replicas.newest();
        format!(
            "{:#?}\nclocks {:?}\ntimers: {:?}",
            n.shard.state().groups,
            self.replicas.leader.map(|l| self.replicas.clocks(l, self.now)),
            self.replicas.leader.map(|l| self.replicas.nodes[l].shard.due_timers(u64::MAX))
        )
    }
    fn add_to_digest(&mut self, n: u64) {
        self.digest =
            (self.digest ^ n ^ self.now << 20).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(23);
    }
    fn faults_over(&self) -> bool {
        self.now >= self.plan.chaos_ms
    }
    fn schedule(&mut self, when: Ms, event: Event) {
        self.next_event += 1;
        self.queue.insert((when, self.next_event), Box::new(event));
    }

    fn run(&mut self, seed: u64) -> CheckResult {
        while self.now < self.plan.chaos_ms + 6_000 - TICK {
            self.step()?;
        }
        self.settle(self.plan.chaos_ms + SETTLE, Simulation::check_settled)?;
        self.settled_at = Some(self.now);
        let is_default = |g| self.metadata.config_of(g) == GroupConfig::default();
        assert!(!self.plan.strict || self.groups.iter().all(is_default), "settings changed");
        self.run_steady_changes(seed)?;
        let (report, result) = self.call_history.check();
        self.linearizability = report;
        result.and_then(|()| self.check_idle_weeks())
    }

    /// Runs until `check` has passed three times in a row, and all replicas have the same state.
    fn settle(&mut self, deadline: Ms, check: impl Fn(&Self) -> CheckResult) -> CheckResult {
        let mut settled = 0;
        loop {
            self.step()?;
            if !self.now.is_multiple_of(500) {
                continue;
            }
            match check(self) {
                Ok(()) => settled += 1,
                Err(why) if self.now >= deadline => return Err(why),
                Err(_) => settled = 0,
            }
            let nodes = &self.replicas.nodes;
            if settled >= 3 && nodes.iter().all(|n| n.applied == self.replicas.log.len()) {
                if nodes.iter().any(|n| n.shard.digest() != nodes[0].shard.digest()) {
                    return violation("replicas-agree", "the replicas differ at the end");
                }
                return Ok(());
            }
        }
    }

    fn step(&mut self) -> CheckResult {
        self.now += TICK;
        let faults_over = self.faults_over();
        if !faults_over {
            self.faults();
        } else if self.now == self.plan.chaos_ms {
            self.end_faults();
        }
        let term = self.replicas.term;
        self.replicas.step(
            self.now,
            &mut self.rng,
            faults_over,
            &mut self.checker,
            &mut self.event_counts,
        )?;
        self.check_applied_entries()?;
        self.note_applied_revisions();
        if self.replicas.term != term {
            self.fetch_everything();
            self.change_subscriptions_at_stale_leader();
        }
        for i in 0..self.processes.len() {
            let p = &mut self.processes[i];
            if p.alive() && self.now >= p.paused && p.step(self.now) {
                self.event_counts.hit("leases expired");
                self.log_event(|w| format!("the lease of {} expires", w.processes[i].name));
            }
        }
        self.run_events()?;
        self.drive_shards()?;
        for i in 0..self.processes.len() {
            if self.processes[i].alive() && self.now >= self.processes[i].paused {
                self.end_hand_over(i);
                self.send_next_request(i, None);
            }
        }
        self.end_connections();
        self.run_clients();
        self.write_to_sinks()?;
        let check =
            std::mem::take(&mut self.belief_started) || self.now.is_multiple_of(BELIEF_CHECK_MS);
        let result = if check { self.check_believers() } else { Ok(()) };
        // Before a return, so that the timeline shows what the check has found.
        self.record_beliefs();
        result
    }

    fn record_beliefs(&mut self) {
        if self.log.is_none() {
            return;
        }
        let members = self.processes.iter().flat_map(|p| {
            p.beliefs(self.now).map(|(q, t)| (format!("{} {q}", p.group), p.name.clone(), t))
        });
        let clients = self
            .clients
            .iter()
            .flat_map(|c| c.owned.keys().map(|q| (format!("{} {q}", c.group), c.name.clone(), 0)));
        self.timeline.record_beliefs(self.now, members.chain(clients).collect());
    }
}
