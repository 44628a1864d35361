//! Answers Metadata requests while the upstream is unreachable, so that members of groups keep their
//! coordinator.

use crate::{
    codec::{
        DecodeError, Message,
        messages::{
            MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
        },
    },
    error_codes::{LEADER_NOT_AVAILABLE, NONE, UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION},
    groups::{RESPONSE_FACTOR, topic_key},
    upstream::Upstream,
};
use baton_node::{ITEM_BYTES, MEDIUM_READ_MAX};
use std::collections::{BTreeMap, BTreeSet};

/// Whether a client may describe topics: Kafka's error code for each [`topic_key`].
pub type TopicAnswers = BTreeMap<String, i16>;

/// The estimated size of the response, for the node's read budget.
pub fn estimate_size(body: &[u8], version: i16, upstream: &Upstream) -> Result<usize, DecodeError> {
    // Decoding a long request would tell no more.
    if RESPONSE_FACTOR * body.len() > MEDIUM_READ_MAX {
        return Ok(RESPONSE_FACTOR * body.len());
    }
    let request = decode_request(body, version)?;
    let asked = request.topics.as_ref().map_or(0, Vec::len);
    let partitions: usize = known_topics(&request, upstream).map(|t| t.partitions.len()).sum();
    Ok((asked + partitions) * ITEM_BYTES)
}

/// In version 0, an empty list asks for all topics.
pub fn decode_request(body: &[u8], version: i16) -> Result<MetadataRequest, DecodeError> {
    let mut request = MetadataRequest::decode(body, version)?;
    request.topics.take_if(|topics| version == 0 && topics.is_empty());
    Ok(request)
}

/// The upstream's topics that a request asks for.
fn known_topics<'a>(
    request: &'a MetadataRequest,
    upstream: &'a Upstream,
) -> impl Iterator<Item = &'a MetadataResponseTopic> {
    let asked = request.topics.iter().flatten();
    let names: BTreeSet<_> = asked.clone().map(|topic| &topic.name).collect();
    let ids: BTreeSet<_> = asked.map(|topic| topic.topic_id).filter(|id| *id != 0).collect();
    upstream.metadata.topics.iter().filter(move |t| {
        request.topics.is_none() || names.contains(&t.name) || ids.contains(&t.topic_id)
    })
}

/// The response from the last answer of the upstream. `None` if there is no answer, or if the client
/// asks for all topics and may not see all of them. Without `answers`, it may see every topic.
pub fn respond(
    request: &MetadataRequest,
    upstream: &Upstream,
    answers: Option<&TopicAnswers>,
) -> Option<MetadataResponse> {
    let known = &upstream.metadata;
    if known.brokers.is_empty() {
        return None;
    }
    // After a restart the brokers may be known, but not the topics.
    if known.topics.is_empty() && request.topics.as_ref().is_none_or(|asked| !asked.is_empty()) {
        return None;
    }
    let topics = match &request.topics {
        None if answers.is_none() => known.topics.clone(),
        None => return None,
        Some(_) => describe_named(request, upstream, answers),
    };
    Some(MetadataResponse {
        brokers: upstream.advertised.clone(),
        cluster_id: known.cluster_id.clone(),
        controller_id: known.controller_id,
        topics,
        ..Default::default()
    })
}

/// One entry for each distinct topic in the request. A topic without an answer gets the same
/// retriable error whether it exists or not.
fn describe_named(
    request: &MetadataRequest,
    upstream: &Upstream,
    answers: Option<&TopicAnswers>,
) -> Vec<MetadataResponseTopic> {
    let known = Vec::from_iter(known_topics(request, upstream));
    let by_id: BTreeMap<_, _> = known.iter().map(|t| (t.topic_id, *t)).collect();
    let by_name: BTreeMap<_, _> = known.iter().map(|t| (&t.name, *t)).collect();
    let describe = |asked: &MetadataRequestTopic| {
        let (found, error_code) = match asked.topic_id {
            0 => (by_name.get(&asked.name), UNKNOWN_TOPIC_OR_PARTITION),
            id => (by_id.get(&id), UNKNOWN_TOPIC_ID),
        };
        let name = found.map_or(&asked.name, |t| &t.name).clone().unwrap_or_default();
        let id = found.map_or(asked.topic_id, |t| t.topic_id);
        let answer = answers.map_or(NONE, |answers| {
            let answer = answers.get(&name).or_else(|| answers.get(&topic_key(id, &name)));
            answer.copied().unwrap_or(LEADER_NOT_AVAILABLE)
        });
        found.filter(|_| answer == NONE).copied().cloned().unwrap_or_else(|| {
            MetadataResponseTopic {
                error_code: if answer == NONE { error_code } else { answer },
                name: asked.name.clone(),
                topic_id: asked.topic_id,
                ..Default::default()
            }
        })
    };
    let mut seen = BTreeSet::new();
    let asked = request.topics.iter().flatten();
    asked.filter(|asked| seen.insert((asked.topic_id, &asked.name))).map(describe).collect()
}
