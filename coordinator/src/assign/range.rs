//! The assignor `range`: each topic is divided into contiguous ranges, one per subscriber.
//!
//! The order of subscribers is: static members by instance id, then dynamic ones by member id. The
//! first `partitions % subscribers` members get one partition more. So members with equal
//! subscriptions get equal ranges of topics with equal numbers of partitions (co-partitioning). The
//! previous target has no influence. Static members keep their ranges because they keep their
//! position.

use super::{
    Assignor,
    spec::{GroupSpec, Owners, UNASSIGNED},
};
use std::borrow::Cow;

pub struct Range;

impl Assignor for Range {
    fn name(&self) -> &'static str {
        "range"
    }

    fn keeps_numbers_together(&self) -> bool {
        true
    }

    fn assign(&self, group: &GroupSpec) -> Owners {
        let mut owners = vec![UNASSIGNED; group.partitions()];
        let members_with = members_with(group);
        let mut cuts = cuts(group, &members_with);
        let mut topics_left = cuts.iter().filter(|c| c.next < c.end).count();
        // The remaining topics of each distinct subscription. Topics without free partitions are
        // removed, which saves time for the other members. A subscription with one member is used
        // once and needs no copy.
        let mut open: Vec<Cow<'_, [u32]>> =
            group.subscriptions().iter().map(|s| Cow::Borrowed(s.as_slice())).collect();
        for &member in group.static_first() {
            if topics_left == 0 {
                break;
            }
            let mut give = |topic: u32| {
                let cut = &mut cuts[topic as usize];
                if cut.next == cut.end {
                    return false;
                }
                let end = cut.next_end();
                owners[cut.next..end].fill(member);
                cut.next = end;
                topics_left -= usize::from(end == cut.end);
                end < cut.end
            };
            let subscription = group.subscription_of(member) as usize;
            if members_with[subscription] > 1 {
                open[subscription].to_mut().retain(|topic| give(*topic));
            } else {
                for &topic in open[subscription].iter() {
                    give(topic);
                }
            }
        }
        Owners(owners)
    }
}

/// How a topic is divided, and how much of it has been assigned.
struct Cut {
    next: usize,
    end: usize,
    /// The number of partitions that every subscriber gets.
    quota: usize,
    /// The number of subscribers that still get one more.
    extras: usize,
}
impl Cut {
    fn next_end(&mut self) -> usize {
        let mut length = self.quota;
        if self.extras > 0 {
            length += 1;
            self.extras -= 1;
        }
        (self.next + length).min(self.end)
    }
}

/// The number of members with each distinct subscription.
fn members_with(group: &GroupSpec) -> Vec<usize> {
    let mut members_with = vec![0usize; group.subscriptions().len()];
    for m in 0..group.members() as u32 {
        members_with[group.subscription_of(m) as usize] += 1;
    }
    members_with
}

fn cuts(group: &GroupSpec, members_with: &[usize]) -> Vec<Cut> {
    let mut subscribers = vec![0usize; group.topics()];
    for (topics, members) in group.subscriptions().iter().zip(members_with) {
        for t in topics {
            subscribers[*t as usize] += *members;
        }
    }
    subscribers
        .into_iter()
        .zip(0u32..)
        .map(|(members, topic)| {
            let partitions = group.of_topic(topic);
            if members == 0 {
                // The topic has no subscribers.
                return Cut { next: partitions.start, end: partitions.start, quota: 0, extras: 0 };
            }
            Cut {
                next: partitions.start,
                end: partitions.end,
                quota: partitions.len() / members,
                extras: partitions.len() % members,
            }
        })
        .collect()
}
