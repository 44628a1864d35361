//! Scenarios: sequences of faults for one situation, which random faults would rarely produce.

pub(super) mod disk;
pub(super) mod failover;
pub(super) mod failpoints;
pub(super) mod masking;
pub(super) mod members;
pub(super) mod membership;
pub(super) mod metadata;
pub(super) mod strain;

use super::{
    harness::Cluster,
    runner::shard,
    step::Step,
    workload::{self, Topics},
};
use std::sync::Arc;

/// Runs a scenario. Returns false if it was not possible, or if it had no effect.
pub async fn run_scenario(cluster: &Arc<Cluster>, topics: &Topics, step: Step) -> bool {
    let shard = |s| shard(cluster, s);
    match step {
        Step::FailOverToLaggingFollower { shard: s, ms } => {
            failover::fail_over_to_lagging_follower(cluster, shard(s), ms).await
        }
        Step::DropForwardedReply => failover::drop_forwarded_reply(cluster).await,
        Step::DelayRequestPastTimeout => failover::delay_request_past_timeout(cluster).await,
        Step::IsolateLeaderAfterTransfer => failover::isolate_leader_after_transfer(cluster).await,
        Step::CutPowerBeforeFollowerSync { shard: s } => {
            failover::cut_power_before_follower_sync(cluster, shard(s)).await
        }
        Step::ShutDownNode { node, down } => failover::stop(cluster, node, down).await,
        Step::QueryDeposedMetaLeader { ms } => metadata::query_deposed_leader(cluster, ms).await,
        Step::DropMetadataReply => metadata::drop_metadata_reply(cluster).await,
        Step::QueryLaggingMetaNode { ms } => metadata::query_lagging_node(cluster, ms).await,
        Step::RemoveAndReaddVoter { shard: s, leads, ms } => {
            membership::remove_and_readd_voter(cluster, shard(s), leads, ms).await
        }
        Step::RemoveLeaderVote => membership::remove_leader_vote(cluster).await,
        Step::ReplaceNode { node } => membership::replace_node(cluster, node).await,
        Step::GrowToFive => membership::grow_to_five(cluster).await,
        Step::ShrinkToThree => membership::shrink_to_three(cluster).await,
        Step::DelayPersistence { node, ms, most } => {
            disk::delay_persistence(cluster, node, ms, most).await
        }
        Step::FailLoneFollowerDisk { shard: s, clean } => {
            disk::fail_lone_follower_disk(cluster, shard(s), clean).await
        }
        Step::StrainDisks { ms } => strain::strain_disks(cluster, ms).await,
        Step::SickenNode { node, sickness, ms } => {
            masking::sicken_node(cluster, node, sickness, ms).await
        }
        Step::LoseZones { first, outage, ms } => {
            masking::lose_zones(cluster, first, outage, ms).await
        }
        Step::FailOverSlowly { sync_ms } => masking::fail_over_slowly(cluster, sync_ms).await,
        _ => run_failpoint_scenario(cluster, topics, step).await,
    }
}

async fn run_failpoint_scenario(cluster: &Arc<Cluster>, topics: &Topics, step: Step) -> bool {
    let shard = |s| shard(cluster, s);
    match step {
        Step::Failpoint { node, point, passes, pause, down } => {
            failpoints::stop_at_failpoint(cluster, node, point, passes, pause, down).await
        }
        Step::CrashInstall { node, point, ms, down } => {
            failpoints::crash_install(cluster, node, point, ms, down).await
        }
        Step::CrashVoterAfterVote { shard: s } => {
            let Some(all) = cluster.reserve_all() else { return false };
            let done = failpoints::crash_voter_after_vote(cluster, shard(s)).await;
            cluster.release(&all);
            done
        }
        Step::RunOldVersion { node, ms } => {
            let node = if node == 0 { cluster.leader(0) } else { Some(node) };
            let Some(node) = node.filter(|n| cluster.reserve(&[*n])) else { return false };
            let done = failpoints::run_old_version(cluster, node, ms).await;
            cluster.release(&[node]);
            done
        }
        Step::ExpireLeaseCheck { shard: s, hears, stop } => {
            failpoints::expire_lease_check(cluster, shard(s), hears, stop).await
        }
        Step::PauseLeaderBeforeResponse { shard: s, ms } => {
            failpoints::pause_leader_before_response(cluster, shard(s), ms).await
        }
        Step::CutPowerAfterCheckpoint { node, down } => {
            failpoints::cut_power_after_checkpoint(cluster, node, down).await
        }
        Step::RestartAfterGroupDeletion { node, all, down } => {
            failpoints::restart_after_group_deletion(cluster, node, all, down).await
        }
        _ => workload::run_workload_step(cluster, topics, step).await,
    }
}
