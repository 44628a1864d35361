//! Which address gets the next request.
//!
//! The user's addresses are known to lead to the cluster. An address that a response names is only
//! a *hint*: it is the leader's address as the other nodes know it. From here it can be
//! unreachable, expect another protocol, or belong to another cluster, because a balancer, a tunnel
//! or a container network lies between. So a hint gets no request before [`HttpClient::check`] has
//! found the same cluster there. After a failure the client goes back to the user's addresses, and
//! avoids the leader's for a while, longer each time.

use super::{HttpClient, Method, Outgoing, Reply, failure::Failure};
use crate::{
    clock::{self, MS, Nanos},
    error::Error,
    random::entropy,
};
use std::{collections::BTreeMap, time::Duration};

/// Time limit for the check of a hint.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// Least time from the first failure of an address until it is used as the leader's again. It
/// doubles with each further failure, up to `AVOID_DOUBLINGS` times.
const AVOID: Nanos = 5_000 * MS;
const AVOID_DOUBLINGS: u32 = 7;
/// After so many 503 in a row the next request uses a new connection.
const REFUSALS_MAX: u32 = 3;
/// Addresses to remember. Leaders can get new ones for years.
const RECORDS_MAX: usize = 64;

/// An address with its TLS setting. A hint has the setting of the address that named it, so a token
/// never leaves TLS.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// `host:port`
    pub host: String,
    pub tls: bool,
    /// The path under which a proxy serves the API, such as `/baton`. Empty for a node.
    pub prefix: String,
}

impl Address {
    /// Reads `host:port`, with or without `https://` or `http://`. With one of them the port can be
    /// missing. A path may follow.
    pub fn parse(text: &str, tls_is_default: bool) -> Result<Address, Error> {
        let expected = || {
            let form = "expected addresses of the form host:port or https://host:port";
            Error::Invalid(format!("{form}, but found {text:?}"))
        };
        let text = text.trim();
        let (tls, host) = match text.split_once("://") {
            Some(("https", host)) => (true, host),
            Some(("http", host)) => (false, host),
            Some(_) => return Err(expected()),
            None => (tls_is_default, text),
        };
        let rest = host.trim_end_matches('/');
        let (host, prefix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let is_invalid = |c: char| "?#@".contains(c) || c.is_whitespace();
        let is_path = prefix.is_empty() || prefix.parse::<hyper::http::uri::PathAndQuery>().is_ok();
        if host.is_empty() || rest.contains(is_invalid) || !is_path {
            return Err(expected());
        }
        // An IPv6 address has colons too, in brackets.
        let port = host.rsplit(']').next().and_then(|end| end.rsplit_once(':'));
        if port.is_some_and(|(_, port)| port.parse::<u16>().is_err()) {
            return Err(expected());
        }
        let port = match (port.is_some(), text.contains("://")) {
            (true, _) => "",
            (false, true) if tls => ":443",
            (false, true) => ":80",
            (false, false) => return Err(expected()),
        };
        Ok(Address { host: format!("{host}{port}"), tls, prefix: prefix.into() })
    }
}

/// An address that a response named.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Hint {
    address: Address,
    named_by: Address,
}

/// What is known about an address from earlier requests.
#[derive(Clone, Copy, Default)]
struct Record {
    is_checked: bool,
    failures: u32,
    /// The address is not used as the leader's before this time, and not checked either.
    avoid_until: Nanos,
}

/// Selects the address for the next request: that of the known leader, otherwise the user's in
/// turn.
pub(super) struct NodeSelector {
    given: Vec<Address>,
    next: usize,
    /// The responses with status 503 in a row.
    refusals: u32,
    /// All attempts of a call were rejected for their token, and none has succeeded since.
    pub is_rejected: bool,
    leader: Option<Address>,
    /// Where the last accepted poll has led. An overloaded node lets new connections wait, so the
    /// next poll goes there even if a commit has timed out meanwhile.
    polled: Option<Address>,
    /// The leader's address that is to be checked.
    hint: Option<Hint>,
    records: BTreeMap<Address, Record>,
}

impl NodeSelector {
    pub fn new(given: Vec<Address>) -> NodeSelector {
        let records = BTreeMap::new();
        NodeSelector {
            given,
            next: 0,
            refusals: 0,
            is_rejected: false,
            leader: None,
            polled: None,
            hint: None,
            records,
        }
    }
    fn current(&self) -> &Address {
        &self.given[self.next % self.given.len()]
    }
    pub fn target(&self) -> Address {
        self.leader.as_ref().unwrap_or_else(|| self.current()).clone()
    }
    /// The next request goes to the first address in turn that has responded.
    pub fn begin(&mut self, responsive: &[&Address]) {
        let skipped = self.in_turn().iter().position(|address| responsive.contains(&address));
        self.next = self.next.wrapping_add(skipped.unwrap_or(0));
    }
    /// The user's addresses, the next one first.
    pub fn in_turn(&self) -> Vec<Address> {
        let len = self.given.len();
        (0..len).map(|i| self.given[(self.next + i) % len].clone()).collect()
    }

    /// The leader that a response names, if requests can go there now. Otherwise remembers the
    /// address as a hint.
    pub fn named_leader(&mut self, from: &Address, reply: &Reply) -> Option<Address> {
        let host = reply.leader.as_ref()?;
        let given = self.given.iter().find(|a| a.host == *host).cloned();
        let record = |address| self.records.get(address).copied().unwrap_or_default();
        if let Some(address) = given {
            let is_avoided = address != *from && clock::now() < record(&address).avoid_until;
            return (!is_avoided).then_some(address);
        }
        let address = Address { host: host.clone(), tls: from.tls, prefix: String::new() };
        if address == *from || record(&address).is_checked {
            return Some(address);
        }
        self.hint = Some(Hint { address, named_by: from.clone() });
        None
    }

    /// The next request goes to the leader that the response names, or else again to the node that
    /// has responded.
    fn record_reply(&mut self, from: &Address, reply: &Reply) {
        // An overloaded node works, and a new connection would add to its load.
        let is_unavailable = reply.status == 503 && !reply.is_overload();
        self.refusals = if is_unavailable { self.refusals + 1 } else { 0 };
        self.is_rejected &= reply.status >= 500;
        let named = self.named_leader(from, reply);
        match named {
            Some(leader) if leader != *from => self.leader = Some(leader),
            _ if is_unavailable => self.skip(from),
            _ => {
                self.leader = Some(from.clone());
                if let Some(record) = self.records.get_mut(from) {
                    *record = Record { is_checked: true, ..Record::default() };
                }
            }
        }
    }

    /// The next request goes to another address if there is one.
    fn skip(&mut self, address: &Address) {
        if self.leader.as_ref() == Some(address) {
            self.leader = None;
        }
        if self.current() == address {
            self.next = self.next.wrapping_add(1);
        }
    }

    /// The next request goes to this address if there is one, otherwise to the next in turn.
    pub fn prefer(&mut self, address: Option<Address>) {
        self.next = self.next.wrapping_add(1);
        self.leader = address;
    }

    /// The address did not respond as a node does. It is no leader until a check succeeds.
    fn record_failure(&mut self, address: &Address) {
        self.skip(address);
        if self.records.len() >= RECORDS_MAX {
            self.records.clear();
        }
        let record = self.records.entry(address.clone()).or_default();
        // Many clients lose a leader at the same time, and should not return together.
        let pause = AVOID + (entropy() % u128::from(AVOID)) as Nanos;
        let pause = pause << record.failures.min(AVOID_DOUBLINGS);
        record.is_checked = false;
        record.failures += 1;
        record.avoid_until = clock::now().saturating_add(pause);
    }

    /// The hint to check now. Until its check has ended no other one begins.
    fn take_hint(&mut self) -> Option<Hint> {
        let hint = self.hint.take()?;
        let record = self.records.entry(hint.address.clone()).or_default();
        if clock::now() < record.avoid_until {
            return None;
        }
        record.avoid_until = clock::now().saturating_add(CHECK_TIMEOUT.as_nanos() as u64);
        Some(hint)
    }

    fn record_check(&mut self, address: Address, is_usable: bool) {
        if !is_usable {
            return self.record_failure(&address);
        }
        self.records.insert(address.clone(), Record { is_checked: true, ..Record::default() });
        self.leader = Some(address);
        self.polled = None;
    }
}

impl HttpClient {
    /// The address for the next request. Starts the check of a hint beside it, so that no request
    /// waits for an address that the user has not given.
    pub(crate) fn target(&self) -> Address {
        let (target, hint) = {
            let mut selector = self.selector();
            (selector.target(), selector.take_hint())
        };
        if let Some(hint) = hint {
            let http = self.clone();
            tokio::spawn(async move {
                let is_usable = http.check(&hint).await;
                tracing::debug!(address = hint.address.host, is_usable, "checked the leader");
                http.selector().record_check(hint.address, is_usable);
            });
        }
        target
    }

    /// Like [`target`](Self::target), for a heartbeat or another poll.
    pub(super) fn poll_target(&self) -> Address {
        let target = self.target();
        self.selector().polled.take().unwrap_or(target)
    }

    pub(super) fn record_poll(&self, address: &Address, result: &Result<Reply, Failure>) {
        self.record_result(address, result);
        let mut selector = self.selector();
        let is_accepted = result.as_ref().is_ok_and(Reply::is_success);
        selector.polled = is_accepted.then(|| selector.target());
    }

    pub(super) fn record_result(&self, address: &Address, result: &Result<Reply, Failure>) {
        // A node that rejects the token may be the only one that lacks it.
        let reply = result.as_ref().ok().filter(|reply| reply.status != 401);
        let is_stuck = {
            let mut selector = self.selector();
            match reply {
                Some(reply) => selector.record_reply(address, reply),
                None => selector.record_failure(address),
            }
            reply.is_none() || selector.refusals >= REFUSALS_MAX
        };
        if is_stuck {
            self.forget_connections(address);
            self.selector().refusals = 0;
        }
    }

    /// Behind a balancer a connection stays at one node. A new one may reach another.
    pub(super) fn forget_connections(&self, address: &Address) {
        self.idle().remove(address);
        self.resolver.rotate(&address.host);
    }

    /// Whether requests can go to the hint: a node responds there, and it is of the same cluster.
    async fn check(&self, hint: &Hint) -> bool {
        // The token goes only to an address that speaks the expected protocol.
        let without_token = HttpClient { token: None, ..self.clone() };
        let health = Outgoing::new(Method::GET, "/healthz", None);
        let alive = without_token.send(&hint.address, &health, CHECK_TIMEOUT).await;
        if !alive.is_ok_and(|r| r.is_success()) {
            return false;
        }
        let expected = self.cluster_id(&hint.named_by).await;
        expected.is_some() && expected == self.cluster_id(&hint.address).await
    }

    async fn cluster_id(&self, address: &Address) -> Option<String> {
        #[derive(serde::Deserialize)]
        struct Cluster {
            cluster_id: Option<String>,
        }
        let request = Outgoing::new(Method::GET, "/v1/cluster", None);
        let reply = self.send(address, &request, CHECK_TIMEOUT).await.ok()?;
        serde_json::from_slice::<Cluster>(&reply.body).ok()?.cluster_id
    }
}

/// Selects another address for the next request if the current one is dropped before its response.
pub(super) struct AbandonedRequest<'a>(pub Option<(&'a HttpClient, Address)>);
impl Drop for AbandonedRequest<'_> {
    fn drop(&mut self) {
        if let Some((http, address)) = &self.0 {
            let dropped = Failure::lost(address, "the request was dropped");
            http.record_result(address, &Err(dropped));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        let parse = |text| Address::parse(text, false).map(|a| (a.host, a.tls)).ok();
        let found = |host: &str, tls| Some((host.to_string(), tls));
        assert_eq!(parse("node:7600"), found("node:7600", false));
        assert_eq!(parse(" https://node:7600/ "), found("node:7600", true));
        assert_eq!(parse("https://baton.example.com"), found("baton.example.com:443", true));
        assert_eq!(parse("http://[::1]"), found("[::1]:80", false));
        assert_eq!(parse("[::1]:7600"), found("[::1]:7600", false));
        for wrong in [
            "",
            "node",
            "[::1]",
            "ftp://node:1",
            "https://node/a?b",
            "node:port",
            "a b:1",
            "me@node:1",
        ] {
            assert_eq!(parse(wrong), None, "{wrong:?}");
        }
        let below = Address::parse("https://node/baton/", false).expect("valid");
        assert_eq!((&*below.host, &*below.prefix), ("node:443", "/baton"));
        assert!(Address::parse("node:7600", true).is_ok_and(|a| a.tls));
    }
}
