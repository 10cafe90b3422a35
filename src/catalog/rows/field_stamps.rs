//! The stamps of an object's metadata fields, with which sites merge each field separately. This
//! module performs no I/O.
//!
//! The latest change of the tags or of the ACL wins. Each lock has a version vector instead, because
//! only a change that has seen a lock may weaken it.

use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_registry::settings::EventKind;

use super::stamps::ChangeStamp;

/// The writer of a change that an older release stamped. It stands for any writer of that term.
const UNKNOWN_WRITER: u32 = 0;

/// One change of a lock: its term, its writer and its time.
type Dot = (u64, u32, HybridTime);

/// The latest known change of a lock by each writer in each term, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LockVector(Vec<Dot>);

impl LockVector {
    fn includes(&self, &(term, writer, time): &Dot) -> bool {
        let is_writer =
            |own: u32| own == writer || own == UNKNOWN_WRITER || writer == UNKNOWN_WRITER;
        self.0.iter().any(|own| own.0 == term && is_writer(own.1) && own.2 >= time)
    }

    /// Returns whether this vector includes every change of `other`.
    pub fn covers(&self, other: &Self) -> bool {
        other.0.iter().all(|dot| self.includes(dot))
    }

    fn insert(&mut self, dot: Dot) {
        match self.0.binary_search_by_key(&(dot.0, dot.1), |own| (own.0, own.1)) {
            Ok(index) => self.0[index] = self.0[index].max(dot),
            Err(index) => self.0.insert(index, dot),
        }
    }
}

/// The stamps of the latest changes of each field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldStamps {
    /// The stamp of the last change of the tags.
    #[serde(rename = "t")]
    pub tags: ChangeStamp,
    /// The stamp of the last change of the ACL.
    #[serde(rename = "a")]
    pub acl: ChangeStamp,
    /// The changes of the retention.
    #[serde(rename = "r")]
    pub retention: LockVector,
    /// The changes of the legal hold.
    #[serde(rename = "h")]
    pub hold: LockVector,
}

impl FieldStamps {
    /// Returns the stamps of an object of which any field may have changed at `stamp`.
    pub(super) fn all_changed_at(stamp: ChangeStamp) -> Self {
        let dot = (!stamp.is_zero()).then_some((stamp.term, UNKNOWN_WRITER, stamp.time));
        let vector = LockVector(dot.into_iter().collect());
        Self { tags: stamp, acl: stamp, retention: vector.clone(), hold: vector }
    }

    /// Records a local change. `writer` distinguishes this site from a rival home of the same term.
    pub(crate) fn record(&mut self, kind: EventKind, stamp: ChangeStamp, writer: u32) {
        let dot = (stamp.term, writer.max(UNKNOWN_WRITER + 1), stamp.time);
        match kind {
            EventKind::PutRetention => self.retention.insert(dot),
            EventKind::PutLegalHold => self.hold.insert(dot),
            EventKind::PutAcl => self.acl = stamp,
            _ => self.tags = stamp,
        }
    }

    /// Adds the changes of `other`.
    pub fn merge(&mut self, other: &Self) {
        (self.tags, self.acl) = (self.tags.max(other.tags), self.acl.max(other.acl));
        other.retention.0.iter().for_each(|dot| self.retention.insert(*dot));
        other.hold.0.iter().for_each(|dot| self.hold.insert(*dot));
    }
}
