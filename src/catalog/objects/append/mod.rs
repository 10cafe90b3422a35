//! Appends, which add data to the end of an object in a `strong` bucket without versioning.
//!
//! An append stores the new data first. It then replaces the object record in a Paxos round with a
//! record that references both the old and the new data.
//!
//! # Invariants
//! 1. An append commits only if the record still holds the write and the body from which the new
//!    body was built. Every reused extent was therefore referenced without interruption, and the
//!    collector cannot have freed it.
//! 2. The offset must equal the object's size, and the data must not be empty. A repeated request
//!    therefore never adds its data twice.
//! 3. Each append to an encrypted object is a part with its own salt. Existing ciphertext is only
//!    ever copied, and no nonce is reused.
//! 4. A stored checksum always covers the whole object.
//!
//! # Failure cases
//! - *The gateway crashes, or another append wins.* The new extents are collected as orphans.
//! - *The outcome of the Paxos round is unknown.* The error reports that. The object has either its
//!   old or its new contents.
//! - *The object is re-encoded, packed or transitioned during the append.* The append builds its
//!   body again from the new location. A background job that finishes second loses its own swap.
//! - *The object is replaced by one of the same size.* The new object has another data key and other
//!   checksums, so the append fails with a conflict.
//! - *The object's multipart completion was interrupted.* The append first marks the upload as
//!   completed, so that no later completion can reference the same extents.
//! - *Versioning is enabled, or the level changes.* The replicas reject the outdated bucket epoch.

mod digests;
mod layout;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::body::BodySource;
use crate::error::CatalogError;
use crate::model::condition::WriteCondition;
use crate::model::records::{ObjectRecord, PartMetadata};
use crate::model::row_keys::object_row;
use crate::object_record::{PutReceipt, RecordUpdate};
use crate::rows::{BodyLocation, ObjectRow, StoredObject};
use crate::service::{Catalog, ReplicationParams};
use crate::usage::quota_ledger::QuotaReservation;
use quorate_base::causality::HybridTime;
use quorate_base::cipher::Salt;
use quorate_base::codec::encode_format;
use quorate_base::codec::object_checksum::{Checksum, split_by_compatibility};
use quorate_base::env::{deadline_in, timeout_at};
use quorate_base::types::{Key, invariant};
use quorate_cluster::tables::{Level, ReadDetail};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, StorageAmount};

use super::bodies::{SmallBodies, StoredBody};
use digests::ChecksummedBody;

/// The maximum number of parts of an object. The first write and each append count as one part.
const PARTS_MAX: u16 = 10_000;
/// The time for which a slow node can delay an append in a bucket without known damage.
const PROBE_WAIT: Duration = Duration::from_millis(50);

/// An error from an append. Nothing was changed, unless a [`CatalogError`] reports otherwise.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The offset differs from the object's size.
    #[error("cannot append at offset {offset}, because the object's size is {size}")]
    WrongOffset {
        /// The offset of the request, in bytes.
        offset: u64,
        /// The size of the object, in bytes.
        size: u64,
    },
    /// The object already has the maximum number of parts.
    #[error(
        "cannot append, because the object already has {PARTS_MAX} parts; copy it to a new object, \
         which has one part, and append to the copy"
    )]
    TooManyParts,
    /// The bucket's configuration does not allow appends.
    #[error("cannot append in this bucket, because {reason}")]
    Unsupported {
        /// The setting that prevents appends, and the remedy.
        reason: String,
    },
    /// Any other failure.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
}

/// An existing object that was read for an append.
pub struct AppendTarget {
    /// The object's metadata. The data key of an encrypted object must be unwrapped with
    /// [`Catalog::open_key`] before the append.
    pub head: ObjectRecord,
    row: ObjectRow,
    object: StoredObject,
    inline: Bytes,
}

impl AppendTarget {
    /// Checks that an append at `offset` is possible, and returns the number of the new part.
    fn check(&self, offset: u64, condition: &WriteCondition) -> Result<u16, AppendError> {
        condition.evaluate(Some(&self.row))?;
        if offset != self.object.size {
            return Err(AppendError::WrongOffset { offset, size: self.object.size });
        }
        match digests::part_count(&self.object) {
            count if count < PARTS_MAX => Ok(count + 1),
            _ => Err(AppendError::TooManyParts),
        }
    }
}

/// The changes that an append makes to an object's metadata.
#[derive(Clone)]
struct AppendedPart {
    number: u16,
    /// The plaintext size of the new data, in bytes.
    size: u64,
    /// The salt of the new data, if the object is encrypted.
    salt: Option<Salt>,
    /// The ETag of the whole object after the append.
    etag: String,
    /// The checksums of the whole object after the append.
    checksums: Vec<Checksum>,
}

impl AppendedPart {
    /// Returns `object` with this part added. `body` holds all data of the result.
    fn add_to(&self, object: &StoredObject, body: BodyLocation) -> StoredObject {
        let mut new = object.clone();
        (new.checksums, new.later_checksums) = split_by_compatibility(self.checksums.clone());
        // Only decryption needs the boundaries of the parts. Without them, the record of a
        // plaintext object does not grow with the number of appends.
        new.parts.clear();
        if let (Some(encryption), Some(salt)) = (&mut new.encryption, self.salt) {
            let part = |number, size| PartMetadata::new(number, size, Vec::new());
            match &object.parts[..] {
                _ if object.size == 0 => (encryption.salts, encryption.sizes) = Default::default(),
                [] => new.parts.push(part(1, object.size)),
                parts => new.parts.extend((1..).zip(parts).map(|(at, old)| part(at, old.size))),
            }
            new.parts.push(part(self.number, self.size));
            encryption.salts.push(salt);
            if !encryption.sizes.is_empty() {
                encryption.sizes.push(self.size);
            }
        }
        // The append is a new write of the object's data, like an overwrite.
        new.settings.written = None;
        let (size, etag) = (object.size + self.size, self.etag.clone());
        let (upload, data_write, stamps, imported) = <_>::default();
        StoredObject { size, etag, body, upload, data_write, stamps, imported, ..new }
    }
}

impl Catalog {
    /// Reads the object to which a client wants to append. Returns `None` if the key has no object.
    ///
    /// # Errors
    /// Returns [`AppendError::Unsupported`] if the bucket is versioned or not `strong`. Returns an
    /// unavailability error if too few replicas respond.
    #[boxed]
    pub async fn append_target(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<AppendTarget>, AppendError> {
        check_bucket(bucket)?;
        self.fetch_from_origin(bucket, key).await?;
        let target = self.read_append_target(bucket, key).await?;
        let is_subscribed = |purpose| bucket.settings.subscriptions.of(purpose).next().is_some();
        if let Some(target) = &target
            && (is_subscribed(Purpose::Site) || is_subscribed(Purpose::Replication))
        {
            Box::pin(self.require_readable_base(bucket, target)).await?;
        }
        Ok(target)
    }

    /// Rejects an append to unreadable data. No other cluster would have the resulting object, so it
    /// could never be healed.
    async fn require_readable_base(
        &self,
        bucket: &BucketRecord,
        target: &AppendTarget,
    ) -> Result<(), CatalogError> {
        let record = (object_row(bucket, &target.head.key), encode_format(&target.row)?.into());
        let mut probe = Box::pin(self.bodies_below_majority(bucket, vec![record]));
        let clock = &*self.coordinator.context().clock;
        let at_risk = match timeout_at(clock, deadline_in(clock, PROBE_WAIT), &mut probe).await {
            Some(result) => result?,
            None if self.damaged_versions(bucket.id) > 0 => probe.await?,
            None => return Ok(()),
        };
        if at_risk.into_values().all(|is_readable| is_readable) {
            return Ok(());
        }
        let reason = "cannot append until the existing data is readable again".to_owned();
        Err(CatalogError::BytesUnavailable { reason })
    }

    async fn read_append_target(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<Option<AppendTarget>, CatalogError> {
        let (row, replication) = (object_row(bucket, key), ReplicationParams::of(bucket));
        let read = self.read::<ObjectRow>(&row, replication, ReadDetail::RecordAndBytes).await?;
        let Some(row) = read.row else { return Ok(None) };
        let (Some(head), Some(object)) = (row.to_record(key), row.object.clone()) else {
            return Ok(None);
        };
        // The append computes a new checksum, which would make corrupt data appear intact.
        if let BodyLocation::Inline { crc, .. } = object.body
            && !crc.matches(&read.inline)
        {
            let reason = "the inline data does not match the checksum in the object record".into();
            return Err(CatalogError::BytesUnavailable { reason });
        }
        Ok(Some(AppendTarget { head, row, object, inline: read.inline }))
    }

    /// Appends `body` to `target` if the object's size is `offset` and `condition` holds at the
    /// moment of the commit. A request that cannot succeed is rejected before the body is read.
    ///
    /// # Errors
    /// - [`AppendError::WrongOffset`] or [`AppendError::TooManyParts`].
    /// - [`CatalogError::Refused`] if the body is empty, or if the object has a checksum that cannot
    ///   be extended.
    /// - [`CatalogError::NoSuchKey`] if the object was deleted during the append, and
    ///   [`CatalogError::Overtaken`] if it was replaced by an object of the same size.
    /// - The errors of [`Catalog::put_object`].
    #[boxed]
    pub async fn append_object(
        &self,
        bucket: &BucketRecord,
        target: AppendTarget,
        offset: u64,
        condition: &WriteCondition,
        body: &mut dyn BodySource,
    ) -> Result<PutReceipt, AppendError> {
        check_bucket(bucket)?;
        let number = target.check(offset, condition)?;
        let crcs = digests::extensible_crcs(&target.object)?;
        let declared = body.length().unwrap_or(0);
        let amount = |bytes| StorageAmount { bytes, objects: 0 };
        let mut reservations = vec![self.reserve_quota(bucket, amount(declared)).await?];
        // Take the start time before storing any data, because replicas use it to reject records
        // whose data may have been garbage collected.
        let started_at = self.coordinator.context().now();
        let (key, class) = (&target.head.key, target.object.class);
        let params = self.extent_write_params_for_class(class, bucket, key, started_at)?;
        let mut body = ChecksummedBody::new(body, &crcs);
        let encryption = target.head.encryption.clone();
        let data =
            self.store_body(bucket, params, &mut body, encryption, SmallBodies::Buffer).await?;
        if data.size == 0 {
            let reason = "Request body cannot be empty when 'write offset' is specified.".into();
            return Err(CatalogError::Refused { reason }.into());
        }
        if data.size > declared {
            reservations.push(self.reserve_quota(bucket, amount(data.size - declared)).await?);
        }
        if let Some(upload) = target.object.upload {
            let completed = (&target.object, target.row.written());
            self.mark_upload_completed(bucket, key, upload, completed).await?;
        }
        let part = AppendedPart {
            number,
            size: data.size,
            salt: data.encryption.as_ref().and_then(|encryption| encryption.salt()),
            etag: digests::chained_etag(&target.object.etag, &data.etag, number),
            checksums: if offset == 0 { data.checksums.clone() } else { body.extended(data.size) },
        };
        let commit = self.commit_append(bucket, target, (&part, &data), condition, started_at);
        let receipt = Box::pin(commit).await?;
        reservations.into_iter().for_each(QuotaReservation::done);
        Ok(receipt)
    }

    /// Builds the new body and commits it. Repeats both steps if only the location of the object's
    /// data, or a setting of the bucket, has changed.
    async fn commit_append(
        &self,
        bucket: &BucketRecord,
        mut base: AppendTarget,
        (part, data): (&AppendedPart, &StoredBody),
        condition: &WriteCondition,
        started_at: HybridTime,
    ) -> Result<PutReceipt, AppendError> {
        invariant!(part.size > 0, "a repeated empty append would be applied twice");
        // A streamed body may have taken so long that a moved body is no longer readable.
        if !matches!(data.body_location, BodyLocation::Inline { .. }) {
            base = self.reread_append_target(bucket, &base, condition).await?;
        }
        let (mut deadline, mut fresh) = (None, None::<BucketRecord>);
        loop {
            let bucket = fresh.as_ref().unwrap_or(bucket);
            let (key, class) = (&base.head.key, base.object.class);
            let params = self.extent_write_params_for_class(class, bucket, key, started_at)?;
            let (body, inline) = Box::pin(self.extend_body(bucket, params, &base, data)).await?;
            // A replica that accepted a lost attempt has queued the new extents for collection, so
            // all attempts must end well within the read grace period.
            let deadline = *deadline.get_or_insert_with(|| self.retry_deadline());
            if self.coordinator.context().clock.monotonic() > deadline {
                return Err(CatalogError::Overtaken.into());
            }
            let (write, before) = (base.row.original_write(), base.object.body.clone());
            let part = part.clone();
            let update = move |current: Option<&ObjectRow>, _: &Bytes| {
                let row = current.filter(|row| row.original_write() == write);
                let object = row.and_then(|row| row.object.as_ref());
                let object = object.filter(|object| object.body == before);
                let object =
                    part.add_to(object.ok_or(CatalogError::ConditionFailed)?, body.clone());
                let (object, inline) = (Some(object), inline.clone());
                Ok(RecordUpdate { object, inline, ..RecordUpdate::default() })
            };
            let result = self.update_in_place(bucket, key, Arc::new(update), started_at).await;
            match result {
                Err(CatalogError::ConditionFailed) => {
                    base = self.reread_append_target(bucket, &base, condition).await?;
                }
                Err(CatalogError::BucketChanging) => {
                    let changed = self.refresh_strong_bucket(bucket).await?;
                    if changed.is_versioned() {
                        return Err(CatalogError::BucketChanging.into());
                    }
                    fresh = Some(changed);
                }
                result => return Ok(result?),
            }
        }
    }

    /// Reads the object again, and checks that it still has the contents of `earlier`.
    async fn reread_append_target(
        &self,
        bucket: &BucketRecord,
        earlier: &AppendTarget,
        condition: &WriteCondition,
    ) -> Result<AppendTarget, AppendError> {
        let current = self.read_append_target(bucket, &earlier.head.key).await?;
        let current = current.ok_or(CatalogError::NoSuchKey)?;
        current.check(earlier.object.size, condition)?;
        match current.row.original_write() == earlier.row.original_write() {
            true => Ok(current),
            false => Err(CatalogError::Overtaken.into()),
        }
    }
}

/// Rejects a bucket in which two records of one key must not reference the same extents.
fn check_bucket(bucket: &BucketRecord) -> Result<(), AppendError> {
    let reason = match bucket.level {
        _ if bucket.is_versioned() => {
            "its versioning is enabled or suspended; use a bucket without versioning".to_owned()
        }
        Level::Strong => return Ok(()),
        level => format!(
            "its consistency level is '{level}'; run 'quorate bucket set {} --level strong'",
            bucket.name
        ),
    };
    Err(AppendError::Unsupported { reason })
}
