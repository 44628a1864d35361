use super::*;
use baton_coordinator::{
    command::HistoryRecord,
    records::{Batch, Record},
    types::topics::{MetaCommand, MetaError},
};
use baton_raft::{Changes, CheckpointStore, internal::GroupCheckpoint};
use baton_storage::SimKv;
use baton_testkit::PATIENCE;
use std::time::Duration;
use tokio::time::timeout;

fn empty_checkpoint() -> GroupCheckpoint {
    let store = CheckpointStore::open(&SimKv::default(), [7; 24], 0..2).unwrap();
    baton_raft::internal::group_checkpoint(&store, 1).unwrap()
}

/// A checkpoint that contains `changes`.
fn stored(changes: Changes) -> CheckpointReader {
    let mut checkpoint = empty_checkpoint();
    checkpoint.advance(checkpoint.applied_position(), changes).unwrap();
    checkpoint.stored()
}

fn entry(term: Term, base_sequence: u64, group: &str, records: Vec<Record>) -> LogEntry {
    let batches = vec![Batch { group: group.into(), base_revision: 0, records }];
    LogEntry { node: 1, term, base_sequence, time_ms: 5, batches, ..LogEntry::default() }
}

/// An encoded entry that creates a group.
fn created(group: &str, base_sequence: u64, term: Term) -> Vec<u8> {
    entry(term, base_sequence, group, vec![Record::Created]).encode(FeatureLevel::OLDEST)
}

fn shard() -> (Arc<SharedShard>, ShardStateMachine) {
    let shared = SharedShard::new(3, Limits::default());
    (shared.clone(), ShardStateMachine::new(shared))
}
fn groups(shared: &SharedShard) -> Vec<String> {
    shared.shard().state().groups.keys().map(|g| g.to_string()).collect()
}
/// Whether the driver of a shard has been woken since the last call.
async fn woken(n: &Notify) -> bool {
    timeout(Duration::from_millis(20), n.notified()).await.is_ok()
}

#[tokio::test]
async fn entry_wakes_only_the_driver_of_a_leader() {
    let (shared, mut machine) = shard();
    machine.apply(1, 3, &created("a", 0, 3));
    machine.on_applied(1, 3);
    assert!(!woken(&shared.wake).await);
    assert_eq!(shared.groups.load(Ordering::Relaxed), 1);

    shared.shard().lead(1, 3, crate::clock::Clock::system().now());
    machine.apply(2, 3, &created("b", 1, 3));
    assert!(!woken(&shared.wake).await);
    machine.on_applied(2, 3);
    assert!(woken(&shared.wake).await);
}

#[test]
fn entry_of_an_earlier_term_has_no_effect() {
    let (shared, mut machine) = shard();
    machine.apply(1, 3, &created("a", 0, 3));
    machine.on_applied(1, 3);
    machine.apply(2, 4, &created("late", 1, 3));
    machine.apply(3, 4, &created("b", 1, 4));
    machine.on_applied(3, 4);
    assert_eq!(
        (groups(&shared), shared.applied(), shared.stopped()),
        (vec!["a".to_string(), "b".into()], 3, None)
    );
}

#[tokio::test]
async fn shard_stops_at_an_unsupported_entry_and_keeps_the_rest() {
    let (shared, mut machine) = shard();
    machine.apply(1, 3, &created("a", 0, 3));
    let newer = [&9_999u16.to_be_bytes()[..], b"body"].concat();
    machine.apply(2, 3, &newer);
    machine.apply(3, 3, &created("b", 1, 3));
    machine.on_applied(3, 3);
    let reason = shared.stopped().expect("the shard has stopped");
    assert!(
        reason.starts_with("entry 2: ")
            && reason.contains("9999")
            && reason.contains("install a version"),
        "{reason}"
    );
    assert_eq!((groups(&shared), shared.applied()), (vec!["a".to_string()], 3));

    // The checkpoint contains the unapplied entries. A node that loads it tries them again.
    let changes = machine.freeze()();
    let (loaded, mut other) = shard();
    other.apply(1, 3, &created("replaced", 0, 3));
    other.load(&stored(changes)).unwrap();
    assert_eq!((groups(&loaded), loaded.stopped()), (vec!["a".to_string()], Some(reason)));
    assert!(woken(&loaded.wake).await);
    other.apply(4, 3, &created("c", 2, 3));
    assert_eq!(other.unapplied.iter().map(|k| k.0).collect::<Vec<_>>(), [2, 3, 4]);

    // A checkpoint without unapplied entries starts the shard again.
    let (_, mut complete) = shard();
    complete.apply(1, 3, &created("b", 0, 3));
    other.load(&stored(complete.freeze()())).unwrap();
    assert_eq!(
        (groups(&loaded), loaded.stopped(), other.unapplied.len()),
        (vec!["b".to_string()], None, 0)
    );
}

/// The panic is an overflow, which only a debug build checks.
#[cfg(debug_assertions)]
#[test]
fn a_panic_in_replay_stops_only_its_shard_and_is_no_reason_to_exit() {
    thread_local!(static WAS_CAUGHT: std::cell::Cell<bool> = const { std::cell::Cell::new(false) });
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        WAS_CAUGHT.set(panics::is_caught());
        default(panic);
    }));
    let ((broken, mut machine), (sound, mut other)) = (shard(), shard());
    broken.shard().replace_state(ShardState { sequence: u64::MAX, ..ShardState::default() });
    machine.apply(1, 3, &created("a", u64::MAX, 3));
    other.apply(1, 3, &created("b", 0, 3));
    assert!(WAS_CAUGHT.get());
    assert!(broken.stopped().is_some_and(|reason| reason.contains("panicked")));
    assert_eq!((groups(&sound), sound.stopped()), (vec!["b".to_string()], None));
}

#[test]
fn damaged_checkpoint_is_refused() {
    let (_, mut machine) = shard();
    machine.apply(1, 3, &created("a", 0, 3));
    let valid = machine.freeze()();
    let load = |changes| shard().1.load(&stored(changes));
    assert_eq!(load(valid.clone()), Ok(()));
    for (message, key, value) in [
        ("no head", HEAD, None),
        ("shorter than its feature level", HEAD, Some(&[1][..])),
        ("feature level 9999", HEAD, Some(&9_999u16.to_be_bytes()[..])),
        ("cannot read the head", HEAD, Some(&[0, 1][..])),
        ("cannot read group a", b"ga", Some(b"nonsense")),
    ] {
        let mut changes = valid.clone();
        changes.retain(|(k, _)| k != key);
        changes.push((key.to_vec(), value.map(<[u8]>::to_vec)));
        let error = load(changes).unwrap_err();
        assert!(error.contains(message), "{message}: {error}");
    }
}

#[test]
fn checkpoint_writes_only_changed_groups() {
    let (_, mut machine) = shard();
    machine.apply(1, 3, &created("a", 0, 3));
    machine.apply(2, 3, &created("b", 1, 3));
    let keys = |c: Changes| {
        c.into_iter()
            .filter(|(k, _)| k.starts_with(GROUP))
            .map(|(k, v)| (String::from_utf8(k).unwrap(), v.is_some()))
            .collect::<Vec<_>>()
    };
    assert_eq!(keys(machine.freeze()()), [("ga".to_string(), true), ("gb".into(), true)]);
    assert_eq!(keys(machine.freeze()()), []);
    machine.apply(3, 3, &created("c", 2, 3));
    assert_eq!(keys(machine.freeze()()), [("gc".to_string(), true)]);
}

type MetaReply = Result<Result<u64, MetaError>, String>;

fn declare(name: &str) -> MetaCommand {
    MetaCommand::DeclareTopic { name: name.into(), partitions: 3, id_if_new: 7 }
}
fn topics(shared: &SharedMetadata) -> Vec<String> {
    shared.image().topics.keys().map(|t| t.to_string()).collect()
}

/// Applies a command at the oldest feature level.
fn apply(machine: &mut MetaStateMachine, index: u64, command: &MetaCommand) -> MetaReply {
    decode_meta_reply(&machine.apply(index, 1, &encode_meta(FeatureLevel::OLDEST, command)))
}

#[tokio::test]
async fn change_of_the_metadata_wakes_drivers_and_waiting_tasks() {
    let shards: Vec<_> = (0..2).map(|n| SharedShard::new(n, Limits::default())).collect();
    let shared = SharedMetadata::new(shards.clone());
    let mut machine = MetaStateMachine::new(shared.clone());
    let waiting = tokio::spawn({
        let shared = shared.clone();
        async move { shared.wait(|m| m.topics.len() == 2).await.revision }
    });
    let first = apply(&mut machine, 1, &declare("a")).unwrap().unwrap();
    for s in &shards {
        assert!(woken(&s.wake).await);
    }
    assert!(!waiting.is_finished());
    let second = apply(&mut machine, 2, &declare("b")).unwrap().unwrap();
    assert!(second > first);
    assert_eq!(timeout(PATIENCE, waiting).await.unwrap().unwrap(), second);
    for s in &shards {
        assert!(woken(&s.wake).await);
    }
    let shrink = MetaCommand::DeclareTopic { name: "a".into(), partitions: 1, id_if_new: 7 };
    let refused = apply(&mut machine, 3, &shrink).unwrap();
    assert!(refused.is_err(), "{refused:?}");
    assert_eq!((shared.image().revision, shared.stopped()), (second, None));
    for s in &shards {
        assert!(!woken(&s.wake).await, "a refused change wakes no driver");
    }
}

#[test]
fn meta_group_stops_at_an_unsupported_entry_and_keeps_the_rest() {
    let shared = SharedMetadata::new(vec![]);
    let mut machine = MetaStateMachine::new(shared.clone());
    apply(&mut machine, 1, &declare("a")).unwrap().unwrap();
    let reply = machine.apply(2, 1, &[0, 99]);
    assert!(decode_meta_reply(&reply).unwrap_err().contains("stopped"));
    assert!(apply(&mut machine, 3, &declare("b")).is_err());
    let reason = shared.stopped().expect("the meta group has stopped");
    assert!(reason.starts_with("entry 2: "), "{reason}");
    assert_eq!(topics(&shared), ["a"]);
    let changes = machine.freeze()();
    let loaded = SharedMetadata::new(vec![]);
    let mut other = MetaStateMachine::new(loaded.clone());
    other.load(&stored(changes)).unwrap();
    assert_eq!(
        (topics(&loaded), loaded.stopped(), other.unapplied.len()),
        (vec!["a".to_string()], Some(reason), 2)
    );
    let complete = MetaStateMachine::new(SharedMetadata::new(vec![])).freeze()();
    other.load(&stored(complete)).unwrap();
    assert_eq!((topics(&loaded), loaded.stopped(), other.unapplied.len()), (vec![], None, 0));
    assert!(other.load(&stored(vec![])).is_err());
}

/// The first byte of each key that is written, not deleted.
fn written_keys(changes: &Changes) -> Vec<String> {
    let written = changes.iter().filter(|(_, value)| value.is_some());
    written.map(|(key, _)| String::from_utf8_lossy(&key[..1]).into_owned()).collect()
}

#[test]
fn raised_feature_level_writes_the_whole_shard_again() {
    let (shared, mut machine) = shard();
    let mut store = empty_checkpoint();
    machine.attach_checkpoint(store.stored());
    let mut apply = |machine: &mut ShardStateMachine, group: &str, sequence, level| {
        let record = HistoryRecord {
            revision: 0,
            at_ms: 1,
            kind: baton_coordinator::types::history_kind::HistoryKind::Joined,
            cause: group.into(),
            ..HistoryRecord::default()
        };
        let records = vec![Record::Created, Record::History(Box::new(record))];
        let entry = entry(3, sequence, group, records);
        machine.apply(sequence + 1, 3, &entry.encode(level));
        let changes = machine.freeze()();
        store.advance(store.applied_position(), changes.clone()).unwrap();
        machine.on_changes_persisted();
        changes
    };
    let first = apply(&mut machine, "a", 0, FeatureLevel::OLDEST);
    assert_eq!(written_keys(&first), ["h", "a", "g"]);
    let raised = apply(&mut machine, "b", 1, FeatureLevel::NEWEST);
    assert_eq!(
        written_keys(&raised),
        ["r", "r", "c", "a", "g", "g"],
        "both groups and both histories"
    );
    let next = apply(&mut machine, "c", 2, FeatureLevel::NEWEST);
    assert_eq!(written_keys(&next), ["r", "c", "a", "g"]);

    let (loaded, mut other) = shard();
    other.attach_checkpoint(store.stored());
    other.load(&store.stored()).unwrap();
    assert_eq!((groups(&loaded), loaded.feature_level()), (groups(&shared), FeatureLevel::NEWEST));
    for group in ["a", "b", "c"] {
        let read = lock(&loaded.history).begin_read(&group.into(), 0, 9).read(0).unwrap();
        assert_eq!(read.iter().map(|r| r.cause.as_str()).collect::<Vec<_>>(), [group]);
    }
}

#[test]
fn metadata_is_stored_at_its_feature_level() {
    let shared = SharedMetadata::new(vec![]);
    let mut machine = MetaStateMachine::new(shared.clone());
    apply(&mut machine, 1, &declare("a")).unwrap().unwrap();
    let before = machine.freeze()();
    let raise = MetaCommand::RaiseFeatureLevel { level: FeatureLevel::NEWEST };
    let payload = encode_meta(FeatureLevel::OLDEST, &raise);
    assert_eq!(payload[..2], FeatureLevel::NEWEST.0.to_be_bytes(), "earlier versions refuse it");
    machine.apply(2, 1, &payload);
    for (changes, level) in
        [(before, FeatureLevel::OLDEST), (machine.freeze()(), FeatureLevel::NEWEST)]
    {
        let loaded = SharedMetadata::new(vec![]);
        MetaStateMachine::new(loaded.clone()).load(&stored(changes)).unwrap();
        assert_eq!((topics(&loaded), loaded.image().feature_level), (vec!["a".to_string()], level));
    }
}

#[test]
fn logged_setting_of_a_later_level_is_refused_and_stops_nothing() {
    use baton_coordinator::types::config::Setting;
    for level in (FeatureLevel::OLDEST.0..FeatureLevel::NEWEST.0).map(FeatureLevel) {
        let mut machine = MetaStateMachine::new(SharedMetadata::new(vec![]));
        apply(&mut machine, 1, &MetaCommand::RaiseFeatureLevel { level }).unwrap().unwrap();
        for setting in Setting::all().filter(|s| !s.is_known_at(level)) {
            let settings = [(setting, None)].into();
            let command = MetaCommand::SetGroupConfig { group: "g".into(), settings };
            let reply = decode_meta_reply(&machine.apply(2, 1, &encode_meta(level, &command)));
            let Ok(Err(MetaError::Invalid { field, .. })) = reply else {
                panic!("{setting:?} at level {level}: {reply:?}");
            };
            assert_eq!(field, setting.name());
        }
    }
}
