//! What can be scheduled for a later step, and how it is delivered.

use super::*;
use crate::replicas::LeaderChange;

pub(super) enum Event {
    /// With `node: None` the request goes to the leader at the time of arrival.
    Request {
        node: Option<usize>,
        call: usize,
    },
    SendResponse {
        node: usize,
        term: Term,
        call: usize,
        result: Result<Response, GroupError>,
    },
    Response {
        call: usize,
        result: Result<Response, GroupError>,
    },
    Metadata {
        node: usize,
        image: Arc<Metadata>,
    },
    CrashLeader,
    /// `join` is a call of the removed static member that the process `replacement` has replaced.
    ReplacementLeaves {
        replacement: usize,
        join: usize,
    },
    PollAborted {
        call: usize,
        open_ms: Ms,
    },
    /// A write reaches the sink, up to one session after its member has checked the lease.
    LateWrite {
        process: usize,
        partition: GroupPartition,
        token: u64,
    },
    JobDone {
        node: usize,
        done: Box<baton_coordinator::decide::offload::JobResult>,
    },
}

impl Simulation {
    pub(super) fn run_events(&mut self) -> CheckResult {
        while let Some((&(at, _), _)) = self.queue.first_key_value() {
            if at > self.now {
                break;
            }
            let Some((_, event)) = self.queue.pop_first() else { break };
            match *event {
                Event::Request { node, call } => self.receive_request(node, call)?,
                Event::SendResponse { node, term, call, result } => {
                    self.send_response(node, term, call, result)?
                }
                Event::Response { call, result } => self.deliver_to_member(call, result)?,
                Event::Metadata { node, image } => {
                    let clocks = self.replicas.clocks(node, self.now);
                    let n = &mut self.replicas.nodes[node];
                    if image.revision > n.image.revision {
                        n.image = image.clone();
                    }
                    // The shard itself ignores outdated metadata.
                    if n.up {
                        n.shard.update_metadata(image, clocks);
                    }
                }
                Event::JobDone { node, done } => {
                    let clocks = self.replicas.clocks(node, self.now);
                    if self.replicas.nodes[node].up {
                        self.replicas.nodes[node].shard.complete_job(*done, clocks);
                    }
                }
                Event::ReplacementLeaves { replacement, join } => {
                    self.replay_join_after_replacement(replacement, join)
                }
                Event::PollAborted { call, open_ms } => self.deliver_abort(call, open_ms),
                Event::LateWrite { process, partition, token } => {
                    self.deliver_late_write(process, &partition, token)?
                }
                Event::CrashLeader => {
                    if self.replicas.healthy() {
                        self.event_counts.hit("leader crashed after a metadata change");
                        self.log_event(|_| "leader crashes after a metadata change".into());
                        let now = self.now;
                        self.replicas.change_leader(&mut self.rng, now, LeaderChange::Crash);
                    }
                }
            }
        }
        Ok(())
    }
}
