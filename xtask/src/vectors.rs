//! Records steps of the Rust client's state machine for the clients in other languages.

use crate::cargo::{cargo_command, run};
use anyhow::{Context, Result};
use std::{
    fs::File,
    process::{Command, Stdio},
};

/// Each file, and what its coordinator supports: statements about partitions, preparations, values
/// and differences, each in addition to the former. The last has every error in every state.
const FILES: [(&str, &str); 6] = [
    ("member", "plain"),
    ("member-partitions", "statements"),
    ("member-upcoming", "upcoming"),
    ("member-values", "values"),
    ("member-differences", "differences"),
    ("member-errors", "errors"),
];

/// Writes the files in `clients/vectors/`.
pub fn write() -> Result<()> {
    for (name, kind) in FILES {
        let path = format!("clients/vectors/{name}.jsonl.gz");
        let file = File::create(&path).with_context(|| format!("{path} cannot be written"))?;
        let mut gzip = Command::new("gzip")
            .arg("-9n")
            .stdin(Stdio::piped())
            .stdout(file)
            .spawn()
            .context("gzip cannot be started")?;
        let input = gzip.stdin.take().context("gzip has no input")?;
        let command = format!("run --quiet -p baton-client --example vectors -- {kind}");
        run(cargo_command(&command).stdout(input))?;
        gzip.wait().context("gzip has failed")?;
        println!("{path}");
    }
    Ok(())
}
