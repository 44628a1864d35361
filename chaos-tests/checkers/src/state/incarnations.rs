//! Which processes may become members (I18).

use super::StateChecker;
use crate::{CheckResult, violation};
use baton_coordinator::{
    records::Record,
    types::{ids::*, tombstones::fingerprint},
};

impl StateChecker {
    /// Whether a process has been a member of the group since the group was created.
    pub fn has_been_in(&self, group: &GroupId, incarnation: Incarnation) -> bool {
        self.ever_members.contains(&(group.clone(), incarnation))
    }
    /// A process that left, or whose member id another process took over, does not become a member
    /// again until its tombstone expires or its group is deleted (`safety.md` 6, 8). Kafka members
    /// have no incarnation.
    pub(super) fn check_incarnations(&mut self, group: &GroupId, r: &Record) -> CheckResult {
        let id = |m: &MemberId| (group.clone(), m.clone());
        match r {
            Record::Joined(j) => {
                if let Some(old) = j.replaces {
                    self.fenced.insert((group.clone(), j.member.clone(), old));
                }
                if j.incarnation != Incarnation::default() {
                    if self.fenced.contains(&(group.clone(), j.member.clone(), j.incarnation)) {
                        return violation(
                            "incarnations",
                            format!(
                                "{group}: {} joins again as {}, which left or was replaced",
                                j.member, j.incarnation
                            ),
                        );
                    }
                    self.incarnations.insert(id(&j.member), j.incarnation);
                    self.ever_members.insert((group.clone(), j.incarnation));
                }
            }
            Record::Replaced(x) => {
                self.incarnations.remove(&id(&x.old));
                self.incarnations.insert(id(&x.new), x.incarnation);
                self.ever_members.insert((group.clone(), x.incarnation));
            }
            Record::Removed { member, fence, .. } => {
                if let Some(i) = self.incarnations.remove(&id(member)).filter(|_| *fence) {
                    self.fenced.insert((group.clone(), member.clone(), i));
                }
            }
            Record::DeclaredDead { member, incarnation } => {
                self.fenced.insert((group.clone(), member.clone(), *incarnation));
            }
            Record::TombstonesExpired(expired) => {
                self.fenced.retain(|(g, m, i)| {
                    g != group || !expired.fenced.contains(&fingerprint(m, *i))
                });
            }
            Record::Deleted => {
                self.incarnations.retain(|(g, _), _| g != group);
                self.fenced.retain(|(g, ..)| g != group);
                self.ever_members.retain(|(g, _)| g != group);
            }
            _ => {}
        }
        Ok(())
    }
}
