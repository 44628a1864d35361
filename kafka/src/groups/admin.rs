//! ListGroups and DeleteGroups.

use super::{
    batches::concurrently,
    describe::is_unknown,
    read_sizes::distinct,
    service::{Caller, NodeGroups, error_code},
};
use crate::{
    codec::messages::{
        DeleteGroupsRequest, DeleteGroupsResponse,
        DeleteGroupsResponseDeletableGroupResult as Deleted, ListGroupsRequest, ListGroupsResponse,
        ListGroupsResponseListedGroup as ListedGroup,
    },
    error_codes::{COORDINATOR_NOT_AVAILABLE, NONE},
};
use baton_coordinator::{
    command::Command, consumer_protocol::CONSUMER_PROTOCOL_TYPE,
    types::streams::STREAMS_PROTOCOL_TYPE,
};
use baton_node::GroupInfo;
use futures_util::StreamExt;
use std::collections::BTreeSet;

impl NodeGroups {
    /// Clients ask every broker and add up. The listener of the node has the groups that it
    /// coordinates; that of an upstream broker has those that Baton does not know.
    pub(super) async fn list_groups(
        &self,
        broker: Option<i32>,
        upstream_groups: Vec<ListedGroup>,
        request: ListGroupsRequest,
    ) -> ListGroupsResponse {
        let groups = if broker.is_some() {
            let Ok(own) = self.node.list_groups().await else {
                let error_code = COORDINATOR_NOT_AVAILABLE;
                return ListGroupsResponse { error_code, ..Default::default() };
            };
            let own = self.without_hidden(own);
            let own: BTreeSet<&str> = own.iter().map(|g| g.group.as_str()).collect();
            upstream_groups.into_iter().filter(|g| !own.contains(&*g.group_id)).collect()
        } else {
            let is_asked = |filter: &[String], value: &str| {
                filter.is_empty() || filter.iter().any(|f| f.eq_ignore_ascii_case(value))
            };
            let led = self.without_hidden(self.node.led_groups());
            let groups = led.into_iter().map(listed).filter(|g| {
                is_asked(&request.states_filter, &g.group_state)
                    && is_asked(&request.types_filter, &g.group_type)
            });
            groups.collect()
        };
        ListGroupsResponse { groups, ..Default::default() }
    }

    pub(super) async fn delete_groups(
        &self,
        caller: &Caller,
        request: DeleteGroupsRequest,
    ) -> DeleteGroupsResponse {
        let delete = |group_id: String| async move {
            let (error_code, error_message) = match caller.check(&group_id) {
                Ok(()) => self.delete_group(&group_id).await,
                Err(e) => (e.code(), Some(e.to_string())),
            };
            let error_message = error_message.filter(|_| error_code != NONE);
            Deleted { group_id, error_code, error_message }
        };
        let results = concurrently(distinct(request.groups_names), delete).collect().await;
        DeleteGroupsResponse { results, ..Default::default() }
    }

    async fn delete_group(&self, group: &str) -> (i16, Option<String>) {
        if let Err(e) = self.check_leader(group).await {
            return (e.code(), Some(e.to_string()));
        }
        if self.is_hidden(group) {
            return self.lanes.delete_group(group, false).await;
        }
        match self.request(group, Command::DeleteGroup { force: false }).await {
            // The upstream has the offsets, also those of groups without members.
            Ok(_) => self.lanes.delete_group(group, true).await,
            Err(e) if is_unknown(&e) => self.lanes.delete_group(group, false).await,
            Err(e) => (error_code(&e), Some(e.to_string())),
        }
    }
}

pub(super) fn listed(group: GroupInfo) -> ListedGroup {
    let group_type = match group.protocol_type.as_deref() {
        _ if group.classic => "classic",
        Some(STREAMS_PROTOCOL_TYPE) => STREAMS_PROTOCOL_TYPE,
        _ => "consumer",
    };
    let protocol_type = match group.protocol_type {
        None if !group.classic => CONSUMER_PROTOCOL_TYPE.into(),
        protocol_type => protocol_type.unwrap_or_default(),
    };
    ListedGroup {
        group_id: group.group.into(),
        protocol_type,
        group_state: format!("{:?}", group.state),
        group_type: group_type.into(),
    }
}
