//! `cargo xtask test kubernetes`: runs the manual's procedures on a real cluster, in temporary
//! namespaces. It uses only the cluster that you name, never a default kubeconfig. With kind:
//!
//! ```sh
//! kind create cluster --name baton --kubeconfig target/kubeconfig
//! export BATON_KUBECONFIG=target/kubeconfig
//! export BATON_LOAD_IMAGE='kind load image-archive --name baton'
//! cargo xtask soak kubernetes
//! ```
//!
//! It tests the image of the last `cargo xtask release`, and builds the release to upgrade from.
//! `BATON_IMAGE` and `BATON_OLD_IMAGE` name ready image archives or binaries instead.

use crate::{
    packages::run,
    release::{self, FOLDER, TARGETS},
    releases, skip,
    test::clients::SOAK,
};
use anyhow::{Context, Result};
use std::{env, path::PathBuf, process::Command};

/// What the test needs, if it is not set up.
pub fn missing() -> Option<String> {
    let what = "a test cluster's kubeconfig in BATON_KUBECONFIG";
    variable("BATON_KUBECONFIG").is_none().then(|| what.into())
}

pub fn check() -> Result<()> {
    if let Some(what) = missing() {
        return skip(&format!("Kubernetes is not tested, that needs {what}"));
    }
    let kubeconfig = env::var("BATON_KUBECONFIG")?;
    let old_commit = releases::previous();
    let load = variable("BATON_LOAD_IMAGE").context(
        "set BATON_LOAD_IMAGE to a command that loads an image archive on the cluster's machines, \
         such as `kind load image-archive`",
    )?;
    let image = match variable("BATON_IMAGE") {
        Some(ready) => ready.into(),
        None => release_image()?,
    };
    let old_image = match variable("BATON_OLD_IMAGE") {
        Some(ready) => ready.into(),
        None => releases::build_server(old_commit, "release")?,
    };
    let mut script = Command::new("python3");
    script.arg(format!("{SOAK}/kube.py"));
    script.args(["--kubeconfig", &kubeconfig, "--load", &load, "--old-commit", old_commit]);
    run(script.arg("--image").arg(image).arg("--old-image").arg(old_image))
}

fn variable(name: &str) -> Option<String> {
    env::var(name).ok().filter(|value| !value.is_empty())
}

/// The image for this machine's architecture. Builds the release if there is none.
fn release_image() -> Result<PathBuf> {
    let target = TARGETS.iter().find(|t| t.is_native()).context("no image for this CPU")?;
    let version = env!("CARGO_PKG_VERSION");
    let image = PathBuf::from(format!("{FOLDER}/baton-{version}-image-{}.tar", target.debian));
    if !image.exists() {
        release::run(&release::Options::native(release::PROFILE))?;
    }
    Ok(image)
}
