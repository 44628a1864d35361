//! `cargo xtask release`: builds every package into `target/packages`, checks it and writes
//! checksums. It publishes nothing, and changes nothing outside of `target/`.

use crate::{
    cargo::{cargo_command, run as run_cargo},
    client_packages, components, packages,
};
use anyhow::{Context, Result, bail};
use clap::{Arg, ArgAction, ArgMatches};
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

/// The finished packages.
pub const FOLDER: &str = "target/packages";
/// Programs that the release needs, installed by it.
pub const TOOLS: &str = "target/tools";
/// The profile for what is built once and runs for long.
pub const PROFILE: &str = "dist";

/// A system that the binary is built for, and what others call its processor.
pub struct Target {
    pub triple: &'static str,
    pub debian: &'static str,
    pub node: &'static str,
}

pub const TARGETS: [Target; 2] = [
    Target { triple: "x86_64-unknown-linux-gnu", debian: "amd64", node: "x64" },
    Target { triple: "aarch64-unknown-linux-gnu", debian: "arm64", node: "arm64" },
];

impl Target {
    pub fn cpu(&self) -> &'static str {
        self.triple.split('-').next().unwrap_or_default()
    }

    /// Whether this machine runs its binaries without an emulator.
    pub fn is_native(&self) -> bool {
        self.cpu() == env::consts::ARCH
    }

    /// Runs a binary of this target, in an emulator if needed.
    pub fn command(&self, binary: &Path) -> Command {
        if self.is_native() {
            return Command::new(binary);
        }
        let mut command = Command::new(self.emulator());
        command.arg(binary);
        command
    }

    pub fn emulator(&self) -> String {
        format!("/usr/bin/qemu-{}-static", self.cpu())
    }

    fn linker(&self) -> String {
        format!("{}-linux-gnu-gcc", self.cpu())
    }
}

/// A target, and its static binary if that was built elsewhere.
type Binary = (&'static Target, Option<PathBuf>);

/// What a release contains.
pub struct Options {
    profile: String,
    binaries: Vec<Binary>,
}

impl Default for Options {
    fn default() -> Options {
        Options { profile: PROFILE.into(), binaries: TARGETS.iter().map(|t| (t, None)).collect() }
    }
}

impl Options {
    /// A release only for this machine's processor.
    pub fn native(profile: &str) -> Options {
        let native = TARGETS.iter().filter(|target| target.is_native());
        Options { profile: profile.into(), binaries: native.map(|t| (t, None)).collect() }
    }

    /// Names everything that is missing at once, before a build of minutes.
    pub fn missing_tools(&self) -> Option<String> {
        let needed = [("go", "golang"), ("python3", "python3"), ("npm", "npm"), ("mvn", "maven")];
        let mut tools: Vec<(String, &str)> = needed.map(|(tool, from)| (tool.into(), from)).into();
        tools.push(("jar".into(), "a JDK"));
        tools.extend((!self.binaries.is_empty()).then(|| ("buildah".into(), "buildah")));
        for (target, binary) in self.binaries.iter().filter(|(target, _)| !target.is_native()) {
            tools.push((target.emulator(), "qemu-user-static"));
            if binary.is_none() {
                tools
                    .push((target.linker(), "a cross compiler, for example gcc-aarch64-linux-gnu"));
            }
        }
        let is_missing = |tool: &str| Command::new(tool).arg("--version").output().is_err();
        let missing: Vec<String> = tools
            .iter()
            .filter(|(tool, _)| is_missing(tool))
            .map(|(tool, package)| format!("{tool} ({package})"))
            .collect();
        (!missing.is_empty()).then(|| missing.join(", "))
    }

    pub fn of(matches: &ArgMatches) -> Options {
        let all = Options::default();
        let given = matches.get_many("binaries");
        let default = if matches.get_flag("clients") { Vec::new() } else { all.binaries };
        Options {
            profile: matches.get_one("profile").cloned().unwrap_or(all.profile),
            binaries: given.map_or(default, |given| given.cloned().collect()),
        }
    }
}

pub fn command() -> clap::Command {
    let profile = Arg::new("profile").long("profile").value_name("NAME").default_value(PROFILE);
    let binaries = Arg::new("binaries").value_name("TARGET[=BINARY]").action(ArgAction::Append);
    let clients = Arg::new("clients").long("clients").action(ArgAction::SetTrue);
    clap::Command::new("release")
        .about("Build all packages into target/packages (docs/getting-started/install.md)")
        .arg(clients.conflicts_with("binaries").help("Only the worker libraries"))
        .arg(profile.help("Cargo profile of the binaries"))
        .arg(binaries.value_parser(binary).help(
            "Only these targets. BINARY is a static binary that was built elsewhere, for example \
             on a machine of that kind",
        ))
}

fn binary(text: &str) -> Result<Binary, String> {
    let (triple, path) = text.split_once('=').map_or((text, None), |(t, b)| (t, Some(b)));
    match TARGETS.iter().find(|t| t.triple == triple) {
        Some(target) => Ok((target, path.map(PathBuf::from))),
        None => Err(format!("the targets are {}", TARGETS.map(|t| t.triple).join(", "))),
    }
}

pub fn run(options: &Options) -> Result<()> {
    if let Some(missing) = options.missing_tools() {
        bail!("install {missing}");
    }
    let commit = commit()?;
    let _ = fs::remove_dir_all(FOLDER);
    fs::create_dir_all(FOLDER)?;
    for (target, binary) in &options.binaries {
        println!("\n=== {}", target.triple);
        let binary = match binary {
            Some(binary) => binary.clone(),
            None => build(target, &options.profile, &commit)?,
        };
        check(target, &binary)?;
        let components = components::of(target)?;
        packages::make(target, &binary, &components)?;
    }
    // The worker libraries contain nothing that NOTICE names.
    check_packages_contain("NOTICE")?;
    println!("\n=== worker libraries");
    client_packages::make()?;
    check_packages_contain("LICENSE")?;
    write_checksums()
}

fn check_packages_contain(file: &str) -> Result<()> {
    packages::run(Command::new("python3").args(["deploy/packages/check_licenses.py", FOLDER, file]))
}

/// The commit and its date, as `baton --version` prints them.
fn commit() -> Result<String> {
    let git = |args: &[&str]| -> Result<String> {
        let out = Command::new("git").args(args).output().context("git cannot be started")?;
        Ok(String::from_utf8_lossy(&out.stdout).trim().into())
    };
    let commit = git(&["log", "-1", "--format=%h %cs"])?;
    if commit.is_empty() {
        bail!("a release needs a commit, and git names none");
    }
    let is_changed = !git(&["status", "--porcelain", "--untracked-files=no"])?.is_empty();
    if is_changed {
        println!("there are changes without a commit: `baton --version` says \"changed\"");
    }
    Ok(if is_changed { format!("{commit}, changed") } else { commit })
}

/// Builds a binary that needs no library and runs on every Linux of this processor.
fn build(target: &Target, profile: &str, commit: &str) -> Result<PathBuf> {
    let home = env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(env::home_dir()?.join(".cargo"))).context("no home folder")?;
    // Without the folder of this machine, the same source gives the same file everywhere.
    let flags =
        format!("-C target-feature=+crt-static --remap-path-prefix={}=/cargo", home.display());
    let mut command = cargo_command("build --locked -p baton-server --profile");
    command.args([profile, "--target", target.triple]);
    command.env("RUSTFLAGS", flags).env("BATON_COMMIT", commit);
    if !target.is_native() {
        let name = target.triple.to_uppercase().replace('-', "_");
        command.env(format!("CARGO_TARGET_{name}_LINKER"), target.linker());
    }
    if let Some(rustc) = compiler_for(target.triple)? {
        command.env("RUSTC", rustc);
    }
    run_cargo(&mut command)?;
    let folder = if profile == "dev" { "debug" } else { profile };
    Ok(Path::new("target").join(target.triple).join(folder).join("baton"))
}

/// The compiler for a target, if it is not the usual one. That one needs the standard library of the
/// target, which rustup installs. Where rustup cannot, conda-forge has a compiler with it.
pub fn compiler_for(triple: &str) -> Result<Option<PathBuf>> {
    let has_library = |rustc: &Path| {
        let out =
            Command::new(rustc).args(["--print", "target-libdir", "--target", triple]).output();
        out.is_ok_and(|out| Path::new(String::from_utf8_lossy(&out.stdout).trim()).is_dir())
    };
    let usual = env::var_os("RUSTC").map_or("rustc".into(), PathBuf::from);
    if has_library(&usual) {
        return Ok(None);
    }
    let folder = env::current_dir()?.join(TOOLS).join(format!("rust-{triple}"));
    let rustc = folder.join("bin/rustc");
    if !has_library(&rustc) {
        let version = env!("CARGO_PKG_RUST_VERSION");
        let packages =
            ["rust".into(), format!("rust-std-{triple}")].map(|p| format!("{p}={version}"));
        conda(&folder, &packages).with_context(|| {
            format!("the standard library is missing: run `rustup target add {triple}`")
        })?;
    }
    Ok(Some(rustc))
}

/// Installs programs from conda-forge into a folder of their own.
pub fn conda(folder: &Path, packages: &[String]) -> Result<()> {
    let status = Command::new("micromamba")
        .args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"])
        .arg(folder)
        .args(packages)
        .status()
        .context("micromamba cannot be started")?;
    if status.success() {
        Ok(())
    } else {
        bail!("micromamba cannot install {}", packages.join(", "))
    }
}

/// Fails if the binary is of another version, names no commit or needs libraries.
fn check(target: &Target, binary: &Path) -> Result<()> {
    let out = target.command(binary).arg("--version").output();
    let out = out.with_context(|| format!("{} does not start", binary.display()))?;
    let version = String::from_utf8_lossy(&out.stdout);
    let expected = format!("baton {} (", env!("CARGO_PKG_VERSION"));
    if !version.starts_with(&expected) {
        bail!("{}: {:?} instead of \"{expected}COMMIT)\"", binary.display(), version.trim());
    }
    // Only a dynamic binary names the program that loads libraries, at its beginning.
    if fs::read(binary)?.windows(10).take(4_096).any(|bytes| bytes == b"/ld-linux-") {
        bail!("{} is not static", binary.display());
    }
    print!("{version}");
    Ok(())
}

fn write_checksums() -> Result<()> {
    let entries = fs::read_dir(FOLDER)?.map(|entry| Ok(entry?.file_name()));
    let mut names = entries.collect::<Result<Vec<_>>>()?;
    names.sort();
    let out = Command::new("sha256sum").args(&names).current_dir(FOLDER).output()?;
    if !out.status.success() {
        bail!("sha256sum: {}", String::from_utf8_lossy(&out.stderr));
    }
    fs::write(Path::new(FOLDER).join("SHA256SUMS"), &out.stdout)?;
    println!("\n{FOLDER}:");
    for name in names {
        let size = fs::metadata(Path::new(FOLDER).join(&name))?.len();
        println!("{:>8.1} MB  {}", size as f64 / 1e6, name.to_string_lossy());
    }
    Ok(())
}
