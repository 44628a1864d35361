//! The packages of a binary: an archive, packages of Debian and Fedora, an image for containers, a
//! wheel for Python and a package for Node.js.

use crate::release::{FOLDER, TOOLS, Target};
use anyhow::{Context, Result, bail};
use serde_json::json;
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const DESCRIPTION: &str = "Group coordinator that runs as a replicated cluster";
/// Where the content of the packages is put together.
pub const STAGE: &str = "target/stage";
/// Makes the packages of Debian and Fedora from one list of files.
const NFPM: &str = "github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.1";

/// The files about licences that every package contains.
pub struct Components {
    pub licenses: String,
    pub list: String,
}

impl Components {
    const LICENSES: &str = "THIRD-PARTY-LICENSES.txt";
    const LIST: &str = "components.cdx.json";

    fn write(&self, folder: &Path) -> Result<()> {
        fs::create_dir_all(folder)?;
        fs::copy("LICENSE", folder.join("LICENSE"))?;
        fs::copy("NOTICE", folder.join("NOTICE"))?;
        fs::write(folder.join(Self::LICENSES), &self.licenses)?;
        Ok(fs::write(folder.join(Self::LIST), &self.list)?)
    }
}

pub fn make(target: &Target, binary: &Path, components: &Components) -> Result<()> {
    let name = format!("baton-{VERSION}-linux-{}", target.cpu());
    let stage = Path::new(STAGE).join(&name);
    let _ = fs::remove_dir_all(&stage);
    components.write(&stage)?;
    fs::copy(binary, stage.join("baton"))
        .with_context(|| format!("{} cannot be copied", binary.display()))?;
    fs::copy("deploy/baton.service", stage.join("baton.service"))?;
    fs::copy("deploy/packages/baton.env", stage.join("baton.env"))?;
    write_help(target, &stage)?;
    archive(&name, &Path::new(FOLDER).join(format!("{name}.tar.gz")))?;
    for packager in ["deb", "rpm"] {
        let stage = stage.to_string_lossy();
        let variables = [("STAGE", &*stage), ("ARCH", target.debian), ("VERSION", VERSION)];
        run(Command::new(nfpm()?)
            .args(["pkg", "--config", "deploy/packages/nfpm.yaml", "--packager", packager])
            .args(["--target", FOLDER])
            .envs(variables)
            .env("SOURCE_DATE_EPOCH", epoch()?))?;
    }
    make_image(target, &stage)?;
    run(Command::new("python3").arg("deploy/packages/make_wheel.py").args([
        &stage.to_string_lossy(),
        VERSION,
        target.cpu(),
        FOLDER,
    ]))?;
    make_npm_package(target, &stage, components)
}

/// The completion scripts and manual pages, as the binary itself prints them.
fn write_help(target: &Target, stage: &Path) -> Result<()> {
    let binary = stage.join("baton");
    let completion = stage.join("completion");
    fs::create_dir_all(&completion)?;
    for (shell, name) in [("bash", "baton.bash"), ("zsh", "_baton"), ("fish", "baton.fish")] {
        let out = target.command(&binary).args(["completion", shell]).output()?;
        if !out.status.success() {
            bail!("`baton completion {shell}` failed");
        }
        fs::write(completion.join(name), out.stdout)?;
    }
    run(target.command(&binary).arg("manual").arg(stage.join("man")))
}

/// Packs a folder of the stage. The same content gives the same file.
fn archive(folder: &str, to: &Path) -> Result<()> {
    run(Command::new("tar")
        .args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"])
        .arg(format!("--mtime=@{}", epoch()?))
        .arg("--file")
        .arg(to)
        .args(["--directory", STAGE, folder]))
}

/// The time of the commit, which is the time of all files in the packages.
fn epoch() -> Result<String> {
    let out = Command::new("git").args(["log", "-1", "--format=%ct"]).output()?;
    Ok(String::from_utf8(out.stdout)?.trim().into())
}

fn nfpm() -> Result<PathBuf> {
    let tools = env::current_dir()?.join(TOOLS);
    let nfpm = tools.join("nfpm");
    if !nfpm.exists() {
        run(Command::new("go").args(["install", NFPM]).env("GOBIN", &tools))?;
    }
    Ok(nfpm)
}

/// The last stage of `deploy/Dockerfile`, with the files that its first stage would provide. It
/// executes nothing, so this needs no container engine.
fn make_image(target: &Target, stage: &Path) -> Result<()> {
    let context = Path::new(STAGE).join("image");
    let _ = fs::remove_dir_all(&context);
    let root = context.join("image/root");
    fs::create_dir_all(context.join("image/data"))?;
    for (from, to) in [
        (stage.join("baton"), "usr/bin/baton"),
        ("/etc/ssl/certs/ca-certificates.crt".into(), "etc/ssl/certs/ca-certificates.crt"),
        (stage.join("LICENSE"), "usr/share/doc/baton/LICENSE"),
        (stage.join("NOTICE"), "usr/share/doc/baton/NOTICE"),
        (stage.join(Components::LICENSES), "usr/share/doc/baton/THIRD-PARTY-LICENSES.txt"),
        (stage.join(Components::LIST), "usr/share/doc/baton/components.cdx.json"),
    ] {
        let to = root.join(to);
        fs::create_dir_all(to.parent().context("a file has a folder")?)?;
        fs::copy(&from, to).with_context(|| format!("{} cannot be copied", from.display()))?;
    }
    let dockerfile = fs::read_to_string("deploy/Dockerfile")?;
    let last = dockerfile.find("FROM scratch").context("deploy/Dockerfile has no FROM scratch")?;
    let file = context.join("Dockerfile");
    fs::write(&file, dockerfile[last..].replace("--from=build ", ""))?;
    let policy = context.join("policy.json");
    fs::write(&policy, r#"{"default":[{"type":"insecureAcceptAnything"}]}"#)?;

    let image = format!("baton:{VERSION}");
    let store = env::current_dir()?.join(STAGE).join("images");
    let buildah = |command: &str| {
        let mut buildah = Command::new("buildah");
        buildah.arg("--root").arg(store.join("root")).arg("--runroot").arg(store.join("run"));
        buildah.args(["--storage-driver", "vfs", command, "--signature-policy"]).arg(&policy);
        buildah
    };
    run(buildah("build")
        .args(["--quiet", "--isolation", "chroot", "--timestamp", &epoch()?, "--arch"])
        .args([target.debian, "--tag", &image, "--file"])
        .arg(&file)
        .arg(&context))?;
    let archive = format!("{FOLDER}/baton-{VERSION}-image-{}.tar", target.debian);
    let _ = fs::remove_file(&archive);
    run(buildah("push").args(["--quiet", &image, &format!("docker-archive:{archive}:{image}")]))?;
    Ok(fs::remove_dir_all(store)?)
}

fn make_npm_package(target: &Target, stage: &Path, components: &Components) -> Result<()> {
    // npm expects this name.
    let package = Path::new(STAGE).join("package");
    let _ = fs::remove_dir_all(&package);
    components.write(&package)?;
    fs::create_dir(package.join("bin"))?;
    fs::copy(stage.join("baton"), package.join("bin/baton"))?;
    let description = json!({
        "name": "baton-server",
        "version": VERSION,
        "description": DESCRIPTION,
        "license": "Apache-2.0",
        "os": ["linux"],
        "cpu": [target.node],
        "bin": {"baton": "bin/baton"},
    });
    fs::write(package.join("package.json"), format!("{description:#}\n"))?;
    let name = format!("baton-server-{VERSION}-linux-{}.tgz", target.node);
    archive("package", &Path::new(FOLDER).join(name))
}

pub fn run(command: &mut Command) -> Result<()> {
    let program = command.get_program().to_string_lossy().into_owned();
    let args = command.get_args().map(|a| a.to_string_lossy()).collect::<Vec<_>>().join(" ");
    println!("> {program} {args}");
    let status = command.status().with_context(|| format!("{program} cannot be started"))?;
    if status.success() { Ok(()) } else { bail!("{program} {args} failed") }
}
