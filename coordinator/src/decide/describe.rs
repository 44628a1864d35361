//! Descriptions of groups of any kind, for operators. Read-only.

mod health;
mod load;
mod overview;
mod shown;
mod silence;
mod view;

pub use health::group_stalls;
pub use load::load_view;
pub use overview::{GroupOverview, GroupProblem, OverviewTimes, group_overview};
pub use silence::{Silence, group_silence};
pub use view::{LeaderTimes, group_view};
