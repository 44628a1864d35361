//! Workers without work: each runs the state machine of the Rust library on a connection of its own,
//! and stops revoked partitions at once.

use crate::http::Connection;
use anyhow::Result;
use baton_api_types::{HeartbeatRequest, KEYS_TOPIC};
use baton_client::{
    clock::{self, MS},
    machine::{Callback, Config, Effect, HeartbeatOutcome, MemberStateMachine, OutgoingHeartbeat},
};
use std::{
    collections::BTreeSet,
    hash::{BuildHasher, RandomState},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

/// How the workers behave.
#[derive(Clone)]
pub struct Behaviour {
    /// The node that gets the first request.
    pub address: String,
    /// `@keys` stands for the group's keys.
    pub topic: String,
    /// The number of partitions that each worker has in the end.
    pub share: usize,
    /// 0 turns long polls off.
    pub long_poll_ms: u64,
    /// Otherwise all requests go to `address`, as behind a load balancer.
    pub follows_leader: bool,
}

/// What all workers have seen together.
#[derive(Default)]
pub struct Counts {
    pub accepted: AtomicU64,
    /// Requests that were refused or got no response in time.
    pub failed: AtomicU64,
    /// The failed requests that got a response.
    pub refused: AtomicU64,
    /// Partitions that the workers have received.
    pub grants: AtomicU64,
    /// Workers that have exactly their share.
    pub with_share: AtomicU64,
    /// How often a worker has lost its partitions without a revocation.
    pub losses: AtomicU64,
    /// The longest heartbeat without a long poll, in µs.
    pub longest_us: AtomicU64,
}

pub struct Worker {
    group: String,
    behaviour: Arc<Behaviour>,
    counts: Arc<Counts>,
    machine: MemberStateMachine,
    owned: BTreeSet<i32>,
    address: String,
    connection: Option<Connection>,
}

impl Worker {
    pub fn new(group: String, behaviour: Arc<Behaviour>, counts: Arc<Counts>) -> Worker {
        let (seed, mut draws) = (RandomState::new(), 0u64);
        let mut random = move || {
            draws += 1;
            u128::from(seed.hash_one(draws)) << 64 | u128::from(seed.hash_one(!draws))
        };
        let config = Config {
            member_id: format!("{:032x}", random()),
            member_id_is_random: true,
            topics: vec![behaviour.topic.clone()],
            rebalance_timeout_ms: 60_000,
            instance_id: None,
            rack: None,
            assignor: None,
            predecessor_dead: false,
            long_poll_ms: behaviour.long_poll_ms,
            request_timeout_ms: 1_500,
            self_fencing: true,
        };
        let machine = MemberStateMachine::new(config, Box::new(random));
        let (address, owned) = (behaviour.address.clone(), BTreeSet::new());
        Worker { group, behaviour, counts, machine, owned, address, connection: None }
    }

    /// Sends heartbeats until the task is dropped.
    pub async fn run(mut self) {
        loop {
            match self.machine.next_heartbeat(clock::now()) {
                Some(heartbeat) => {
                    let ticket = heartbeat.ticket;
                    let outcome = self.send(heartbeat).await;
                    self.machine.handle_response(ticket, outcome, clock::now());
                }
                None => {
                    let ms = self.machine.next_wakeup().saturating_sub(clock::now()).div_ceil(MS);
                    tokio::time::sleep(Duration::from_millis(ms.min(1_000))).await
                }
            }
            self.carry_out_effects();
        }
    }

    async fn send(&mut self, heartbeat: OutgoingHeartbeat) -> HeartbeatOutcome {
        let OutgoingHeartbeat { member_id, timeout_ms, mut body, .. } = heartbeat;
        if self.behaviour.topic == KEYS_TOPIC && body.subscribed_topics.is_some() {
            body.keys = true;
        }
        let (began, limit) = (Instant::now(), Duration::from_millis(timeout_ms + body.wait_ms));
        let outcome = tokio::time::timeout(limit, self.exchange(&member_id, &body)).await;
        let outcome = outcome.ok().and_then(Result::ok).unwrap_or(HeartbeatOutcome::NoAnswer);
        if body.wait_ms == 0 {
            self.counts.longest_us.fetch_max(began.elapsed().as_micros() as u64, Relaxed);
        }
        let is_accepted = matches!(outcome, HeartbeatOutcome::Accepted(_));
        let count = if is_accepted { &self.counts.accepted } else { &self.counts.failed };
        count.fetch_add(1, Relaxed);
        if matches!(outcome, HeartbeatOutcome::Refused(_)) {
            self.counts.refused.fetch_add(1, Relaxed);
        }
        outcome
    }

    /// The connection is kept only if the response arrives.
    async fn exchange(
        &mut self,
        member: &str,
        body: &HeartbeatRequest,
    ) -> Result<HeartbeatOutcome> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::open(&self.address).await?,
        };
        let path = format!("/v1/groups/{}/members/{member}/heartbeat", self.group);
        let body = serde_json::to_vec(body)?;
        let (status, response) = connection.send("POST", &path, body.into()).await?;
        match connection.leader.take() {
            Some(leader) if self.behaviour.follows_leader && leader != self.address => {
                self.address = leader
            }
            _ => self.connection = Some(connection),
        }
        Ok(match status {
            200 => HeartbeatOutcome::Accepted(serde_json::from_slice(&response)?),
            _ => HeartbeatOutcome::Refused(serde_json::from_slice(&response)?),
        })
    }

    fn carry_out_effects(&mut self) {
        let had_share = self.owned.len() == self.behaviour.share;
        while let Some(effect) = self.machine.next_effect() {
            let (callback, stopped) = match effect {
                Effect::Grant(granted) => {
                    self.counts.grants.fetch_add(granted.len() as u64, Relaxed);
                    self.owned.extend(granted.iter().map(|(p, _)| p.partition));
                    continue;
                }
                Effect::Revoke(granted) => (Callback::Revoke, granted),
                Effect::Lose { granted, .. } => {
                    self.counts.losses.fetch_add(1, Relaxed);
                    (Callback::Lost, granted)
                }
                _ => continue,
            };
            for (p, _) in &stopped {
                self.owned.remove(&p.partition);
            }
            self.machine.callback_finished(callback, &stopped, clock::now());
        }
        match (had_share, self.owned.len() == self.behaviour.share) {
            (false, true) => self.counts.with_share.fetch_add(1, Relaxed),
            (true, false) => self.counts.with_share.fetch_sub(1, Relaxed),
            _ => 0,
        };
    }
}
