//! The tests that need the simulator in place of tokio. `cargo xtask test` builds and runs them.
//! `BATON_SEEDS` sets the number of runs and `BATON_FIRST` the first seed.

#[cfg(madsim)]
mod balance;
#[cfg(madsim)]
mod cluster;
#[cfg(madsim)]
mod copies;
#[cfg(madsim)]
mod history;
#[cfg(madsim)]
mod kafka;
#[cfg(madsim)]
mod placement;
#[cfg(madsim)]
mod plans;

#[cfg(not(madsim))]
#[test]
#[ignore = "needs a build with the simulator: run `cargo xtask test`"]
fn simulated_cluster_raft_and_gateway() {
    panic!("built without `--cfg madsim`");
}
