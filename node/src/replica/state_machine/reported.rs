//! Reports the changes of groups in the log and the metrics of their leader.

use super::SharedShard;
use baton_coordinator::{
    replay::HistoryChange,
    types::{
        history_kind::HistoryKind,
        ids::{GroupId, Millis},
    },
};
use std::time::Duration;

pub struct ReportedChange {
    group: GroupId,
    kind: String,
    cause: String,
    rebalance_ms: Option<Millis>,
}

impl ReportedChange {
    /// None for the steps of single members, of which a rebalance can have thousands.
    pub fn of(change: &HistoryChange) -> Option<Self> {
        match change {
            HistoryChange::Added { group, record, .. }
                if !matches!(record.kind, HistoryKind::Moved | HistoryKind::Revoking) =>
            {
                let (kind, cause) = (record.kind.clone().into(), record.cause.clone());
                let rebalance_ms = record.took_ms.filter(|_| record.kind != HistoryKind::Keys);
                Some(Self { group: group.clone(), kind, cause, rebalance_ms })
            }
            _ => None,
        }
    }

    pub fn report(self, shared: &SharedShard) {
        let Self { group, kind, cause, rebalance_ms } = self;
        tracing::info!(%group, kind, rebalance_ms, "{cause}");
        if let Some(ms) = rebalance_ms {
            shared.latency.rebalance.record(Duration::from_millis(ms));
        }
    }
}
