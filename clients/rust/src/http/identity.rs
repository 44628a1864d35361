//! Which cluster a client belongs to (`safety.md` 38).
//!
//! An address can lead to another cluster, for example after it was reused. So a client chooses one
//! cluster and names it in every request, and nodes of other clusters refuse these requests. With
//! several addresses a [`Survey`](super::Survey) chooses it, and with one, the first response that
//! names a cluster. A node whose cluster is still forming names none, and is accepted.

use super::{
    HttpClient,
    failure::Failure,
    nodes::Address,
    replacement::{Replacement, Sightings},
};
use crate::{
    clock::{self, Nanos},
    error::Error,
};
use baton_api_types::{CLUSTER_HEADER, Problem, code, hex128, parse_hex128};
use hyper::{header::HeaderValue, http::response::Parts};
use std::{
    collections::BTreeMap,
    sync::{MutexGuard, PoisonError},
};

#[derive(Default)]
pub(super) struct Identity {
    /// The user's addresses, each one once.
    given: Vec<Address>,
    pub cluster: Option<u128>,
    /// The user has named the cluster.
    is_pinned: bool,
    /// Only [`HttpClient::follow_majority`] moves the client to another cluster.
    stays: bool,
    needs_survey: bool,
    /// The last survey has only timed out.
    pub has_slow_addresses: bool,
    /// One address that names a cluster is enough for the survey.
    trusts_one: bool,
    /// The addresses that have named another cluster since this one last served a request.
    votes: BTreeMap<Address, u128>,
    /// The other cluster that each address has named last, and whether the user has been told.
    foreign: BTreeMap<Address, (u128, bool)>,
    sightings: Sightings,
    stays_until: Nanos,
}

impl Identity {
    pub fn new(addresses: &[Address]) -> Identity {
        let is_first = |(i, a): &(usize, &Address)| !addresses[..*i].contains(a);
        let given: Vec<Address> =
            addresses.iter().enumerate().filter(is_first).map(|(_, a)| a.clone()).collect();
        Identity { needs_survey: given.len() > 1, given, ..Identity::default() }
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
        Some(new)
    }

    fn describe(&self, address: &Address, named: u128) -> String {
        let own = hex128(self.cluster.unwrap_or_default());
        format!("{} leads to cluster {}, not to cluster {own}", address.host, hex128(named))
    }
}

impl HttpClient {
    pub(super) fn identity(&self) -> MutexGuard<'_, Identity> {
        self.identity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Uses only the cluster with this id, which `baton cluster` shows.
    pub fn with_cluster(self, id: &str) -> Result<HttpClient, Error> {
        let cluster = parse_hex128(id.trim()).ok_or_else(|| {
            let expected = "expected the 32 hexadecimal digits that `baton cluster` shows";
            Error::Invalid(format!("{id:?} is not a cluster id: {expected}"))
        })?;
        let mut identity = self.identity();
        (identity.cluster, identity.is_pinned, identity.needs_survey) =
            (Some(cluster), true, false);
        drop(identity);
        Ok(self)
    }

    /// Stays with the first cluster. By default a client moves to another one when most of its
    /// addresses lead there.
    pub fn staying(self) -> HttpClient {
        self.identity().stays = true;
        self
    }

    /// Chooses a cluster even if only one address names it, for addresses that are mere guesses.
    pub fn trusting_one_address(self) -> HttpClient {
        self.identity().trusts_one = true;
        self
    }

    /// Skips the survey and uses the given cluster, or else the first cluster that responds. This is
    /// safe only for a client that makes no changes.
    pub fn assume_cluster(&self, id: Option<&str>) {
        self.end_survey(id.and_then(parse_hex128));
    }

    /// The id of the client's cluster, once it has one.
    pub fn cluster(&self) -> Option<String> {
        self.identity().cluster.map(hex128)
    }

    /// None if the client needs no survey. Otherwise also whether one answer is enough.
    pub(crate) fn addresses_to_survey(&self) -> Option<(Vec<Address>, bool)> {
        let identity = self.identity();
        identity.needs_survey.then(|| (identity.given.clone(), identity.trusts_one))
    }

    /// Of concurrent surveys, the first one decides.
    pub(super) fn end_survey(&self, cluster: Option<u128>) {
        let mut identity = self.identity();
        if std::mem::take(&mut identity.needs_survey) {
            identity.cluster = cluster;
        }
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
        let Some(named) = named else { return Ok(()) };
        if *identity.cluster.get_or_insert(named) == named {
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
