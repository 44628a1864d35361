//! The sink that workers write to.

use baton_checkers::sink::SinkChecker;
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    sync::Mutex,
};

/// A sink that accepts writes only under the last registered token, and only greater tokens.
#[derive(Clone, Default)]
pub struct Sink {
    pub writes: u64,
    pub registered: u64,
    pub refused: u64,
    /// Registrations of members whose last `read` of the partition was outdated.
    pub outdated_reads: u64,
    pub violations: Vec<String>,
    checker: SinkChecker<String>,
    count: BTreeMap<String, u64>,
    /// By partition and member.
    reads: BTreeMap<(String, String), u64>,
}

impl Sink {
    /// Handles lines `register PARTITION TOKEN MEMBER` and `write PARTITION TOKEN MEMBER`. The
    /// responses are `ok N` with the number of writes, or `stale`. A write can end with its number,
    /// which the member has computed from the last response: another number is a lost update.
    /// `read PARTITION MEMBER` needs no token.
    pub(crate) fn serve(sink: &Mutex<Sink>, stream: TcpStream) {
        let Ok(mut out) = stream.try_clone() else { return };
        let (mut input, mut text) = (BufReader::new(stream), String::new());
        while input.read_line(&mut text).is_ok() {
            // A worker that is killed can leave a part of a line.
            let Some(line) = text.strip_suffix('\n') else { return };
            let response = sink.lock().unwrap_or_else(|e| e.into_inner()).handle(line);
            if out.write_all(response.as_bytes()).is_err() {
                return;
            }
            text.clear();
        }
    }
    fn handle(&mut self, line: &str) -> String {
        let fields: Vec<&str> = line.split(' ').collect();
        let (verb, partition, token, member, number) = match fields[..] {
            ["read", partition, member] => {
                let n = self.count.get(partition).copied().unwrap_or(0);
                self.reads.insert((partition.into(), member.into()), n);
                return format!("ok {n}\n");
            }
            [verb, partition, token, member] => (verb, partition, token, member, None),
            [verb, partition, token, member, n] => (verb, partition, token, member, Some(n)),
            _ => {
                self.violations.push(format!("sink: {line:?}"));
                return "stale\n".into();
            }
        };
        let (key, token) = (partition.to_string(), token.parse().unwrap_or(0));
        let accepted = match verb {
            "register" => self.checker.register(&key, token, member).unwrap_or_else(|b| {
                self.violations.push(b.to_string());
                false
            }),
            "write" => self.checker.write(&key, token, member),
            _ => false,
        };
        if !accepted {
            self.refused += 1;
            return "stale\n".into();
        }
        let n = self.count.entry(partition.into()).or_default();
        if verb == "register" {
            self.registered += 1;
            let read = self.reads.remove(&(key, member.into()));
            self.outdated_reads += u64::from(read.is_some_and(|read| read < *n));
        } else {
            self.writes += 1;
            *n += 1;
            if number.is_some_and(|number| number != n.to_string()) {
                self.violations.push(format!("lost update: {line:?} is write {n}"));
            }
        }
        format!("ok {n}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_depends_on_an_old_value_is_a_lost_update() {
        let mut sink = Sink::default();
        for (line, response) in [
            ("register t:0 5 a", "ok 0\n"),
            ("write t:0 5 a 1", "ok 1\n"),
            ("write t:0 5 a", "ok 2\n"),
            ("write t:0 5 a 3", "ok 3\n"),
            ("register t:0 6 b", "ok 3\n"),
            ("write t:0 5 a 4", "stale\n"),
        ] {
            assert_eq!(sink.handle(line), response, "{line}");
        }
        assert_eq!(sink.violations, [""; 0]);
        sink.handle("write t:0 6 b 3");
        assert_eq!(sink.violations.len(), 1);
    }
}
