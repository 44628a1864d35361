//! Connects to hosts by name. Every connection looks the name up again, but falls back to the last
//! result, so a DNS outage does not fail it.
//!
//! An earlier process's result is trusted less. That process may have run in another environment,
//! where the same name leads to another host, so its result is used only if DNS fails to answer.

use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use std::{
    collections::BTreeMap,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::{
    net::{TcpStream, lookup_host},
    select,
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// Names to remember. Leaders and brokers can get new ones for years.
const NAMES_MAX: usize = 1_024;
/// Concurrent lookups of one name. Each blocks a thread.
const LOOKUPS_MAX: usize = 2;
/// After this time, a lookup may have lost its packet, and another one can start.
const LOOKUP_RETRY: Duration = Duration::from_secs(1);
/// A lookup that takes longer is worth mentioning when a connection fails.
const LOOKUP_SLOW: Duration = Duration::from_millis(400);
/// DNS counts as down after this time without an answer, which allows for a lost packet.
const LOOKUP_OUTAGE: Duration = Duration::from_secs(3);
/// How glibc, musl and macOS describe `EAI_NONAME` and `EAI_NODATA`. The standard library passes on
/// only the text.
const NO_SUCH_NAME: [&str; 5] = [
    "Name or service not known",
    "No address associated with",
    "Name does not resolve",
    "Name has no usable address",
    "nodename nor servname provided, or not known",
];

/// How long a connection waits before it tries something else.
#[derive(Clone, Copy, Debug)]
pub struct Patience {
    /// For a lookup, before it uses the previous result.
    pub lookup: Duration,
    /// For one address, before it tries the next one as well (RFC 8305).
    pub address: Duration,
}

#[derive(Debug, Default)]
struct Name {
    /// The last successful result. The ports have no meaning.
    addresses: Vec<SocketAddr>,
    /// An earlier process's result, until DNS answers for the name.
    restored: Vec<SocketAddr>,
    turn: usize,
    /// Each running lookup holds a clone.
    lookups: Arc<()>,
    looked_up: Option<Instant>,
    /// When the first lookup after the last success began.
    unanswered_since: Option<Instant>,
    /// Why the last lookup failed. Changes whenever one finishes.
    error: watch::Sender<Option<String>>,
}

impl Name {
    /// The addresses that a connection may use now.
    fn usable(&self) -> &[SocketAddr] {
        let is_silent = self.unanswered_since.is_some_and(|at| at.elapsed() >= LOOKUP_OUTAGE);
        let is_outage = is_silent || self.error.borrow().is_some();
        if is_outage { self.newest() } else { &self.addresses }
    }

    fn newest(&self) -> &[SocketAddr] {
        if self.addresses.is_empty() { &self.restored } else { &self.addresses }
    }
}

/// Whether DNS has answered that the name has no address.
fn is_no_such_name(error: &io::Error) -> bool {
    let text = error.to_string();
    NO_SUCH_NAME.iter().any(|known| text.contains(known))
}

type Lookup = fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

/// The addresses of host names. Clones share them.
#[derive(Clone, Debug)]
pub struct Resolver {
    names: Arc<Mutex<BTreeMap<String, Name>>>,
    lookup: Lookup,
}

impl Default for Resolver {
    fn default() -> Resolver {
        let lookup: Lookup =
            |host| Box::pin(async move { Ok(lookup_host(format!("{host}:0")).await?.collect()) });
        Resolver { names: Arc::default(), lookup }
    }
}

impl Resolver {
    /// Connects to `host:port`. The caller sets the time limit; a lookup continues beyond it.
    pub async fn connect(&self, address: &str, patience: Patience) -> io::Result<TcpStream> {
        if let Ok(address) = address.parse::<SocketAddr>() {
            return TcpStream::connect(address).await;
        }
        let (host, port) = split(address)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT"))?;
        let (mut outcome, unanswered_for) = self.look_up(host);
        let limit = self.with(host, |name| {
            if name.usable().is_empty() {
                (!name.restored.is_empty()).then_some(LOOKUP_OUTAGE)
            } else {
                Some(patience.lookup)
            }
        });
        match limit {
            // An error means that the name was evicted.
            None => _ = outcome.changed().await,
            Some(limit) if unanswered_for < limit => {
                let _ = timeout(limit - unanswered_for, outcome.changed()).await;
            }
            Some(_) => {}
        }
        let known = self.addresses(host, port);
        // The host may have moved, and its old address may drop every packet.
        let moved = async {
            outcome.changed().await.ok()?;
            let mut found = self.addresses(host, port);
            found.retain(|address| !known.contains(address));
            open_any(found, patience.address, TcpStream::connect).await.ok()
        };
        let opened = select! { biased;
            opened = open_any(known.clone(), patience.address, TcpStream::connect) => opened,
            Some(stream) = moved => Ok(stream),
        };
        opened.map_err(|error| self.explain(address, error))
    }

    /// Adds the [`problem`](Resolver::problem) of a name to the error of a connection.
    pub fn explain(&self, address: &str, error: io::Error) -> io::Error {
        match self.problem(address) {
            Some(problem) => io::Error::new(error.kind(), format!("{error}, and {problem}")),
            None => error,
        }
    }

    /// What is wrong with the lookups of `host:port`, if they fail or hang.
    pub fn problem(&self, address: &str) -> Option<String> {
        let (host, names) = (split(address)?.0, self.lock());
        let name = names.get(host)?;
        let is_slow = name.unanswered_since?.elapsed() >= LOOKUP_SLOW;
        match &*name.error.borrow() {
            Some(error) => Some(format!("the DNS lookup of {host} failed: {error}")),
            None => is_slow.then(|| format!("the DNS lookup of {host} has no answer yet")),
        }
    }

    /// Starts with the next address: a node that accepts connections may still not serve.
    pub fn rotate(&self, address: &str) {
        if let Some((host, _)) = split(address)
            && let Some(name) = self.lock().get_mut(host)
        {
            name.turn = name.turn.wrapping_add(1);
        }
    }

    /// The last result for each name, to [`restore`](Resolver::restore) after a restart.
    pub fn results(&self) -> BTreeMap<String, Vec<SocketAddr>> {
        let names = self.lock();
        let known = names.iter().filter(|(_, name)| !name.newest().is_empty());
        known.map(|(host, name)| (host.clone(), name.newest().to_vec())).collect()
    }

    /// Uses these addresses during a DNS outage. The first answer for the name discards them, even
    /// if it is "no such name".
    pub fn restore(&self, host: &str, addresses: Vec<SocketAddr>) {
        self.with(host, |name| name.restored = addresses);
    }

    /// The addresses of a name, in the order in which to try them.
    fn addresses(&self, host: &str, port: u16) -> Vec<SocketAddr> {
        let (mut addresses, turn) = self.with(host, |name| (name.usable().to_vec(), name.turn));
        let first = turn % addresses.len().max(1);
        addresses.rotate_left(first);
        addresses.iter_mut().for_each(|address| address.set_port(port));
        addresses
    }

    /// Makes sure that a lookup runs. Returns its outcome, and for how long none has succeeded.
    fn look_up(&self, host: &str) -> (watch::Receiver<Option<String>>, Duration) {
        let now = Instant::now();
        self.with(host, |name| {
            let running = Arc::strong_count(&name.lookups) - 1;
            let is_overdue = name.looked_up.is_some_and(|at| at + LOOKUP_RETRY <= now);
            if running == 0 || running < LOOKUPS_MAX && is_overdue {
                name.looked_up = Some(now);
                tokio::spawn(self.clone().run_lookup(host.into(), name.lookups.clone()));
            }
            let since = *name.unanswered_since.get_or_insert(now);
            (name.error.subscribe(), now.saturating_duration_since(since))
        })
    }

    async fn run_lookup(self, host: String, running: Arc<()>) {
        let found = (self.lookup)(host.clone()).await;
        self.with(&host, |name| {
            // Under the lock, so that nobody waits for a lookup that has finished.
            drop(running);
            name.error.send_replace(found.as_ref().err().map(io::Error::to_string));
            if found.as_ref().err().is_none_or(is_no_such_name) {
                name.restored.clear();
            }
            if let Ok(found) = found {
                (name.addresses, name.unanswered_since) = (alternate(found), None);
            }
        });
    }

    fn with<T>(&self, host: &str, change: impl FnOnce(&mut Name) -> T) -> T {
        let mut names = self.lock();
        if names.len() >= NAMES_MAX
            && !names.contains_key(host)
            && let Some((oldest, _)) = names.iter().min_by_key(|(_, name)| name.looked_up)
        {
            let oldest = oldest.clone();
            names.remove(&oldest);
        }
        change(names.entry(host.into()).or_default())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Name>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// Returns the first connection. The next address is tried after a failure, or after `delay`: a
/// firewall may drop every packet.
async fn open_any<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    delay: Duration,
    open: fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut left = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut error = io::Error::new(io::ErrorKind::NotFound, "no address is known");
    loop {
        attempts.extend(left.next().map(open));
        if attempts.is_empty() {
            return Err(error);
        }
        select! { biased;
            Some(attempt) = attempts.next() => match attempt {
                Ok(opened) => return Ok(opened),
                Err(e) => error = e,
            },
            () = sleep(delay), if left.len() > 0 => {}
        }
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

#[cfg(all(test, not(madsim)))]
mod tests;
