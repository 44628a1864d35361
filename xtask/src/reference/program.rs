//! A one-node cluster of the built server.

use anyhow::{Context, Result};
use baton_process_tests::launcher::{DevCluster, TempDir};
use baton_testkit::PATIENCE;
use serde_json::Value;
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpStream,
};

/// A one-node cluster, which stops when this value is dropped.
pub struct Node {
    cluster: DevCluster,
    _data: TempDir,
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
    pub fn start() -> Node {
        let data = TempDir::new("reference");
        Node { cluster: DevCluster::start(&data, &["--nodes=1"]), _data: data }
    }

    /// Uses HTTP/1.0, so that streamed bodies are not chunked.
    pub fn send(&self, method: &str, target: &str, body: &str) -> Result<Response> {
        let address = &self.cluster.http[0];
        let mut connection = TcpStream::connect(address)?;
        connection.set_read_timeout(Some(PATIENCE))?;
        let headers = format!("host: {address}\r\ncontent-length: {}\r\n", body.len());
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
