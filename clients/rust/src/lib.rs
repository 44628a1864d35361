//! Rust client for Baton: joins a group, renews the lease and provides the assigned partitions with
//! their fencing tokens.
//!
//! A partition has one owner at a time only if the program does two things: it calls
//! [`Guard::check`] before *each* use of a partition, and it passes the fencing token to the sink.
//! [`run_keys`] and [`run`] are the simplest ways to write a worker; `examples/worker.rs` shows a
//! member in a larger program.
//!
//! `machine` contains the rules, and uses no clock or network. `driver` runs it on the lease
//! thread.
pub mod admin;
mod backoff;
mod builder;
mod callbacks;
pub mod clock;
mod context;
mod cpu;
mod credentials;
mod driver;
mod error;
mod event;
#[cfg(madsim)]
#[path = "../../../api/src/flush_on_write.rs"]
mod flush_on_write;
#[cfg(all(unix, not(madsim)))]
mod fork;
pub mod guard;
mod heartbeat;
pub mod http;
mod join_options;
mod keys;
mod lease_thread;
mod load;
mod log;
#[doc(hidden)]
pub mod machine;
pub mod member;
mod member_id;
mod meter;
mod offsets;
mod panics;
pub mod partition;
mod preparations;
pub mod prepare;
mod random;
mod readiness;
#[cfg(not(madsim))]
mod router;
#[cfg(not(madsim))]
mod run;
mod service;
#[cfg(all(unix, not(madsim)))]
mod signals;
pub mod testing;
mod upcoming;
pub mod work;

pub use admin::Admin;
pub use baton_api_types::{
    CommitResult, CommittedOffset, KeyDetails, KeyHash, KeyView, KeysChangeDetails,
    KeysChangeResponse, NewKey as KeySpec,
};
#[doc(hidden)]
pub use baton_security::{decode_text, read_text};
pub use builder::Builder;
pub use credentials::Credentials;
pub use error::Error;
pub use guard::{Guard, Lost, Offset};
#[cfg(madsim)]
pub use http::sim_intercept;
pub use machine::StopReason;
pub use member::{EndReason, Event, Listener, ListenerError, Member};
pub use partition::{Granted, Partition};
#[cfg(not(madsim))]
pub use router::{Router, RouterBuilder};
#[cfg(not(madsim))]
#[doc(hidden)]
pub use run::LONG_POLL;
#[cfg(not(madsim))]
pub use run::{run, run_keys, singleton};
pub use service::{NotOwner, Request, Service};
pub use upcoming::Upcoming;
