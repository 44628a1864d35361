//! Tests that feed the policies from the node's real measurements, second by second.

mod upstream;
