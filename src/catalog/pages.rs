//! How listings go on from page to page.

use bytes::Bytes;

use crate::replication::{Coordinator, ScanPage, ScanQuery};
use crate::store::next_prefix;

use super::error::CatalogError;

/// The first key that a page may begin with: after `after`, and after everything that begins
/// with it if it is itself a common prefix of the listing.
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
        // A prefix of nothing but 0xff bytes has no end and nothing after it.
        return next_prefix(after).map_or_else(|| Bytes::from(vec![0xff; 1025]), Bytes::from);
    }
    let mut start = after.to_vec();
    start.push(0);
    start.into()
}

/// Scans until a page has an entry or the bucket ends: a page of tombstones alone would give
/// the client nothing to go on from.
pub(super) async fn scan_to_something(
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
    fn a_page_after_a_common_prefix_skips_all_that_it_stands_for() {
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
