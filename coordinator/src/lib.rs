//! The group protocol of Baton as a pure state machine.
//!
//! The core performs no I/O. It reads no clock and draws no random numbers: time and randomness are
//! arguments. The same calls therefore have the same results on every node and in every simulation.
//!
//! # Contract
//!
//! A node owns one [`Shard`](shard::Shard) for each Raft group and drives it like this:
//!
//! ```text
//! loop {
//!     wait for one event:
//!         entry committed      shard.replay(&entry)             // every node, in log order
//!         became leader        shard.lead(node, term, now)      // after all earlier entries
//!         lost leadership      shard.step_down()
//!         request arrived      shard.handle(ticket, request, now)
//!         job finished         shard.complete_job(result, now)
//!         metadata changed     shard.update_metadata(image, now)
//!         poll_timeout() due   shard.handle_timeout(now)        // only with a valid leader lease
//!
//!     while let Some(action) = shard.poll(now) {
//!         Propose(entry)       propose it to the Raft group
//!         RunJob(job)          run it anywhere
//!         Reply { .. }         check the leader lease, then send the response
//!     }
//! }
//! ```
//!
//! The caller must keep these rules. `docs/internals/safety.md` explains the failure that each one
//! prevents:
//!
//! - Every node replays every committed entry exactly once and in log order. Only `replay` tells what
//!   became of a proposed entry; the result of the proposal does not (rule 4).
//! - A new leader calls `lead` when it has replayed everything committed in earlier terms, and again
//!   after a lapse of its lease. All timers then start at full length (rule 19).
//! - A response leaves only after a lease check in the current term that started after the request
//!   arrived (rule 3).
//! - If the term ends, the caller calls `step_down` and drops responses that it has not sent.
//!
//! `try_fast_heartbeat` may answer a heartbeat that changes nothing without this loop.
//! `take_changes` and `take_history` return what a checkpoint has to store.
//!
//! # Four protocols
//!
//! A member speaks Baton's HTTP protocol, or Kafka's consumer, classic or Streams protocol.
//! [`MemberKind`](types::state::MemberKind) and [`GroupKind`](types::state::GroupKind) say which.
//!
//! # Reading order
//!
//! Modules are listed from low to high; each imports only lower ones (`cargo xtask layers`).
//!
//! 1. [`types`]: ids, configuration, topics, and the replicated state of a group.
//! 2. [`command`]: requests, responses and errors.
//! 3. [`records`]: the decided facts that the log contains.
//! 4. [`invariants`]: what must hold for every group.
//! 5. [`replay`]: applies records. Nothing else changes a group.
//! 6. [`timer`]: all timers of a group. [`draft`]: a copy of a group on which the leader decides,
//!    and the effects of a decision.
//! 7. [`reconcile`]: revoke before assign. [`assign`]: the assignors.
//! 8. [`decide`]: the rules that protocols share, and a folder for each protocol.
//! 9. [`shard`]: queue, timers, long polls, and the entry in flight.
//!
//! [`consumer_protocol`] decodes what classic clients embed in their requests. [`footprint`]
//! estimates the memory that a group takes, and [`budget`] decides whether it may grow.
//! [`load`] is what a leader remembers of measured load, and [`health`] what it knows about stalled
//! partitions and crashed members. [`routes`] tells callers which member works on a key or a
//! partition. [`credentials`] masks secrets in workers' error texts.
//!
//! # Where revocation is confirmed
//!
//! A partition leaves its owner in one of three ways:
//!
//! | the member | decided by | tests in `tests/suite/` |
//! |---|---|---|
//! | confirms the revocation | [`reconcile::confirmed_revocations`] | `reconcile.rs` |
//! | has it taken away (rule 14) | module `http::statements` in [`decide`] | `statements.rs` |
//! | leaves, expires or is removed | module `removal` in [`decide`] | `holds.rs`, `sessions.rs` |
//!
//! Then [`reconcile::reconcile`] may grant it to the next member. [`invariants::one_owner`] is checked
//! on every draft before its records are proposed.

pub mod assign;
pub mod budget;
pub mod command;
pub mod consumer_protocol;
pub mod credentials;
pub mod decide;
pub mod draft;
pub mod footprint;
pub mod health;
pub mod invariants;
pub mod load;
pub mod panics;
pub mod reconcile;
pub mod records;
pub mod replay;
pub mod routes;
pub mod shard;
pub mod timer;
pub mod types;
