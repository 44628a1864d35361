//! The keys and values of history records in a checkpoint.

use baton_coordinator::{
    command::HistoryRecord,
    types::{
        encoding::{self, FeatureLevel},
        ids::GroupId,
    },
};

/// The first byte of the keys of records: of feature level 1, and of all later levels.
pub const LEVEL_1: &[u8] = b"h";
pub const RECORD: &[u8] = b"r";

pub fn is_record_key(key: &[u8]) -> bool {
    key.starts_with(LEVEL_1) || key.starts_with(RECORD)
}

pub fn record_key(kind: &[u8], group: &GroupId, number: u64) -> Vec<u8> {
    let name = group.as_str().as_bytes();
    // The length separates the group from groups whose names start with its name.
    [kind, &(name.len() as u16).to_be_bytes(), name, &number.to_be_bytes()].concat()
}

/// The group and the number in a [`record_key`].
pub fn parse_key(key: &[u8]) -> Option<(GroupId, u64)> {
    let (name, number) = key.get(3..)?.split_last_chunk()?;
    Some((str::from_utf8(name).ok()?.into(), u64::from_be_bytes(*number)))
}

/// The value for a key of the kind [`RECORD`]. Records are never rewritten, so from level 7 on each
/// starts with its level. An earlier one starts with a MessagePack map, which is never a zero byte.
pub fn encode(level: FeatureLevel, record: &HistoryRecord) -> Vec<u8> {
    if level >= FeatureLevel::V0_5 {
        encoding::encode(level, record)
    } else {
        level.max(FeatureLevel::DATA_ON_MEMBERS).encode_body(record)
    }
}

pub fn decode(kind: &[u8], value: &[u8]) -> Result<HistoryRecord, String> {
    match (kind, value) {
        (LEVEL_1, _) => FeatureLevel::OLDEST.decode_body(value),
        (_, [0, ..]) => encoding::decode(value).map(|(_, record)| record),
        _ => FeatureLevel::V0_4.decode_body(value),
    }
}
