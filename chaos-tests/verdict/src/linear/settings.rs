//! A setting as an object. Its value before the first write is unknown.

use super::Model;

/// A call, with the response of a read.
#[derive(Clone, Debug, PartialEq)]
pub enum SettingOp {
    Set(u64),
    Get { found: u64 },
}

/// The state is the value, if it is known.
pub struct Settings;
impl Model for Settings {
    type State = Option<u64>;
    type Op = SettingOp;
    fn initial() -> Option<u64> {
        None
    }
    fn step(s: &Option<u64>, op: &SettingOp) -> Option<Option<u64>> {
        match op {
            SettingOp::Set(value) => Some(Some(*value)),
            SettingOp::Get { found } => s.is_none_or(|s| s == *found).then_some(*s),
        }
    }
    fn is_read(op: &SettingOp) -> bool {
        matches!(op, SettingOp::Get { .. })
    }
    fn explains(write: &SettingOp, call: &SettingOp) -> bool {
        matches!((write, call), (SettingOp::Set(v), SettingOp::Get { found }) if v == found)
    }
}
