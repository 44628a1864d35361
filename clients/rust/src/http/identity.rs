//! Which cluster a client belongs to (`safety.md` 38).
//!
//! An address can lead to another cluster, for example after it was reused. So a client chooses one
//! cluster and names it in every request, and nodes of other clusters refuse these requests. A
//! node whose cluster is still forming names no cluster, and is accepted.
//!
//! If most addresses were silent, the choice may be wrong, so a member asks again. If most then name
//! another cluster, it uses only those addresses, and so finds its cluster replaced.

use super::{
    HttpClient, Method, Outgoing,
    failure::Failure,
    nodes::Address,
    replacement::{Replacement, Sightings},
};
use crate::{
    clock::{self, MS, Nanos},
    error::Error,
};
use baton_api_types::{CLUSTER_HEADER, Problem, code, hex128, parse_hex128};
use futures_util::future::join_all;
use hyper::{header::HeaderValue, http::response::Parts};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// How long the first request waits for the addresses to name their clusters.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(500);
const RECHECK_INTERVAL: Nanos = 2_000 * MS;
/// An address that stays silent for longer may be out of use, and later be given to another cluster.
const RECHECK_PERIOD: Nanos = 300_000 * MS;

#[derive(Default)]
pub(super) struct Identity {
    /// The user's addresses, each one once.
    given: Vec<Address>,
    cluster: Option<u128>,
    /// The user has named the cluster.
    is_pinned: bool,
    /// Only [`HttpClient::follow_majority`] moves the client to another cluster.
    stays: bool,
    /// A node has responded, so the time for a survey is over.
    has_response: bool,
    /// The addresses that have named another cluster since this one last served a request.
    votes: BTreeMap<Address, u128>,
    /// The other cluster that each address has named last, and whether the user has been told.
    foreign: BTreeMap<Address, (u128, bool)>,
    sightings: Sightings,
    stays_until: Nanos,
    /// When to repeat the survey, while fewer than half of the addresses have named the cluster.
    recheck_at: Nanos,
    recheck_until: Nanos,
    /// The majority that has named another cluster in a survey, if there is one.
    outvoted_by: Vec<Address>,
}

impl Identity {
    pub fn new(addresses: &[Address]) -> Identity {
        let is_first = |(i, a): &(usize, &Address)| !addresses[..*i].contains(a);
        let given = addresses.iter().enumerate().filter(is_first).map(|(_, a)| a.clone()).collect();
        Identity { given, ..Identity::default() }
    }

    /// Takes the cluster that most addresses lead to; in a tie, that of the earliest one.
    fn choose(&mut self, answers: &[(Address, Option<u128>)]) {
        if self.cluster.is_none() {
            self.recheck_until = clock::now().saturating_add(RECHECK_PERIOD);
        }
        let count = |id: &Option<u128>| answers.iter().filter(|(_, named)| named == id).count();
        let Some(chosen) = answers.iter().rev().map(|(_, id)| *id).max_by_key(count) else {
            return;
        };
        if !std::mem::replace(&mut self.has_response, true) {
            self.cluster = chosen;
        }
        for (address, named) in answers {
            if let Some(named) = named.filter(|id| self.cluster.is_some_and(|own| own != *id)) {
                self.record_foreign(address, named);
            }
        }
        if self.cluster.is_none() {
            return;
        }
        if 2 * count(&self.cluster) >= self.given.len() {
            self.recheck_until = 0;
        } else if chosen.is_some() && 2 * count(&chosen) > self.given.len() {
            let majority = answers.iter().filter(|(_, named)| *named == chosen);
            self.outvoted_by = majority.map(|(address, _)| address.clone()).collect();
        }
    }

    fn record_foreign(&mut self, address: &Address, named: u128) {
        if self.given.contains(address) {
            self.votes.insert(address.clone(), named);
            if self.foreign.get(address).is_none_or(|(known, _)| *known != named) {
                self.foreign.insert(address.clone(), (named, false));
            }
        }
    }

    /// Moves to the cluster that more than half of the addresses lead to. Returns its id.
    fn follow_majority(&mut self) -> Option<u128> {
        let count = |id: &u128| self.votes.values().filter(|named| *named == id).count();
        let majority = self.votes.values().copied().find(|id| 2 * count(id) > self.given.len());
        let new = majority.filter(|_| !self.is_pinned && clock::now() >= self.stays_until)?;
        self.cluster = Some(new);
        self.votes.clear();
        self.foreign.clear();
        self.outvoted_by.clear();
        Some(new)
    }

    fn describe(&self, address: &Address, named: u128) -> String {
        let own = hex128(self.cluster.unwrap_or_default());
        format!("{} leads to cluster {}, not to cluster {own}", address.host, hex128(named))
    }
}

impl HttpClient {
    fn identity(&self) -> MutexGuard<'_, Identity> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses only the cluster with this id, which `baton cluster` shows.
    pub fn with_cluster(self, id: &str) -> Result<HttpClient, Error> {
        let cluster = parse_hex128(id.trim()).ok_or_else(|| {
            let expected = "expected the 32 hexadecimal digits that `baton cluster` shows";
            Error::Invalid(format!("{id:?} is not a cluster id: {expected}"))
        })?;
        let mut identity = self.identity();
        (identity.cluster, identity.is_pinned, identity.has_response) = (Some(cluster), true, true);
        drop(identity);
        Ok(self)
    }

    /// Stays with the first cluster. By default a client moves to another one when most of its
    /// addresses lead there.
    pub fn staying(self) -> HttpClient {
        self.identity().stays = true;
        self
    }

    /// The id of the client's cluster. Before the first request, it asks all addresses.
    pub async fn choose_cluster(&self) -> Option<String> {
        let given = {
            let identity = self.identity();
            if identity.has_response || identity.given.len() == 1 {
                return identity.cluster.map(hex128);
            }
            identity.given.clone()
        };
        // Boxed, because every request contains this future.
        Box::pin(self.survey(given)).await;
        self.identity().cluster.map(hex128)
    }

    /// Repeats the survey in the background, if that is due.
    pub(crate) fn recheck_cluster(&self) {
        let mut identity = self.identity();
        let now = clock::now();
        if identity.cluster.is_some()
            && (identity.recheck_at..identity.recheck_until).contains(&now)
        {
            identity.recheck_at = now.saturating_add(RECHECK_INTERVAL);
            let given = identity.given.clone();
            let http = self.clone();
            tokio::spawn(async move { http.survey(given).await });
        }
    }

    async fn survey(&self, given: Vec<Address>) {
        let answers = join_all(given.into_iter().map(|address| self.ask(address))).await;
        self.identity().choose(&answers.into_iter().flatten().collect::<Vec<_>>());
    }

    /// Fails if the address must not get a request.
    pub(super) fn check_not_outvoted(&self, address: &Address) -> Result<(), Failure> {
        let majority = &self.identity().outvoted_by;
        if majority.is_empty() || majority.contains(address) {
            return Ok(());
        }
        Err(Failure::not_sent(
            address,
            "it is not used, because most addresses lead to another cluster",
        ))
    }

    /// The cluster that an address names, if a node responds there.
    async fn ask(&self, address: Address) -> Option<(Address, Option<u128>)> {
        // A client without a cluster takes that of the first response.
        let blank =
            HttpClient { token: None, identity: Arc::<Mutex<_>>::default(), ..self.clone() };
        let health = Outgoing::new(Method::GET, "/healthz", None);
        blank.send(&address, &health, SURVEY_TIMEOUT).await.ok().filter(|r| r.is_success())?;
        let named = blank.identity().cluster;
        Some((address, named))
    }

    /// A text for each address that was found to lead to another cluster since the last call.
    pub fn take_warnings(&self) -> Vec<String> {
        let mut identity = self.identity();
        let mut new = Vec::new();
        for (address, (named, is_told)) in &mut identity.foreign {
            if !std::mem::replace(is_told, true) {
                new.push((address.clone(), *named));
            }
        }
        let warning = |(a, named)| format!("{}, so it is not used", identity.describe(&a, named));
        new.into_iter().map(warning).collect()
    }

    /// Moves to another cluster if most addresses lead there. Returns a text that says so.
    pub(crate) fn follow_majority(&self) -> Option<String> {
        let new = hex128(self.identity().follow_majority()?);
        Some(format!("most addresses lead to cluster {new} now, so this member joins it"))
    }

    pub(crate) fn replacement(&self) -> Option<Replacement> {
        let identity = self.identity();
        identity.sightings.replacement(identity.given.len())
    }

    /// Keeps the member from moving before the deadline of a lease that has ended early.
    pub(crate) fn stay_until(&self, deadline: Nanos) {
        self.identity().stays_until = deadline;
    }

    /// A node has responded, with any status, and has not named another cluster.
    pub(super) fn clear_sightings(&self) {
        self.identity().sightings = Sightings::default();
    }

    /// The header that names the cluster in a request.
    pub(super) fn cluster_header(&self) -> Option<HeaderValue> {
        HeaderValue::try_from(hex128(self.identity().cluster?)).ok()
    }

    /// Fails if the response comes from another cluster, which has not executed the request.
    pub(super) fn check_cluster(&self, address: &Address, head: &Parts) -> Result<(), Failure> {
        let named = head.headers.get(CLUSTER_HEADER).and_then(|id| parse_hex128(id.to_str().ok()?));
        let mut identity = self.identity();
        identity.has_response |= named.is_some() || head.status.is_success();
        let Some(named) = named else { return Ok(()) };
        if *identity.cluster.get_or_insert(named) == named {
            if identity.outvoted_by.contains(address) {
                identity.outvoted_by.clear();
            }
            identity.foreign.remove(address);
            identity.votes.remove(address);
            if head.status.is_success() {
                identity.votes.clear();
            }
            return Ok(());
        }
        identity.record_foreign(address, named);
        if identity.given.contains(address) {
            identity.sightings.record(address, named, clock::now());
        }
        let problem = Problem::new(code::WRONG_CLUSTER, identity.describe(address, named));
        if !identity.stays {
            identity.follow_majority();
        }
        let failure = Failure::lasting(Error::Refused(Box::new(problem)));
        Err(Failure { is_lasting: identity.is_pinned, ..failure })
    }
}
