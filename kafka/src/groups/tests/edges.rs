//! Unusual requests that Kafka accepts.

use super::*;
use crate::{
    error_codes::{FENCED_MEMBER_EPOCH, UNKNOWN_MEMBER_ID},
    groups::member_requests::MemberRequest,
};

#[tokio::test(flavor = "multi_thread")]
async fn leave_group_removes_a_member_of_the_consumer_protocol() {
    let (groups, _upstream) = start().await;
    let member = LeaveGroupRequestMemberIdentity { member_id: "m".into(), ..Default::default() };
    let leave =
        LeaveGroupRequest { group_id: "g".into(), members: vec![member], ..Default::default() };
    let codes = async || {
        let left = call(&groups, 5, &leave).await;
        (left.error_code, left.members[0].error_code)
    };
    assert_eq!(codes().await, (0, UNKNOWN_MEMBER_ID));
    let epoch = join(&groups).await;
    assert_eq!(codes().await, (0, 0));
    assert_eq!(call(&groups, 1, &heartbeat(epoch)).await.error_code, UNKNOWN_MEMBER_ID);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_may_have_a_long_rack_and_subscribe_to_impossible_topics() {
    let (groups, _upstream) = start().await;
    let join = ConsumerGroupHeartbeatRequest {
        rack_id: Some("r".repeat(300)),
        subscribed_topic_names: Some(vec![TOPIC.into(), String::new(), "t".repeat(300)]),
        ..heartbeat(0)
    };
    assert_eq!(call(&groups, 1, &join).await.error_code, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_reads_the_offsets_of_a_group_that_only_the_upstream_has() {
    let (groups, upstream) = start().await;
    upstream.group().offsets.insert(0, 5);
    assert_eq!(fetch(&groups, 3).await, (0, Some(5)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_of_a_group_that_baton_does_not_have_joins_again() {
    let (groups, _upstream) = start().await;
    let code = async || call(&groups, 1, &heartbeat(7)).await.error_code;
    assert_eq!(code().await, FENCED_MEMBER_EPOCH);
    assert_eq!(call(&groups, 3, &classic_join()).await.error_code, 0);
    assert_eq!(code().await, FENCED_MEMBER_EPOCH, "a classic member was the first to join Baton");
}

#[test]
fn an_unknown_member_is_fenced_only_if_baton_has_taken_its_group_over() {
    let code = |has_stopped| {
        let request = heartbeat(7);
        request.let_rejoin(request.refuse(UNKNOWN_MEMBER_ID), has_stopped).error_code
    };
    assert_eq!([code(true), code(false)], [FENCED_MEMBER_EPOCH, UNKNOWN_MEMBER_ID]);
}
