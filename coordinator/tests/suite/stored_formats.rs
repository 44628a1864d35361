//! Pins the bytes of log entries, checkpoints and metadata at every supported feature level.
use baton_coordinator::{
    command::{HistoryRecord, MemberState, OwnerState},
    records::ClassicRecord,
    records::{LogEntry, Record},
    types::classic::ClassicPhase,
    types::config::Setting,
    types::encoding::{self, FeatureLevel},
    types::state::{Protocol, ShardState},
    types::topics::{MetaCommand, Metadata},
};
use baton_pinned_formats::Formats;

#[test]
fn stored_values_have_their_pinned_bytes() {
    for level in (FeatureLevel::OLDEST.0..=FeatureLevel::NEWEST.0).map(FeatureLevel) {
        let mut formats = Formats::default();
        encoding::encode(level, &()); // types are traced at the level that was used last
        formats.contains::<ClassicRecord>().contains::<ClassicPhase>().contains::<MemberState>();
        formats.contains::<OwnerState>().contains::<Setting>().contains::<Protocol>();
        macro_rules! add {
            ($($t:ty),*) => {
                $(formats.add::<$t>(
                    stringify!($t),
                    |value| encoding::encode(level, value),
                    |bytes| encoding::decode(bytes).unwrap().1,
                );)*
            };
        }
        add!(Record, LogEntry, ShardState, HistoryRecord, MetaCommand, Metadata);
        let file = format!("{}/tests/formats/level-{level}.txt", env!("CARGO_MANIFEST_DIR"));
        formats.check(file);
    }
}

#[test]
fn an_unsupported_level_is_refused_with_the_supported_ones() {
    let why = LogEntry::decode(&[0x27, 0x0f, 1, 2, 3]).unwrap_err();
    let supported = format!("supports 1 to {}", FeatureLevel::NEWEST);
    assert!(why.contains("feature level 9999") && why.contains(&supported), "{why}");
    assert!(LogEntry::decode(&[0]).unwrap_err().contains("shorter than its feature level"));
}
