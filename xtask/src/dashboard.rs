//! The dashboard's checks that need no browser.

use crate::{
    cargo::target_dir,
    job::{self, command},
    report::Report,
};
use anyhow::{Context, Result, ensure};
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// Installs the dashboard's packages, runs its unit tests, and checks its committed files.
pub fn check(report: &Report) -> Result<()> {
    job::run(&mut command("dashboard", "npm", "ci --no-audit --no-fund"))?;
    report.test("dashboard", job::run(&mut command("dashboard", "npm", "test")));
    report.test("dashboard", compare_with_build());
    Ok(())
}

fn compare_with_build() -> Result<String> {
    let built = target_dir().join("dashboard");
    let mut build = command("dashboard", "npm", "run build -- --emptyOutDir --outDir");
    let output = job::run(build.arg(&built))?;
    ensure!(
        files(&built)? == files(Path::new("dashboard/dist"))?,
        "dashboard/dist/ does not match its source: run `npm run build` in dashboard/ and commit \
         the result"
    );
    Ok(output)
}

/// All files under a folder with their content.
fn files(folder: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![folder.to_path_buf()];
    while let Some(next) = folders.pop() {
        let entries =
            fs::read_dir(&next).with_context(|| format!("cannot read {}", next.display()))?;
        for entry in entries {
            let path = entry?.path();
            if path.is_dir() {
                folders.push(path);
            } else {
                found.insert(path.strip_prefix(folder)?.to_path_buf(), fs::read(&path)?);
            }
        }
    }
    Ok(found)
}
