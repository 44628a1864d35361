//! The released commits, from `xtask/releases.txt`.

use anyhow::{Context, Result};

/// The version and commit of each release, oldest first.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = include_str!("../releases.txt").lines().filter(|line| !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').expect("a line has a version and a commit"))
}

/// The commit of the newest release.
pub fn previous() -> &'static str {
    all().last().expect("the file lists a release").1
}

pub fn commit(version: &str) -> Result<&'static str> {
    let found = all().find_map(|(name, commit)| (name == version).then_some(commit));
    found.with_context(|| format!("xtask/releases.txt has no version {version}"))
}
