//! Runs every command of the README, as a new user would.

use std::{
    fs,
    io::Read,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// Each command line of the README, and what it must print. The commands of [`RUNNING`] do not end.
const COMMANDS: [(&str, &str); 5] = [
    ("cargo run -- dev", "ready http="),
    ("cargo run -- keys add billing", "cato"),
    ("cargo run -p baton-client --example tenants", "working on cato with token"),
    ("cargo run -- keys list billing", "cato"),
    ("cargo run -- status", "billing"),
];
const RUNNING: [&str; 2] = [COMMANDS[0].0, COMMANDS[2].0];

/// A first build can be slow.
const LIMIT: Duration = Duration::from_secs(600);

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn commands() -> Vec<String> {
    let text = fs::read_to_string(root().join("README.md")).expect("the README can be read");
    let blocks = text.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    // This test is itself a part of `verify`.
    let lines = blocks.flat_map(str::lines).filter(|line| !line.starts_with("cargo xtask verify"));
    lines.map(str::to_owned).collect()
}

/// A command in a process group of its own, which ends with this value.
struct Running(Child, PathBuf);

impl Running {
    fn start(line: &str, output: PathBuf) -> Running {
        let file = fs::File::create(&output).expect("the output file can be created");
        let child = baton_testkit::without_package(&mut Command::new("sh"))
            .args(["-c", line])
            .current_dir(root())
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a file can be opened twice"))
            .stderr(file)
            .process_group(0)
            .spawn()
            .expect("sh can be started");
        Running(child, output)
    }

    fn wait_for(&mut self, text: &str) {
        let began = Instant::now();
        loop {
            let mut printed = String::new();
            let file = fs::File::open(&self.1);
            file.and_then(|mut f| f.read_to_string(&mut printed)).expect("the output can be read");
            if printed.contains(text) {
                return;
            }
            let ended = self.0.try_wait().expect("the process can be asked").is_some();
            assert!(!ended && began.elapsed() < LIMIT, "no {text:?} in the output:\n{printed}");
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // SAFETY: a signal to the process group that `start` created.
        unsafe { libc::kill(-(self.0.id() as i32), libc::SIGINT) };
        let _ = self.0.wait();
    }
}

#[test]
fn every_command_of_the_readme_works() {
    let data = root().join("baton-data");
    assert!(!data.exists(), "{} exists: this test would change it", data.display());
    let folder = std::env::temp_dir().join(format!("baton-readme-{}", std::process::id()));
    fs::create_dir_all(&folder).expect("a folder for the outputs");
    let lines = commands();
    let tested: Vec<&str> = COMMANDS.iter().map(|(start, _)| *start).collect();
    let known = lines.iter().all(|line| tested.iter().any(|start| line.starts_with(start)));
    assert!(known && lines.len() == tested.len(), "README: {lines:#?}\ntested: {tested:#?}");

    let mut running = Vec::new();
    for (number, (line, (start, expected))) in lines.iter().zip(COMMANDS).enumerate() {
        println!("$ {line}");
        let began = Instant::now();
        loop {
            let mut command = Running::start(line, folder.join(number.to_string()));
            if RUNNING.contains(&start) {
                command.wait_for(expected);
                running.push(command);
                break;
            }
            let status = command.0.wait().expect("the command ends");
            let printed = fs::read_to_string(&command.1).expect("the output can be read");
            if status.success() && printed.contains(expected) {
                break;
            }
            // The worker may still be joining.
            assert!(began.elapsed() < Duration::from_secs(20), "{line}: {status}\n{printed}");
            std::thread::sleep(Duration::from_millis(500));
        }
    }
    // Ctrl-C ends the worker, which releases its tenants, and then the cluster.
    let worker = running.pop().expect("the worker runs");
    let output = worker.1.clone();
    drop(worker);
    let began = Instant::now();
    loop {
        let printed = fs::read_to_string(&output).expect("the output can be read");
        if printed.contains("released") {
            break;
        }
        let in_time = began.elapsed() < Duration::from_secs(10);
        assert!(in_time, "the worker has not released its tenants:\n{printed}");
        std::thread::sleep(Duration::from_millis(100));
    }
    drop(running);
    fs::remove_dir_all(&data).expect("the data folder can be removed");
    fs::remove_dir_all(&folder).expect("the outputs can be removed");
}
