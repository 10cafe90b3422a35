//! Pagination helpers for listings.

use bytes::Bytes;

use crate::replication::{Coordinator, ScanPage, ScanQuery};
use crate::store::next_prefix;

use super::error::CatalogError;

/// Returns the first key of the page that follows `after`. If `after` is a common prefix of the
/// listing, all keys with that prefix are skipped.
pub(super) fn page_start(prefix: &Bytes, delimiter: Option<&Bytes>, after: &Bytes) -> Bytes {
    if after.is_empty() {
        return prefix.clone();
    }
    let is_common_prefix = delimiter.is_some_and(|delimiter| {
        after.strip_prefix(&prefix[..]).is_some_and(|rest| {
            rest.windows(delimiter.len())
                .position(|window| window == &delimiter[..])
                .is_some_and(|at| at + delimiter.len() == rest.len())
        })
    });
    if is_common_prefix {
        // A prefix that consists only of 0xff bytes has no successor, so start after the longest
        // possible key.
        return next_prefix(after).map_or_else(|| Bytes::from(vec![0xff; 1025]), Bytes::from);
    }
    let mut start = after.to_vec();
    start.push(0);
    start.into()
}

/// Scans until a page has an entry or the bucket ends. A page of only tombstones would give the
/// client no position to continue from.
pub(super) async fn scan_nonempty_page(
    coordinator: &Coordinator,
    mut query: ScanQuery,
) -> Result<ScanPage, CatalogError> {
    loop {
        let page = coordinator.scan(&query).await?;
        match page.next {
            Some(next) if page.entries.is_empty() => query.from = next,
            _ => return Ok(page),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::page_start;
    use bytes::Bytes;

    fn start(prefix: &str, delimiter: &str, after: &str) -> Bytes {
        let delimiter = Bytes::copy_from_slice(delimiter.as_bytes());
        page_start(
            &Bytes::copy_from_slice(prefix.as_bytes()),
            (!delimiter.is_empty()).then_some(&delimiter),
            &Bytes::copy_from_slice(after.as_bytes()),
        )
    }

    #[test]
    fn page_after_a_common_prefix_skips_all_its_keys() {
        assert_eq!(start("", "/", "a/"), "a0");
        assert_eq!(start("x/", "/", "x/a/"), "x/a0");
    }

    #[test]
    fn a_page_after_a_key_begins_right_after_it() {
        assert_eq!(start("", "/", "a"), Bytes::from_static(b"a\0"));
        assert_eq!(start("", "", "a/"), Bytes::from_static(b"a/\0"));
        assert_eq!(start("x/", "/", ""), "x/");
    }
}
