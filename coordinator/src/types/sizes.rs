//! The estimated sizes of small things, in bytes. `footprint` adds them up.

/// An entry of a map or a list, without its text.
pub const ENTRY_BYTES: u64 = 64;
/// A key in both maps of its table, without its name.
pub const KEY_BYTES: u64 = 96;
pub const OFFSET_BYTES: u64 = 128;

pub fn of_text(text: &str) -> u64 {
    ENTRY_BYTES + text.len() as u64
}

/// Rounded down, so that a few more bytes of metadata are no growth.
pub fn of_offset(metadata: &str) -> u64 {
    OFFSET_BYTES + metadata.len() as u64 / ENTRY_BYTES * ENTRY_BYTES
}
