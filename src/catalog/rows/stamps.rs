//! The logical stamps by which clusters agree on the latest state of a key. This module performs no
//! I/O.
//!
//! # Invariants
//! 1. Stamps are totally ordered, and every cluster orders them in the same way.
//! 2. A local write's stamp exceeds the stamp of the state that it replaces, whatever the clocks.
//! 3. A metadata change keeps the data stamp. It therefore never wins against a deletion or an
//!    overwrite that it did not see.

use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::Crc32c;

use super::field_stamps::FieldStamps;
use super::object::StoredObject;

/// The position of a change among the changes of its key in all clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ChangeStamp {
    /// The term of the bucket's placement, or zero for a bucket without one.
    #[serde(rename = "e")]
    pub term: u64,
    /// The start time of the write, or a later time.
    #[serde(rename = "t")]
    pub time: HybridTime,
    /// A random number that breaks ties between clusters.
    #[serde(rename = "s")]
    pub salt: u32,
}

impl ChangeStamp {
    /// Returns this stamp, raised so that it exceeds `previous`.
    pub fn above(self, previous: Self) -> Self {
        let time = self.time.max(HybridTime(previous.time.0.saturating_add(1)));
        Self { term: self.term.max(previous.term), time, salt: self.salt }
    }

    /// Returns the least stamp that exceeds this one.
    pub const fn successor(self) -> Self {
        let (salt, carry) = self.salt.overflowing_add(1);
        Self { time: HybridTime(self.time.0.saturating_add(carry as u64)), salt, ..self }
    }

    /// Returns whether this stamp precedes every change.
    pub fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

/// The stamps that a replica has in the bucket from which bucket replication copied it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceStamps {
    /// The creation time of that bucket, which is the same at all of its sites.
    #[serde(rename = "b")]
    pub bucket: u64,
    /// The stamp of the last change of the data.
    #[serde(rename = "d")]
    pub data: ChangeStamp,
    /// The stamp of the last change of the metadata.
    #[serde(rename = "m")]
    pub metadata: ChangeStamp,
}

/// The stamps of an object or of a deletion. Stored stamps may lack the fields after `is_replica`,
/// so every rule must tolerate their absence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamps {
    /// The stamp of the write that stored or deleted the data. It matters only for unversioned
    /// objects, because the name of a version identifies its data.
    #[serde(rename = "d")]
    pub data: ChangeStamp,
    /// The stamp of the latest change of the tags, the ACL or the locks. It is zero if there was
    /// none.
    #[serde(rename = "m", default, skip_serializing_if = "ChangeStamp::is_zero")]
    pub metadata: ChangeStamp,
    /// Whether bucket replication stored the object.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replica: bool,
    /// The stamps of the individual metadata fields. For a deletion, they are those that it saw.
    #[serde(rename = "f", default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<Box<FieldStamps>>,
    /// The data stamp of the last state of an earlier term that this state or its predecessors
    /// replaced. A write of an earlier term with a greater stamp was not known to the writer.
    #[serde(rename = "b", default, skip_serializing_if = "Option::is_none")]
    pub base: Option<ChangeStamp>,
    /// The stamp of the greatest deletion that a concurrent lock has made void.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    pub survived: Option<ChangeStamp>,
    /// The greatest sequencer of an event about the unversioned key, if the bucket sends events.
    #[serde(rename = "n", default, skip_serializing_if = "Option::is_none")]
    pub event: Option<u64>,
    /// The stamps at the source of a replica, if that bucket is placed at sites.
    #[serde(rename = "s", default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Box<SourceStamps>>,
    /// Whether a lifecycle rule made the deletion.
    #[serde(rename = "x", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_expiry: bool,
    /// Whether the deleted version had not arrived, so that the deletion saw none of its locks.
    #[serde(rename = "u", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_blind: bool,
}

impl Stamps {
    /// Returns the stamps of new data or of a deletion.
    pub fn of_data(data: ChangeStamp) -> Self {
        Self { data, ..Self::default() }
    }

    /// Returns the stamps of the metadata fields, which stored stamps may lack.
    pub fn fields(&self) -> FieldStamps {
        self.fields
            .as_deref()
            .cloned()
            .unwrap_or_else(|| FieldStamps::all_changed_at(self.metadata))
    }

    /// Returns whether this state wins against `loser` only by its term, without having replaced it.
    pub fn conflicts_with(&self, loser: ChangeStamp) -> bool {
        let is_replaced = self.base.is_some_and(|base| base.term == loser.term && base >= loser);
        self.data.term > loser.term && !is_replaced
    }

    /// Returns the greater of the two stamps.
    pub fn latest(&self) -> ChangeStamp {
        self.data.max(self.metadata)
    }
}

impl StoredObject {
    /// Returns the object's stamps. An object that was written while its bucket was not replicated
    /// derives them from the time `written`, of which metadata changes preserve the milliseconds.
    pub fn stamps_at(&self, written: HybridTime) -> Stamps {
        self.stamps.as_deref().cloned().unwrap_or_else(|| {
            let (time, salt) =
                (HybridTime::from_millis(written.millis()), Crc32c::of(self.etag.as_bytes()).0);
            Stamps::of_data(ChangeStamp { term: 0, time, salt })
        })
    }

    /// Returns whether bucket replication stored the object, which S3 reports as `REPLICA`.
    pub fn is_replica(&self) -> bool {
        self.stamps.as_ref().is_some_and(|stamps| stamps.is_replica)
    }
}
