//! Kafka clients: how they start, send requests and handle responses.

use super::*;
use crate::client::{ClientPhase, ClientProtocol, KafkaClient};
use baton_coordinator::{command::classic::*, types::state::STATIC_LEAVE_EPOCH};

/// The topics and regular expressions of a run.
pub(super) const TOPICS: [&str; 4] = ["a", "b", "ab", "c"];
pub(super) const EXPRESSIONS: [&str; 4] = ["a.*", "[bc]", "c|a", ".*b"];

impl Simulation {
    /// Starts a Kafka client, with `instance` as a static member.
    pub(super) fn spawn_client(
        &mut self,
        group: &GroupId,
        kind: ClientProtocol,
        instance: Option<&str>,
    ) {
        self.incarnations += 1;
        let n = self.incarnations;
        let id: MemberId =
            if kind.is_classic() { "".into() } else { format!("k{n}").as_str().into() };
        let protocol = match kind {
            ClientProtocol::Consumer => "consumer",
            ClientProtocol::Eager => "eager",
            ClientProtocol::Cooperative => "cooperative",
            ClientProtocol::Streams => "streams",
        };
        let name = format!(
            "{group}/{protocol}{}#{n}",
            instance.map(|i| format!("@{i}")).unwrap_or_default()
        );
        let subscribed = self.random_topics();
        let mut c = KafkaClient::new(
            name,
            kind,
            group.clone(),
            id,
            instance.map(InstanceId::from),
            subscribed,
            self.now,
        );
        c.next_send += self.rng.below(300);
        c.streams.process = format!("p{}", n / 2);
        c.is_librdkafka = kind == ClientProtocol::Consumer && self.rng.pct(50);
        c.slow_pct = self.plan.slow_pct;
        c.slow_ms = *self.rng.pick(&[200, 1_500, 6_000]).unwrap_or(&200);
        c.rebalance_ms = *self.rng.pick(&[2_000, 3_000, 8_000]).unwrap_or(&3_000);
        c.session_ms = *self.rng.pick(&[6_000, 6_000, 10_000]).unwrap_or(&6_000);
        if kind != ClientProtocol::Consumer {
            c.interval = *self.rng.pick(&[300, 1_000]).unwrap_or(&300);
        }
        if kind == ClientProtocol::Consumer && self.rng.pct(self.plan.regex_pct) {
            c.regex = self.rng.pick(&EXPRESSIONS).map(|e| e.to_string());
            if self.rng.pct(50) {
                c.subscribed.clear();
            }
        }
        // Without a random number, so that the other events of a seed stay as they are.
        c.wait_ms = if self.plan.wait && n.is_multiple_of(2) { 800 } else { 0 };
        // A new process of a static classic member has the configuration of the previous one,
        // because the coordinator gives it the same partitions without reading its subscription
        // (KIP-345).
        if let Some(before) = self.clients.iter().rev().find(|x| {
            instance.is_some() && x.classic() && x.group == *group && x.instance == c.instance
        }) {
            (c.subscribed, c.rebalance_ms, c.session_ms) =
                (before.subscribed.clone(), before.rebalance_ms, before.session_ms);
        }
        self.event_counts.hit(match kind {
            ClientProtocol::Consumer => "kafka consumer starts",
            ClientProtocol::Eager => "eager classic client starts",
            ClientProtocol::Cooperative => "cooperative classic client starts",
            ClientProtocol::Streams => "Kafka Streams client starts",
        });
        self.log_event(|_| match &c.regex {
            Some(regex) => format!("{} starts, subscribes to /{regex}/", c.name),
            None => format!("{} starts", c.name),
        });
        self.clients.push(c);
    }
    /// Starts a Kafka client with a protocol that the group uses.
    pub(super) fn spawn_any_client(&mut self, group: &GroupId) {
        let Some(mix) = self.groups.iter().position(|g| g == group).map(|i| self.plan.mixes[i])
        else {
            return;
        };
        let kind = self.draw_protocol(mix);
        if kind.is_none() {
            return;
        }
        let taken: BTreeSet<String> = self
            .clients
            .iter()
            .filter(|c| c.alive() && c.group == *group)
            .filter_map(|c| c.instance.as_ref().map(|i| i.to_string()))
            .collect();
        let places: Vec<String> =
            (0..3).map(|n| format!("s{n}")).filter(|s| !taken.contains(s)).collect();
        let place =
            if self.rng.pct(self.plan.static_pct) { self.rng.pick(&places).cloned() } else { None };
        if let Some(kind) = kind {
            self.spawn_client(group, kind, place.as_deref())
        }
    }
    pub(super) fn draw_protocol(&mut self, mix: Mix) -> Option<ClientProtocol> {
        let classic =
            if self.plan.cooperative { ClientProtocol::Cooperative } else { ClientProtocol::Eager };
        match mix {
            Mix::Http => None,
            Mix::Consumer => Some(ClientProtocol::Consumer),
            Mix::Classic => Some(classic),
            Mix::Streams => Some(ClientProtocol::Streams),
            Mix::All => Some(if self.rng.pct(45) { ClientProtocol::Consumer } else { classic }),
        }
    }
    pub(super) fn member_count(&self, group: &GroupId) -> usize {
        self.clients.iter().filter(|c| c.alive() && c.group == *group).count()
            + self
                .processes
                .iter()
                .filter(|p| p.alive() && p.group == *group)
                .map(|p| &p.id)
                .collect::<BTreeSet<_>>()
                .len()
    }

    pub(super) fn next_offset(&mut self, place: &GroupPartition) -> i64 {
        let n = self.offsets.entry(place.clone()).or_default();
        *n += 1;
        *n
    }

    pub(super) fn run_clients(&mut self) {
        let topics = self.topics.clone();
        if self.rng.ppm(self.plan.topics * 10)
            || (self.faults_over() && self.now.is_multiple_of(500))
        {
            for i in 0..self.clients.len() {
                if self.clients[i].classic()
                    && self.clients[i].check_topics(&topics, self.now, &mut self.rng)
                {
                    self.event_counts.hit("assigning member notices changed topics");
                }
            }
        }
        for i in 0..self.clients.len() {
            if !self.clients[i].alive() || self.now < self.clients[i].paused {
                continue;
            }
            let c = &mut self.clients[i];
            if c.leaves_at > 0
                && self.now >= c.leaves_at
                && matches!(c.phase, ClientPhase::Steady | ClientPhase::Join)
            {
                c.leaves_at = 0;
                c.leave(false, self.now);
            }
            self.belief_started |= self.clients[i].reconciling();
            if self.clients[i].tick(self.now, &mut self.rng) {
                self.event_counts.hit("classic client considers its session expired");
            }
            let id = self.calls.len() as u64;
            if let Some(command) = self.clients[i].request(self.now, &mut self.rng, id, &topics) {
                let leaves = !self.clients[i].alive();
                if let (Some(epoch), true) = (command.kafka_heartbeat_epoch(), leaves) {
                    self.event_counts.hit(if epoch == STATIC_LEAVE_EPOCH {
                        "epoch -2 sent"
                    } else {
                        "epoch -1 sent"
                    });
                }
                self.send_client_request(i, command);
            }
            self.send_client_commit(i);
        }
        self.clients.iter_mut().for_each(|c| c.note_deleted_topics(&topics));
    }
    fn send_client_request(&mut self, i: usize, command: Command) -> usize {
        let call = self.new_call(None, command);
        let c = &mut self.clients[i];
        c.sent += 1;
        (
            self.calls[call].client,
            self.calls[call].group,
            self.calls[call].attempt,
            self.calls[call].sent,
            self.calls[call].wait_ms,
        ) = (Some(i), c.group.clone(), c.attempt, c.sent, c.wait_ms);
        self.calls[call].deletions =
            self.checker.deletions.get(&c.group).copied().unwrap_or_default();
        self.send(call, None);
        call
    }
    /// Sends a commit under the client's epoch or generation, sometimes for a partition that it
    /// does not own.
    fn send_client_commit(&mut self, i: usize) {
        let c = &self.clients[i];
        if self.faults_over()
            || c.committing.is_some()
            || c.phase == ClientPhase::Leaving
            || c.epoch < 0
            || !self.rng.ppm(self.plan.commits)
        {
            return;
        }
        let owned = self.clients[i].inputs();
        let mut p = self.rng.pick(&owned).cloned();
        if p.is_none() || self.rng.pct(15) {
            self.event_counts.hit("commit for a partition of another member");
            let n = self.rng.below(3) as i32;
            p = self.rng.pick(&TOPICS).map(|t| Partition::new(*t, n));
        }
        let Some(p) = p else { return };
        let c = &self.clients[i];
        let (member, instance_id, classic, epoch) =
            (c.id.clone(), c.instance.clone(), c.classic(), c.epoch);
        let offset = self.next_offset(&(c.group.clone(), p.clone()));
        let offsets = vec![offset_to_commit(p, offset)];
        let command = if classic && self.rng.pct(50) {
            Command::Classic(ClassicCommand::Commit(GenerationCommit {
                member,
                instance_id,
                generation: epoch,
                offsets,
            }))
        } else {
            Command::KafkaCommit(KafkaCommit {
                version: if classic { 8 } else { 9 },
                member,
                instance_id,
                epoch,
                offsets,
            })
        };
        self.event_counts.hit(if classic { "generation commits" } else { "epoch commits" });
        let call = self.send_client_request(i, command);
        self.clients[i].committing = Some((call as u64, self.now + 1_000));
    }

    pub(super) fn deliver_to_client(
        &mut self,
        i: usize,
        call: usize,
        result: Result<Response, GroupError>,
    ) {
        self.belief_started = true;
        self.manage_internal_topics(&result);
        let topics = self.topics.clone();
        let c = &mut self.clients[i];
        if !c.alive() || self.now < c.responses_lost_until {
            return;
        }
        if self.now < c.paused {
            let later = c.paused;
            return self.schedule(later, Event::Response { call, result });
        }
        let before = (c.phase, c.target.clone());
        if let Ok(Response::Classic(ClassicResponse::Joined(j))) = &result {
            c.joined_late = self.client_checker.was_created_before(
                &c.group,
                j.generation,
                self.calls[call].arrived,
            );
        }
        c.handle_response(
            self.now,
            &mut self.rng,
            call as u64,
            self.calls[call].attempt,
            &result,
            &topics,
        );
        if c.phase == ClientPhase::Sync
            && before.0 == ClientPhase::Join
            && c.instance.is_some()
            && c.members_to_assign.is_empty()
            && self.plan.scenarios
            && self.now < self.plan.chaos_ms
            && self.rng.pct(30)
        {
            self.pause_client_before_sync(i);
        }
        let c = &self.clients[i];
        if before != (c.phase, c.target.clone()) || result.is_err() {
            self.log_message(|w| {
                let c = &w.clients[i];
                let result = result.as_ref().err().map_or("ok".into(), ToString::to_string);
                let target: Vec<String> = c.target.keys().map(ToString::to_string).collect();
                let (phase, epoch) = (c.phase, c.epoch);
                format!(
                    "{} <- {result}; now {phase:?}, epoch {epoch}, assignment: {}",
                    c.name,
                    target.join(", ")
                )
            });
        }
    }
}

/// A commit without a token.
pub(super) fn offset_to_commit(partition: Partition, offset: i64) -> CommitOffset {
    CommitOffset {
        partition,
        token: FencingToken(0),
        offset,
        metadata: String::new(),
        leader_epoch: None,
    }
}

/// The log line for a lost connection. `how` is 0 for requests, 1 for responses, 2 for both.
pub(super) fn disconnected(name: &str, how: usize, until: Ms) -> String {
    let what = ["requests", "responses", "requests and responses"][how];
    format!("{name} is disconnected until {until} ms ({what} are lost)")
}
