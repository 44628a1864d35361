//! Each grant of a key has one value, and is within the key's pool (`safety.md` 51).

use crate::{CheckResult, violation};
use baton_coordinator::{
    command::HeartbeatView,
    records::Record,
    types::{ids::*, state::*},
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct KeyOptionsChecker {
    /// The value and the pool that its key had when each token was granted.
    granted: BTreeMap<FencingToken, (Option<KeyValue>, PoolName)>,
}

fn value_of(g: &Group, p: &Partition) -> Option<KeyValue> {
    g.keys.as_ref()?.value(p.partition).cloned()
}

impl KeyOptionsChecker {
    /// `g` is the group before the record.
    pub(super) fn check_record(&mut self, id: &GroupId, r: &Record, g: &Group) -> CheckResult {
        let (tokens, released) = match r {
            Record::Reconciled(step) => (&step.granted, &step.released[..]),
            Record::Replaced(replaced) => (&replaced.tokens, &[][..]),
            _ => return Ok(()),
        };
        for (p, token) in tokens.iter().filter(|(p, _)| p.topic.is_keys()) {
            let value = value_of(g, p);
            let in_use = g.serving_member(p).filter(|_| !released.contains(p));
            let old = in_use.and_then(|_| self.granted.get(&g.owners[p].token));
            if old.is_some_and(|(old_value, _)| *old_value != value) {
                let text = format!("{id}: {p} is granted with a new value before its release");
                return violation("fixed-value", text);
            }
            self.granted.insert(*token, (value, g.pool_of(p).clone()));
        }
        Ok(())
    }

    /// Checks the grants that responses can list after a batch.
    pub(super) fn check_group(&self, id: &GroupId, g: &Group) -> CheckResult {
        for (member, m) in g.members.iter().filter(|(_, m)| m.epoch != STATIC_LEAVE_EPOCH) {
            for (p, grant) in m.assigned.iter() {
                let Some((value, pool)) = self.granted.get(&grant.token) else { continue };
                if *value != value_of(g, p) {
                    let text =
                        format!("{id}: {member} keeps {p}, whose value is not {value:?} now");
                    return violation("fixed-value", text);
                }
                if g.has_partition(p) && !m.profile.serves(pool) {
                    let text = format!("{id}: {p} of the pool {pool} is granted to {member}");
                    return violation("in-pool", text);
                }
            }
        }
        Ok(())
    }

    /// Whether the grant with this token has this value, as far as that is known.
    pub(super) fn is_value(&self, token: &FencingToken, value: &Option<KeyValue>) -> bool {
        self.granted.get(token).is_none_or(|(granted, _)| granted == value)
    }

    /// A response has no other value than that of the grant.
    pub(super) fn check_response(&self, v: &HeartbeatView) -> CheckResult {
        for (p, token) in v.grants() {
            let Some((value, _)) = self.granted.get(token) else { continue };
            if let Some(sent) = v.values.get(&p.partition).filter(|v| Some(*v) != value.as_ref()) {
                let text = format!("token {} has the values {value:?} and {sent}", token.0);
                return violation("fixed-value", text);
            }
        }
        Ok(())
    }
}
