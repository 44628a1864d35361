//! The handlers, one file for each resource. None imports another.
//!
//! | for | modules |
//! |---|---|
//! | workers and routers | `member`, `offsets`, `keys`, `key_routes` |
//! | groups and topics | `groups`, `history`, `lag`, `load`, `topics`, `tickets` |
//! | the cluster | `ops`, `nodes`, `upgrade`, `backup`, `events`, `dashboard`, `metrics` |

pub mod backup;
pub mod dashboard;
pub mod events;
pub mod groups;
pub mod history;
pub mod key_routes;
pub mod keys;
pub mod lag;
pub mod load;
pub mod member;
pub mod metrics;
pub mod nodes;
pub mod offsets;
pub mod ops;
pub mod tickets;
pub mod topics;
pub mod upgrade;
