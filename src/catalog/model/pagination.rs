//! Pagination helpers for listings.

use bytes::Bytes;

use quorate_macros::boxed;
use quorate_store::next_prefix;

use quorate_cluster::tables::{
    Coordinator, ReadDetail, ReplicationError, ScanEntry, ScanGaps, ScanPage, ScanQuery,
};

/// The maximum number of additional scans that fill up a short page.
const REFILLS_MAX: usize = 8;

/// The size of the entries, in bytes, at which a short page is no longer filled up.
const REFILL_BYTES_MAX: usize = 4 << 20;

/// Returns the first key of the page that follows `after`. If `after` is a common prefix of the
/// listing, all keys with that prefix are skipped.
pub(crate) fn page_start(prefix: &Bytes, delimiter: Option<&Bytes>, after: &Bytes) -> Bytes {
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
///
/// A scan also ends early after it has crossed many ranges. In a split bucket, a short page is
/// therefore filled up with a few more scans.
///
/// # Errors
/// Returns an error if too few replicas respond.
#[boxed]
pub(crate) async fn scan_nonempty_page(
    coordinator: &Coordinator,
    mut query: ScanQuery,
    gaps: Option<&ScanGaps>,
) -> Result<ScanPage, ReplicationError> {
    let layout = coordinator.layout()?;
    let is_divided =
        |slice: &Bytes| layout.splits().shard(slice).is_some_and(|shard| shard.ranges.len() > 1);
    let mut refills = if query.slices.iter().any(is_divided) { REFILLS_MAX } else { 0 };
    let max = query.max;
    let mut page = coordinator.scan_range(&query, (None, ReadDetail::Record), gaps).await?;
    while let Some(next) = page.next.clone() {
        if !page.entries.is_empty() {
            if refills == 0 || page.entries.len() >= max || is_large(&page) {
                break;
            }
            refills -= 1;
        }
        (query.from, query.max) = (next, max - page.entries.len());
        let more = coordinator.scan_range(&query, (None, ReadDetail::Record), gaps).await?;
        page.entries.extend(more.entries);
        page.next = more.next;
        page.served.degraded |= more.served.degraded;
    }
    Ok(page)
}

fn is_large(page: &ScanPage) -> bool {
    let bytes = page.entries.iter().map(|entry| match entry {
        ScanEntry::Row { sort, record } => sort.len() + record.len(),
        ScanEntry::Prefix(prefix) => prefix.len(),
    });
    bytes.sum::<usize>() >= REFILL_BYTES_MAX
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
