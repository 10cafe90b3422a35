//! The index of the key-value rows by the time of their next expiry, which the write hook maintains.

use super::key_record::KeyRecord;
use super::value::ATTRIBUTES_FORMAT;
use bytes::Bytes;
use quorate_base::env::UnixMillis;
use quorate_cluster::tables::{Change, RowKey, TableId};
use quorate_store::{Batch, Family};

/// The key prefix of the index in [`Family::Local`].
pub const EXPIRY_PREFIX: &[u8] = b"kv-expiry/";

/// Returns the index key of a row, or `None` if no value of the row expires.
pub fn expiry_key(row: &RowKey, record: &[u8]) -> Option<Vec<u8>> {
    if u16::from_le_bytes(*record.first_chunk()?) < ATTRIBUTES_FORMAT {
        return None;
    }
    let record = KeyRecord::decode(row.table, record).ok()?;
    let delay = if let KeyRecord::Siblings(row) = &record { row.removal_delay_millis() } else { 0 };
    let expires = UnixMillis(record.next_expiry()?.0.saturating_add(delay));
    Some([&expiry_position(expires)[..], &[row.table.number()], &row.routing, &row.sort].concat())
}

/// Returns the first index key for an expiry time.
pub fn expiry_position(time: UnixMillis) -> Vec<u8> {
    [EXPIRY_PREFIX, &time.0.to_be_bytes()].concat()
}

/// Returns the expiry time and the row of an index key.
pub fn parse_expiry_key(key: &[u8]) -> Option<(UnixMillis, RowKey)> {
    let (time, rest) = key.strip_prefix(EXPIRY_PREFIX)?.split_first_chunk::<8>()?;
    let (table, rest) = rest.split_first()?;
    let row = RowKey::parse(TableId::from_number(*table)?, &Bytes::copy_from_slice(rest))?;
    Some((UnixMillis(u64::from_be_bytes(*time)), row))
}

/// Adds the index updates for a change of a key-value row to `batch`.
pub(crate) fn index_expiry(change: &Change<'_>, batch: &mut Batch) {
    let before = change.before.and_then(|record| expiry_key(change.row, record));
    let after = expiry_key(change.row, change.after);
    if let Some(before) = before.filter(|before| Some(before) != after.as_ref()) {
        batch.delete(Family::Local, before);
    }
    if let Some(after) = after {
        batch.put(Family::Local, after, Bytes::new());
    }
}
