//! What the assignor `load` costs the leader of a group with 100,000 keys and a full history.

use super::{
    group::Group,
    workloads::{BUSY, zipf},
};
use crate::{memory, shard::TimeBreakdown};
use baton_testkit::Rng;

const KEYS: usize = 100_000;
const MEMBERS: usize = 100;
/// More than the 45 that the history has.
const SLOTS_BEFORE: usize = 50;

pub fn run() {
    let mut cpu = zipf(&mut Rng(1), KEYS, MEMBERS, 0.6);
    memory::start_counting();
    let mut group = None;
    let state = memory::growth_of(|| group = Some(Group::new(KEYS, "load", &[true; MEMBERS])));
    let mut group = group.expect("it was just created");
    println!(
        "{KEYS} keys, {MEMBERS} members. Times are CPU time.\n\n\
         | event | moves | longest job ms | longest step of the shard ms | log KiB | \
         temporary MiB |\n\
         | --- | --- | --- | --- | --- | --- |"
    );
    let history = memory::growth_of(|| {
        measure("the history fills", &mut group, |g| pass_slots(g, &cpu, SLOTS_BEFORE));
    });
    measure("nothing changes", &mut group, |g| pass_slots(g, &cpu, 1));
    cpu[0] += 0.8 * BUSY;
    measure("a key turns hot, 2 minutes", &mut group, |g| pass_slots(g, &cpu, 6));
    measure("a member joins, 2 minutes", &mut group, |g| {
        g.set_members(&[true; MEMBERS + 1]);
        pass_slots(g, &cpu, 6);
    });
    measure("a member leaves", &mut group, |g| g.set_members(&[true; MEMBERS]));
    println!(
        "\nThe group and its simulated members take {:.1} MiB. Measuring adds {:.1} MiB on the \
         leader.",
        mebibytes(state),
        mebibytes(history)
    );
}

fn pass_slots(group: &mut Group, cpu: &[f64], slots: usize) {
    (0..2 * slots).for_each(|_| group.end_tick(cpu, false));
}

fn measure(event: &str, group: &mut Group, run: impl FnOnce(&mut Group)) {
    let before = group.owners();
    group.shard.spent = TimeBreakdown::default();
    let ((), peak) = memory::peak_of(|| run(group));
    let moves = before.into_iter().zip(group.owners()).filter(|(old, new)| old != new).count();
    let spent = group.shard.spent;
    println!(
        "| {event} | {moves} | {:.0} | {:.1} | {} | {:.0} |",
        spent.longest_job.as_secs_f64() * 1e3,
        spent.longest.as_secs_f64() * 1e3,
        spent.entry_bytes >> 10,
        mebibytes(peak)
    );
}

fn mebibytes(bytes: usize) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}
