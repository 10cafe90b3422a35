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
use quorate_base::env::mutation::{Mutation, is_planted};

use super::object::StoredObject;

/// The position of a change among the changes of its key in all clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ChangeStamp {
    /// The term of the bucket's placement, or zero for a bucket without one.
    #[serde(rename = "e")]
    pub(crate) term: u64,
    /// The start time of the write, or a later time.
    #[serde(rename = "t")]
    pub(crate) time: HybridTime,
    /// A random number that breaks ties between clusters.
    #[serde(rename = "s")]
    pub(crate) salt: u32,
}

impl ChangeStamp {
    /// Returns this stamp, raised so that it exceeds `previous`.
    pub(crate) fn above(self, previous: Self) -> Self {
        if is_planted(Mutation::StampFromClock) {
            return self;
        }
        let time = self.time.max(HybridTime(previous.time.0.saturating_add(1)));
        Self { term: self.term.max(previous.term), time, salt: self.salt }
    }

    fn is_zero(&self) -> bool {
        *self == Self::default()
    }
}

/// The stamps of an object or of a deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamps {
    /// The stamp of the write that stored or deleted the data. It matters only for unversioned
    /// objects, because the name of a version identifies its data.
    #[serde(rename = "d")]
    pub(crate) data: ChangeStamp,
    /// The stamp of the latest change of the tags, the ACL or the locks. It is zero if there was
    /// none.
    #[serde(rename = "m", default, skip_serializing_if = "ChangeStamp::is_zero")]
    pub(crate) metadata: ChangeStamp,
    /// Whether bucket replication stored the object.
    #[serde(rename = "r", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_replica: bool,
}

impl Stamps {
    /// Returns the stamps of new data or of a deletion.
    pub(crate) fn of_data(data: ChangeStamp) -> Self {
        Self { data, ..Self::default() }
    }

    /// Returns the greater of the two stamps.
    pub(crate) fn latest(&self) -> ChangeStamp {
        self.data.max(self.metadata)
    }
}

impl StoredObject {
    /// Returns the object's stamps. An object that was written while its bucket was not replicated
    /// derives them from the time `written`, of which metadata changes preserve the milliseconds.
    pub(crate) fn stamps_at(&self, written: HybridTime) -> Stamps {
        self.stamps.as_deref().copied().unwrap_or_else(|| {
            let (time, salt) =
                (HybridTime::from_millis(written.millis()), Crc32c::of(self.etag.as_bytes()).0);
            Stamps::of_data(ChangeStamp { term: 0, time, salt })
        })
    }

    /// Returns whether bucket replication stored the object, which S3 reports as `REPLICA`.
    pub(crate) fn is_replica(&self) -> bool {
        self.stamps.as_ref().is_some_and(|stamps| stamps.is_replica)
    }
}
