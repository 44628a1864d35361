//! Kafka's clients put exception messages into the reasons for joining and leaving.

use super::*;
use baton_coordinator::command::Command;

#[tokio::test(flavor = "multi_thread")]
async fn the_history_has_no_password_from_a_reason() {
    let (groups, _upstream) = start().await;
    let reason = |word: &str| Some(format!("{word} postgres://ann:s3cret@db"));
    let mut join = JoinGroupRequest { reason: reason("joining"), ..classic_join() };
    join.member_id = call(&groups, 8, &join).await.member_id;
    assert_eq!(call(&groups, 8, &join).await.error_code, 0);
    let member = LeaveGroupRequestMemberIdentity {
        member_id: join.member_id,
        reason: reason("leaving"),
        ..Default::default()
    };
    let leave =
        LeaveGroupRequest { group_id: "g".into(), members: vec![member], ..Default::default() };
    assert_eq!(call(&groups, 5, &leave).await.members[0].error_code, 0);

    let history = format!(
        "{:?}",
        groups
            .request("g", Command::History { since: 0, key: None, until: None })
            .await
            .expect("a history")
    );
    for word in ["joining", "leaving"] {
        assert!(history.contains(&format!("{word} postgres://ann:***@db")), "{history}");
    }
    assert!(!history.contains("s3cret"), "{history}");
}
