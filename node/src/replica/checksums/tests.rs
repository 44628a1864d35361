use super::{Standing::*, *};

const LEVEL: FeatureLevel = FeatureLevel::V0_5;

/// Applies one entry for each byte.
fn apply(replica: &mut Checksums, entries: &str) {
    for byte in entries.bytes() {
        let index = replica.current.map_or(0, |checksum| checksum.index) + 1;
        replica.add((index, 1, &[byte]), LEVEL, &[index]);
        replica.note_applied(index, false);
    }
}

fn replica(entries: &str) -> Checksums {
    let mut replica = Checksums::default();
    apply(&mut replica, entries);
    replica
}

/// Lets the first `alive` replicas exchange their reports.
fn exchange<const N: usize>(all: &mut [Checksums; N], alive: usize) -> [Standing; N] {
    let pairs = (0..alive).flat_map(|a| (0..alive).map(move |b| (a, b))).filter(|(a, b)| a != b);
    for (from, to) in pairs.cycle().take(3 * N * N) {
        let report = all[from].report();
        all[to].receive(from as NodeId, report.as_ref());
        all[to].judge(&(0..N as NodeId).collect(), |node| node < alive as NodeId);
    }
    all.each_ref().map(Checksums::standing)
}

#[test]
fn only_a_quorum_that_agrees_outvotes_a_replica() {
    for (logs, alive, expected) in [
        (["abc", "abc", "a"], 3, [Sound; 3]),
        (["xbc", "abc", "abc"], 3, [Outvoted, Sound, Sound]),
        (["xbc", "abc", "abc"], 2, [Disputed, Disputed, Sound]),
        (["xbc", "ybc", "zbc"], 3, [Disputed; 3]),
    ] {
        assert_eq!(exchange(&mut logs.map(replica), alive), expected, "{logs:?}");
    }
    let mut five = ["x", "x", "a", "a", "a"].map(replica);
    assert_eq!(exchange(&mut five, 5), [Outvoted, Outvoted, Sound, Sound, Sound]);
}

#[test]
fn replica_stays_outvoted_until_its_node_is_replaced() {
    let mut all = ["x", "a", "a"].map(replica);
    exchange(&mut all, 3);
    all[1] = replica("a");
    assert_eq!(exchange(&mut all, 2), [Outvoted, Sound, Sound], "a failure and a restart");
    all[0].replace(Checksums::default());
    assert_eq!(all[0].report().unwrap().standing, Outvoted, "without a checksum");
    all[0].replace(replica("a"));
    assert_eq!(exchange(&mut all, 3), [Outvoted, Sound, Sound], "a snapshot");
    all[0] = replica("a");
    assert_eq!(exchange(&mut all, 3), [Sound; 3]);
    assert!(all.iter().all(|replica| replica.differing().is_empty()));
}

#[test]
fn replica_that_always_lags_still_compares() {
    let (mut ahead, mut behind) = (replica("x"), replica("a"));
    for _ in 0..2 {
        apply(&mut ahead, &"b".repeat(RECENT_MAX));
        ahead.receive(2, behind.report().as_ref());
        behind.receive(1, ahead.report().as_ref());
    }
    assert_eq!((ahead.differing().len(), ahead.recent.len()), (0, RECENT_MAX));
    apply(&mut behind, &"b".repeat(RECENT_MAX));
    assert_eq!(behind.differing(), [(1, RECENT_MAX as u64 + 1)].into());
}

#[test]
fn checkpoint_continues_the_checksum_or_leaves_it_unknown() {
    let (key, value) = replica("ab").freeze().unwrap();
    let value = value.unwrap();
    // The stored format.
    assert_eq!(
        (&key[..], &value[..]),
        (&b"c"[..], &[0, 0, 0, 0, 0, 0, 0, 2, 13, 241, 189, 192][..])
    );
    let matches = |value: &[u8], index, counter, entries| {
        let mut loaded = Checksums::decode(value, LEVEL, &[counter]);
        loaded.note_applied(index, false);
        loaded.receive(1, replica(entries).report().as_ref());
        loaded.peers[&1].compared.unwrap().1
    };
    assert!(matches(&value, 2, 2, "ab") && !matches(&value, 2, 2, "ax"));
    for missing_or_outdated in [&[][..], &value] {
        assert!(matches(missing_or_outdated, 3, 3, "abc"));
        assert!(!matches(missing_or_outdated, 3, 9, "abc"), "the counters differ");
    }
}

#[test]
fn nothing_is_stored_below_level_7_or_reported_by_a_stopped_replica() {
    let mut old = Checksums::decode(&[], FeatureLevel::V0_4, &[0]);
    old.add((1, 1, b"a"), FeatureLevel::V0_4, &[1]);
    old.note_applied(1, false);
    assert_eq!((old.freeze(), old.report()), (None, None));
    let mut stopped = replica("a");
    stopped.note_applied(2, true);
    assert_eq!(stopped.report(), None);
}

#[test]
fn report_has_its_pinned_bytes() {
    let checksum = Checksum { index: 1, entries: Some(2), counters: 3 };
    let report = ChecksumReport { checksum, agreeing: [4].into(), standing: Outvoted };
    let pinned = b"\x83\xa8checksum\x83\xa5index\x01\xa7entries\x02\xa8counters\x03\
        \xa8agreeing\x91\x04\xa8standing\xa8Outvoted";
    assert_eq!(LEVEL.encode_body(&report), pinned);
}
