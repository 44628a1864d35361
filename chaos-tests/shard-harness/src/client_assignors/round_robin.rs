//! The client-side assignor `roundrobin`: assigns all partitions in ascending order to the members
//! in turn, static members first. Members that do not subscribe to the topic are skipped.

use super::{ClientAssignor, ClientGroup, subscribers};
use baton_coordinator::assign::spec::{GroupSpec, Owners, UNASSIGNED};

pub struct RoundRobin;

impl ClientAssignor for RoundRobin {
    fn name(&self) -> &'static str {
        "roundrobin"
    }

    fn owners(&self, _group: &ClientGroup, spec: &GroupSpec) -> Owners {
        let mut owners = vec![UNASSIGNED; spec.partitions()];
        let mut circle = spec.static_first().iter().copied().cycle();
        for (members, topic) in subscribers(spec).iter().zip(0..) {
            if members.is_empty() {
                continue;
            }
            for p in spec.of_topic(topic) {
                owners[p] = circle
                    .by_ref()
                    .find(|m| members.binary_search(m).is_ok())
                    .unwrap_or(UNASSIGNED);
            }
        }
        Owners(owners)
    }
}
