//! Reads from the local replica. A read is served from memory if possible and on a blocking thread
//! otherwise. Inline bytes are always verified against their checksum.

use std::sync::Arc;

use bytes::Bytes;

use quorate_base::env::mutation::has_bug;
use quorate_base::ring::Partition;
use quorate_macros::boxed;
use quorate_store::{Batch, Cached, Family, RowUpdate, StoreError};

use super::error::ReplicationError;
use super::indexed_scan::scan_indexed;
use super::local::Replica;
use super::message::{ReadDetail, ScanRequest, SliceRequest};
use super::row_format::{record_in, record_of};
use super::row_key::RowKey;
use super::scan_codec::{ScanItem, SliceRows, Tombstone};
use super::slice_scan::{SliceLocation, scan_slice};
use super::table::{InlineInfo, TableId};

/// The contents of a row on one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowContents {
    /// The encoded record, if the row exists.
    pub record: Option<Bytes>,
    /// The inline bytes, if they were requested and the record has any.
    pub inline: Bytes,
}

impl Replica {
    /// Reads a row like [`Replica::read`], but moves any disk access to a blocking thread.
    ///
    /// # Errors
    /// Returns the errors of [`Replica::read`].
    pub async fn fetch(
        self: &Arc<Self>,
        row: &RowKey,
        partition: Partition,
        want: ReadDetail,
    ) -> Result<RowContents, ReplicationError> {
        let key = row.stored(partition);
        if let Cached::Known(value) = self.rows.meta().get_cached(row.table.family(), &key)? {
            let Some(record) = value.as_ref().map(record_of) else {
                return Ok(RowContents::default());
            };
            let info = match want {
                ReadDetail::RecordAndBytes => {
                    let info = self.schema(row.table)?.record_info(&record);
                    info.inspect_err(|_| self.damage.rows.enqueue(row, partition))?.inline
                }
                ReadDetail::Record | ReadDetail::Digest => None,
            };
            if info.is_none() {
                return Ok(RowContents { record: Some(record), inline: Bytes::new() });
            }
            if let Cached::Known(inline) = self.rows.meta().get_cached(Family::Inline, &key)? {
                let inline = inline.unwrap_or_default();
                if check_inline(info, &inline).is_ok() {
                    return Ok(RowContents { record: Some(record), inline });
                }
            }
        }
        let (replica, row) = (Arc::clone(self), row.clone());
        self.rows.read_with(move |_| Ok(replica.read(&row, partition, want))).await?
    }

    /// Reads a row like [`Replica::fetch`], and also validates records that embed client data (KV
    /// values and object versions). A corrupt record is queued for repair, and returns an error
    /// unless it is a version whose data is beyond repair. That record is returned without the data.
    /// Records of other tables are validated when the caller decodes them.
    ///
    /// # Errors
    /// Returns the errors of [`Replica::read`].
    pub async fn fetch_verified(
        self: &Arc<Self>,
        row: &RowKey,
        partition: Partition,
        want: ReadDetail,
    ) -> Result<RowContents, ReplicationError> {
        let contents = self.fetch(row, partition, want).await?;
        if row.table.has_bytes_within()
            && want == ReadDetail::Record
            && let Some(record) = &contents.record
            && let Err(error) = self.schema(row.table)?.record_info(record)
        {
            self.damage.rows.enqueue(row, partition);
            let record = self.without_lost_data(row, record).ok_or(error)?;
            return Ok(RowContents { record: Some(record), inline: Bytes::new() });
        }
        Ok(contents)
    }

    /// Reads `row` from the local replica. This may block on the disk, so do not call it on the
    /// request path.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Damaged`] if the row or its inline bytes fail their checksum.
    pub fn read(
        &self,
        row: &RowKey,
        partition: Partition,
        want: ReadDetail,
    ) -> Result<RowContents, ReplicationError> {
        let read = self.read_checked(row, partition, want);
        read.inspect_err(|error| self.report_if_corrupt(row, partition, error))
    }

    fn read_checked(
        &self,
        row: &RowKey,
        partition: Partition,
        want: ReadDetail,
    ) -> Result<RowContents, ReplicationError> {
        let key = row.stored(partition);
        let family = row.table.family();
        // An overwrite between the two reads pairs the record with the wrong inline bytes, so retry
        // on a mismatch.
        for _ in 0..3 {
            let Some(record) = self.rows.get(family, &key)?.map(|value| record_of(&value)) else {
                return Ok(RowContents::default());
            };
            if want != ReadDetail::RecordAndBytes {
                return Ok(RowContents { record: Some(record), inline: Bytes::new() });
            }
            let Some(info) = self.schema(row.table)?.record_info(&record)?.inline else {
                return Ok(RowContents { record: Some(record), inline: Bytes::new() });
            };
            let inline = self.rows.get(Family::Inline, &key)?.unwrap_or_default();
            let unchecked = has_bug("inline-unchecked");
            if check_inline(Some(info), &inline).is_ok() || unchecked {
                return Ok(RowContents { record: Some(record), inline });
            }
        }
        Err(ReplicationError::Damaged(format!(
            "the inline bytes of a row in {} do not match their checksum",
            family.name()
        )))
    }

    /// Returns the size of a record plus its inline bytes, in bytes.
    pub(in crate::tables) fn total_size(
        &self,
        table: TableId,
        record: &[u8],
    ) -> Result<usize, ReplicationError> {
        let inline_length =
            self.schema(table)?.record_info(record)?.inline.map_or(0, |info| info.length);
        Ok(record.len() + inline_length as usize)
    }

    /// Restores the inline bytes of a row if the row still holds `record`.
    ///
    /// # Errors
    /// Returns [`ReplicationError::Damaged`] if the bytes do not match the record, or an error if
    /// storage fails.
    pub(crate) async fn restore_inline(
        &self,
        row: &RowKey,
        partition: Partition,
        record: &Bytes,
        inline: &Bytes,
    ) -> Result<(), ReplicationError> {
        check_inline(self.schema(row.table)?.record_info(record)?.inline, inline)?;
        let key = row.stored(partition);
        self.rows
            .update(row.table.family(), key.clone(), |value| {
                let mut batch = Batch::new();
                if value.map(record_in) == Some(&record[..]) {
                    batch.put(Family::Inline, key.clone(), inline.clone());
                }
                Ok::<_, ReplicationError>(RowUpdate { batch, outcome: () })
            })
            .await?
    }

    /// Restores the corrupt data that a record embeds, if `data` matches the record's checksum.
    pub(in crate::tables) async fn restore_embedded(
        &self,
        row: &RowKey,
        partition: Partition,
        data: &Bytes,
    ) -> Result<(), ReplicationError> {
        let (schema, family) = (self.schema(row.table)?, row.table.family());
        let key = row.stored(partition);
        self.rows
            .update(family, key.clone(), |value| {
                let mut batch = Batch::new();
                if let Some((flags, record)) = value.and_then(|it| it.split_at_checked(1))
                    && let Some(record) = schema.refilled(record, data)
                {
                    batch.put(family, key.clone(), Bytes::from([flags, &record[..]].concat()));
                }
                Ok::<_, ReplicationError>(RowUpdate { batch, outcome: () })
            })
            .await?
    }

    /// Scans several ranges of the local replica.
    ///
    /// # Errors
    /// Returns an error if storage fails or a row is corrupt.
    #[boxed]
    pub(crate) async fn scan(
        &self,
        locations: Vec<SliceLocation>,
        scan: ScanRequest,
    ) -> Result<Vec<SliceRows>, ReplicationError> {
        let rows = self.rows.clone();
        let schema = Arc::clone(self.schema(scan.table)?);
        let hook = self.write_hooks.get(&scan.table).filter(|_| scan.indexed).cloned();
        let scanned = self.rows.scan_with(move |_| {
            let (mut slices, mut corrupt) = (Vec::with_capacity(locations.len()), Vec::new());
            for (slice, location) in scan.slices.iter().zip(&locations) {
                let found = match &hook {
                    Some(hook) => scan_indexed(&rows, &**hook, &scan, slice, location)?,
                    None => scan_slice(&rows, &*schema, &scan, slice, location)?,
                };
                corrupt
                    .extend(corrupt_rows(&scan, slice, &found).map(|it| (it, location.partition)));
                slices.push(found);
            }
            Ok::<_, StoreError>((slices, corrupt))
        });
        let (slices, corrupt) = scanned.await?;
        corrupt.iter().for_each(|(row, partition)| self.damage.rows.enqueue(row, *partition));
        Ok(slices)
    }
}

/// Returns the live rows that lack their requested record, because it cannot be decoded.
fn corrupt_rows(
    scan: &ScanRequest,
    slice: &SliceRequest,
    found: &SliceRows,
) -> impl Iterator<Item = RowKey> {
    found.items.iter().filter(move |_| scan.want != ReadDetail::Digest).filter_map(move |item| {
        let ScanItem::Row { sort, tombstone: Tombstone::Live, record: None, .. } = item else {
            return None;
        };
        let (routing, sort) = (slice.routing.clone(), Bytes::copy_from_slice(sort));
        Some(RowKey { table: scan.table, routing, sort })
    })
}

/// Verifies inline bytes against the length and checksum in their record.
///
/// # Errors
/// Returns [`ReplicationError::Damaged`] if they do not match.
pub(in crate::tables) fn check_inline(
    info: Option<InlineInfo>,
    inline: &Bytes,
) -> Result<(), ReplicationError> {
    let is_valid = match info {
        None => inline.is_empty(),
        Some(info) => u32::try_from(inline.len()) == Ok(info.length) && info.crc.matches(inline),
    };
    if is_valid {
        return Ok(());
    }
    Err(ReplicationError::Damaged(format!(
        "inline data of length {} does not match the length or checksum in its record",
        inline.len()
    )))
}
