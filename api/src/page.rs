//! Pages of long lists.

use crate::limits::PAGE_MAX;
use baton_api_types::Page;

/// Returns one page of `rest`: the items from the start of the page on, sorted by name.
pub(crate) fn paginate<T>(
    rest: impl Iterator<Item = T>,
    name: impl Fn(&T) -> &str,
    as_of_index: Option<u64>,
) -> Page<T> {
    let mut items: Vec<T> = rest.take(PAGE_MAX + 1).collect();
    let more = items.len() > PAGE_MAX;
    items.truncate(PAGE_MAX);
    let next = if more { items.last().map(|t| name(t).to_string()) } else { None };
    Page { items, next, as_of_index }
}
