//! Checks of responses: they reveal committed state only, and errors agree with that state.

use crate::{CheckResult, violation};
use baton_coordinator::{command::classic::ClassicResponse, command::*, types::ids::*};

/// Checks an error response to a heartbeat.
///
/// `member_all_along` says whether the sender was a member under the same join since the request
/// arrived. `had_epoch` says whether it has had a given epoch in the committed state since then.
/// That epoch may be lower than the one at arrival, because a recreated group starts over.
pub fn check_refused_heartbeat(
    group: &GroupId,
    member: &MemberId,
    why: &GroupError,
    member_all_along: bool,
    had_epoch: impl Fn(Epoch) -> bool,
) -> CheckResult {
    match why {
        GroupError::FencedMemberEpoch { received, stored } if received <= stored => violation(
            "epochs",
            format!(
                "{group}: {member} is fenced for epoch {received}, which is not above the stored \
                 {stored}"
            ),
        ),
        GroupError::FencedMemberEpoch { stored, .. } if !had_epoch(*stored) => violation(
            "answers-committed",
            format!("{group}: {member} is fenced by epoch {stored}, which it did not have"),
        ),
        GroupError::UnknownMember { .. } | GroupError::UnknownGroup { .. } if member_all_along => {
            violation(
                "answers-committed",
                format!(
                    "{group}: {member} received \"unknown member\", but was a member all the time"
                ),
            )
        }
        _ => Ok(()),
    }
}

/// No heartbeat is answered from applied state while a batch of its group is in flight. This
/// includes long polls whose time is over.
pub fn check_not_in_flight(
    group: &GroupId,
    result: &Result<Response, GroupError>,
    in_flight: bool,
) -> CheckResult {
    if in_flight
        && matches!(
            result,
            Ok(Response::Heartbeat(_)
                | Response::ConsumerGroupHeartbeat(_)
                | Response::Classic(ClassicResponse::Heartbeat))
        )
    {
        return violation(
            "answers-committed",
            format!("{group}: a heartbeat was answered while a batch was in flight"),
        );
    }
    Ok(())
}

/// A node that does not lead answers only with a retriable error.
pub fn check_follower_response(result: &Result<Response, GroupError>) -> CheckResult {
    if matches!(result, Err(GroupError::Unavailable { .. })) {
        Ok(())
    } else {
        violation("answers-committed", format!("a node that does not lead answered {result:?}"))
    }
}

/// Checks an error response for one partition of a member's commit (`safety.md` 17).
///
/// `held` says whether the member has held the partition under the token of the commit since the
/// request arrived. `overtaken` says whether a commit with the same token and a greater number has
/// arrived; nothing else makes a commit stale.
pub fn check_refused_commit(
    partition: &str,
    why: CommitError,
    held: bool,
    overtaken: bool,
) -> CheckResult {
    match why {
        CommitError::StaleToken if held => violation(
            "answers-committed",
            format!(
                "{partition}: a commit was refused as stale, but its member held the partition under this \
                 token all the time"
            ),
        ),
        CommitError::StaleCommit if !overtaken => violation(
            "answers-committed",
            format!(
                "{partition}: a commit was refused as stale, but none with a greater number has arrived \
                 under its token"
            ),
        ),
        _ => Ok(()),
    }
}

/// The member that computes the assignment of a generation waits for the response to its join. A
/// static member may be in the group without a running process (KIP-345).
pub fn check_assigning_member(
    group: &GroupId,
    generation: i32,
    member: &MemberId,
    waits: bool,
) -> CheckResult {
    if waits {
        Ok(())
    } else {
        violation(
            "one-generation",
            format!(
                "{group}: {member} has to compute the assignment of generation {generation}, but does \
                 not wait for its join response"
            ),
        )
    }
}
/// No member waits for the assignment of a generation that a new join phase ended `ago_ms` ago.
/// `left` is such a member.
pub fn check_no_stale_sync(group: &GroupId, ago_ms: u64, left: Option<&str>) -> CheckResult {
    match left {
        Some(who) => violation(
            "one-generation",
            format!(
                "{group}: a join phase started {ago_ms} ms ago, but {who} still waits for the \
                 assignment of the previous generation"
            ),
        ),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fencing_must_name_an_epoch_that_was_committed_during_the_request() {
        let why = GroupError::FencedMemberEpoch { received: 3, stored: 1 };
        let reported = |epochs: &[Epoch]| {
            check_refused_heartbeat(&"g".into(), &"m".into(), &why, false, |e| epochs.contains(&e))
                .is_err_and(|b| b.invariant == "answers-committed")
        };
        assert!(reported(&[3]));
        assert!(reported(&[2, 3]));
        assert!(!reported(&[1, 3]));
        assert!(!reported(&[3, 1, 3]), "the group was deleted and created again");
    }

    #[test]
    fn refused_commit_without_a_reason_is_reported() {
        let reported = |why, held, overtaken| {
            check_refused_commit("g/t:0", why, held, overtaken)
                .is_err_and(|b| b.invariant == "answers-committed")
        };
        assert_eq!(
            [
                reported(CommitError::StaleToken, true, false),
                reported(CommitError::StaleToken, false, false)
            ],
            [true, false]
        );
        assert_eq!(
            [
                reported(CommitError::StaleCommit, true, false),
                reported(CommitError::StaleCommit, true, true)
            ],
            [true, false]
        );
        assert!(!reported(CommitError::UnknownPartition, true, false));
    }
}
