//! The stamper, which gives the local writes of a replicated bucket their logical stamps. It runs
//! inside Paxos rounds and performs no I/O.

use quorate_base::causality::HybridTime;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ChangeSource, EventKind, Purpose};

use crate::rows::{
    ChangeStamp, ChangeSummary, ObjectRow, Outbox, Stamps, StoredObject, VersionName, VersionRow,
    VersionState,
};
use crate::service::Catalog;

/// Returns whether other clusters receive the objects of a bucket.
pub fn is_replicated(bucket: &BucketRecord) -> bool {
    let mut subscriptions = bucket.settings.subscriptions.iter();
    subscriptions.any(|it| matches!(it.purpose(), Purpose::Replication | Purpose::Site))
}

/// Returns the term in which the local cluster writes to a bucket.
pub fn term_of(bucket: &BucketRecord) -> u64 {
    let placement = bucket.settings.placement.as_deref();
    placement.map_or(0, |it| it.term)
}

/// Returns the local term if `change` is a repair by a home that awaits no failed site. A
/// write of an earlier term that such a home lacks comes from a site that was removed.
pub fn settled_term(bucket: &BucketRecord, change: &ChangeSummary) -> Option<u64> {
    let placement = bucket.settings.placement.as_deref()?;
    let is_settled = bucket.settings.is_home() && placement.failed.is_empty();
    (change.is_repair() && is_settled).then_some(placement.term)
}

/// The source of one write's stamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeStamper {
    /// The stamp of the write, unless the replaced state has a greater one.
    floor: ChangeStamp,
    /// A number that distinguishes this site's copy of the bucket from the other copies.
    writer: u32,
    /// Whether a lifecycle rule makes the write.
    is_expiry: bool,
}

impl Catalog {
    /// Returns whether this catalog's writes are expirations, which rank directly above the state that
    /// they expire (I13).
    pub(crate) fn is_expiring(&self) -> bool {
        self.context.as_ref().is_some_and(|it| it.source == ChangeSource::Lifecycle)
    }

    /// Returns the stamper for a write that started at `time`, or `None` if the bucket is not
    /// replicated.
    pub(crate) fn change_stamper(
        &self,
        bucket: &BucketRecord,
        time: HybridTime,
    ) -> Option<ChangeStamper> {
        is_replicated(bucket).then(|| {
            let [a, b, c, d, ..] = self.coordinator.context().entropy.next_u64().to_le_bytes();
            let salt = u32::from_le_bytes([a, b, c, d]);
            let [a, b, c, d, ..] = *bucket.id.as_bytes();
            ChangeStamper {
                floor: ChangeStamp { term: term_of(bucket), time, salt },
                writer: u32::from_le_bytes([a, b, c, d]),
                is_expiry: self.is_expiring(),
            }
        })
    }
}

impl ChangeStamper {
    /// Stamps the object or the deletion in `new`, which replaces `current`.
    pub(crate) fn stamp_write(
        &self,
        current: Option<&ObjectRow>,
        new: &mut ObjectRow,
        outbox: &mut Outbox,
    ) {
        if let Some(state) = new.version_state {
            if state.is_null {
                outbox.null_term = Some(self.floor.term);
            }
            return;
        }
        let object = current.and_then(|row| Some(row.object.as_ref()?.stamps_at(row.written())));
        let previous = object.iter().chain(outbox.deleted.as_deref()).max_by_key(|it| it.data);
        let previous = previous.cloned().unwrap_or_default();
        let stamps = Box::new(match self.is_expiry && new.object.is_none() {
            true => Stamps {
                base: previous.base,
                is_expiry: true,
                ..Stamps::of_data(previous.data.successor())
            },
            false => self.replacing(&previous),
        });
        match &mut new.object {
            Some(object) => object.stamps = Some(stamps),
            None => outbox.deleted = Some(stamps),
        }
    }

    /// Returns the stamps of new data or of a deletion that replaces `previous`.
    fn replacing(&self, previous: &Stamps) -> Stamps {
        let data = self.floor.above(previous.data).above(previous.survived.unwrap_or_default());
        // No write can conflict with the first term of a placement.
        let starts_term = data.term > previous.data.term.max(1);
        Stamps {
            base: if starts_term { Some(previous.data) } else { previous.base },
            ..Stamps::of_data(data)
        }
    }

    /// Stamps a change of the metadata of `object`, whose data was written at `written`.
    pub(crate) fn stamp_metadata(
        &self,
        kind: EventKind,
        object: &mut StoredObject,
        written: HybridTime,
    ) {
        let mut stamps = object.stamps_at(written);
        let mut fields = stamps.fields();
        stamps.metadata = self.floor.above(stamps.latest());
        fields.record(kind, stamps.metadata, self.writer);
        object.stamps =
            Some(Box::new(Stamps { fields: Some(Box::new(fields)), source: None, ..stamps }));
    }

    /// Stamps a change of the metadata in a version's row.
    pub(crate) fn stamp_version(&self, kind: EventKind, row: &mut VersionRow) {
        let Some(contents) = &mut row.stored else { return };
        let written = contents.written;
        contents.object.iter_mut().for_each(|object| self.stamp_metadata(kind, object, written));
    }

    /// Returns the stamps for the deletion of a version. The metadata stamp shows which locks the
    /// deletion was checked against.
    pub(crate) fn stamps_of_deletion(&self, deleted: Option<&StoredObject>) -> Stamps {
        let seen = deleted.and_then(|object| object.stamps.as_deref()).cloned().unwrap_or_default();
        let stamps = self.replacing(&seen);
        Stamps { metadata: seen.metadata, fields: seen.fields, is_expiry: self.is_expiry, ..stamps }
    }
}

/// Records in `outbox` the `null` version that `new` drops, so that no replica restores it.
pub(crate) fn raise_null_floor(current: Option<&ObjectRow>, new: &ObjectRow, outbox: &mut Outbox) {
    let before = current.and_then(VersionState::of);
    let dropped = before.and_then(|it| it.null_dropped_by(VersionState::of(new).as_ref()));
    outbox.null_floor = outbox.null_floor.max(dropped.filter(|name| *name != VersionName::FIRST));
}
