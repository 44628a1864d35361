//! Starts `baton` and other programs for tests. Every process dies with the thread that started it,
//! and every wait has a deadline.

use baton_testkit::{PATIENCE, try_eventually, without_package, workspace_root};
use std::{
    env,
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read},
    ops::Deref,
    os::unix::process::CommandExt,
    path::{self, Path, PathBuf},
    process::{Child, Command, ExitStatus, Output, Stdio},
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
        mpsc::{Receiver, channel},
    },
    thread,
    time::Duration,
};

/// The path of a program from the same build as the running executable.
pub(crate) fn sibling(name: &str) -> PathBuf {
    let executable = env::current_exe().expect("the path of this executable");
    match profile_of_test(&executable) {
        Some(profile_dir) => profile_dir.join(name),
        None => executable.with_file_name(name),
    }
}

/// Cargo keeps a test in `PROFILE/build/PACKAGE/HASH/out/`. None for other executables.
fn profile_of_test(executable: &Path) -> Option<&Path> {
    let out = executable.parent().filter(|dir| dir.ends_with("out"))?;
    out.ancestors().nth(4)
}

/// The server binary: the file in the variable `BATON`, or else `baton` from the same build as the
/// running executable. A test first brings that file up to date.
pub fn find_baton() -> io::Result<PathBuf> {
    // The tutorials set `BATON` to the checkout.
    let chosen = env::var_os("BATON").filter(|path| !path.is_empty() && !Path::new(path).is_dir());
    let path = match chosen {
        Some(path) => path::absolute(path)?,
        None => {
            static BUILT: LazyLock<Result<(), String>> = LazyLock::new(build_server_for_test);
            BUILT.clone().map_err(io::Error::other)?;
            sibling("baton")
        }
    };
    if path.is_file() {
        return Ok(path);
    }
    let profile = if cfg!(debug_assertions) { "" } else { " --release" };
    Err(io::Error::other(format!(
        "{} is missing; run `cargo build{profile} -p baton-server`, or set BATON to the binary",
        path.display()
    )))
}

/// Cargo builds the server only for the tests of its own package. Any other test would find
/// whichever server was built last.
fn build_server_for_test() -> Result<(), String> {
    let executable = env::current_exe().map_err(|e| e.to_string())?;
    let Some(profile_dir) = profile_of_test(&executable) else { return Ok(()) };
    if env::var_os("CARGO_BIN_EXE_baton").is_some() {
        return Ok(());
    }
    let profile = profile_dir.file_name().filter(|name| *name != "debug");
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    without_package(&mut cargo).args(["build", "--quiet", "-p", "baton-server", "--profile"]);
    cargo.arg(profile.unwrap_or("dev".as_ref()));
    cargo.arg("--target-dir").arg(profile_dir.with_file_name("")).current_dir(workspace_root());
    let built =
        cargo.output().map_err(|e| format!("cannot start cargo to build the server: {e}"))?;
    if built.status.success() {
        return Ok(());
    }
    Err(format!("cannot build the server:\n{}", String::from_utf8_lossy(&built.stderr)))
}

/// Like [`find_baton`], but panics if the binary is missing.
pub fn baton_path() -> PathBuf {
    find_baton().unwrap_or_else(|e| panic!("{e}"))
}

/// A command without input, and without the developer's `BATON_*` settings. A cluster that it
/// starts forms without waiting.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"BATON_") {
            command.env_remove(name);
        }
    }
    // As a variable, because earlier releases lack the option.
    command.env("BATON_NEW_CLUSTER_WAIT_MS", "0").stdin(Stdio::null());
    command
}

/// A [`command`] for the server binary.
pub fn baton(args: &[&str]) -> Command {
    let mut baton = command(baton_path());
    baton.args(args);
    baton
}

/// Like [`Command::output`], but panics on an error or after [`PATIENCE`].
pub fn output(command: &mut Command) -> Output {
    try_output(command, PATIENCE).unwrap_or_else(|e| panic!("{e}"))
}

/// Like [`Command::output`], but kills the process after `limit`. The error then has its output.
pub fn try_output(command: &mut Command, limit: Duration) -> io::Result<Output> {
    let mut process = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?;
    let pipes = [drain(process.child.stdout.take()), drain(process.child.stderr.take())];
    let status = process.wait_within(limit);
    drop(process);
    // A grandchild may keep a pipe open.
    let [stdout, stderr] = pipes.map(|pipe| pipe.recv_timeout(PATIENCE).unwrap_or_default());
    let status = status.map_err(|e| {
        let printed = [&stdout[..], &stderr].map(String::from_utf8_lossy).concat();
        io::Error::new(e.kind(), format!("{e}\n{printed}"))
    })?;
    Ok(Output { status, stdout, stderr })
}

fn drain(pipe: Option<impl Read + Send + 'static>) -> Receiver<Vec<u8>> {
    let (sender, receiver) = channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        pipe?.read_to_end(&mut bytes).ok()?;
        sender.send(bytes).ok()
    });
    receiver
}

/// A child process. Dropping it kills the process.
pub struct Process {
    pub child: Child,
    command_line: String,
    log: Option<PathBuf>,
}

impl Process {
    /// Starts a process that appends all its output to `log`.
    pub fn start(command: &mut Command, log: &Path) -> Process {
        let file = || File::options().create(true).append(true).open(log).expect("a log file");
        let spawned = Process::spawn(command.stdout(file()).stderr(file()));
        let mut process = spawned.unwrap_or_else(|e| panic!("{e}"));
        process.log = Some(log.into());
        process
    }

    /// Starts a process with the input and output that `command` has.
    pub fn spawn(command: &mut Command) -> io::Result<Process> {
        // SAFETY: prctl is async-signal-safe.
        unsafe {
            command.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL);
                Ok(())
            })
        };
        let command_line = format!("{command:?}");
        match command.spawn() {
            Ok(child) => Ok(Process { child, command_line, log: None }),
            Err(e) => Err(io::Error::new(e.kind(), format!("cannot start {command_line}: {e}"))),
        }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// The content of the log.
    pub fn printed(&self) -> String {
        let bytes = self.log.as_ref().and_then(|log| fs::read(log).ok());
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }

    /// `None` while the process runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("the process is a child")
    }

    /// Does nothing if the process has exited.
    pub fn signal(&mut self, signal: i32) {
        if self.status().is_none() {
            // SAFETY: the call accesses no memory. The child is not reaped, so the pid is its own.
            unsafe { libc::kill(self.id() as i32, signal) };
        }
    }

    /// Sends SIGKILL and reaps the process.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and waits for the exit.
    pub fn stop(&mut self) -> ExitStatus {
        self.signal(libc::SIGTERM);
        self.wait()
    }

    /// Waits for the exit. Panics after [`PATIENCE`].
    pub fn wait(&mut self) -> ExitStatus {
        self.wait_within(PATIENCE).unwrap_or_else(|e| panic!("{e}\n{}", self.printed()))
    }

    /// Waits for the exit, and panics unless its code is 0.
    pub fn wait_for_success(&mut self) {
        let status = self.wait();
        assert!(status.success(), "{}: {status}\n{}", self.command_line, self.printed());
    }

    pub fn wait_within(&mut self, limit: Duration) -> io::Result<ExitStatus> {
        try_eventually(&format!("{} exits", self.command_line), limit, || self.status())
    }

    /// Waits until the log has a complete line that contains `text`, and returns the rest of that
    /// line. A backslash continues a line. Panics if the process exits first, or after `limit`.
    pub fn wait_for_line(&mut self, text: &str, limit: Duration) -> String {
        let what = format!("{} prints {text:?}", self.command_line);
        let found = try_eventually(&what, limit, || {
            // The status is read first, so that the log of an exited process is complete.
            let (status, printed) = (self.status(), self.printed().replace("\\\n", " "));
            let line = printed.split_once(text).and_then(|(_, rest)| rest.split_once('\n'));
            if let (None, Some(status)) = (line, status) {
                panic!("expected: {what}; got {status}\n{printed}");
            }
            line.map(|(line, _)| line.to_owned())
        });
        found.unwrap_or_else(|e| panic!("{e}\n{}", self.printed()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Creates an empty temporary directory that no other test uses.
pub(crate) fn create_unique_dir(name: &str) -> PathBuf {
    static CREATED: AtomicU32 = AtomicU32::new(0);
    let number = CREATED.fetch_add(1, Ordering::Relaxed);
    let dir = env::temp_dir().join(format!("baton-{name}-{}-{number}", std::process::id()));
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).expect("a temporary directory");
    dir
}

/// A temporary directory. Dropping it deletes the directory, unless the test is failing.
pub struct TempDir(PathBuf);

impl TempDir {
    pub fn new(name: &str) -> TempDir {
        TempDir(create_unique_dir(name))
    }
}

impl Deref for TempDir {
    type Target = Path;
    fn deref(&self) -> &Path {
        &self.0
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("kept all files in {}", self.0.display());
        } else {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}

/// A running `baton dev`. Dropping it kills the nodes.
pub struct DevCluster {
    pub process: Process,
    pub http: Vec<String>,
    /// Empty unless the cluster picked Kafka ports.
    pub kafka: Vec<String>,
}

impl DevCluster {
    /// Starts a cluster on free ports, unless `args` name ports, and waits until it is ready.
    pub fn start(data: &Path, args: &[&str]) -> DevCluster {
        DevCluster::wait_ready(DevCluster::spawn(data, args), PATIENCE)
    }

    /// The first half of [`DevCluster::start`]. The directory `data` must exist.
    pub fn spawn(data: &Path, args: &[&str]) -> Process {
        let (mut dev, log) = (baton(&["dev"]), data.join("dev.log"));
        if !args.iter().any(|arg| arg.starts_with("--http-port")) {
            dev.args(["--http-port", "0"]);
        }
        let _ = fs::remove_file(&log);
        Process::start(dev.args(args).arg("--data").arg(data), &log)
    }

    /// Reads the addresses from the `ready` line.
    pub fn wait_ready(mut process: Process, limit: Duration) -> DevCluster {
        let line = process.wait_for_line("\nready http=", limit);
        let (http, kafka) = line.split_once(" kafka=").unwrap_or((&line, ""));
        let list = |text: &str| text.split_terminator(',').map(String::from).collect();
        DevCluster { process, http: list(http), kafka: list(kafka) }
    }

    /// Stops the cluster with SIGTERM, which must succeed.
    pub fn stop(mut self) {
        self.process.signal(libc::SIGTERM);
        self.process.wait_for_success();
    }
}

/// User and system time of a process, ms.
pub fn cpu_ms(pid: u32) -> f64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let fields: Vec<&str> = text.rsplit(')').next().unwrap_or("").split_whitespace().collect();
    let ticks = |i: usize| fields.get(i).and_then(|f| f.parse::<f64>().ok()).unwrap_or(0.0);
    // Fields 14 and 15 of the whole line; the clock tick is 10 ms on Linux.
    (ticks(11) + ticks(12)) * 10.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn a_timeout_names_the_command() {
        let error = try_output(command("sleep").arg("600"), Duration::ZERO).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(error.to_string().contains(r#""sleep" "600" exits"#), "{error}");
    }

    #[test]
    fn a_process_dies_with_its_thread() {
        let started = thread::spawn(|| Process::spawn(command("sleep").arg("600")));
        assert_eq!(started.join().unwrap().unwrap().wait().signal(), Some(libc::SIGKILL));
    }
}
