//! Tests that feed the policies from the node's real measurements, second by second.

mod sweep;
mod upstream;
mod world;
