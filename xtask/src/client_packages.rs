//! The packages of the worker libraries, for `cargo xtask release`.

use crate::{cargo::cargo, release::FOLDER};
use anyhow::{Context, Result, bail};
use std::{env, fs, path::Path, process::Command};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// A copy of the sources, because these builds write into their folders.
const SOURCES: &str = "target/client-sources";
/// The crates that a user of the Rust client needs.
const CRATES: [&str; 3] = ["baton-api-types", "baton-security", "baton-client"];
/// The folder of each other library, and the commands that put its package into `$OUT`.
const BUILDS: [(&str, &str); 4] = [
    ("python", r#"python3 -m pip wheel --quiet --no-deps --wheel-dir "$OUT" ."#),
    ("typescript", r#"npm ci --no-audit --no-fund && npm pack --pack-destination "$OUT""#),
    (
        "go",
        r#"go build ./... && cd .. && mv go "baton-client-go-$VERSION" &&
        tar -czf "$OUT/baton-client-go-$VERSION.tar.gz" "baton-client-go-$VERSION""#,
    ),
    (
        "java",
        r#"mvn --batch-mode --quiet -Dmaven.test.skip package &&
        mkdir META-INF && mv LICENSE META-INF &&
        for file in target/*.jar; do
            jar --update --date 2026-01-01T00:00:00Z --file "$file" META-INF/LICENSE &&
            cp "$file" "$OUT" || exit
        done"#,
    ),
];

pub fn make() -> Result<()> {
    let _ = fs::remove_dir_all(SOURCES);
    fs::create_dir_all(SOURCES)?;
    shell("clients", &format!("git ls-files -z | tar -c --null -T - | tar -x -C ../{SOURCES}"))?;
    for (folder, commands) in BUILDS {
        fs::copy("LICENSE", format!("{SOURCES}/{folder}/LICENSE"))?;
        shell(&format!("{SOURCES}/{folder}"), commands)?;
    }
    package_crates()
}

fn shell(folder: &str, commands: &str) -> Result<()> {
    println!("> {commands}");
    let mut sh = Command::new("sh");
    sh.args(["-c", commands]).current_dir(folder);
    sh.env("OUT", env::current_dir()?.join(FOLDER)).env("VERSION", VERSION);
    if sh.status()?.success() { Ok(()) } else { bail!("the commands in {folder} failed") }
}

/// Compiles the crates of the client as their users get them.
fn package_crates() -> Result<()> {
    let names: String = CRATES.iter().map(|name| format!(" -p {name}")).collect();
    cargo(&format!("package --locked --allow-dirty{names}"))?;
    for name in CRATES {
        let file = format!("{name}-{VERSION}.crate");
        fs::copy(Path::new("target/package").join(&file), Path::new(FOLDER).join(&file))
            .with_context(|| format!("cargo has not made {file}"))?;
    }
    Ok(())
}
