//! `cargo xtask test packages`: installs each package in a fresh root and starts it there. It does
//! not need this repository any more then: a cluster starts, and a worker gets partitions.

use crate::{
    packages::{STAGE, run},
    release::{self, FOLDER, TARGETS, Target},
    skip,
    test::tools::Tool,
    unit,
};
use anyhow::{Context, Result, bail};
use baton_testkit::try_eventually;
use std::{
    env,
    fs::{self, File},
    os::unix::process::{CommandExt, ExitStatusExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Long enough for a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(300);
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// Another user than root, which owns nothing outside of the data.
const USER: &str = "7600:7600";

/// Makes `/dev` and `/proc` available in a folder and starts a program with it as its root. The
/// mounts end with the program.
const ENTER: &str = r#"set -e
root=$1 user=$2 data=$3; shift 3
mkdir -p "$root/dev" "$root/proc"
mount --bind "$root" "$root"
mount --rbind /dev "$root/dev"
mount --rbind /proc "$root/proc"
if [ -n "$data" ]; then
    mount -o remount,bind,ro "$root"
    mount --bind "$data" "$root/var/lib/baton"
fi
exec chroot --userspec="$user" "$root" "$@""#;

/// A network with nothing but loopback, where every package can use its usual ports.
pub struct Network(String);

impl Network {
    pub fn new() -> Result<Network> {
        let network = Network(format!("baton-{}", std::process::id()));
        run(Command::new("ip").args(["netns", "add", &network.0]))?;
        run(Command::new("ip").args(["-n", &network.0, "link", "set", "lo", "up"]))?;
        Ok(network)
    }

    /// A command in this network, without the environment of the developer.
    pub fn command(&self) -> Command {
        let mut command = Command::new("ip");
        command.env_clear().env("PATH", PATH).args(["netns", "exec", &self.0]);
        command
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "delete", &self.0]).status();
    }
}

/// An installed package.
struct Installed<'a> {
    network: &'a Network,
    folder: PathBuf,
    /// What a user types before the arguments of `baton`.
    program: Vec<String>,
    environment: Vec<(String, String)>,
    start: &'static [&'static str],
}

/// Tests what the last `cargo xtask release` has made, or runs it first.
pub fn check() -> Result<()> {
    if !Path::new(FOLDER).join("SHA256SUMS").exists() {
        release::run(&release::Options::default())?;
    }
    if Tool::Root.missing().is_some() {
        return skip("the packages are not installed, which only root can do");
    }
    run(Command::new("sha256sum").args(["--check", "--quiet", "SHA256SUMS"]).current_dir(FOLDER))?;
    let network = Network::new()?;
    for target in TARGETS.iter().filter(|target| archive(target).exists()) {
        if target.is_native() {
            try_all(&network, target)?;
        } else {
            println!("\n--- packages for {}", target.cpu());
            let archive = emulated(&network, target)?;
            compare_binaries(target, &archive.folder.join(unpacked_binary(target)))?;
            archive.try_out()?;
        }
    }
    Ok(())
}

fn try_all(network: &Network, target: &Target) -> Result<()> {
    type Install = for<'a> fn(&'a Network, &Target) -> Result<Installed<'a>>;
    let packages: [(&str, Install); 6] = [
        ("archive", unpacked),
        ("package of Debian", debian),
        ("package of Fedora", fedora),
        ("image", image),
        ("wheel", wheel),
        ("npm package", npm),
    ];
    for (name, install) in packages {
        println!("\n--- {name}");
        install(network, target)?.try_out()?;
    }
    Ok(())
}

fn file(name: &str) -> Result<PathBuf> {
    let path = env::current_dir()?.join(FOLDER).join(name);
    if path.exists() { Ok(path) } else { bail!("{} does not exist", path.display()) }
}

fn archive(target: &Target) -> PathBuf {
    Path::new(FOLDER).join(format!("baton-{VERSION}-linux-{}.tar.gz", target.cpu()))
}

/// The binary in the unpacked archive.
fn unpacked_binary(target: &Target) -> String {
    format!("baton-{VERSION}-linux-{}/baton", target.cpu())
}

/// Fails if another package has a different binary than the archive, the only one that runs in an
/// emulator.
fn compare_binaries(target: &Target, binary: &Path) -> Result<()> {
    let Target { debian, node, .. } = target;
    let cpu = target.cpu();
    let extract = [
        format!("dpkg-deb --fsys-tarfile baton_{VERSION}_{debian}.deb | tar -xO ./usr/bin/baton"),
        format!(
            "rpm2cpio baton-{VERSION}-1.{cpu}.rpm | cpio -i --quiet --to-stdout ./usr/bin/baton"
        ),
        format!("unzip -p baton_server-{VERSION}-*_{cpu}.whl '*/scripts/baton'"),
        format!("tar -xOf baton-server-{VERSION}-linux-{node}.tgz package/bin/baton"),
        format!(
            "tar -xOf baton-{VERSION}-image-{debian}.tar --wildcards \
              --no-wildcards-match-slash '*.tar' | \
             tar -xO usr/bin/baton"
        ),
    ];
    for command in extract {
        let compare = format!("{command} | cmp - \"$0\"");
        run(Command::new("sh").args(["-c", &compare]).arg(binary).current_dir(FOLDER))?;
    }
    Ok(())
}

/// An empty folder outside of this repository.
fn fresh(name: &str) -> Result<PathBuf> {
    let folder = env::temp_dir().join(format!("baton-package-{name}"));
    let _ = fs::remove_dir_all(&folder);
    fs::create_dir(&folder)?;
    Ok(folder)
}

/// The words that start a program with `root` as its root. With a data folder the root is read-only.
fn enter(root: &Path, user: &str, data: Option<&Path>, program: &str) -> Vec<String> {
    let data = data.map_or("".into(), |data| data.to_string_lossy());
    ["sh", "-c", ENTER, "enter", &root.to_string_lossy(), user, &data, program]
        .map(String::from)
        .to_vec()
}

/// An empty root with nothing but the archive.
fn unpacked<'a>(network: &'a Network, target: &Target) -> Result<Installed<'a>> {
    let root = fresh("archive")?;
    run(Command::new("tar")
        .arg("--extract")
        .arg("--file")
        .arg(archive(target))
        .arg("-C")
        .arg(&root))?;
    run(Command::new("chown").arg(USER).arg(&root))?;
    let program = enter(&root, USER, None, &format!("/{}", unpacked_binary(target)));
    Ok(Installed { network, folder: root, program, environment: Vec::new(), start: &["dev"] })
}

/// The archive in an emulator of its processor. The emulator starts one process only.
fn emulated<'a>(network: &'a Network, target: &Target) -> Result<Installed<'a>> {
    let mut installed = unpacked(network, target)?;
    fs::copy(target.emulator(), installed.folder.join("emulator"))?;
    let binary = installed.program.pop().context("a program")?;
    installed.program.extend(["/emulator".into(), binary]);
    installed.start =
        &["serve", "--node-id", "1", "--peers", "1=127.0.0.1:7700", "--data", "/data"];
    Ok(installed)
}

/// A new Debian. Its files are downloaded once.
fn debian_root(name: &str) -> Result<PathBuf> {
    let archive = Path::new(STAGE).join("debian.tar");
    if !archive.exists() {
        run(Command::new("mmdebstrap")
            .args(["--variant=minbase", "--include=systemd-sysv,dbus", "bookworm"])
            .arg(&archive))?;
    }
    let root = fresh(name)?;
    run(Command::new("tar").arg("--extract").arg("--file").arg(&archive).arg("-C").arg(&root))?;
    Ok(root)
}

fn debian<'a>(network: &'a Network, target: &Target) -> Result<Installed<'a>> {
    let root = debian_root("deb")?;
    fs::copy(file(&format!("baton_{VERSION}_{}.deb", target.debian))?, root.join("baton.deb"))?;
    run(Command::new("chroot").arg(&root).args(["dpkg", "--install", "/baton.deb"]))?;
    unit::check(&root)?;
    // The next node begins without data. There is none if the unit was skipped.
    let data = root.join("var/lib/baton");
    if data.exists() {
        fs::remove_dir_all(data)?;
    }
    as_service(network, root)
}

/// There is no Fedora here: rpm installs the package in a new Debian, without its dependencies.
fn fedora<'a>(network: &'a Network, target: &Target) -> Result<Installed<'a>> {
    let root = debian_root("rpm")?;
    let package = file(&format!("baton-{VERSION}-1.{}.rpm", target.cpu()))?;
    run(Command::new("rpm").arg("--root").arg(&root).args(["--install", "--nodeps"]).arg(package))?;
    as_service(network, root)
}

/// Starts a node as the unit does: with its user, its environment and its command.
fn as_service(network: &Network, root: PathBuf) -> Result<Installed<'_>> {
    let unit = fs::read_to_string(root.join("usr/lib/systemd/system/baton.service"))?;
    if !unit.contains("\nExecStart=/usr/bin/baton serve\n") {
        bail!("the unit starts something else");
    }
    // systemd makes the folder of StateDirectory.
    run(Command::new("chroot")
        .arg(&root)
        .args(["install", "-d", "-o", "baton", "-g", "baton"])
        .args(["-m", "700", "/var/lib/baton"]))?;
    let settings = fs::read_to_string(root.join("etc/baton/baton.env"))?;
    let environment = settings
        .lines()
        .filter(|line| !line.starts_with('#'))
        .chain(["BATON_DATA=/var/lib/baton"])
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let program = enter(&root, "baton:baton", None, "/usr/bin/baton");
    Ok(Installed { network, folder: root, program, environment, start: &["serve"] })
}

/// The layers of the image as a read-only root, with its user and a volume for the data.
fn image<'a>(network: &'a Network, target: &Target) -> Result<Installed<'a>> {
    let (layers, root) = (fresh("layers")?, fresh("image")?);
    let image = file(&format!("baton-{VERSION}-image-{}.tar", target.debian))?;
    run(Command::new("tar").arg("--extract").arg("--file").arg(image).arg("-C").arg(&layers))?;
    let manifest: serde_json::Value =
        serde_json::from_slice(&fs::read(layers.join("manifest.json"))?)?;
    for layer in manifest[0]["Layers"].as_array().context("an image has layers")? {
        let layer = layers.join(layer.as_str().unwrap_or_default());
        run(Command::new("tar").arg("--extract").arg("--file").arg(layer).arg("-C").arg(&root))?;
    }
    let config = manifest[0]["Config"].as_str().context("an image has a configuration")?;
    let config: serde_json::Value = serde_json::from_slice(&fs::read(layers.join(config))?)?;
    let config = &config["config"];
    if config["User"] != USER || config["Entrypoint"][0] != "/usr/bin/baton" {
        bail!("the image starts something else: {config}");
    }
    let data = fresh("volume")?;
    run(Command::new("chown").arg(USER).arg(&data))?;
    let environment = config["Env"].as_array().into_iter().flatten().filter_map(|v| v.as_str());
    let environment = environment
        .filter(|variable| !variable.starts_with("PATH="))
        .chain(["BATON_NODE_ID=1", "BATON_PEERS=1=127.0.0.1:7700"])
        .filter_map(|variable| variable.split_once('='))
        .map(|(name, value)| (name.into(), value.into()))
        .collect();
    let program = enter(&root, USER, Some(&data), "/usr/bin/baton");
    Ok(Installed { network, folder: root, program, environment, start: &["serve"] })
}

fn wheel<'a>(network: &'a Network, target: &Target) -> Result<Installed<'a>> {
    let folder = fresh("wheel")?;
    let platforms = ["manylinux_2_17", "musllinux_1_1"].map(|p| format!("{p}_{}", target.cpu()));
    let wheel = file(&format!("baton_server-{VERSION}-py3-none-{}.whl", platforms.join(".")))?;
    run(Command::new("python3").args(["-m", "venv"]).arg(folder.join("venv")))?;
    let pip = folder.join("venv/bin/pip");
    run(Command::new(pip).args(["install", "--quiet", "--no-index"]).arg(wheel))?;
    let program = vec![folder.join("venv/bin/baton").to_string_lossy().into_owned()];
    Ok(Installed { network, folder, program, environment: Vec::new(), start: &["dev"] })
}

fn npm<'a>(network: &'a Network, target: &Target) -> Result<Installed<'a>> {
    let folder = fresh("npm")?;
    let package = file(&format!("baton-server-{VERSION}-linux-{}.tgz", target.node))?;
    let npm = |args: &[&str]| run(Command::new("npm").args(args).current_dir(&folder));
    npm(&["init", "--yes", "--silent"])?;
    npm(&["install", "--offline", "--no-audit", "--no-fund", &package.to_string_lossy()])?;
    let program = ["npx", "--no", "--", "baton"].map(String::from).to_vec();
    Ok(Installed { network, folder, program, environment: Vec::new(), start: &["dev"] })
}

impl Installed<'_> {
    fn command(&self, args: &[&str]) -> Command {
        let mut command = self.network.command();
        command.args(&self.program).args(args).current_dir(&self.folder);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        // Signals reach the whole group, like Ctrl-C in a terminal.
        command.process_group(0);
        command
    }

    /// Starts nodes and a worker, which must get all partitions. Then stops them.
    fn try_out(&self) -> Result<()> {
        let version = self.command(&["--version"]).output()?;
        print!("{}", String::from_utf8_lossy(&version.stdout));
        let mut nodes = Running::start(self, self.start, "nodes")?;
        let ready = || self.command(&["health"]).output().is_ok_and(|out| out.status.success());
        nodes.wait_for("nodes are not ready", ready)?;
        let declared =
            self.command(&["topic", "declare", "orders", "--partitions", "12"]).status()?;
        if !declared.success() {
            bail!("the topic cannot be declared");
        }
        let mut worker = Running::start(self, &["worker"], "worker")?;
        let log = worker.log.clone();
        let has_all = || {
            fs::read_to_string(&log).is_ok_and(|text| text.matches("assigned orders").count() == 12)
        };
        worker.wait_for("the worker did not get its 12 partitions", has_all)?;
        worker.stop()?;
        nodes.stop()?;
        println!("a worker got its 12 partitions, and everything stopped");
        Ok(fs::remove_dir_all(&self.folder)?)
    }
}

/// A process in the background that ends with this value.
struct Running {
    child: Child,
    log: PathBuf,
    /// npx ends with the signal that it has received, whatever the program returns.
    is_npx: bool,
}

impl Running {
    fn start(installed: &Installed, args: &[&str], name: &str) -> Result<Running> {
        let log = env::temp_dir().join(format!("baton-package-{name}.log"));
        let output = File::create(&log)?;
        let mut command = installed.command(args);
        command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let child = command.spawn().with_context(|| format!("{command:?} cannot be started"))?;
        Ok(Running { child, log, is_npx: installed.program[0] == "npx" })
    }

    fn wait_for(&mut self, otherwise: &str, is_done: impl Fn() -> bool) -> Result<()> {
        let waited = try_eventually(otherwise, READY_TIMEOUT, || {
            is_done().then_some(true).or_else(|| self.has_exited().then_some(false))
        });
        if !waited.unwrap_or(false) {
            bail!("{otherwise}:\n{}", fs::read_to_string(&self.log)?);
        }
        Ok(())
    }

    fn has_exited(&mut self) -> bool {
        !matches!(self.child.try_wait(), Ok(None))
    }

    fn signal(&self, signal: &str) -> Result<()> {
        let group = format!("-{}", self.child.id());
        Command::new("kill").args([signal, "--", &group]).stderr(Stdio::null()).status()?;
        Ok(())
    }

    /// Stops the process like Ctrl-C. It must end by itself, and without an error.
    fn stop(&mut self) -> Result<()> {
        self.signal("-INT")?;
        let _ = try_eventually("the exit", Duration::from_secs(20), || self.has_exited());
        match self.child.try_wait()? {
            Some(status) if status.success() => Ok(()),
            Some(status) if self.is_npx && status.signal() == Some(2) => Ok(()),
            status => bail!("{status:?} after Ctrl-C:\n{}", fs::read_to_string(&self.log)?),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if self.child.try_wait().is_ok_and(|status| status.is_none()) {
            let _ = self.signal("-KILL");
            let _ = self.child.wait();
        }
    }
}
