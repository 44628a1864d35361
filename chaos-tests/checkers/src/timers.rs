//! Checks of timers: when they may fire, and that they exist.

use crate::{CheckResult, violation};
use baton_coordinator::{
    types::classic::ClassicPhase,
    types::ids::{GroupId, MemberId},
    types::state::Member,
};

/// A member expires only after its enforced session, counted from its last heartbeat or from the
/// start of the leader. `passed_ms` may include the drift of the leader's clock.
pub fn check_session_expiry(
    group: &GroupId,
    m: &MemberId,
    session_ms: u64,
    passed_ms: u64,
) -> CheckResult {
    if passed_ms < session_ms {
        return violation(
            "timers",
            format!(
                "{group}: {m} expired {passed_ms} ms after its last heartbeat or the start of the \
                 leader; its session is {session_ms} ms"
            ),
        );
    }
    Ok(())
}

/// A member does not expire while its lease runs, because another member could receive its
/// partitions (`safety.md` 10, 11).
pub fn check_lease_before_expiry(group: &GroupId, m: &MemberId, left_ms: u64) -> CheckResult {
    if left_ms > 0 {
        violation("timers", format!("{group}: {m} expired {left_ms} ms before its lease ended"))
    } else {
        Ok(())
    }
}

/// A driver loop that was delayed reads the waiting requests before it expires members (`safety.md`
/// 19). `waits` says that a heartbeat of the member has reached the node and is unread.
pub fn check_late_loop(
    group: &GroupId,
    m: &MemberId,
    late_ms: u64,
    allowed_ms: u64,
    waits: bool,
) -> CheckResult {
    if waits && late_ms > allowed_ms {
        violation(
            "timers",
            format!(
                "{group}: {m} expired in a loop that was {late_ms} ms late, while a heartbeat of it \
                 waited on the leader"
            ),
        )
    } else {
        Ok(())
    }
}

/// If a session ends while an entry of the group is in flight, requests that arrived in the
/// meantime come first. `waits` says that a valid heartbeat arrived within the session and has no
/// response yet.
pub fn check_queued_heartbeat(group: &GroupId, m: &MemberId, waits: bool) -> CheckResult {
    if waits {
        violation(
            "timers",
            format!("{group}: {m} expired while an earlier heartbeat of it waited for a decision"),
        )
    } else {
        Ok(())
    }
}

/// The rebalance timeout removes only members with a pending revocation, and classic members, for
/// which it limits the time to join and sync.
pub fn check_fencing_cause(group: &GroupId, m: &MemberId, member: Option<&Member>) -> CheckResult {
    let revokes_standby =
        |x: &Member| x.streams.as_ref().is_some_and(|s| !s.revoked_standby.is_empty());
    if member.is_some_and(|x| x.pending.is_empty() && x.classic.is_none() && !revokes_standby(x)) {
        return violation(
            "timers",
            format!("{group}: the rebalance timeout fenced {m}, which has no pending revocation"),
        );
    }
    Ok(())
}

/// A rebalance timeout expires only after its full length under one leader. The checkers excuse a
/// Kafka client from then on, so an early timeout would hide a second owner. `passed_ms` is
/// measured on the leader's clock.
pub fn check_rebalance_expiry(
    group: &GroupId,
    m: &MemberId,
    timeout_ms: u64,
    passed_ms: u64,
) -> CheckResult {
    if passed_ms < timeout_ms {
        return violation(
            "timers",
            format!(
                "{group}: the rebalance timeout of {m} expired after {passed_ms} ms, although it \
                 is {timeout_ms} ms"
            ),
        );
    }
    Ok(())
}

/// A timer ends every phase of a classic group, and every member that does not wait for a response
/// has a session timer.
pub fn check_phase_timer(
    group: &GroupId,
    phase: ClassicPhase,
    has_timer: bool,
    without_timer: Option<&MemberId>,
) -> CheckResult {
    match without_timer {
        _ if !has_timer => {
            violation("timers", format!("{group} is {phase:?} without a timer that ends the phase"))
        }
        Some(m) => violation(
            "timers",
            format!("{group}: {m} has no session timer and does not wait for a response"),
        ),
        None => Ok(()),
    }
}

/// A member confirms a revocation within its rebalance timeout or is removed. `slack_ms` covers
/// clock drift and the time of a proposal.
pub fn check_revocation_timeout(
    group: &GroupId,
    m: &MemberId,
    pending_ms: u64,
    timeout_ms: u64,
    slack_ms: u64,
) -> CheckResult {
    if pending_ms > timeout_ms + slack_ms {
        return violation(
            "timers",
            format!(
                "{group}: {m} has not confirmed a revocation after {pending_ms} ms and is still a \
                 member; its rebalance timeout is {timeout_ms} ms"
            ),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_and_missing_timers_are_reported() {
        let (g, m) = (GroupId::from("g"), MemberId::from("m"));
        let reported = |v: CheckResult| v.is_err_and(|b| b.invariant == "timers");
        assert_eq!(
            [
                reported(check_session_expiry(&g, &m, 10, 9)),
                reported(check_session_expiry(&g, &m, 10, 10))
            ],
            [true, false]
        );
        assert_eq!(
            [
                reported(check_lease_before_expiry(&g, &m, 1)),
                reported(check_lease_before_expiry(&g, &m, 0))
            ],
            [true, false]
        );
        assert_eq!(
            [
                reported(check_late_loop(&g, &m, 6, 5, true)),
                reported(check_late_loop(&g, &m, 5, 5, true)),
                reported(check_late_loop(&g, &m, 6, 5, false))
            ],
            [true, false, false]
        );
        assert_eq!(
            [
                reported(check_revocation_timeout(&g, &m, 16, 10, 5)),
                reported(check_revocation_timeout(&g, &m, 15, 10, 5))
            ],
            [true, false]
        );
        assert!(reported(check_rebalance_expiry(&g, &m, 10, 9)));
        assert!(!reported(check_rebalance_expiry(&g, &m, 10, 10)));
        assert_eq!(
            [
                reported(check_queued_heartbeat(&g, &m, true)),
                reported(check_queued_heartbeat(&g, &m, false))
            ],
            [true, false]
        );
    }
}
