//! Reads and Paxos updates of a key's object record.
//!
//! # Invariant
//! An update replaces exactly the record from which it was computed, because the update function
//! runs inside the Paxos round.

use std::sync::Arc;

use bytes::Bytes;

use crate::causality::HybridTime;
use crate::codec::decode_format;
use crate::directory::BucketRecord;
use crate::replication::{NewRow, ReadDetail, RowToChange, ServiceLevel, WriteReceipt, era_of};
use crate::types::Key;

use super::error::CatalogError;
use super::keys::object_row;
use super::records::ObjectHead;
use super::rows::{Lineup, LiveObject, ObjectRow};
use super::service::{Catalog, Copies, ReadRow};

/// The result of a successful write.
#[derive(Clone, Debug)]
pub struct PutReceipt {
    /// The metadata of the object. For a part, it describes the part as if it were an object.
    pub head: ObjectHead,
    /// The consistency level that the write achieved.
    pub served: ServiceLevel,
}

impl PutReceipt {
    /// Builds the receipt for an object record that was written under `key`.
    pub(super) fn of(written: &WriteReceipt, key: &Key) -> Result<Self, CatalogError> {
        let row = decode_format::<ObjectRow>(&written.record)?;
        let version = row.lineup.as_ref().map(Lineup::id);
        let nothing = || ObjectHead { version, ..ObjectHead::nothing(key, &row.version) };
        Ok(Self { head: row.head(key).unwrap_or_else(nothing), served: written.served })
    }
}

/// The new contents of an object record: an object or a deletion, and its inline data.
#[derive(Clone, Debug, Default)]
pub(super) struct NewHead {
    pub(super) object: Option<LiveObject>,
    pub(super) inline: Bytes,
    /// The time at which the object was written, if that is earlier than this write.
    pub(super) written: Option<HybridTime>,
    /// The versioning state, in a versioned bucket.
    pub(super) lineup: Option<Lineup>,
}

/// A function that computes a new object record from the current record and its inline data, or
/// rejects the update. It may be called several times and must depend only on its arguments.
pub(super) type MakeHead =
    dyn Fn(Option<&ObjectRow>, &Bytes) -> Result<NewHead, CatalogError> + Send + Sync;

impl Catalog {
    /// Reads the object record or tombstone of a key, without inline data.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    pub(super) async fn read_head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<ReadRow<ObjectRow>, CatalogError> {
        self.read(&object_row(bucket, key), Copies::of(bucket), ReadDetail::Record).await
    }

    /// Replaces the object record with the result of `make` in a Paxos round. It does not retain
    /// the previous version, even in a versioned bucket.
    ///
    /// # Errors
    /// Returns the error of `make`, or an error if too few replicas respond.
    pub(super) async fn decide_head(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        make: Arc<MakeHead>,
        begun: HybridTime,
    ) -> Result<PutReceipt, CatalogError> {
        let nothing = ObjectRow::nothing(bucket.id, bucket.epoch);
        let subject = RowToChange {
            row: &object_row(bucket, key),
            n: usize::from(bucket.n),
            era: era_of(bucket.epoch),
            begun,
            tombstone: nothing.clone(),
            // The new versioning state is derived from the previous record.
            keeps_base: bucket.is_versioned(),
        };
        let make = move |standing: Option<&ObjectRow>, inline: &Bytes| {
            let NewHead { object, inline, written, lineup } = make(standing, inline)?;
            Ok(NewRow { record: ObjectRow { object, written, lineup, ..nothing.clone() }, inline })
        };
        PutReceipt::of(&self.decide(subject, make).await?, key)
    }
}
