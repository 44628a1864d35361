//! Tests with real node and worker processes. Build the server first: `cargo build`.

mod addresses;
mod backup;
mod bad_input;
mod cut_links;
mod faults;
mod full_disks;
mod languages;
mod metrics;
mod nodes;
mod old_data;
mod secure;
mod steps;
mod zones;
