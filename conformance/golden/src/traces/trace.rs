//! The file format of recorded conversations.

use baton_coordinator::shard::Now;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The clocks at the start of a trace.
pub const START: Now = Now { mono_ms: 0, wall_us: 1_700_000_000_000_000 };

#[derive(Clone, Debug, Deserialize)]
pub struct Trace {
    pub trace: String,
    pub config: Map<String, Value>,
    pub topics: Vec<TraceTopic>,
    pub steps: Vec<TraceStep>,
    pub exact_until: Option<usize>,
    /// The assignors of Kafka's coordinator. The first one is the default.
    #[serde(default)]
    pub assignors: Vec<String>,
    /// The topologies of Kafka Streams applications.
    #[serde(default)]
    pub topologies: Map<String, Value>,
    #[serde(default)]
    pub category: String,
}
impl Trace {
    /// The value of a Kafka setting.
    pub fn setting(&self, name: &str) -> Option<u64> {
        self.config.get(name).and_then(Value::as_u64)
    }
}

#[derive(Clone, Debug, Deserialize)]
pub struct TraceTopic {
    pub name: String,
    pub parts: i32,
}

/// A request or a pause, its response and what it changed.
#[derive(Clone, Debug, Deserialize)]
pub struct TraceStep {
    pub t: u64,
    pub op: String,
    #[serde(default)]
    pub fired: Vec<String>,
    #[serde(default)]
    pub done: Vec<Value>,
    pub res: Option<Value>,
    /// Missing: unchanged. Null: the group does not exist.
    #[serde(default, deserialize_with = "present")]
    pub group: Option<Value>,
    /// Missing: unchanged. Null: a classic group, which has no target.
    #[serde(default, deserialize_with = "present")]
    pub target: Option<Value>,
    /// The fields of the request.
    #[serde(flatten)]
    pub fields: Map<String, Value>,
}
fn present<'de, D: serde::Deserializer<'de>>(d: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(d).map(Some)
}

impl TraceStep {
    /// A text field, empty if it is missing.
    pub fn text(&self, name: &str) -> &str {
        self.fields.get(name).and_then(Value::as_str).unwrap_or("")
    }
    pub fn maybe(&self, name: &str) -> Option<&str> {
        self.fields.get(name).and_then(Value::as_str)
    }
    pub fn number(&self, name: &str) -> i64 {
        self.fields.get(name).and_then(Value::as_i64).unwrap_or_default()
    }
}

/// Parses partitions such as `{"t1": "0-2,5"}`.
pub fn partitions(ranges: &Value) -> BTreeSet<(String, i32)> {
    let mut out = BTreeSet::new();
    for (topic, text) in ranges.as_object().into_iter().flatten() {
        for range in text.as_str().unwrap_or("").split(',').filter(|r| !r.is_empty()) {
            let (a, b) = range.split_once('-').unwrap_or((range, range));
            let (a, b) =
                (a.parse().expect("partition numbers"), b.parse().expect("partition numbers"));
            out.extend((a..=b).map(|p: i32| (topic.clone(), p)));
        }
    }
    out
}

/// The reverse of `partitions`.
pub fn ranges(partitions: &BTreeSet<(String, i32)>) -> Value {
    let mut by_topic: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (t, p) in partitions {
        by_topic.entry(t).or_default().push(*p);
    }
    let text = |ps: Vec<i32>| {
        let mut runs: Vec<(i32, i32)> = Vec::new();
        for p in ps {
            match runs.last_mut() {
                Some((_, end)) if *end + 1 == p => *end = p,
                _ => runs.push((p, p)),
            }
        }
        runs.iter()
            .map(|(a, b)| if a == b { a.to_string() } else { format!("{a}-{b}") })
            .collect::<Vec<_>>()
            .join(",")
    };
    by_topic
        .into_iter()
        .map(|(t, ps)| (t.to_string(), Value::String(text(ps))))
        .collect::<Map<_, _>>()
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    #[test]
    fn ranges_survive_parsing_and_formatting() {
        for text in [r#"{}"#, r#"{"t1":"0-2,5","t2":"7"}"#] {
            let value: Value = serde_json::from_str(text).unwrap();
            assert_eq!(ranges(&partitions(&value)), value);
        }
        assert_eq!(partitions(&serde_json::json!({"t": "1-3"})).len(), 3);
    }
}
