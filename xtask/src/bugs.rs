//! Seeded bugs: patches that add wrong behavior behind switches to a copy of the workspace. The
//! test layers must detect every one of them, which shows that they can fail.

use crate::{
    arguments::{passed_on, values},
    cargo::{
        built, cargo, cargo_command, only_build, run as run_command, simulated_command, target_dir,
    },
    test::SERVER,
};
use anyhow::{Context, Result, bail};
use baton_seeded_bugs::FoundBy;
use serde_json::Value;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
};

const PATCHES: &str = "chaos-tests/seeded-bugs/patches";
/// The simulation of the core.
pub const CORE_SIM: &str = "run --quiet -p baton-core-sim --";
/// The simulated cluster.
pub const CLUSTER_SIM: &str = "run --quiet -p baton-cluster-sim --bin cluster-sim --";
/// Their tests contain consensus, which takes minutes to compile.
const SLOW_TO_BUILD: [&str; 3] = ["baton-raft", "baton-node", "baton-kafka"];
/// The patched copy that is built.
const COPY: &str = "target/bugs/workspace";
const STRESS_LOGS: &str = "target/bugs/stress";
/// Where `edit` puts a copy to work in.
const EDIT: &str = "target/bugs/edit";

pub fn command() -> clap::Command {
    let plain = |name: &'static str, about: &'static str| clap::Command::new(name).about(about);
    plain("bugs", "Check the seeded bugs that the tests must detect (CONTRIBUTING.md)")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([
            plain("check", "Check that all patches apply"),
            plain("run", "Build a patched copy; every bug must be detected"),
            plain("quick", "As `run`, without what takes minutes to build"),
            passed_on("sim").about("Simulate the core with a bug: replay SEED --bug N"),
            plain("edit", "Create a patched copy to repair or extend the patches"),
            plain("save", "Write the patches from that copy"),
        ])
}

pub fn run(matches: &clap::ArgMatches) -> Result<()> {
    match matches.subcommand().expect("clap requires a command") {
        ("check", _) => check(),
        ("run", _) => detect(),
        ("quick", _) => detect_quickly(),
        ("sim", arguments) => {
            patch_copy()?;
            run_command(in_copy(simulated_command(CORE_SIM)).args(values(arguments)))
        }
        ("edit", _) => edit(),
        ("save", _) => save(),
        (name, _) => unreachable!("clap accepts no command {name}"),
    }
}

/// Fails if a patch no longer applies.
pub fn check() -> Result<()> {
    for patch in patches()? {
        let applies = Command::new("git").args(["apply", "--check"]).arg(&patch).output()?;
        if !applies.status.success() {
            bail!(
                "{} no longer applies: run `cargo xtask bugs edit`, repair the copy, then run \
                 `cargo xtask bugs save`\n{}",
                patch.display(),
                String::from_utf8_lossy(&applies.stderr)
            );
        }
    }
    Ok(())
}

/// Builds a patched copy of the workspace and fails if a bug is not detected there.
fn detect() -> Result<()> {
    patch_copy()?;
    // The simulations have their own target directory, so both threads can compile.
    thread::scope(|scope| {
        let simulations = scope.spawn(|| {
            find_by_core_simulation()?;
            run_command(&mut in_copy(simulated_command(&only_build(CLUSTER_SIM))))
        });
        let tests = check_quarantine().and_then(|()| find_by_tests(|_| true));
        simulations.join().expect("the thread does not panic").and(tests)
    })?;
    find_by_stress()?;
    run_command(in_copy(simulated_command(CLUSTER_SIM)).args(["bugs", "--jobs", "2"]))
}

/// Like [`detect`], without the bugs whose tests take minutes to build.
fn detect_quickly() -> Result<()> {
    patch_copy()?;
    find_by_core_simulation()?;
    check_quarantine()?;
    find_by_tests(|package| !SLOW_TO_BUILD.contains(&package))
}

fn find_by_core_simulation() -> Result<()> {
    run_command(in_copy(simulated_command(CORE_SIM)).arg("bugs"))
}

fn check_quarantine() -> Result<()> {
    // This test is part of the patches: it needs a command that breaks an invariant.
    let command = "test -p baton-coordinator --test suite command_that_breaks_an_invariant";
    let output = in_copy(cargo_command(command)).output().context("cargo cannot be started")?;
    if !String::from_utf8_lossy(&output.stdout).contains("1 passed") {
        bail!("`cargo {command}` fails in {COPY}");
    }
    Ok(())
}

/// Fails if the tests of the chosen packages do not detect their bugs.
fn find_by_tests(is_chosen: impl Fn(&str) -> bool) -> Result<()> {
    for bug in baton_seeded_bugs::all() {
        let FoundBy::Test { package, target } = bug.found_by else { continue };
        if !is_chosen(package) {
            continue;
        }
        let command = test_command(package, target);
        let output = in_copy(cargo_command(&command))
            .env("SEEDED_BUG", bug.number.to_string())
            .output()
            .context("cargo cannot be started")?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !text.contains("test result: ") {
            let errors = String::from_utf8_lossy(&output.stderr);
            bail!("`cargo {command}` did not finish with bug {}:\n{errors}", bug.number);
        }
        if output.status.success() || !text.contains("test result: FAILED") {
            bail!("bug {} ({}) is not detected by `cargo {command}`", bug.number, bug.what);
        }
        println!("bug {}: {}: found by {package} {target}", bug.number, bug.what);
    }
    Ok(())
}

/// Fails unless default runs of `baton stress` report its own bugs, and the second owner of bug 2.
fn find_by_stress() -> Result<()> {
    run_command(&mut in_copy(cargo_command(SERVER)))?;
    // Both builds use the same path, and no other test may start the patched server.
    let server = built("baton-with-bugs");
    fs::copy(built("baton"), &server)?;
    fs::remove_file(built("baton"))?;
    cargo(SERVER)?;
    let own = baton_seeded_bugs::all().filter_map(|bug| match bug.found_by {
        FoundBy::Stress(invariant) => Some((bug.number, invariant)),
        _ => None,
    });
    for (number, invariant) in own.chain([(2, "one-believer")]) {
        let mut stress = Command::new(&server);
        stress.args(["stress", "--output=json", "--dir", STRESS_LOGS]);
        stress.env("SEEDED_BUG", number.to_string());
        let output = stress.stderr(Stdio::inherit()).output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let result: Value = serde_json::from_str(&text).unwrap_or_default();
        let mut violations = result["violations"].as_array().into_iter().flatten();
        let found = violations.find(|violation| violation["invariant"] == invariant);
        let Some(found) = found.filter(|_| output.status.code() == Some(3)) else {
            bail!("bug {number} is not detected by `baton stress`:\n{text}");
        };
        println!("bug {number}: found by `baton stress` as {invariant}: {}", found["details"]);
    }
    Ok(fs::remove_dir_all(STRESS_LOGS)?)
}

fn test_command(package: &str, target: &str) -> String {
    let target = if target == "lib" { "--lib".into() } else { format!("--test {target}") };
    format!("test --quiet -p {package} {target}")
}

/// The commands that [`detect_quickly`] runs with ordinary tests.
pub fn test_commands() -> impl Iterator<Item = String> {
    baton_seeded_bugs::all().filter_map(|bug| match bug.found_by {
        FoundBy::Test { package, target } => Some(test_command(package, target)),
        _ => None,
    })
}

/// Runs a cargo command in the copy. It shares the compiled dependencies of this workspace. Its
/// packages have another version, so cargo does not mix them up.
fn in_copy(mut command: Command) -> Command {
    command.env("CARGO_TARGET_DIR", target_dir()).current_dir(COPY);
    command
}

fn patches() -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(PATCHES).with_context(|| format!("{PATCHES} cannot be read"))?;
    let mut patches = entries.map(|e| Ok(e?.path())).collect::<Result<Vec<_>>>()?;
    patches.sort();
    Ok(patches)
}

/// Every file of the working tree that git does not ignore.
fn workspace_files() -> Result<Vec<PathBuf>> {
    let out = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .output()
        .context("git cannot be started")?;
    let names = String::from_utf8(out.stdout).context("a file name is not UTF-8")?;
    Ok(names.split_terminator('\0').map(PathBuf::from).filter(|f| f.is_file()).collect())
}

fn copy_workspace(to: &Path) -> Result<()> {
    for file in workspace_files()? {
        let target = to.join(&file);
        fs::create_dir_all(target.parent().context("a file has a folder")?)?;
        fs::copy(&file, &target).with_context(|| format!("{} cannot be copied", file.display()))?;
    }
    Ok(())
}

fn apply_patches(to: &Path, extra: &[&str]) -> Result<()> {
    for patch in patches()? {
        let directory = format!("--directory={}", to.display());
        let applied =
            Command::new("git").arg("apply").arg(directory).args(extra).arg(&patch).status()?;
        if !applied.success() && extra.is_empty() {
            bail!("{} does not apply: run `cargo xtask bugs edit`", patch.display());
        }
    }
    Ok(())
}

/// Brings the patched copy up to date. Files that do not change keep their time, so that cargo does
/// not compile them again.
fn patch_copy() -> Result<()> {
    let fresh = Path::new("target/bugs/fresh");
    let _ = fs::remove_dir_all(fresh);
    copy_workspace(fresh)?;
    apply_patches(fresh, &[])?;
    let files: BTreeSet<PathBuf> = workspace_files()?.into_iter().collect();
    for file in &files {
        let (from, to) = (fresh.join(file), Path::new(COPY).join(file));
        let new = fs::read(&from)?;
        if fs::read(&to).ok().as_ref() != Some(&new) {
            fs::create_dir_all(to.parent().context("a file has a folder")?)?;
            fs::write(&to, new)?;
        }
        // Cargo's runner is a script.
        fs::set_permissions(&to, fs::metadata(&from)?.permissions())?;
    }
    remove_others(Path::new(COPY), Path::new(""), &files)?;
    Ok(fs::remove_dir_all(fresh)?)
}

/// Removes files that the workspace no longer has.
fn remove_others(copy: &Path, below: &Path, files: &BTreeSet<PathBuf>) -> Result<()> {
    for entry in fs::read_dir(copy.join(below))? {
        let entry = entry?;
        let path = below.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            remove_others(copy, &path, files)?;
        } else if !files.contains(&path) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Makes a repository with the workspace as its only commit and the patches applied on top.
fn edit() -> Result<()> {
    let to = Path::new(EDIT);
    let _ = fs::remove_dir_all(to);
    copy_workspace(to)?;
    let git = |args: &[&str]| -> Result<()> {
        let status = Command::new("git").args(args).current_dir(to).status()?;
        if status.success() { Ok(()) } else { bail!("git {} failed", args.join(" ")) }
    };
    git(&["init", "--quiet"])?;
    git(&["add", "--all"])?;
    let author = ["-c", "user.name=bugs", "-c", "user.email=bugs@localhost"];
    git(&[&author[..], &["commit", "--quiet", "--message", "workspace without bugs"]].concat())?;
    for patch in patches()? {
        let patch = fs::canonicalize(patch)?;
        // What does not apply is left in *.rej files.
        let _ =
            Command::new("git").args(["apply", "--reject"]).arg(patch).current_dir(to).status()?;
    }
    println!(
        "{EDIT} has the workspace with all seeded bugs. Repair what the *.rej files name, test, \
         then run `cargo xtask bugs save`."
    );
    Ok(())
}

/// Writes one patch for each file that differs in the copy of `edit`.
fn save() -> Result<()> {
    let git = |args: &[&str]| -> Result<String> {
        let out = Command::new("git").args(args).current_dir(EDIT).output()?;
        String::from_utf8(out.stdout).context("git did not print UTF-8")
    };
    let changed = git(&["diff", "--name-only"])?;
    if changed.is_empty() {
        bail!("{EDIT} has no changes: run `cargo xtask bugs edit` first");
    }
    for patch in patches()? {
        fs::remove_file(patch)?;
    }
    for file in changed.lines() {
        let name = file.trim_end_matches(".rs").replace("/src", "").replace('/', "-");
        let patch = git(&["diff", "--unified=1", "--", file])?;
        fs::write(Path::new(PATCHES).join(format!("{name}.patch")), patch)?;
    }
    println!("{} patches written to {PATCHES}", changed.lines().count());
    Ok(())
}
