//! The topics of Kafka Streams applications (KIP-1071). Members do not create internal topics: the
//! coordinator does, with the rights of the member.

use super::Requests;
use crate::{
    codec::{
        Message, encode,
        messages::{
            CreateTopicsRequest, CreateTopicsRequestCreatableTopic as CreatableTopic,
            CreateTopicsResponseCreatableTopicResult as CreatedTopic, MetadataRequest,
            MetadataRequestTopic, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
        },
    },
    error_codes::*,
    frames::ConnectionError,
};
use baton_coordinator::command::StreamsStatus;
use std::io::ErrorKind;
use tokio::io::AsyncRead;

const CREATE_TOPICS_VERSION: i16 = 5;
const METADATA_VERSION: i16 = 9;

impl<R: AsyncRead + Unpin> Requests<'_, R> {
    /// Does what it can about the topics that the response to a heartbeat reports as missing.
    pub(super) async fn find_streams_topics(
        &mut self,
        version: i16,
        request: &[u8],
        response: Vec<u8>,
    ) -> Result<Vec<u8>, ConnectionError> {
        let mut heartbeat = StreamsGroupHeartbeatResponse::decode(&response, version)?;
        let missing =
            [StreamsStatus::MISSING_SOURCE_TOPICS, StreamsStatus::MISSING_INTERNAL_TOPICS];
        let mut statuses = heartbeat.status.iter_mut().flatten();
        let Some(status) = statuses.find(|s| missing.contains(&s.status_code)) else {
            return Ok(response);
        };
        let gateway = self.session.gateway;
        let group = StreamsGroupHeartbeatRequest::decode(request, version)?.group_id;
        let topics = gateway.groups.missing_topics(group).await;
        let is_reachable = gateway.upstream().is_reachable();
        if status.status_code == StreamsStatus::MISSING_SOURCE_TOPICS {
            gateway.topics_changed.notify_one();
            // The status would end the client. With this one it waits until Baton knows the topics.
            if !is_reachable || self.exist(topics.sources).await? {
                status.status_code = StreamsStatus::MISSING_INTERNAL_TOPICS;
                status.status_detail = "Baton has not seen all source topics yet".into();
            }
        } else if is_reachable && !topics.internal.is_empty() {
            status.status_detail += &self.create(topics.internal).await?;
        }
        Ok(encode(&heartbeat, version))
    }

    async fn exist(&mut self, topics: Vec<String>) -> Result<bool, ConnectionError> {
        let topic = |name| MetadataRequestTopic { name: Some(name), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(topics.into_iter().map(topic).collect()),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let answer = self.ask(&request, METADATA_VERSION).await?;
        Ok(answer.topics.iter().all(|t| t.error_code == NONE))
    }

    /// Returns the errors as the end of a sentence.
    async fn create(&mut self, topics: Vec<CreatableTopic>) -> Result<String, ConnectionError> {
        let create = CreateTopicsRequest { topics, timeout_ms: 5_000, ..Default::default() };
        let created = self.ask(&create, CREATE_TOPICS_VERSION).await?.topics;
        self.session.gateway.topics_changed.notify_one();
        if created.iter().any(|t| t.error_code == NOT_CONTROLLER) {
            // With ZooKeeper only one broker creates topics. The next connection of the client leads
            // to another broker.
            return Err(ErrorKind::NotConnected.into());
        }
        let failed =
            created.iter().filter(|t| !matches!(t.error_code, NONE | TOPIC_ALREADY_EXISTS));
        let describe = |topic: &_| {
            let CreatedTopic { name, error_message, .. } = topic;
            let reason = error_message.as_deref().unwrap_or("refused by the Kafka cluster");
            format!("; {name}: {reason}")
        };
        Ok(failed.map(describe).collect())
    }
}
