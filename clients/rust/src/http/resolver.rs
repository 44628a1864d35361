//! The addresses of host names. A connection uses the last result while the name is looked up
//! again, so a DNS outage neither fails nor delays it.

use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError, Weak},
};
use tokio::net::lookup_host;

/// Names to remember. Leaders can get new ones for years.
const NAMES_MAX: usize = 256;

#[derive(Default)]
struct Name {
    addresses: Vec<SocketAddr>,
    turn: usize,
    /// Alive while a lookup runs.
    lookup: Weak<()>,
}

#[derive(Clone, Default)]
pub(super) struct Resolver(Arc<Mutex<BTreeMap<String, Name>>>);

impl Resolver {
    /// Starts with the next address: a node that accepts connections may still not serve.
    pub fn rotate(&self, host: &str) {
        self.with(host, |name| name.turn = name.turn.wrapping_add(1));
    }

    /// The addresses of `host:port`, in the order in which to try them.
    pub async fn resolve(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        let (is_known, is_running) =
            self.with(host, |name| (!name.addresses.is_empty(), name.lookup.strong_count() > 0));
        if !is_known {
            // A slow lookup continues after the request has timed out.
            tokio::spawn(self.look_up(host)).await.map_err(io::Error::other)??;
        } else if !is_running {
            tokio::spawn(self.look_up(host));
        }
        let (mut addresses, turn) = self.with(host, |name| (name.addresses.clone(), name.turn));
        let first = turn % addresses.len().max(1);
        addresses.rotate_left(first);
        Ok(addresses)
    }

    fn look_up(&self, host: &str) -> impl Future<Output = io::Result<()>> + use<> {
        let (resolver, host, running) = (self.clone(), host.to_owned(), Arc::new(()));
        self.with(&host, |name| name.lookup = Arc::downgrade(&running));
        async move {
            let _running = running;
            let addresses = alternate(lookup_host(host.as_str()).await?.collect());
            resolver.with(&host, |name| name.addresses = addresses);
            Ok(())
        }
    }

    fn with<T>(&self, host: &str, change: impl FnOnce(&mut Name) -> T) -> T {
        let mut names = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() > NAMES_MAX {
            names.clear();
        }
        change(names.entry(host.into()).or_default())
    }
}

/// Orders the addresses so that IPv6 and IPv4 take turns: often one of them as a whole does not
/// work.
fn alternate(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let is_first_kind =
        |a: &SocketAddr| addresses.first().is_some_and(|f| f.is_ipv6() == a.is_ipv6());
    let (first, second): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(is_first_kind);
    let (mut first, mut second) = (first.into_iter(), second.into_iter());
    let mut ordered = Vec::with_capacity(addresses.len());
    while ordered.len() < addresses.len() {
        ordered.extend(first.next().into_iter().chain(second.next()));
    }
    ordered
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_of_addresses_take_turns() {
        let parse = |a: &str| a.parse::<SocketAddr>().expect("an address");
        let found = ["[::1]:1", "[::2]:1", "[::3]:1", "127.0.0.1:1"].map(parse);
        let expected = ["[::1]:1", "127.0.0.1:1", "[::2]:1", "[::3]:1"].map(parse);
        assert_eq!(alternate(found.to_vec()), expected);
    }
}
