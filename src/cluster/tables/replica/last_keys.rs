//! The backward scan that finds the last keys of a range on the local replica.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::ring::ScanRange;
use quorate_macros::boxed;
use quorate_store::{KeyRange, StoreError, Visit, next_prefix};

use super::local::Replica;
use super::row_format::RowFlags;
use super::row_key::stored_key;
use super::scan_codec::ROWS_VISITED_MAX;
use super::slice_scan::common_prefix;
use super::table::{Presence, TableId};

/// The last live keys of a range.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LastKeys {
    /// The keys and common prefixes in descending order, each with the size of its row in bytes.
    pub keys: Vec<(Bytes, usize)>,
    /// The key below which nothing was visited, or `None` if the scan reached the start of the range.
    pub stopped_at: Option<Bytes>,
}

impl Replica {
    /// Returns up to `max` of the last keys in `range`, grouped by the delimiter after the prefix.
    ///
    /// # Errors
    /// Returns an error if the rows cannot be read.
    #[boxed]
    pub async fn last_keys(
        &self,
        table: TableId,
        range: &ScanRange,
        (prefix, delimiter): (Bytes, Option<Bytes>),
        max: usize,
    ) -> Result<LastKeys, StoreError> {
        if range.end.as_ref().is_some_and(|end| *end <= range.start) {
            return Ok(LastKeys::default());
        }
        let base = stored_key(range.partition, &range.routing, b"");
        let end = range.end.as_ref().map(|end| [&base[..], end].concat());
        let start = [&base[..], &range.start].concat();
        let range = KeyRange { start, end: end.or_else(|| next_prefix(&base)) };
        let scan = self.rows().scan_with(move |meta| {
            let (mut last, mut visited) = (LastKeys::default(), 0);
            meta.scan_backward(table.family(), &range, &mut |key, value| {
                let sort = key.get(base.len()..).unwrap_or_default();
                let group = common_prefix(sort, &prefix, delimiter.as_deref());
                let is_live = RowFlags::of(value).presence == Presence::Live;
                let position = || group.clone().unwrap_or_else(|| Bytes::copy_from_slice(sort));
                visited += 1;
                last.keys.extend(is_live.then(|| (position(), value.len())));
                if last.keys.len() >= max || visited >= ROWS_VISITED_MAX {
                    last.stopped_at = Some(position());
                    return Visit::Stop;
                }
                let skipped = group.filter(|_| is_live);
                skipped.map_or(Visit::Next, |group| Visit::Seek([&base[..], &group].concat()))
            })?;
            Ok(last)
        });
        scan.await
    }
}
