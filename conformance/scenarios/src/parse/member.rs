//! The options of a member and their defaults.

use super::{ParseError, Words, duration};
use crate::{Ms, parse::words::TIME};
use baton_shard_harness::client_assignors::STRATEGIES;
use std::{collections::BTreeSet, fmt};

/// The protocol of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberProtocol {
    /// Baton's own protocol over HTTP.
    Http,
    /// Kafka's consumer protocol (KIP-848).
    Consumer,
    /// Kafka's classic protocol. The strategies determine whether it is eager or is_cooperative.
    Classic,
}
impl MemberProtocol {
    pub const ALL: &str = "http, consumer or classic";
    pub fn named(name: &str) -> Option<MemberProtocol> {
        match name {
            "http" => Some(MemberProtocol::Http),
            "consumer" => Some(MemberProtocol::Consumer),
            "classic" => Some(MemberProtocol::Classic),
            _ => None,
        }
    }
}
impl fmt::Display for MemberProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MemberProtocol::Http => "http",
            MemberProtocol::Consumer => "consumer",
            MemberProtocol::Classic => "classic",
        })
    }
}

/// The options of a member.
#[derive(Clone, Debug)]
pub struct MemberSpec {
    pub protocol: MemberProtocol,
    pub topics: BTreeSet<String>,
    pub regex: Option<String>,
    /// Classic protocol: its strategies, in order of preference.
    pub strategies: Vec<String>,
    /// Other protocols: the assignor that it requests.
    pub assignor: Option<String>,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// Classic protocol: heartbeat interval and session timeout. Settings of the group define them
    /// for the other protocols.
    pub heartbeat_ms: Ms,
    pub session_ms: Ms,
    /// Time in which it must release revoked partitions (classic: join again).
    pub rebalance_ms: Ms,
    /// Time that it needs to stop processing a partition: to finish its work and commit the offset.
    pub stop_time_ms: Ms,
    /// Kafka's `max.poll.interval.ms`: it leaves the group if its application does not poll for
    /// this time.
    pub poll_timeout_ms: Ms,
    /// HTTP protocol: the maximum duration of a long poll, 0 for none.
    pub long_poll_ms: Ms,
    /// Classic protocol: how often the group leader checks for new partitions
    /// (`metadata.max.age.ms`).
    pub metadata_age_ms: Ms,
}
impl Default for MemberSpec {
    fn default() -> Self {
        MemberSpec {
            protocol: MemberProtocol::Http,
            topics: BTreeSet::new(),
            regex: None,
            strategies: Vec::new(),
            assignor: None,
            instance: None,
            heartbeat_ms: 3_000,
            session_ms: 45_000,
            rebalance_ms: 60_000,
            stop_time_ms: 200,
            poll_timeout_ms: 300_000,
            long_poll_ms: 0,
            metadata_age_ms: 300_000,
        }
    }
}

const KEYS: &str = "http, consumer or classic, or one of: topics, regex, strategies, assignor, \
                    instance, heartbeat-interval, session-timeout, rebalance-timeout, stop-time, \
                    poll-timeout, long-poll, metadata-age";

/// Parses options such as `consumer, topics a b, stop-time 300ms`.
pub fn parse_options(spec: &mut MemberSpec, text: &str, w: &Words) -> Result<(), ParseError> {
    for part in text.split(',') {
        let words: Vec<&str> = part.split_whitespace().collect();
        let Some((key, values)) = words.split_first() else { return Err(w.error_at(part, KEYS)) };
        let one = |what: &str| match values {
            [one] => Ok(one.to_string()),
            _ => Err(w.error_at(part, what)),
        };
        let time = || one(TIME).and_then(|v| duration(&v).ok_or_else(|| w.error_at(&v, TIME)));
        match *key {
            "topics" if !values.is_empty() => {
                spec.topics = values.iter().map(|t| t.to_string()).collect()
            }
            "strategies" if !values.is_empty() => spec.strategies = strategies(values, w)?,
            "regex" => spec.regex = Some(one("`regex EXPRESSION`")?),
            "assignor" => spec.assignor = Some(one("`assignor NAME`")?),
            "instance" => spec.instance = Some(one("`instance NAME`")?),
            "heartbeat-interval" => spec.heartbeat_ms = time()?,
            "session-timeout" => spec.session_ms = time()?,
            "rebalance-timeout" => spec.rebalance_ms = time()?,
            "stop-time" => spec.stop_time_ms = time()?,
            "poll-timeout" => spec.poll_timeout_ms = time()?,
            "long-poll" => spec.long_poll_ms = time()?,
            "metadata-age" => spec.metadata_age_ms = time()?,
            protocol if values.is_empty() => {
                spec.protocol =
                    MemberProtocol::named(protocol).ok_or_else(|| w.error_at(part, KEYS))?
            }
            _ => return Err(w.error_at(part, KEYS)),
        }
    }
    Ok(())
}

fn strategies(values: &[&str], w: &Words) -> Result<Vec<String>, ParseError> {
    match values.iter().find(|v| !STRATEGIES.contains(v)) {
        Some(unknown) => {
            Err(w.error_at(unknown, &format!("one of the strategies {}", STRATEGIES.join(", "))))
        }
        None => Ok(values.iter().map(|v| v.to_string()).collect()),
    }
}

impl MemberSpec {
    /// Checks that the options are complete and consistent.
    pub fn check(&self, w: &Words) -> Result<(), ParseError> {
        if self.topics.is_empty() && self.regex.is_none() {
            return Err(w.error_at(
                "a member without a subscription",
                "`topics NAME …` or `regex EXPRESSION`",
            ));
        }
        if self.protocol == MemberProtocol::Classic && self.regex.is_some() {
            return Err(w.error_at(
                "regex",
                "`topics …`: a classic client matches regular expressions itself and sends only \
                 topic names",
            ));
        }
        if self.heartbeat_ms == 0 {
            return Err(w.error_at("heartbeat-interval 0", "an interval above 0"));
        }
        Ok(())
    }
    /// Its strategies. The default is `range`, as for Kafka's clients.
    pub fn offered_strategies(&self) -> Vec<String> {
        if self.strategies.is_empty() { vec!["range".into()] } else { self.strategies.clone() }
    }
    /// A classic client is cooperative only if all its strategies are.
    pub fn is_cooperative(&self) -> bool {
        self.offered_strategies().iter().all(|s| s == "cooperative-sticky")
    }
}
