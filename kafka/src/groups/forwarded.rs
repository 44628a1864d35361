//! Group requests at the listener of an upstream broker.
//!
//! [Anonymous clients](crate::connection) know only the brokers, so a broker is their coordinator.
//! Any node may serve its listener. That node checks the client's permissions, and forwards the
//! request to the group's leader, once. The leader answers as if the client were its own, but
//! delays no heartbeat.

use super::{
    Denied, GroupRequest, Heartbeats, batches::concurrently, read_sizes::distinct,
    service::NodeGroups,
};
use crate::codec::{
    DecodeError, Message, Reader, RequestHeader, Value, Writer, api, encode, messages::*,
};
use baton_coordinator::types::ids::{GroupId, MemberId};
use baton_node::PeerError;
use futures_util::StreamExt;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

/// Longer than every rebalance. A dead leader is noticed by the connection between the nodes.
const TIMEOUT: Duration = Duration::from_secs(3_600);

/// The first byte of a message between nodes. Their format belongs to feature level 5.
const REQUEST: i8 = 0;
const CONNECTION_ENDED: i8 = 1;

impl NodeGroups {
    /// Answers what other nodes forward to this one, as long as `self` exists.
    pub fn serve_other_nodes(self: &Arc<Self>) {
        let groups = Arc::downgrade(self);
        self.node.serve_gateway_calls(Box::new(move |message| {
            let groups = groups.upgrade();
            Box::pin(async move { groups?.answer_node(&message).await.ok() })
        }));
    }

    /// Answers a request at the listener of a broker.
    pub(super) async fn answer_at_broker(
        &self,
        request: GroupRequest,
    ) -> Result<Vec<u8>, DecodeError> {
        if request.header.key != api::DELETE_GROUPS {
            return self.answer_at_leader(request).await;
        }
        // Each group has a leader of its own.
        let version = request.header.version;
        let groups = DeleteGroupsRequest::decode(&request.body, version)?.groups_names;
        let mut common = GroupRequest { body: Vec::new(), ..request };
        let mut denied = std::mem::take(&mut common.denied.names);
        let delete = |group: String| {
            let mut one = common.clone();
            one.denied.names = denied.remove_entry(&group).into_iter().collect();
            one.body = encode(&DeleteGroupsRequest { groups_names: vec![group] }, version);
            self.answer_at_leader(one)
        };
        let responses: Vec<_> = concurrently(distinct(groups), delete).collect().await;
        let mut results = Vec::new();
        for response in responses {
            results.extend(DeleteGroupsResponse::decode(&response?, version)?.results);
        }
        Ok(encode(&DeleteGroupsResponse { results, ..Default::default() }, version))
    }

    async fn answer_at_leader(&self, request: GroupRequest) -> Result<Vec<u8>, DecodeError> {
        let group = group_of(&request.header, &request.body)?;
        let Some((leader, group)) = group.and_then(|g| Some((self.other_leader(&g)?, g))) else {
            return self.answer(request).await;
        };
        let reply = match self.node.call_gateway(leader, write_request(&request), TIMEOUT).await {
            Ok(reply) => reply,
            // This node tells the client to look for its coordinator again.
            Err(PeerError::NotSent(_)) => return self.answer(request).await,
            // No error code says that a commit may still be stored. A closed connection does.
            Err(PeerError::OutcomeUnknown(_)) => return Err(DecodeError::Unanswered),
        };
        let r = &mut Reader::new(&reply, 0, true);
        let heard = (request.header.key != api::LEAVE_GROUP).then(Instant::now);
        let mut members: Vec<MemberId> =
            Vec::<String>::read(r)?.into_iter().map(Into::into).collect();
        if heard.is_none() {
            let known = request.heartbeats.members().into_iter();
            members.extend(known.filter(|(g, ..)| *g == group).map(|(_, member, _)| member));
        }
        members.iter().for_each(|member| request.heartbeats.note(group.as_str(), member, heard));
        Value::read(r)
    }

    /// The leader of the group, if requests have to be forwarded to it.
    fn other_leader(&self, group: &GroupId) -> Option<u64> {
        let forwards = self.node.is_led_elsewhere(group);
        self.node.leader(group).filter(|_| forwards)
    }

    /// Tells the leader, if it is another node, that a member has closed its connection to the
    /// listener of a broker. If the message is lost, the member's session expires.
    pub(super) fn forward_end(&self, group: &GroupId, member: &MemberId, silent_for: Duration) {
        let Some(leader) = self.other_leader(group) else { return };
        let (node, message) = (self.node.clone(), write_end(group, member, silent_for));
        tokio::spawn(async move { node.call_gateway(leader, message, TIMEOUT).await });
    }

    /// The reply to a request has the members that were heard, then the response for the client.
    async fn answer_node(&self, message: &[u8]) -> Result<Vec<u8>, DecodeError> {
        let (r, mut reply) = (&mut Reader::new(message, 0, true), Vec::new());
        match i8::read(r)? {
            REQUEST => {
                let request = read_request(r)?;
                let heartbeats = request.heartbeats.clone();
                let response = self.answer(request).await?;
                let members = heartbeats.members().into_iter().map(|(_, m, _)| m.to_string());
                let w = &mut Writer::new(&mut reply, 0, true);
                members.collect::<Vec<_>>().write(w);
                response.write(w);
            }
            CONNECTION_ENDED => {
                let (group, member) = (String::read(r)?.into(), String::read(r)?.into());
                let silent_for = Duration::from_millis(i64::read(r)?.unsigned_abs());
                self.node.connection_ended(group, member, silent_for);
            }
            kind => return Err(DecodeError::Version(kind.into())),
        }
        Ok(reply)
    }
}

/// The group to whose leader a request is forwarded. `None`: this node answers.
fn group_of(header: &RequestHeader, body: &[u8]) -> Result<Option<GroupId>, DecodeError> {
    let RequestHeader { key, version, .. } = *header;
    let r = &mut Reader::new(body, version, version >= first_flexible(key));
    let has_group = match key {
        api::DELETE_GROUPS | api::DESCRIBE_GROUPS => r.length()?.is_some_and(|count| count > 0),
        api::OFFSET_FETCH if version >= 8 => r.length()?.is_some_and(|count| count > 0),
        api::TXN_OFFSET_COMMIT => r.skip_string().map(|()| true)?, // transactional id
        api::JOIN_GROUP | api::SYNC_GROUP | api::HEARTBEAT | api::LEAVE_GROUP => true,
        api::OFFSET_COMMIT | api::OFFSET_FETCH | api::OFFSET_DELETE => true,
        // Consumer and Streams heartbeats are not forwarded: the leader orders their reports by
        // connection (`safety.md` 46), and their clients know the nodes.
        _ => false,
    };
    has_group.then(|| String::read(r).map(Into::into)).transpose()
}

fn write_end(group: &GroupId, member: &MemberId, silent_for: Duration) -> Vec<u8> {
    let mut message = Vec::new();
    let w = &mut Writer::new(&mut message, 0, true);
    CONNECTION_ENDED.write(w);
    w.string(Some(group.as_str()));
    w.string(Some(member.as_str()));
    (silent_for.as_millis() as i64).write(w);
    message
}

fn write_request(request: &GroupRequest) -> Vec<u8> {
    let mut message = Vec::new();
    let w = &mut Writer::new(&mut message, 0, true);
    REQUEST.write(w);
    request.header.key.write(w);
    request.header.version.write(w);
    request.header.client_id.write(w);
    request.client_host.to_string().write(w);
    request.principal.write(w);
    for denied in [&request.denied.names, &request.denied.topics] {
        denied.keys().cloned().collect::<Vec<_>>().write(w);
        denied.values().copied().collect::<Vec<_>>().write(w);
    }
    request.body.write(w);
    message
}

fn read_request(r: &mut Reader<'_>) -> Result<GroupRequest, DecodeError> {
    let codes = |r: &mut Reader<'_>| -> Result<BTreeMap<String, i16>, DecodeError> {
        Ok(Vec::<String>::read(r)?.into_iter().zip(Vec::<i16>::read(r)?).collect())
    };
    let (key, version, client_id) = (Value::read(r)?, Value::read(r)?, Value::read(r)?);
    Ok(GroupRequest {
        header: RequestHeader { key, version, correlation_id: 0, client_id },
        client_host: String::read(r)?.parse().map_err(|_| DecodeError::Length)?,
        principal: Value::read(r)?,
        denied: Denied { names: codes(r)?, topics: codes(r)? },
        body: Value::read(r)?,
        broker: None,
        upstream_groups: Vec::new(),
        heartbeats: Arc::<Heartbeats>::default(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_between_nodes_have_their_pinned_bytes() {
        let denied = Denied { names: [("g".into(), 30)].into(), topics: [("t".into(), 29)].into() };
        let client_id = Some("c".into());
        let request = GroupRequest {
            header: RequestHeader { key: 8, version: 2, correlation_id: 0, client_id },
            body: vec![7],
            client_host: "::1".parse().expect("an address"),
            principal: Some("p".into()),
            broker: None,
            upstream_groups: Vec::new(),
            denied,
            heartbeats: Arc::default(),
        };
        let bytes = write_request(&request);
        let pinned =
            b"\0\0\x08\0\x02\x02c\x04::1\x02p\x02\x02g\x02\0\x1e\x02\x02t\x02\0\x1d\x02\x07";
        assert_eq!(bytes, pinned);
        let read = read_request(&mut Reader::new(&bytes[1..], 0, true)).expect("valid");
        let read = GroupRequest { heartbeats: request.heartbeats.clone(), ..read };
        assert_eq!(format!("{read:?}"), format!("{request:?}"));
        let end = write_end(&"g".into(), &"m".into(), Duration::from_millis(5));
        assert_eq!(end, b"\x01\x02g\x02m\0\0\0\0\0\0\0\x05");
    }
}
