//! A word count with Kafka Streams and its new protocol on an old Kafka, while everything fails.

use crate::{
    admin::Admin,
    baton::Baton,
    kafka::{self, Kafka},
    languages::java_classes,
};
use anyhow::{Context, Result, anyhow, bail};
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// It knows nothing of the protocol.
const KAFKA: &str = "3.6.2";
const PARTITIONS: u64 = 4;
/// How many words come at once, and how often.
const WORDS: u64 = 20;
const WORDS_INTERVAL: Duration = Duration::from_millis(200);
/// How often the same words may fail.
const ATTEMPTS: u32 = 5;
const KAFKA_PAUSE: Duration = Duration::from_secs(10);
const JVM: &[&str] = &[
    "-Xmx256m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.streams=info",
    "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients=warn",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
];

/// A running instance of `WordCount.java`. Dropping it kills the process.
struct Instance {
    process: Child,
    log: PathBuf,
}

impl Instance {
    /// The instance continues with the state that it has in `dir`.
    fn start(addresses: &str, dir: &Path, number: usize) -> Result<Self> {
        let class = java_classes()?;
        let state = dir.join(format!("state-{number}"));
        let log = dir.join(format!("instance-{number}.log"));
        let output = File::options().create(true).append(true).open(&log)?;
        let jars = kafka::streams_jars()?.join("*");
        let process = kafka::java_with(JVM, &[&jars, &class], "WordCount")
            .args([addresses, "word-count"])
            .arg(state)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .context("java cannot be started")?;
        Ok(Self { process, log })
    }

    fn check(&mut self) -> Result<()> {
        match self.process.try_wait()? {
            None => Ok(()),
            Some(status) => bail!("an instance has ended with {status}: {}", self.log.display()),
        }
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Produces words all the time.
struct Words {
    produced: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<Result<()>>,
}

impl Words {
    fn start(kafka: &str) -> Result<Self> {
        let (produced, is_stopped) =
            (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (count, ends, kafka) = (produced.clone(), is_stopped.clone(), kafka.to_owned());
        let thread = thread::spawn(move || {
            let mut admin = Admin::start(&kafka)?;
            let mut failures = 0;
            while !ends.load(Relaxed) {
                let first = count.load(Relaxed);
                match admin.execute(&format!("produce words {PARTITIONS} {first} {WORDS}")) {
                    Ok(()) => {
                        count.store(first + WORDS, Relaxed);
                        failures = 0;
                    }
                    Err(e) if failures == ATTEMPTS => return Err(e),
                    // Another process produces only the words that Kafka does not have yet.
                    Err(_) => {
                        failures += 1;
                        admin = Admin::start(&kafka)?;
                    }
                }
                thread::sleep(WORDS_INTERVAL);
            }
            Ok(())
        });
        Ok(Self { produced, is_stopped, thread })
    }

    /// Returns the number of all words.
    fn stop(self) -> Result<u64> {
        self.is_stopped.store(true, Relaxed);
        self.thread.join().map_err(|_| anyhow!("the thread has panicked"))??;
        Ok(self.produced.load(Relaxed))
    }
}

/// Everything that is not killed. It uses Kafka without Baton.
struct Run {
    admin: Admin,
    words: Words,
    began: Instant,
}

impl Run {
    /// Waits until the words that come after a fault are counted, too.
    fn count_on(&self, after: &str) -> Result<()> {
        let began = Instant::now();
        let total = self.words.produced.load(Relaxed) + 2 * WORDS;
        self.admin.execute(&format!("counted counts {total}"))?;
        let (now, took) = (self.began.elapsed().as_secs(), began.elapsed().as_secs_f32());
        println!("{now:>4} s  {after}: {total} words are counted after {took:.1} s");
        Ok(())
    }
}

/// Kills instances, nodes of Baton and Kafka in turn, until the time is over.
pub fn run(duration: Duration) -> Result<()> {
    let dir = kafka::target_dir().join("kafka/streams-run");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir)?;
    let mut kafka = Kafka::start(KAFKA, baton_testkit::reserve_ports(1).start, &[])?;
    let mut baton = Baton::start(kafka.address);
    let (addresses, upstream) = (baton.addresses.clone(), kafka.address.to_string());
    let admin = Admin::start(&upstream)?;
    admin.execute(&format!("create words {PARTITIONS}"))?;
    admin.execute("create counts 1")?;
    let words = Words::start(&upstream)?;
    let run = Run { admin, words, began: Instant::now() };
    let start = |number| Instance::start(&addresses, &dir, number);
    let mut instances = vec![start(0)?];
    run.count_on("one instance")?;
    instances.push(start(1)?);
    thread::sleep(Duration::from_secs(10));
    run.count_on("two instances")?;

    let end = Instant::now() + duration;
    for round in 0.. {
        if Instant::now() >= end {
            break;
        }
        match round % 3 {
            0 => {
                // The other one gets its tasks when the session has ended.
                let number = round / 3 % instances.len();
                let killed = &mut instances[number];
                killed.process.kill()?;
                killed.process.wait()?;
                run.count_on("an instance killed")?;
                instances[number] = start(number)?;
                run.count_on("it is back")?;
            }
            1 => {
                let mut result = Ok(());
                baton.kill_each_node(|| {
                    if result.is_ok() {
                        result = run.count_on("a node of Baton killed");
                    }
                });
                result?;
            }
            _ => {
                kafka.interrupt(KAFKA_PAUSE)?;
                run.count_on("Kafka killed")?;
            }
        }
        instances.iter_mut().try_for_each(Instance::check)?;
    }
    let total = run.words.stop()?;
    run.admin.execute(&format!("counted_all counts {total}"))?;
    println!("{total} words are counted, each of them once");
    instances.clear();
    baton.delete_files();
    fs::remove_dir_all(dir)?;
    Ok(())
}
