//! The local part of an indexed scan, which returns only the rows that the table's write hook selects.
//!
//! # Failure cases
//! - *A stale replica still selects a row.* The other replicas omit the row, so the coordinator finds
//!   a difference and reads the row from a quorum.
//! - *The index is being built.* The scan visits the table instead, and selects the same rows.
//! - *An entry has outlived its row.* Each row is read and judged again.

use bytes::Bytes;

use quorate_base::codec::{decode_message, encode_message};
use quorate_store::{Family, KeyRange, Rows, ScanCache, ScanSummary, StoreError, Visit};

use super::digest::digest_of;
use super::hooks::WriteHook;
use super::message::{ReadDetail, ScanRequest, SliceRequest};
use super::row_format::{RowFlags, record_in, record_of};
use super::row_key::stored_key;
use super::scan_codec::{ROWS_VISITED_MAX, ScanItem, SliceRows, Tombstone};
use super::slice_scan::{SCAN_BYTES_MAX, SliceLocation};
use super::table::Presence;

/// Scans the selected rows of one slice up to the end of its partition. This function blocks.
pub(super) fn scan_indexed(
    rows: &Rows,
    hook: &dyn WriteHook,
    scan: &ScanRequest,
    slice: &SliceRequest,
    location: &SliceLocation,
) -> Result<SliceRows, StoreError> {
    let is_selected = |value: &[u8]| {
        RowFlags::of(value).presence == Presence::Live
            && hook.is_indexed(scan.table, record_in(value))
    };
    let index = hook.index_prefix(scan.table);
    let (family, base) = match index {
        Some(prefix) => (Family::Local, [prefix, &slice.routing[..]].concat()),
        None => (scan.table.family(), stored_key(location.partition, &slice.routing, b"").to_vec()),
    };
    let key_of = |sort: &Bytes| [&base[..], &sort[..]].concat();
    let mut next = location.end.clone().filter(|end| end.starts_with(&scan.prefix));
    let range = KeyRange {
        start: key_of((&slice.from).max(&scan.prefix)),
        end: next.as_ref().map(key_of).or(KeyRange::prefix(key_of(&scan.prefix)).end),
    };
    let (mut sorts, mut visited) = (Vec::new(), 0);
    let mut visit = |key: &[u8], value: &[u8]| {
        let sort = || Bytes::copy_from_slice(key.get(base.len()..).unwrap_or_default());
        if sorts.len() >= slice.limit as usize || visited >= ROWS_VISITED_MAX {
            next = Some(sort());
            return Visit::Stop;
        }
        visited += 1;
        if index.is_some() || is_selected(value) {
            sorts.push(sort());
        }
        Visit::Next
    };
    match index {
        Some(_) => scan_index(rows, &range, &mut visit)?,
        None => rows.meta().scan(family, &range, &mut visit)?,
    }
    let (mut items, mut bytes) = (Vec::new(), 0);
    for sort in sorts {
        if bytes > SCAN_BYTES_MAX / scan.slices.len().max(1) {
            return Ok(SliceRows { items, next: Some(sort) });
        }
        let key = stored_key(location.partition, &slice.routing, &sort);
        if let Some(value) =
            rows.meta().get(scan.table.family(), &key)?.filter(|it| is_selected(it))
        {
            bytes += key.len() + value.len();
            let digest = digest_of(record_in(&value));
            let record = (scan.want != ReadDetail::Digest).then(|| record_of(&value));
            items.push(ScanItem::Row { sort, digest, tombstone: Tombstone::Live, record });
        }
    }
    Ok(SliceRows { items, next })
}

/// Visits the keys in a range of the index, until `visit` stops. The store steps over each removed
/// entry until a compaction drops it, so the keys of a fully visited range are cached.
fn scan_index(
    rows: &Rows,
    range: &KeyRange,
    visit: &mut dyn FnMut(&[u8], &[u8]) -> Visit,
) -> Result<(), StoreError> {
    let cache = rows.notes_for(Family::Local, range);
    let mut end = range.end.clone().filter(|end| range.start < *end).map(Bytes::from);
    let cached = cache.find(&range.start).filter(|it| Some(&it.last) == end.as_ref());
    if let Some(keys) = cached.and_then(|it| decode_message::<Vec<Bytes>>(&it.text).ok()) {
        for key in &keys {
            if visit(&key[..], &[]) == Visit::Stop {
                break;
            }
        }
        return Ok(());
    }
    let mut keys: Vec<Bytes> = Vec::new();
    rows.meta().scan(Family::Local, range, &mut |key, _| {
        keys.push(Bytes::copy_from_slice(key));
        let step = visit(key, &[]);
        if step == Visit::Stop {
            end = None;
        }
        step
    })?;
    if let Some(last) = end
        && let Ok(text) = encode_message(&keys)
    {
        let summary = ScanSummary { last, text: Bytes::copy_from_slice(&text), is_minor: false };
        cache.leave(Bytes::copy_from_slice(&range.start), summary);
    }
    Ok(())
}
