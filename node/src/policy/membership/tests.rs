use super::*;
use crate::raft_group::META;

fn remove(view: &View, node: NodeId) -> Result<(), String> {
    let voters: Nodes = view.voters(META).collect();
    let change = NodeChange { add: None, remove: Some(node) };
    view.check_change(&change, &voters, &(&voters - &[node].into()))
}

#[track_caller]
fn assert_refused(result: Result<(), String>, part: &str) {
    assert!(result.as_ref().is_err_and(|reason| reason.contains(part)), "{result:?}");
}

#[test]
fn a_removal_must_leave_a_quorum_that_can_store() {
    let healthy = || View::healthy(3, "123");
    assert_eq!(remove(&healthy(), 2), Ok(()));
    assert_eq!(remove(&healthy().without(&[3]), 3), Ok(()));
    assert_refused(remove(&healthy().without(&[3]), 2), "nodes 1, 3 would have no quorum");
    assert_refused(remove(&View::healthy(1, "1"), 1), "the last node");
    let mut full = healthy();
    full.status_mut(1).details.disk_full = true;
    assert_refused(remove(&full, 2), "cannot store entries: 1.");
}

#[test]
fn a_new_node_counts_as_working() {
    let change = NodeChange { add: Some((4, "new".into())), remove: Some(3) };
    let view = View::healthy(3, "123").without(&[3]);
    assert_eq!(view.check_change(&change, &[1, 2, 3].into(), &[1, 2, 4].into()), Ok(()));
}

#[test]
fn a_shard_without_a_quorum_keeps_its_nodes() {
    let mut view = View::healthy(7, "123 567").without(&[6, 7]);
    assert_eq!(remove(&view, 2), Ok(()));
    assert_refused(remove(&view, 7), "node 7 is needed to restore the quorum of shard 1");
    view = view.without(&[5, 6, 7]);
    *view.group_mut(RaftGroup::of(1)) = GroupFacts::default();
    assert_refused(remove(&view, 5), "shard 1");
}

#[test]
fn some_node_must_be_left_to_lead() {
    let mut view = View::healthy(4, "123").without(&[3]);
    assert_eq!(view.check_drain(1), Ok(()));
    view.status_mut(2).draining = true;
    assert_refused(view.check_drain(1), "nodes 2, 3 are draining or down");
    assert_eq!(view.check_drain(4), Ok(()));
    assert_refused(View::healthy(1, "1").check_drain(1), "add a node first");

    let mut view = View::healthy(2, "12");
    view.status_mut(2).draining = true;
    assert_refused(remove(&view, 1), "no other node could take over");
}

#[test]
fn a_node_is_drained_until_it_leads_nothing() {
    let mut view = View::healthy(3, "231");
    view.status_mut(2).draining = true;
    assert!(view.needs_drain(2) && view.needs_drain(3));
    view.status_mut(3).draining = true;
    assert!(!view.needs_drain(3));
}

fn add_node_4(view: &View) -> NodeChangeStatus {
    let change = NodeChange { add: Some((4, "new".into())), remove: None };
    view.progress(&change, &(1..=4).collect())
}

#[track_caller]
fn assert_waits(view: &View, part: &str) {
    let status = add_node_4(view);
    assert!(!status.done && status.detail.contains(part), "{status:?}");
}

#[test]
fn an_addition_is_done_only_when_the_new_node_has_its_shards() {
    assert!(add_node_4(&View::healthy(4, "124 123")).done);
    let before = || View::healthy(4, "123 123");
    assert_waits(&before(), "1 of 2 shards are in place");
    assert_waits(&before().without(&[3]), "waiting for a node that does not answer");

    let mut unsteady = before();
    unsteady.status_mut(4).vitals_mut().disk.steady_ms = 0;
    assert_waits(&unsteady, "waiting for node 4 to be steady");

    let mut cut = before();
    cut.status_mut(2).hosting_mut().silent_peers = [4].into();
    assert_waits(&cut, "node 2 does not hear from node 4");

    let mut stuck = before();
    let targets = [0, 1].map(|shard| (RaftGroup::of(shard), [4].into()));
    stuck.status_mut(1).hosting_mut().stuck_targets = targets.into();
    assert_waits(&stuck, "shard 0 cannot be copied to node 4");
}
