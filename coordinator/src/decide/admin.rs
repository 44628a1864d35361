//! Requests of administrators, for groups of any kind.

mod drain;
mod group;
mod pause;
mod plan;

pub use drain::drain;
pub use group::{delete_group, inherit_epoch, rebalance, repair_group};
pub use pause::{expire_pause, pause, resume};
pub use plan::plan;
