//! One more group, whose members work on named keys while an administrator changes them. The sink
//! fences by name, so it notices a name with two owners.

use super::{
    harness::Cluster,
    members::{self, group},
    runner::{as_admin, pause},
    workload::{admin, set_up_group},
};
use madsim::rand::{Rng, thread_rng};
use std::sync::Arc;

const NAMES: [&str; 6] = ["acme", "bolt", "cato", "a/b", "..", "t:1"];
const MEMBERS: usize = 3;

/// Whether this is the group with keys. Its number follows those of the groups with topics.
pub fn has_keys(cluster: &Cluster, name: &str) -> bool {
    name == group(cluster.plan.groups)
}

/// Changes the keys and replaces members until the faults end.
pub async fn change_keys(cluster: Arc<Cluster>) {
    let g = cluster.plan.groups;
    set_up_group(&cluster, g).await;
    while cluster.now() < cluster.plan.faults_end {
        let running = |p: &&members::Process| p.is_running() && p.group == group(g);
        if cluster.observed().processes.values().filter(running).count() < MEMBERS {
            members::start(&cluster, g);
        }
        // A name that returns at once usually still has its former owner.
        let name = NAMES[thread_rng().gen_range(0..NAMES.len())];
        let returns = thread_rng().gen_bool(0.7);
        let admin = admin(&cluster);
        let result = as_admin(&cluster, async move {
            let removed = admin.remove_keys(&group(g), [name]).await?.removed_count > 0;
            if returns {
                admin.add_keys(&group(g), [name], None).await?;
            }
            Ok::<_, baton_client::Error>(removed && returns)
        });
        let result = result.await;
        cluster.event(format!("key {name} is removed (added again: {returns}): {result:?}"));
        if let Some(Ok(true)) = result {
            cluster.count_event("key removed and added again");
        }
        pause(thread_rng().gen_range(50..900)).await;
    }
}
