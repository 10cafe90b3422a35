//! The body of an object after an append. This module handles only stored bytes, so it needs no
//! encryption key.
//!
//! A small append is merged with the short extents at the end of the body, as in a size-tiered
//! compaction. Without merging, a log of short records would need one network round trip per record
//! to read. A merged extent never exceeds the limit for small bodies, so the data that an append
//! rewrites does not depend on the size of the object.
//!
//! The metadata does grow. Each append rewrites the manifest of an object with more than 64
//! extents, which takes about 30 bytes per extent, and adds about 30 bytes to the record of an
//! encrypted object. Replaced extents and manifests stay on disk until `store.read_grace` has
//! passed.

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;

use crate::body::is_small_body;
use crate::error::CatalogError;
use crate::objects::bodies::StoredBody;
use crate::rows::{BodyLocation, PackedBody};
use crate::service::Catalog;
use quorate_base::codec::Crc32c;
use quorate_blob::{BlobWriteParams, ExtentRef};
use quorate_registry::BucketRecord;

use super::AppendTarget;

/// Returns how many of `extents` remain unchanged when `length` bytes are appended. The other
/// extents are merged with the new data into one extent of at most `merged_max` bytes.
///
/// An extent is merged only if that makes it at least half as long again, so each byte is rewritten
/// a logarithmic number of times.
fn unchanged_extents(extents: &[ExtentRef], length: u64, merged_max: u64) -> usize {
    let (mut count, mut merged) = (extents.len(), length);
    for extent in extents.iter().rev() {
        if extent.length > 2 * merged || extent.length + merged > merged_max {
            break;
        }
        merged += extent.length;
        count -= 1;
    }
    count
}

impl Catalog {
    /// Stores a body that consists of the data of `base`, followed by `data`. Returns its location
    /// and its inline bytes.
    pub(super) async fn extend_body(
        &self,
        bucket: &BucketRecord,
        params: BlobWriteParams,
        base: &AppendTarget,
        data: &StoredBody,
    ) -> Result<(BodyLocation, Bytes), CatalogError> {
        let (mut extents, mut tail) = match &base.object.body {
            // An empty encrypted body consists of an authentication tag, which is not retained.
            _ if base.object.size == 0 => (Vec::new(), Bytes::new()),
            BodyLocation::Inline { .. } => (Vec::new(), base.inline.clone()),
            BodyLocation::Attached(_) | BodyLocation::Packed(_) => {
                (self.copy_to_own_extents(&params, &base.object.body).await?, Bytes::new())
            }
            listed => (self.extents_of(bucket, listed).await?, Bytes::new()),
        };
        let is_buffered = matches!(data.body_location, BodyLocation::Inline { .. });
        if is_buffered {
            if (tail.len() + data.inline.len()) as u64 > self.limits.attached_max.0 {
                self.push_extent(&params, &mut extents, std::mem::take(&mut tail)).await?;
            }
            tail = match tail.is_empty() {
                true => data.inline.clone(),
                false => Bytes::from([&tail[..], &data.inline[..]].concat()),
            };
            if extents.is_empty()
                && self.is_inlined(tail.len(), &params)
                && let Ok(length) = u32::try_from(tail.len())
            {
                return Ok((BodyLocation::Inline { crc: Crc32c::of(&tail), length }, tail));
            }
        }
        self.push_extent(&params, &mut extents, tail).await?;
        extents.extend(self.extents_of(bucket, &data.body_location).await?);
        Ok((self.body_location(params, extents).await?, Bytes::new()))
    }

    /// Stores `data` as the last of `extents`, merged with the short extents that precede it.
    async fn push_extent(
        &self,
        params: &BlobWriteParams,
        extents: &mut Vec<ExtentRef>,
        mut data: Bytes,
    ) -> Result<(), CatalogError> {
        if data.is_empty() {
            return Ok(());
        }
        let unchanged = unchanged_extents(extents, data.len() as u64, self.limits.attached_max.0);
        let short = extents.split_off(unchanged);
        let length: u64 = short.iter().map(|extent| extent.length).sum();
        let _body_permit =
            (!is_small_body(Some(length))).then(|| self.bodies.try_acquire()).transpose()?;
        if length > 0 {
            let mut merged = BytesMut::new();
            let mut stream = self.blobs.reader().read(&short, params.n, 0..length);
            while let Some(piece) = stream.next().await {
                merged.extend_from_slice(&piece?);
            }
            check_length(merged.len() as u64, length)?;
            merged.extend_from_slice(&data);
            data = merged.freeze();
        }
        extents.push(self.blobs.put_small(params.clone(), data).await?);
        Ok(())
    }

    /// Copies a packed or attached body, which cannot be one of several extents of an object.
    async fn copy_to_own_extents(
        &self,
        params: &BlobWriteParams,
        location: &BodyLocation,
    ) -> Result<Vec<ExtentRef>, CatalogError> {
        let (reader, n) = (self.blobs.reader(), params.n);
        let (mut stream, length) = match *location {
            BodyLocation::Packed(PackedBody { pack, offset, length }) => {
                (reader.read(&[pack], n, offset..offset.saturating_add(length)), length)
            }
            BodyLocation::Attached(extent) => {
                let routing = params.object.routing.clone();
                (reader.read_attached(extent, routing, n, 0..extent.length), extent.length)
            }
            _ => {
                let reason = "the body to copy is neither packed nor attached".to_owned();
                return Err(CatalogError::Internal { reason });
            }
        };
        let _body_permit =
            (!is_small_body(Some(length))).then(|| self.bodies.try_acquire()).transpose()?;
        let mut writer = self.blobs.writer(self.with_registered_code(params.clone()).await);
        while let Some(piece) = stream.next().await {
            writer.push(piece?).await?;
        }
        let copies = writer.finish().await?;
        check_length(copies.iter().map(|copy| copy.length).sum(), length)?;
        Ok(copies)
    }
}

/// Rejects a copy of existing data that is incomplete.
fn check_length(copied: u64, expected: u64) -> Result<(), CatalogError> {
    if copied == expected {
        return Ok(());
    }
    let reason = format!("read {copied} bytes of the object's data, but expected {expected}");
    Err(CatalogError::BytesUnavailable { reason })
}

#[cfg(test)]
mod tests {
    use super::unchanged_extents;
    use quorate_base::types::ExtentId;
    use quorate_blob::ExtentRef;

    const MIB: u64 = 1 << 20;

    fn extent(length: u64) -> ExtentRef {
        ExtentRef { id: ExtentId::from_bytes([1; 16]), length, code: None }
    }

    /// Returns the extents after appends of these lengths, and the number of bytes written.
    fn append_all(lengths: impl Iterator<Item = u64>) -> (Vec<ExtentRef>, u64) {
        let (mut extents, mut written) = (Vec::new(), 0);
        for length in lengths {
            let short = extents.split_off(unchanged_extents(&extents, length, MIB));
            let merged = length + short.iter().map(|it: &ExtentRef| it.length).sum::<u64>();
            assert!(merged <= MIB);
            extents.push(extent(merged));
            written += merged;
        }
        (extents, written)
    }

    #[test]
    fn small_appends_produce_few_extents_and_are_rewritten_few_times() {
        let (extents, written) = append_all(std::iter::repeat_n(1_000, 10_000));

        assert_eq!(extents.iter().map(|it| it.length).sum::<u64>(), 10_000_000);
        assert!(extents.len() <= 30, "{}", extents.len());
        assert!(written <= 12 * 10_000_000, "{written}");
    }

    #[test]
    fn appends_of_decreasing_length_are_merged_too() {
        let (extents, _) = append_all((1..=2_000).rev());

        assert!(extents.len() <= 20, "{}", extents.len());
    }

    #[test]
    fn a_long_extent_is_never_rewritten() {
        assert_eq!(unchanged_extents(&[extent(MIB)], MIB, MIB), 1);
        assert_eq!(unchanged_extents(&[extent(5), extent(64 * MIB), extent(7)], 100, MIB), 2);
    }
}
