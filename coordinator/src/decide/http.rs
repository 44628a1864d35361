//! Baton's own protocol. Its members have a lease and name their process, and their requests carry
//! assignment revisions and fencing tokens.
//!
//! A new field of the heartbeat is checked in `heartbeat::validate`. If the member keeps it, it goes
//! to `metadata::stated_metadata`; a new field of the response goes to `view`.
//! `docs/internals/architecture.md` has the whole recipe.

mod commit;
mod heartbeat;
mod join;
mod leave;
mod metadata;
mod prepared;
mod statements;
mod view;

pub use commit::commit;
pub use heartbeat::heartbeat;
pub use leave::leave;
pub use statements::{release_taken, take_unconfirmed};
pub use view::longest_wait_ms;
