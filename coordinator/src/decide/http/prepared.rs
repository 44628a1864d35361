//! What HTTP members report about the partitions that they prepare.

use crate::{
    command::*,
    decide::upcoming::{move_prepared, record_failed},
    draft::Draft,
    records::*,
    types::{ids::*, upcoming::Readiness},
};
use std::collections::BTreeMap;

/// Records the reports that name a current preparation, and carries out the moves that waited for
/// them. A report about an earlier preparation is ignored: the member may have discarded that
/// state.
pub fn record_prepared(draft: &mut Draft, heartbeat: &Heartbeat) {
    let (Some(g), Some(m)) = (draft.group(), draft.member(&heartbeat.member)) else { return };
    let mut prepared = Vec::new();
    let mut failed: BTreeMap<&String, Vec<Partition>> = BTreeMap::new();
    for (p, report) in &heartbeat.prepared {
        let Some(x) = g.preparation(m, p).filter(|x| x.id == report.id) else { continue };
        match (&report.error, x.state) {
            (None, Readiness::Preparing | Readiness::Failed) => prepared.push(p.clone()),
            (Some(error), Readiness::Preparing) => failed.entry(error).or_default().push(p.clone()),
            _ => {}
        }
    }
    if prepared.is_empty() && failed.is_empty() {
        return;
    }
    if !prepared.is_empty() {
        let ended =
            PreparationsEnded { member: heartbeat.member.clone(), prepared, failed: Vec::new() };
        draft.add_record(Record::Prepared(Box::new(ended)));
    }
    for (error, partitions) in failed {
        record_failed(draft, &heartbeat.member, partitions, &format!("prepare failed: {error}"));
    }
    move_prepared(draft, Some(&heartbeat.member));
}
