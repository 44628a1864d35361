//! Tells a replaced cluster from a stray node behind a load balancer (`safety.md` 38).

use super::nodes::Address;
use crate::clock::{MS, Nanos};
use std::collections::BTreeMap;

const CONFIRM_AFTER: Nanos = 1_500 * MS;
const CONFIRM_CONNECTIONS: u64 = 3;

/// How certain it is that most addresses lead to another cluster.
#[derive(Debug, PartialEq)]
pub(crate) enum Replacement {
    Suspected,
    Confirmed,
}

struct Sighting {
    cluster: u128,
    first: Nanos,
    last: Nanos,
    /// A response from another cluster closes the connections, so every later response uses a new
    /// connection.
    connections: u64,
}

/// What the addresses have named since the last response of the client's own cluster.
#[derive(Default)]
pub(super) struct Sightings(BTreeMap<Address, Sighting>);

impl Sightings {
    pub fn record(&mut self, address: &Address, cluster: u128, now: Nanos) {
        if let Some(known) = self.0.get_mut(address).filter(|known| known.cluster == cluster) {
            known.last = now;
            known.connections += 1;
        } else {
            let sighting = Sighting { cluster, first: now, last: now, connections: 0 };
            self.0.insert(address.clone(), sighting);
        }
    }

    /// `size` is the number of the user's addresses.
    pub fn replacement(&self, size: usize) -> Option<Replacement> {
        if self.has_majority(size, CONFIRM_AFTER, CONFIRM_CONNECTIONS) {
            return Some(Replacement::Confirmed);
        }
        self.has_majority(size, 0, 0).then_some(Replacement::Suspected)
    }

    fn has_majority(&self, size: usize, duration: Nanos, connections: u64) -> bool {
        let lasting = || self.0.values().filter(|s| s.last >= s.first + duration);
        lasting().any(|candidate| {
            let same = || lasting().filter(|s| s.cluster == candidate.cluster);
            2 * same().count() > size && same().map(|s| s.connections).sum::<u64>() >= connections
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Replacement::*, *};

    /// Each response is a port, the cluster that it names, and the time in ms.
    fn judge(size: usize, responses: &[(u16, u128, u64)]) -> Option<Replacement> {
        let mut sightings = Sightings::default();
        for (port, cluster, ms) in responses {
            let address = Address::parse(&format!("node:{port}"), false).expect("valid");
            sightings.record(&address, *cluster, ms * MS);
        }
        sightings.replacement(size)
    }

    #[test]
    fn a_replacement_needs_most_addresses_one_cluster_time_and_connections() {
        let ending = |last| [(1, 7, 0), (1, 7, 1), (1, 7, 2), last];
        assert_eq!(judge(1, &ending((1, 7, 1_500))), Some(Confirmed));
        assert_eq!(judge(2, &ending((1, 7, 1_500))), None);
        assert_eq!(judge(1, &ending((1, 7, 1_499))), Some(Suspected));
        assert_eq!(judge(1, &ending((1, 8, 1_500))), Some(Suspected));
        assert_eq!(judge(1, &ending((1, 7, 9_000))[1..]), Some(Suspected));
        let two = |id| [(1, 7, 0), (2, id, 0), (1, 7, 1), (1, 7, 1_500), (2, id, 1_500)];
        assert_eq!(judge(3, &two(7)), Some(Confirmed));
        assert_eq!(judge(3, &two(8)), None);
    }
}
