//! Reads a history that has more moves than one response lists.

use crate::api::{Api, Failure};
use baton_api_types::HistoryResponse;

/// Returns all records, with their lists at least from `from_ms` on. `path` ends with a query.
pub fn read_listed(api: &Api, path: &str, from_ms: u64) -> Result<HistoryResponse, Failure> {
    let mut found: HistoryResponse = api.get_slowly(path)?;
    while let Some(until) = found.shortened_until
        && found.records.iter().find(|r| r.revision > until).is_none_or(|r| r.at_ms >= from_ms)
    {
        let mut older: HistoryResponse = api.get_slowly(&format!("{path}&until={until}"))?;
        older.records.extend(found.records.into_iter().filter(|r| r.revision > until));
        found = HistoryResponse { next: found.next, ..older };
    }
    Ok(found)
}
