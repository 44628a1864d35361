//! The common parts of both worker programs: options, log file, and SIGTERM as the request to
//! leave.

use anyhow::{Context, Result, bail};
use baton_checkers::worker_log::WorkerRecord;
use std::{
    fs::{File, OpenOptions},
    io::Write,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// The options of a worker.
#[derive(Clone)]
pub struct Options {
    pub name: String,
    pub servers: Vec<String>,
    pub group: String,
    pub topic: String,
    pub sink: String,
    /// The log file.
    pub file: String,
    pub members: usize,
    pub slow_write: Duration,
    /// The time between two writes of a member to a partition.
    pub turn: Duration,
    pub commit_every: Duration,
    /// The members ignore their leases.
    pub no_guard: bool,
    /// The members have a `prepare` function, which takes this long.
    pub prepare: Option<Duration>,
    /// The members work with their prepared state as it is.
    pub no_catch_up: bool,
    pub max_partitions: Option<u32>,
}
impl Default for Options {
    fn default() -> Self {
        let none = String::new;
        Self {
            name: none(),
            servers: Vec::new(),
            group: none(),
            topic: none(),
            sink: none(),
            file: none(),
            members: 1,
            slow_write: Duration::ZERO,
            turn: Duration::from_millis(200),
            commit_every: Duration::from_secs(1),
            no_guard: false,
            prepare: None,
            no_catch_up: false,
            max_partitions: None,
        }
    }
}
impl Options {
    pub fn parse(mut args: impl Iterator<Item = String>) -> Result<Options> {
        let mut o = Options::default();
        while let Some(a) = args.next() {
            if a == "--no-guard" {
                o.no_guard = true;
                continue;
            }
            if a == "--no-catch-up" {
                o.no_catch_up = true;
                continue;
            }
            let v = args.next().with_context(|| format!("{a} needs a value"))?;
            let ms = || {
                v.parse()
                    .map(Duration::from_millis)
                    .with_context(|| format!("{a} needs a number of milliseconds, not {v:?}"))
            };
            match a.as_str() {
                "--name" => o.name = v,
                "--servers" => o.servers = v.split(',').map(String::from).collect(),
                "--group" => o.group = v,
                "--topic" => o.topic = v,
                "--sink" => o.sink = v,
                "--file" => o.file = v,
                "--members" => {
                    o.members =
                        v.parse().with_context(|| format!("{a} needs a number, not {v:?}"))?
                }
                "--prepare-ms" => o.prepare = Some(ms()?),
                "--max-partitions" => o.max_partitions = Some(v.parse().context(a)?),
                "--turn-ms" => o.turn = ms()?,
                "--commit-every-ms" => o.commit_every = ms()?,
                "--slow-write-ms" => o.slow_write = ms()?,
                _ => bail!("unknown option {a}"),
            }
        }
        Ok(o)
    }
}

/// The log file of the process. Each line is one unbuffered `write`, so a kill loses no event.
#[derive(Clone)]
pub struct Log(Arc<File>);
impl Log {
    pub fn open(file: &str) -> Result<Log> {
        let opened = OpenOptions::new().create(true).append(true).open(file);
        Ok(Log(Arc::new(
            opened.with_context(|| format!("cannot open the log file {file:?} (--file)"))?,
        )))
    }
    pub fn put(&self, r: WorkerRecord) {
        if let Err(e) = (&*self.0).write_all(format!("{r}\n").as_bytes()) {
            eprintln!("cannot write the log file: {e}");
            std::process::exit(3);
        }
    }
}

static LEAVE: AtomicBool = AtomicBool::new(false);
extern "C" fn on_term(_: i32) {
    LEAVE.store(true, Ordering::Relaxed);
}

/// Lets SIGTERM ask the members to leave.
pub fn leave_on_term() {
    // SAFETY: the handler only stores to an atomic.
    unsafe { libc::signal(libc::SIGTERM, on_term as *const () as libc::sighandler_t) };
}
/// Whether SIGTERM has arrived.
pub fn asked_to_leave() -> bool {
    LEAVE.load(Ordering::Relaxed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_parsed_and_errors_name_the_option() {
        let parse = |line: &str| Options::parse(line.split(' ').map(String::from));
        let o = parse("--servers a:1,b:2 --members 4 --turn-ms 50 --no-guard --file f")
            .expect("valid options");
        assert_eq!(
            (o.servers.len(), o.members, o.turn, o.no_guard, o.file.as_str()),
            (2, 4, Duration::from_millis(50), true, "f")
        );
        assert_eq!(o.commit_every, Duration::from_secs(1));
        for (line, says) in [
            ("--members", "--members needs a value"),
            ("--members x", "--members needs a number, not \"x\""),
            ("--turn-ms soon", "--turn-ms needs a number of milliseconds"),
            ("--bug 1", "unknown option --bug"),
        ] {
            assert!(parse(line).err().is_some_and(|e| e.to_string().contains(says)), "{line}");
        }
        assert!(
            Log::open("/nowhere/records")
                .err()
                .is_some_and(|e| e.to_string().contains("/nowhere/records"))
        );
    }
}
