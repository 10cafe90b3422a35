//! The stamper, which gives the local writes of a replicated bucket their logical stamps. It runs
//! inside Paxos rounds and performs no I/O.

use quorate_base::causality::HybridTime;
use quorate_base::env::mutation::{Mutation, is_planted};
use quorate_registry::BucketRecord;
use quorate_registry::settings::Purpose;

use super::rows::{
    ChangeStamp, ObjectRow, Outbox, Stamps, StoredObject, VersionName, VersionRow, VersionState,
};
use super::service::Catalog;

/// Returns whether other clusters receive the objects of a bucket.
pub(super) fn is_replicated(bucket: &BucketRecord) -> bool {
    let mut subscriptions = bucket.settings.subscriptions.iter();
    subscriptions.any(|it| matches!(it.purpose(), Purpose::Replication | Purpose::Site))
}

/// Returns the term in which the local cluster writes to a bucket.
pub(super) fn term_of(bucket: &BucketRecord) -> u64 {
    let placement = bucket.settings.placement.as_deref();
    placement.filter(|_| !is_planted(Mutation::StampWithoutTerm)).map_or(0, |it| it.term)
}

/// The source of one write's stamp.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChangeStamper {
    /// The stamp of the write, unless the replaced state has a greater one.
    floor: ChangeStamp,
}

impl Catalog {
    /// Returns the stamper for a write that started at `time`, or `None` if the bucket is not
    /// replicated.
    pub(super) fn change_stamper(
        &self,
        bucket: &BucketRecord,
        time: HybridTime,
    ) -> Option<ChangeStamper> {
        is_replicated(bucket).then(|| {
            let [a, b, c, d, ..] = self.coordinator.context().entropy.next_u64().to_le_bytes();
            let salt = u32::from_le_bytes([a, b, c, d]);
            ChangeStamper { floor: ChangeStamp { term: term_of(bucket), time, salt } }
        })
    }
}

impl ChangeStamper {
    /// Stamps the object or the deletion in `new`, which replaces `current`.
    pub(super) fn stamp_write(
        &self,
        current: Option<&ObjectRow>,
        new: &mut ObjectRow,
        outbox: &mut Outbox,
    ) {
        if new.version_state.is_some() {
            return;
        }
        let object = current.and_then(|row| Some(row.object.as_ref()?.stamps_at(row.written())));
        let previous = object.iter().chain(outbox.deleted.as_deref()).map(|it| it.data).max();
        let stamps = Box::new(Stamps::of_data(self.floor.above(previous.unwrap_or_default())));
        match &mut new.object {
            Some(object) => object.stamps = Some(stamps),
            None => outbox.deleted = Some(stamps),
        }
    }

    /// Stamps a change of the metadata of `object`, whose data was written at `written`.
    pub(super) fn stamp_metadata(&self, object: &mut StoredObject, written: HybridTime) {
        let mut stamps = object.stamps_at(written);
        stamps.metadata = self.floor.above(stamps.latest());
        if is_planted(Mutation::MetadataStampsData) {
            stamps.data = stamps.metadata;
        }
        object.stamps = Some(Box::new(stamps));
    }

    /// Stamps a change of the metadata in a version's row.
    pub(super) fn stamp_version(&self, row: &mut VersionRow) {
        let Some(contents) = &mut row.stored else { return };
        let written = contents.written;
        contents.object.iter_mut().for_each(|object| self.stamp_metadata(object, written));
    }

    /// Returns the stamps for the deletion of a version. The metadata stamp shows which locks the
    /// deletion was checked against.
    pub(super) fn stamps_of_deletion(&self, deleted: Option<&StoredObject>) -> Stamps {
        let seen = deleted.and_then(|object| object.stamps.as_deref()).copied().unwrap_or_default();
        Stamps { data: self.floor.above(seen.data), metadata: seen.metadata, is_replica: false }
    }
}

/// Records in `outbox` the `null` version that `new` drops, so that no replica restores it.
pub(super) fn raise_null_floor(current: Option<&ObjectRow>, new: &ObjectRow, outbox: &mut Outbox) {
    let before = current.and_then(VersionState::of);
    let dropped = before.and_then(|it| it.null_dropped_by(VersionState::of(new).as_ref()));
    outbox.null_floor = outbox.null_floor.max(dropped.filter(|name| *name != VersionName::FIRST));
}
