//! Helpers of the measurements that run a cluster of processes.

use anyhow::{Result, bail};
pub use baton_process_tests::cpu_ms;
use baton_process_tests::http::call;
use serde_json::Value;
use std::{fs, time::Duration};

pub fn ask(address: &str, method: &str, path: &str, body: &str) -> Result<Value> {
    let (status, _, answer) = call(address, method, path, body, Duration::from_secs(10))?;
    if status >= 300 {
        bail!("{method} {path}: {status} {answer}");
    }
    Ok(serde_json::from_str(&answer).unwrap_or(Value::Null))
}

/// Resident memory of a process, KiB.
pub fn rss_kib(pid: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    text.lines()
        .find_map(|l| l.strip_prefix("VmRSS:"))
        .and_then(|v| v.split_whitespace().next())
        .and_then(|v| v.parse().ok())
        .unwrap_or(0)
}
