//! Sends heartbeats to the coordinator, as long polls where their clients allow it.

use super::{Habit, classic, has_waited, locked, shortened};
use crate::groups::{
    lane::LaneError,
    service::{Caller, NodeGroups, REQUEST_TIMEOUT, request},
};
use baton_coordinator::{
    command::classic::{ClassicCommand, ClassicHeartbeat},
    command::{Command, ConsumerView, Response, StreamsStatus},
    types::{
        ids::{GroupId, Millis},
        setting::Setting,
        topics::Metadata,
    },
};
use baton_node::{LongPoll, RequestError};
use std::{sync::atomic::Ordering::Relaxed, time::Instant};

/// How long the join of librdkafka waits for partitions. Until it is answered, the client cannot leave.
const JOIN_WAIT_MS: Millis = 1_000;
/// The interval of a Streams member with long polls. After a commit, news waits this long at most.
const STREAMS_INTERVAL_MS: Millis = 1_000;

/// The longest interval between the heartbeats of a member. An interval that is set for the group
/// counts.
fn longest_interval_ms(group: &GroupId, is_streams: bool, metadata: &Metadata) -> Millis {
    let config = metadata.config_of(group);
    match is_streams {
        true if metadata.sets(group, Setting::StreamsHeartbeatInterval) => {
            config.streams.heartbeat_interval_ms
        }
        true => STREAMS_INTERVAL_MS,
        false if metadata.sets(group, Setting::HeartbeatInterval) => config.heartbeat_interval_ms,
        false => config.kafka_interval_ms(),
    }
}

/// The interval of Java's client. One that lacks a source topic exits after two intervals, so it
/// keeps the long one.
fn java_interval_ms(view: &ConsumerView, longest_ms: Millis, may_long_poll: bool) -> Millis {
    match view.streams.as_ref().map(|streams| &streams.statuses[..]) {
        Some([]) => view.heartbeat_interval_ms.min(longest_ms),
        // The client logs this status with each response, and long-polls meanwhile.
        Some([only]) if only.code == StreamsStatus::ASSIGNMENT_DELAYED && may_long_poll => {
            STREAMS_INTERVAL_MS.min(longest_ms)
        }
        _ => view.heartbeat_interval_ms,
    }
}

impl NodeGroups {
    /// Sends the heartbeat of a member of the consumer protocol or of a streams group, as a long
    /// poll if that is possible.
    pub(in crate::groups) async fn consumer_heartbeat(
        &self,
        caller: &Caller,
        group: &str,
        command: Command,
    ) -> Result<Result<Response, RequestError>, LaneError> {
        let (member, epoch, is_streams, reports) = match &command {
            Command::ConsumerGroupHeartbeat(h) => (&h.member, h.epoch, false, h.owned.is_some()),
            Command::StreamsHeartbeat(h) => (&h.member, h.epoch, true, h.active.is_some()),
            _ => return Ok(self.request(group, command).await),
        };
        let (arrived, heartbeats) = (Instant::now(), &caller.heartbeats);
        let id = GroupId::from(group);
        // Nothing may wait between the check of the order and the shard's queue.
        let permit = match epoch {
            0 => Some(self.lanes.prepare_join(group, &command).await?),
            1.. if self.node.is_led_elsewhere(&id) => return Err(LaneError::NotLeader),
            _ => None,
        };
        if reports || epoch < 0 {
            self.check_order(caller, group, member, epoch)?;
        }
        let longest_ms = longest_interval_ms(&id, is_streams, &self.node.metadata());
        let may_long_poll = self.node.metadata().config_of(&id).heartbeat_hold.is_on();
        let long_poll = match epoch > 0 && may_long_poll {
            true => heartbeats.consumer_long_poll(reports, longest_ms, arrived),
            false => None,
        };
        let wait_ms = long_poll.as_ref().map(|long_poll| long_poll.for_ms);
        let skips_epochs = may_long_poll && heartbeats.habit() == Habit::GivesUp;
        let mut result = match command {
            Command::ConsumerGroupHeartbeat(h) if skips_epochs => {
                drop(permit); // its response waits for news
                let join_ms = JOIN_WAIT_MS.min(shortened(longest_ms));
                let for_ms = wait_ms.or((epoch == 0 && h.instance_id.is_none()).then_some(join_ms));
                self.wait_for_change(caller, group, h, for_ms.unwrap_or(0)).await?
            }
            _ if epoch == 0 => self.lanes.request_as_leader(group, command).await,
            _ => self.send_heartbeat(caller, group, command, long_poll).await,
        };
        let Ok(Response::ConsumerGroupHeartbeat(view)) = &mut result else { return Ok(result) };
        heartbeats.note(group, &view.member, (epoch >= 0).then(Instant::now));
        if epoch >= 0 {
            // In a large group most members get only a new epoch, when their wait ends.
            let has_news =
                view.has_news(if has_waited(wait_ms, arrived) { view.epoch } else { epoch });
            let named_ms = match heartbeats.habit() {
                Habit::Waits => java_interval_ms(view, longest_ms, may_long_poll),
                _ => view.heartbeat_interval_ms,
            };
            view.heartbeat_interval_ms =
                heartbeats.next_interval(wait_ms, has_news, named_ms, longest_ms, arrived);
        }
        Ok(result)
    }

    /// Sends the heartbeat of a classic member, as a long poll if that is possible.
    pub(in crate::groups) async fn classic_heartbeat(
        &self,
        caller: &Caller,
        group: &str,
        h: ClassicHeartbeat,
    ) -> Result<Response, RequestError> {
        let member = (GroupId::from(group), h.member.clone());
        let is_on = self.node.metadata().config_of(&member.0).heartbeat_hold.is_on();
        let session_ms =
            self.node.read_group(&member.0, |g| classic::session_if_it_leaves(g, &h.member));
        let session_ms = session_ms.flatten().filter(|_| is_on);
        let long_poll = session_ms
            .and_then(|ms| caller.heartbeats.classic_long_poll(&member, ms, Instant::now()));
        let command = Command::Classic(ClassicCommand::Heartbeat(h));
        let result = self.send_heartbeat(caller, group, command, long_poll).await;
        caller.heartbeats.note(group, &member.1, Some(Instant::now()));
        result
    }

    /// Sends any heartbeat, as a long poll if the client waits for the response.
    pub(super) async fn send_heartbeat(
        &self,
        caller: &Caller,
        group: &str,
        command: Command,
        long_poll: Option<LongPoll>,
    ) -> Result<Response, RequestError> {
        let member = command.heartbeat_member().cloned().unwrap_or_default();
        let may_wait = |_: &LongPoll| !self.impatient_members.contains(&member, Instant::now());
        let long_poll = long_poll.filter(may_wait);
        caller.heartbeats.was_held.store(long_poll.is_some(), Relaxed);
        let Some(long_poll) = long_poll else {
            return self.request(group, command).await;
        };
        let (arrived, wait_ms) = (Instant::now(), Some(long_poll.for_ms));
        let request = request(group.into(), command);
        let response = self.node.request_long_poll(request, REQUEST_TIMEOUT, long_poll).await;
        if has_waited(wait_ms, arrived) {
            // A client answers an assignment or an error at once in any case.
            let has_news = match &response {
                Ok(Response::ConsumerGroupHeartbeat(view)) => view.has_news(view.epoch),
                other => other.is_err(),
            };
            if !has_news {
                locked(&caller.heartbeats.pipelining).note_full_wait(Instant::now());
            }
        }
        response
    }
}
