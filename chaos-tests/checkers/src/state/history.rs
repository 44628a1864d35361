//! Checks that replaying the history's moves gives the real owners, unless a summary says that it
//! lacks some.

use crate::{CheckResult, violation};
use baton_coordinator::{
    records::{Batch, ClassicRecord, Record},
    types::{
        history_kind::HistoryKind::KeysSummary, ids::*, key_history::KeyHistory, shared::Shared,
        state::Group,
    },
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct HistoryChecker(BTreeMap<GroupId, BTreeMap<Partition, MemberId>>);

impl HistoryChecker {
    pub(super) fn check_batch(&mut self, b: &Batch, after: Option<&Group>) -> CheckResult {
        let owners = self.0.entry(b.group.clone()).or_default();
        let omits = |keys: &Shared<KeyHistory>| keys.summary_due_ms().is_some();
        let may_omit = after.and_then(|g| g.history.keys.as_ref()).is_some_and(omits)
            || b.records.iter().any(|r| matches!(r, Record::History(h) if h.kind == KeysSummary));
        if let Some(g) = after.filter(|_| may_omit) {
            *owners = g.owners.iter().map(|(p, o)| (p.clone(), o.member.clone())).collect();
            return Ok(());
        }
        // The history does not know the owners in a classic group.
        let is_downgrade = |r: &Record| matches!(r, Record::Classic(c) if matches!(**c, ClassicRecord::Downgraded(_)));
        let is_exact = !b.records.iter().any(is_downgrade);
        for record in &b.records {
            if *record == Record::Deleted || is_downgrade(record) {
                owners.clear();
            }
            let Record::History(h) = record else { continue };
            for m in &h.moved {
                let before = match &m.to {
                    Some(to) => owners.insert(m.partition.clone(), to.clone()),
                    None => owners.remove(&m.partition),
                };
                if is_exact && before != m.from && (before.is_some() || m.from != m.to) {
                    return violation("history", format!("{}: {m:?} follows {before:?}", b.group));
                }
            }
        }
        if after.is_some_and(Group::is_classic) {
            owners.clear();
        }
        let real = after.into_iter().flat_map(|g| &g.owners).map(|(p, o)| (p, &o.member));
        if real.eq(owners.iter()) {
            return Ok(());
        }
        violation("history", format!("{}: the history ends with the owners {owners:?}", b.group))
    }
}
