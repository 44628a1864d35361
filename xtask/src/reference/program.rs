//! The built server: its command line, and a one-node cluster.

use anyhow::{Context, Result};
use serde_json::Value;
use std::{
    env, fs,
    io::{BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Mutex, PoisonError},
    time::Duration,
};

const PROGRAM: &str = "target/debug/baton";

/// How long a test waits for something that must happen.
pub const PATIENCE: Duration = Duration::from_secs(60);

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub fn is_built() -> bool {
    root().join(PROGRAM).exists()
}

/// A command of the program, without the developer's settings.
pub fn baton(args: &[&str]) -> Command {
    let mut command = Command::new(root().join(PROGRAM));
    command.args(args);
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("BATON_"))
    {
        command.env_remove(name);
    }
    command
}

/// A one-node cluster, which stops when this value is dropped.
pub struct Node {
    process: Child,
    address: String,
    data: PathBuf,
}

/// A response whose body has not been read yet.
pub struct Response {
    pub status: u16,
    pub body: BufReader<TcpStream>,
}

impl Response {
    pub fn text(mut self) -> Result<String> {
        let mut text = String::new();
        self.body.read_to_string(&mut text)?;
        Ok(text)
    }
}

impl Node {
    pub fn start() -> Result<Node> {
        // Nodes that start at the same time could choose the same free ports.
        static STARTING: Mutex<()> = Mutex::new(());
        let _alone = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let data = env::temp_dir().join(format!("baton-reference-{}-{port}", std::process::id()));
        let mut process = baton(&["dev", "--nodes=1"])
            .args([format!("--http-port={port}"), format!("--data={}", data.display())])
            .stdout(Stdio::piped())
            .spawn()?;
        let output = BufReader::new(process.stdout.take().context("no output")?);
        let node = Node { process, address: format!("127.0.0.1:{port}"), data };
        let ready = output.lines().map_while(Result::ok).find(|line| line.starts_with("ready "));
        ready.context("the node failed to start").map(|_| node)
    }

    /// Uses HTTP/1.0, so that streamed bodies are not chunked.
    pub fn send(&self, method: &str, target: &str, body: &str) -> Result<Response> {
        let mut connection = TcpStream::connect(&self.address)?;
        connection.set_read_timeout(Some(PATIENCE))?;
        let headers = format!("host: {}\r\ncontent-length: {}\r\n", self.address, body.len());
        let request = format!("{method} {target} HTTP/1.0\r\n{headers}\r\n{body}");
        connection.write_all(request.as_bytes())?;
        let mut body = BufReader::new(connection);
        let lines = body.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let status = head.first().and_then(|line| line.split(' ').nth(1)?.parse().ok());
        Ok(Response { status: status.with_context(|| format!("no response to {target}"))?, body })
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.send("GET", path, "")?.text()?)?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.data);
    }
}
