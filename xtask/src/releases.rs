//! The released commits, from `xtask/releases.txt`, and the servers of earlier commits.

use crate::{
    cargo::{cargo_command, run, target_dir},
    job,
};
use anyhow::{Context, Result};
use std::{fs, path::PathBuf, process::Command};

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

/// Where [`build_server`] puts the server of a commit that is named by its hash.
pub fn server_path(hash: &str, profile: &str) -> PathBuf {
    target_dir().join(format!("upgrade/{hash:.7}-{profile}/baton"))
}

/// Builds the server of a commit with a Cargo profile, unless that has been done before.
pub fn build_server(commit: &str, profile: &str) -> Result<PathBuf> {
    let git = || Command::new("git");
    let hash = job::run(git().args(["rev-parse", "--verify", &format!("{commit}^{{commit}}")]))?;
    let server = server_path(hash.trim(), profile);
    if server.exists() {
        return Ok(server);
    }
    let [source, build] = ["source", "build"].map(|name| target_dir().join("upgrade").join(name));
    if !source.exists() {
        job::run(git().args(["clone", "--shared", "--no-checkout", "."]).arg(&source))?;
    }
    job::run(git().current_dir(&source).args(["checkout", "--detach", hash.trim()]))?;
    let mut cargo = cargo_command(&format!("build -p baton-server --profile {profile}"));
    run(cargo.current_dir(&source).env("CARGO_TARGET_DIR", &build))?;
    fs::create_dir_all(server.with_file_name(""))?;
    let folder = if profile == "dev" { "debug" } else { profile };
    fs::rename(build.join(folder).join("baton"), &server)?;
    Ok(server)
}
