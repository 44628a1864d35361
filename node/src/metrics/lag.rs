//! The lag of the Kafka groups that a node leads.

use super::{Result, Samples, groups::largest};
use crate::state::inner::Inner;

/// Maximum number of groups whose lag a node reports: each of them is a time series.
const LAG_SERIES_MAX: usize = 10_000;

pub fn add_lag(samples: &mut Samples, inner: &Inner) -> Result {
    let has_upstream = inner.config.limits.external_offsets;
    let groups = if has_upstream { inner.cached_totals(None) } else { Vec::new() };
    let (current, failed): (Vec<_>, Vec<_>) = groups.into_iter().partition(|g| g.problem.is_none());
    let lags = current.iter().filter_map(|g| Some((g.group.clone(), g.total.lag()?)));
    samples.labeled_gauge(
        "baton_group_lag_records",
        "Consumer lag: records between a Kafka group's committed offsets and its partitions' end \
         offsets. Absent while unknown. A node reports at most 10,000 of the groups it leads, \
         those with the most lag.",
        largest(lags.collect(), LAG_SERIES_MAX),
    )?;
    samples.gauge(
        "baton_lag_unreadable_groups",
        "Kafka groups that this node leads and whose committed offsets it cannot read. GET /v1/lag \
         has the reasons.",
        failed.len(),
    )?;
    samples.gauge(
        "baton_lag_unknown_partitions",
        "Partitions that baton_group_lag_records omits in the other groups that this node leads, \
         for example because they have no commit or no leader.",
        current.iter().map(|g| g.total.unknown).sum::<u64>(),
    )
}
