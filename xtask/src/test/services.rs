//! The servers that the worker libraries are tested with.

use super::tools::Tool;
use crate::job::{self, BUILD_LIMIT, Job};
use anyhow::{Context, Result};
use baton_testkit::{PATIENCE, reserve_ports};
use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

/// A running server. Dropping it stops the server and deletes its data.
pub struct Service {
    /// The name and value of the environment variable that tells the tests its address.
    pub variable: (&'static str, String),
    job: Option<Job>,
    directory: PathBuf,
}

impl Service {
    fn new(name: &'static str, address: String, port: u16) -> Result<Service> {
        let directory = env::temp_dir().join(format!("{}-{port}", name.to_lowercase()));
        let _ = fs::remove_dir_all(&directory);
        fs::create_dir(&directory)?;
        Ok(Service { variable: (name, address), job: None, directory })
    }

    /// A real Kafka broker, which the program `baton-kafka-clients` downloads and starts.
    pub fn kafka(program: &Path) -> Result<Service> {
        let port = reserve_ports(1).start;
        let mut service = Service::new("BATON_KAFKA", format!("127.0.0.1:{port}"), port)?;
        let mut command = Command::new(program);
        command.args(["kafka", "--port", &port.to_string()]).env("TMPDIR", &service.directory);
        service.job.insert(Job::start(&mut command)?).wait_for_output("listens on", BUILD_LIMIT)?;
        Ok(service)
    }

    /// A PostgreSQL server with an empty database.
    pub fn postgres() -> Result<Service> {
        let programs = postgres_programs().context("PostgreSQL is not installed")?;
        let port = reserve_ports(1).start;
        let address = format!("postgresql://test@127.0.0.1:{port}/postgres");
        let mut service = Service::new("BATON_POSTGRES", address, port)?;
        // The server refuses to run as root.
        let is_root = Tool::Root.missing().is_none();
        if is_root {
            job::run(Command::new("chown").arg("postgres").arg(&service.directory))?;
        }
        let command = |name: &str, args: &str| {
            let program = programs.join(name);
            let mut command = Command::new(if is_root { Path::new("runuser") } else { &program });
            if is_root {
                command.args(["-u", "postgres", "--"]).arg(program);
            }
            command.args(args.split(' ')).arg("-D").arg(&service.directory).current_dir("/");
            command
        };
        job::run(&mut command("initdb", "-A trust -U test --no-sync --lc-messages=C"))?;
        let options = format!("-p {port} -c fsync=off -c unix_socket_directories=");
        let server = Job::start(&mut command("postgres", &options))?;
        service.job.insert(server).wait_for_output("ready to accept connections", PATIENCE)?;
        Ok(service)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        // A killed PostgreSQL server would leak its shared memory.
        let pid = fs::read_to_string(self.directory.join("postmaster.pid")).unwrap_or_default();
        let pid = pid.lines().next().and_then(|line| line.parse().ok());
        if let Some((job, pid)) = self.job.take().zip(pid) {
            job::signal("INT", &[pid].into());
            let _ = job.finish(PATIENCE);
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// The directory of PostgreSQL's server programs, which Debian does not put on the `PATH`.
pub fn postgres_programs() -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let installed = versions.map(|version| version.path().join("bin"));
    let has_server = |bin: &PathBuf| ["initdb", "postgres"].iter().all(|p| bin.join(p).is_file());
    env::split_paths(&path).chain(installed).find(has_server)
}
