//! Commands that wait for their decision.

use crate::{command::*, decide::offload::JobOutput, timer::Timer, types::ids::*};

/// A command that waits for its decision.
#[derive(Clone, Debug)]
pub(super) struct QueuedCommand {
    /// None for timers and jobs: nothing waits for a response.
    pub(super) ticket: Option<Ticket>,
    pub(super) group: GroupId,
    pub(super) source: CommandSource,
    /// On the leader's clock.
    pub(super) arrived: Millis,
    /// A request is refused if it is not decided within this time after its arrival.
    pub(super) budget_ms: Option<u64>,
    pub(super) principal: Option<String>,
    /// How long the response to a heartbeat may wait.
    pub(super) wait_ms: Millis,
    /// The heartbeat of a long poll that is decided again.
    pub(super) is_repeated: bool,
}

#[derive(Clone, Debug)]
pub(super) enum CommandSource {
    Request(Command),
    Timer(Timer),
    JobOutput(JobOutput),
}

impl CommandSource {
    /// Whether the command may create its group.
    pub(super) fn creates_group(&self) -> bool {
        matches!(self, CommandSource::Request(command) if command.creates_group())
    }
    /// Whether a member joins by one of Kafka's protocols.
    pub(super) fn is_kafka_join(&self) -> bool {
        matches!(self, CommandSource::Request(command) if command.is_kafka_join())
    }
    /// The member that sends a heartbeat.
    pub(super) fn heartbeat_member(&self) -> Option<&MemberId> {
        let CommandSource::Request(command) = self else { return None };
        command.heartbeat_member()
    }
    /// Whether the decision compares the group with the metadata image.
    pub(super) fn compares_metadata(&self) -> bool {
        let CommandSource::Request(command) = self else { return false };
        command.is_kafka_join() || command.kafka_heartbeat_epoch().is_some_and(|epoch| epoch > 0)
    }
}
