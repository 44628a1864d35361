//! ConsumerGroupHeartbeat: the heartbeats of the consumer protocol (KIP-848).

use super::{
    service::{Caller, NodeGroups, UNEXPECTED, error_code, shortened},
    topic_names::TopicNames,
};
use crate::codec::messages::{
    ConsumerGroupHeartbeatRequest as Heartbeat,
    ConsumerGroupHeartbeatResponse as HeartbeatResponse,
    ConsumerGroupHeartbeatResponseAssignment as Assignment,
    ConsumerGroupHeartbeatResponseTopicPartitions as TopicPartitions,
};
use baton_coordinator::{
    command::{Command, ConsumerHeartbeat, ConsumerView, Response},
    types::{
        ids::{MemberId, TopicName},
        names::check_topic_name,
        state::ClientInfo,
    },
};

impl NodeGroups {
    pub(super) async fn consumer_group_heartbeat(
        &self,
        caller: &Caller,
        heartbeat: Heartbeat,
    ) -> HeartbeatResponse {
        let refuse = |code: i16, message: String| HeartbeatResponse {
            error_code: code,
            error_message: Some(message),
            ..Default::default()
        };
        let (group, member_id) = (heartbeat.group_id.clone(), heartbeat.member_id.clone());
        if let Err(e) = caller.check(&group) {
            return refuse(e.code(), e.to_string());
        }
        if let Some(code) = caller.denied.topics.values().next() {
            return refuse(*code, "the client may not describe a subscribed topic".into());
        }
        let heartbeat = command(caller, heartbeat);
        let heartbeat = Command::ConsumerGroupHeartbeat(Box::new(heartbeat));
        let result = match self.consumer_heartbeat(caller, &group, heartbeat).await {
            Ok(response) => response,
            Err(e) => return refuse(e.code(), e.to_string()),
        };
        match result {
            Ok(Response::ConsumerGroupHeartbeat(view)) => {
                let mut response = response(view, &self.topic_names());
                if !member_id.is_empty() {
                    response.member_id = Some(member_id);
                }
                response
            }
            Ok(_) => refuse(UNEXPECTED, "unexpected response: report this as a bug".into()),
            Err(e) => refuse(error_code(&e), e.to_string()),
        }
    }
}

fn command(caller: &Caller, h: Heartbeat) -> ConsumerHeartbeat {
    let member = caller.member(&h.member_id);
    let made_id = match h.member_id.is_empty() {
        true => MemberId::generate(&caller.client_id, caller.new_member_bits()),
        false => member.clone(),
    };
    ConsumerHeartbeat {
        version: caller.version,
        member,
        made_id,
        epoch: h.member_epoch,
        instance_id: caller.instance(h.instance_id),
        rack: h.rack_id.as_deref().map(shortened),
        rebalance_timeout_ms: h.rebalance_timeout_ms,
        // Kafka accepts names that no topic can have.
        subscribed_topics: h.subscribed_topic_names.map(|names| {
            let possible = names.into_iter().filter(|name| check_topic_name(name).is_ok());
            possible.map(TopicName::from).collect()
        }),
        subscribed_regex: h.subscribed_topic_regex,
        assignor: h.server_assignor,
        owned: h.topic_partitions.map(|topics| {
            topics.into_iter().map(|t| (t.topic_id, t.partitions.into_iter().collect())).collect()
        }),
        client: ClientInfo {
            id: caller.client_id.clone(),
            host: caller.host.clone(),
            address: None,
        },
        streams: None,
        // A full request still gets the assignment if its report is ignored.
        is_after_loss: h.member_epoch > 0 && caller.heartbeats.is_after_loss(),
        ignores_leaves: caller.heartbeats.may_lose_last_commit(),
    }
}

/// Leaves out topics that exist only in Baton: the client could not resolve their ids.
fn response(view: ConsumerView, names: &TopicNames) -> HeartbeatResponse {
    let assignment = view.assignment.map(|topics| Assignment {
        topic_partitions: topics
            .into_iter()
            .filter(|(topic_id, _)| !names.is_own(*topic_id))
            .map(|(topic_id, partitions)| TopicPartitions {
                topic_id,
                partitions: partitions.into_iter().collect(),
            })
            .collect(),
    });
    HeartbeatResponse {
        member_id: Some(view.member.into()),
        member_epoch: view.epoch,
        heartbeat_interval_ms: view.heartbeat_interval_ms as i32,
        assignment,
        ..Default::default()
    }
}
