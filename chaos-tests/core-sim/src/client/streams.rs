//! The protocol of Kafka Streams (KIP-1071). Active tasks are partitions of `task/0` and `task/1`, and
//! the client treats them like the partitions of a consumer. It follows the state of standby tasks
//! besides.

use super::*;
use baton_coordinator::types::streams::*;

/// The topics that the application reads, one in each subtopology. Administrators extend and delete
/// them.
pub const SOURCES: [&str; 2] = ["a", "b"];
/// The internal topic of the second subtopology, which has state.
pub const CHANGELOG: &str = "app-changelog";

/// What a client of Kafka Streams has besides its active tasks.
#[derive(Clone, Debug, Default)]
pub struct StreamsClient {
    /// Two clients are threads of one process.
    pub process: String,
    pub standby: BTreeSet<Partition>,
    standby_target: BTreeSet<Partition>,
}

pub fn topology() -> Topology {
    let mut subtopologies = BTreeMap::new();
    for (id, source) in SOURCES.iter().enumerate() {
        let sources = [TopicName::from(*source)].into();
        subtopologies.insert(id.to_string(), Subtopology { sources, ..Subtopology::default() });
    }
    let changelogs = [(TopicName::from(CHANGELOG), InternalTopic::default())].into();
    subtopologies.entry("1".into()).and_modify(|s| s.changelogs = changelogs);
    Topology { epoch: 0, subtopologies }
}

impl KafkaClient {
    /// The partitions whose offsets the client commits: its own, or those that its tasks read.
    pub fn inputs(&self) -> Vec<Partition> {
        let input = |p: &Partition| {
            let subtopology = subtopology_of(p).parse().ok().filter(|_| self.is_streams());
            let source = subtopology.and_then(|s: usize| SOURCES.get(s));
            source.map_or_else(|| p.clone(), |topic| Partition::new(*topic, p.partition))
        };
        self.owned.keys().map(input).collect()
    }
    pub fn is_streams(&self) -> bool {
        self.protocol == ClientProtocol::Streams
    }
    pub(super) fn streams_request(&mut self) -> Command {
        let joins = self.phase == ClientPhase::Join;
        let mut h = StreamsHeartbeat {
            version: 1,
            member: self.id.clone(),
            epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: if joins { self.rebalance_ms as i32 } else { -1 },
            endpoint_epoch: -1,
            ..StreamsHeartbeat::default()
        };
        if self.phase == ClientPhase::Leaving {
            h.epoch = if self.away { -2 } else { -1 };
            self.away_sent |= self.away;
        } else if self.application.take_acknowledgement() || joins || self.send_all_fields {
            // All three lists or none. A client that joins has no tasks.
            h.active = Some(self.application.finished.keys().cloned().collect());
            h.standby = Some(self.streams.standby.clone());
            h.warmup = Some(BTreeSet::new());
        }
        if joins {
            (h.topology, h.process) = (Some(topology()), Some(self.streams.process.clone()));
        }
        self.send_all_fields = false;
        Command::StreamsHeartbeat(Box::new(h))
    }
    pub(super) fn streams_response(
        &mut self,
        now: Ms,
        r: &mut Rng,
        result: &Result<Response, GroupError>,
    ) {
        match result {
            Ok(Response::ConsumerGroupHeartbeat(v)) => {
                (self.epoch, self.phase, self.interval) =
                    (v.epoch, ClientPhase::Steady, v.heartbeat_interval_ms.max(50));
                self.next_send = now + self.interval;
                if let Some(tasks) = v.streams.as_ref().and_then(|s| s.tasks.clone()) {
                    self.streams.standby_target = tasks.standby;
                    self.receive_assignment(
                        tasks.active.into_iter().map(|t| (t, 0)).collect(),
                        now,
                        r,
                    );
                }
            }
            // Another process has the instance id.
            Err(GroupError::UnreleasedInstanceId { .. } | GroupError::FencedInstanceId { .. }) => {
                self.stop_streams(ClientPhase::Gone, now)
            }
            Ok(_) | Err(_) => {
                self.stop_streams(ClientPhase::Join, now);
                self.next_send = now;
            }
        }
    }
    /// Gives up all tasks, also the standbys.
    fn stop_streams(&mut self, phase: ClientPhase, now: Ms) {
        self.start_over(phase, now);
        self.streams.standby.clear();
        self.streams.standby_target.clear();
    }
    /// Starts and stops standby tasks, unless the client is stopping active ones.
    pub(super) fn follow_standbys(&mut self, now: Ms) {
        let s = &mut self.streams;
        if now >= self.stop_at && s.standby != s.standby_target {
            s.standby = s.standby_target.clone();
            (self.send_all_fields, self.next_send) = (true, self.next_send.min(now));
        }
    }
}

/// Whether an error ends a real client, so that its application stops. The others make it join again
/// or repeat the request.
pub fn ends_client(error: &GroupError) -> bool {
    !matches!(
        error,
        GroupError::UnknownMember { .. }
            | GroupError::FencedMemberEpoch { .. }
            | GroupError::Unavailable { .. }
            | GroupError::Loading { .. }
            | GroupError::Quarantined { .. }
            | GroupError::UnreleasedInstanceId { .. }
            | GroupError::FencedInstanceId { .. }
    )
}
