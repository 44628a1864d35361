//! One wrong wall clock changes neither tokens nor periods.

use crate::common::*;
use baton_coordinator::{command::*, shard::Now};
use baton_node::Clock;
use baton_testkit::eventually_async;
use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering::Relaxed},
};
use tokio::runtime::Handle;

const YEAR_US: i64 = 365 * 86_400 * 1_000_000;

fn wall_us() -> u64 {
    Clock::system().now().wall_us
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn leader_with_a_wrong_clock_uses_that_of_the_others() {
    let errors: Arc<[AtomicI64; 4]> = Arc::default();
    let (mut w, shared) = (NodeHarness::stopped(3), errors.clone());
    w.configure = Box::new(move |config| {
        let (errors, system, node) = (shared.clone(), Clock::system(), config.node as usize);
        config.clock = Clock::custom(move || {
            let now = system.now();
            Now { wall_us: now.wall_us.saturating_add_signed(errors[node].load(Relaxed)), ..now }
        });
    });
    let w = w.start_stopped(&vec![Handle::current(); 3]).await;
    declare(w.any(0), 6).await;
    for node in w.nodes.values() {
        node.feature_level_above(1).await;
        let known = async || {
            node.cluster().nodes.iter().try_for_each(|n| n.clock_offset_ms.map(drop).ok_or(n.id))
        };
        eventually_async("all clocks are compared", known).await;
    }
    for (round, years) in [10, -50, 236].into_iter().enumerate() {
        let group = format!("g{round}");
        let wrong = w.leader_of(&group).await;
        errors[wrong as usize].store(years * YEAR_US, Relaxed);
        let (before, mut member) = (wall_us(), Member::new("m"));
        eventually_async("the member has partitions", async || {
            let heartbeat = Command::Heartbeat(member.next_heartbeat());
            member.receive(ask_until_available(w.any(0), &group, heartbeat).await);
            !member.owned.is_empty()
        })
        .await;
        ask_until_available(w.any(0), &group, Command::Pause { for_ms: 60_000 }).await;
        let right = before - 2_000_000..wall_us() + 2_000_000;
        assert!(member.owned.values().all(|token| right.contains(&token.0)), "{:?}", member.owned);
        let pause = async || w.any(0).read_group(&group.as_str().into(), |g| g.pause);
        let pause =
            eventually_async("the pause", async || pause().await.flatten().ok_or("none")).await;
        assert!(right.contains(&((pause.until_ms - 60_000) * 1_000)), "{pause:?}");

        let years_off = |seconds: f64| (seconds * 1e6 / YEAR_US as f64).round() as i64;
        assert_eq!(years_off(metric(&w.nodes[&wrong], "baton_clock_offset_seconds", "")), years);
        let other = &w.nodes[&(wrong % 3 + 1)];
        for error in [years, 0] {
            errors[wrong as usize].store(error * YEAR_US, Relaxed);
            for node in w.nodes.values() {
                eventually_async("every node shows the offset", async || {
                    let ms = node.cluster().nodes[wrong as usize - 1].clock_offset_ms;
                    ms.filter(|ms| years_off(*ms as f64 / 1e3) == error).ok_or(ms)
                })
                .await;
            }
            assert!(metric(other, "baton_clock_offset_seconds", "").abs() < 5.0);
        }
    }
    w.stop_all().await;
}
