//! The client-side assignors `sticky` and `cooperative-sticky`: even assignments with as few moves
//! as possible.
//!
//! Members report what they own in the user data or in the subscription. `cooperative-sticky`
//! leaves a partition unassigned until its old owner has given it up; a second rebalance assigns
//! it.

mod claims;
mod equal;
mod movements;
mod unequal;

use super::{ClientAssignor, ClientGroup, ClientMember, racks::Racks};
use baton_coordinator::{
    assign::spec::{GroupSpec, Owners, UNASSIGNED},
    consumer_protocol::{CooperativeData, NO_GENERATION, StickyData},
    types::ids::Partition,
};
use claims::{Claim, Claims};
use std::collections::BTreeSet;

/// Members give up all partitions before a rebalance (eager rebalancing).
pub struct Sticky;
/// Members keep their partitions during a rebalance unless they move (cooperative rebalancing).
pub struct CooperativeSticky;

impl ClientAssignor for Sticky {
    fn name(&self) -> &'static str {
        "sticky"
    }

    fn owners(&self, group: &ClientGroup, spec: &GroupSpec) -> Owners {
        run(group, spec, &claims(group, claim_of_sticky)).owners
    }

    fn user_data(&self, owned: &[Partition], generation: i32) -> Option<Vec<u8>> {
        StickyData { owned: owned.to_vec(), generation: Some(generation) }.encode().ok()
    }
}

impl ClientAssignor for CooperativeSticky {
    fn name(&self) -> &'static str {
        "cooperative-sticky"
    }

    fn owners(&self, group: &ClientGroup, spec: &GroupSpec) -> Owners {
        let claims = claims(group, claim_of_cooperative);
        let Outcome { mut owners, moving } = run(group, spec, &claims);
        let moving = moving.unwrap_or_else(|| claims::moving(group, spec, &claims, &owners));
        for p in moving {
            owners.0[p] = UNASSIGNED;
        }
        owners
    }

    fn user_data(&self, _owned: &[Partition], generation: i32) -> Option<Vec<u8>> {
        Some(CooperativeData { generation }.encode())
    }
}

/// The owners, and the partitions that must be given up first, if the algorithm knows them.
struct Outcome {
    owners: Owners,
    moving: Option<BTreeSet<usize>>,
}

fn run(group: &ClientGroup, spec: &GroupSpec, claims: &[Claim]) -> Outcome {
    let settled = Claims::settle(group, spec, claims);
    let racks = Racks::of(group, spec);
    if spec.is_homogeneous() {
        let (owners, moving) = equal::assign(spec, &racks, &settled);
        Outcome { owners, moving: Some(moving) }
    } else {
        Outcome { owners: unequal::assign(spec, &racks, &settled), moving: None }
    }
}

fn claims(group: &ClientGroup, of: fn(&ClientMember) -> Claim) -> Vec<Claim> {
    group.members.values().map(of).collect()
}

/// User data that cannot be decoded is ignored.
fn claim_of_sticky(m: &ClientMember) -> Claim {
    match m.subscription.user_data.as_deref() {
        None | Some([]) => Claim { owned: Vec::new(), generation: None },
        Some(bytes) => match StickyData::decode(bytes) {
            Ok(data) => Claim { owned: data.owned, generation: data.generation },
            Err(_) => Claim { owned: Vec::new(), generation: Some(NO_GENERATION) },
        },
    }
}

/// From version 2 on the subscription contains the generation; before, the user data did.
fn claim_of_cooperative(m: &ClientMember) -> Claim {
    let generation = if m.subscription.generation >= 0 {
        Some(m.subscription.generation)
    } else {
        m.subscription
            .user_data
            .as_deref()
            .map(|bytes| CooperativeData::decode(bytes).map_or(NO_GENERATION, |d| d.generation))
    };
    Claim { owned: m.subscription.owned.clone(), generation }
}
