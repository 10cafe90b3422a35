//! The rules that merge a received change with the local state. This module performs no I/O.

use std::cmp::Ordering;

use bytes::Bytes;

use quorate_base::causality::HybridTime;
use quorate_base::codec::object_checksum::split_by_compatibility;
use quorate_base::env::UnixMillis;
use quorate_catalog::recording::Relay;
use quorate_catalog::stored::{
    ChangeStamp, ObjectRow, OutboxRow, SourceStamps, Stamps, StoredObject, VersionContents,
    VersionRow, VersionState,
};
use quorate_catalog::{Bypass, CatalogError, ObjectSettings, VersionName};
use quorate_cluster::tables::Version;
use quorate_registry::LockRule;
use quorate_registry::backup::Arrival;
use quorate_registry::settings::{EventKind, SubscriptionId};

use super::admission::ReplicaSender;
use super::change::{ReplicaChange, ReplicaOutcome, SourceState};
use super::data::ReceivedBody;

/// The effect of a change on the local state.
#[derive(Debug)]
pub(super) enum Decision {
    /// The local state stays as it is.
    Keep(ReplicaOutcome),
    /// The local data stays, and this object replaces its metadata.
    Amend(Box<StoredObject>),
    /// The change replaces the local state. The value is the stamp of a replaced unversioned state,
    /// or zero.
    Replace(ChangeStamp),
}

/// The decision for a change that replaces no unversioned state.
const STORE: Decision = Decision::Replace(ChangeStamp { term: 0, time: HybridTime(0), salt: 0 });

/// An admitted change, with the circumstances that its merge depends on.
#[derive(Clone, Debug)]
pub(super) struct Incoming {
    pub(super) change: ReplicaChange,
    pub(super) sender: ReplicaSender,
    /// The subscription through which this site's changes reach the sending site.
    pub(super) to_sender: Option<SubscriptionId>,
    /// The term of the local bucket.
    pub(super) term: u64,
    /// The local bucket's object lock configuration.
    pub(super) lock_rule: Option<LockRule>,
    /// The time against which retention periods are checked.
    pub(super) lock_time: UnixMillis,
    /// The time from which the default retention period runs.
    pub(super) now: UnixMillis,
    /// Whether the change overrides local writes and deletions. This applies to a resync into a
    /// bucket whose own changes go nowhere, so that an operator can repair the destination.
    pub(super) overrides: bool,
    /// Whether the change brings back a version that was deleted or expired in this bucket.
    pub(super) restores_versions: bool,
    /// Whether the change must not replace a `null` version.
    pub(super) retains_versions: bool,
    /// The data, once it has been stored.
    pub(super) body: Option<ReceivedBody>,
}

impl Incoming {
    pub(super) const fn is_from_site(&self) -> bool {
        matches!(self.sender, ReplicaSender::Site(_))
    }

    /// Returns a received stamp in a form that is comparable with `local`. The terms of another
    /// bucket mean nothing in this bucket.
    pub(super) const fn aligned(&self, received: ChangeStamp, local: ChangeStamp) -> ChangeStamp {
        if self.is_from_site() { received } else { ChangeStamp { term: local.term, ..received } }
    }

    /// Returns the stamps to store if the change replaces the state with the stamp `replaced`.
    pub(super) fn stamps(&self, replaced: ChangeStamp) -> Stamps {
        let received = &self.change.stamps;
        if self.is_from_site() {
            return received.clone();
        }
        let localized = |stamp| ChangeStamp { term: self.term.max(replaced.term), ..stamp };
        let Stamps { data, metadata, .. } = *received;
        let source =
            self.change.origin.map(|bucket| Box::new(SourceStamps { bucket, data, metadata }));
        // The change may have won by its term at the source. This bucket's own sites must agree.
        let floor = if source.is_some() { replaced.successor() } else { ChangeStamp::default() };
        Stamps {
            metadata: if metadata.is_zero() { metadata } else { localized(metadata) },
            is_replica: true,
            survived: received.survived.map(localized),
            source,
            ..Stamps::of_data(localized(data).max(floor))
        }
    }

    /// Returns the stamps of `local` at its source, if the change comes from a site of that source.
    pub(super) fn common_source<'a>(&self, local: &'a Stamps) -> Option<&'a SourceStamps> {
        let is_comparable = !self.is_from_site();
        local.source.as_deref().filter(|it| is_comparable && Some(it.bucket) == self.change.origin)
    }

    /// Returns whether the change is a repair, and `stored` is a write that only a removed site had.
    pub(super) fn repairs_abandoned(&self, received: ChangeStamp, stored: ChangeStamp) -> bool {
        let is_settled = self.change.settled_term.is_some_and(|term| stored.term < term);
        self.overrides && received < stored && is_settled
    }

    /// Compares the change with an unversioned state. A replication target must choose the same winner
    /// as the sites of its source.
    fn compare(&self, local: &Stamps) -> Result<Ordering, CatalogError> {
        let received = self.change.stamps.data;
        let Some(source) = self.common_source(local) else {
            return Ok(self.aligned(received, local.data).cmp(&local.data));
        };
        if self.repairs_abandoned(received, source.data) {
            return Ok(Ordering::Greater);
        }
        if received >= source.data || received.time <= source.data.time {
            return Ok(received.cmp(&source.data));
        }
        // The sender is a failed home, or was restored to an earlier term. Its write is not backed up,
        // so it must stay pending.
        let reason = "the replica was written after a failover that the source has not caught up \
                      with; if the source was restored, run 'quorate replication resync'";
        self.overrides
            .then_some(Ordering::Greater)
            .ok_or_else(|| CatalogError::SlowDown { reason: reason.to_owned() })
    }

    /// Returns whether the change is an object for which the deletion `deleted` is void.
    fn revives(&self, deleted: &Stamps) -> bool {
        let deletion = self.common_source(deleted).map_or(deleted.data, |source| source.data);
        self.change.stamps.survived.is_some_and(|it| self.aligned(it, deletion) >= deletion)
    }

    /// Merges the change with the deletion of an unversioned object, if there was one.
    pub(super) fn against_deletion(
        &self,
        deleted: Option<&Stamps>,
    ) -> Result<Decision, CatalogError> {
        let Some(deleted) = deleted else { return Ok(STORE) };
        Ok(match self.revives(deleted) || self.compare(deleted)?.is_gt() {
            true => Decision::Replace(deleted.data),
            false => Decision::Keep(self.lost_to(deleted)),
        })
    }

    /// Merges the change with the local contents of the same version.
    pub(super) fn against_contents(
        &self,
        local: &VersionContents,
    ) -> Result<Decision, CatalogError> {
        let is_deletion = self.change.state == SourceState::Deleted;
        let Some(object) = &local.object else {
            return Ok(match is_deletion {
                true => STORE,
                false => Decision::Keep(ReplicaOutcome::Ignored),
            });
        };
        let stamps = object.stamps_at(local.written);
        if self.change.name == VersionName::FIRST {
            let order = self.compare(&stamps)?;
            let is_repair = self.overrides && !is_deletion && !stamps.is_replica;
            if order.is_gt() || is_repair {
                return Ok(self
                    .against_locks(object, &stamps)?
                    .unwrap_or(Decision::Replace(stamps.data)));
            }
            if order.is_lt() || is_deletion {
                return Ok(Decision::Keep(self.lost_to(&stamps)));
            }
        } else if is_deletion {
            return Ok(self.against_locks(object, &stamps)?.unwrap_or(STORE));
        }
        match self.change.object() {
            Some(source) if source.etag == object.etag && source.size == object.size => {
                self.against_metadata(source, object, &stamps)
            }
            _ => Ok(Decision::Keep(ReplicaOutcome::Ignored)),
        }
    }

    /// Merges the change with a version's row, while the object record does not hold the version.
    pub(super) fn against_row(&self, row: Option<&VersionRow>) -> Result<Decision, CatalogError> {
        let Some(row) = row else { return Ok(STORE) };
        if let Some(contents) = &row.stored {
            return self.against_contents(contents);
        }
        let is_deletion = self.change.state == SourceState::Deleted;
        Ok(match row.outbox().and_then(|outbox| outbox.deleted.as_deref()) {
            // A received deletion may have overtaken the change, so its tombstone stays.
            deleted if self.restores_versions && deleted.is_none_or(|it| !it.is_replica) => STORE,
            Some(deleted) if self.change.name == VersionName::FIRST => {
                self.against_deletion(Some(deleted))?
            }
            Some(deleted) if self.revives(deleted) => STORE,
            // The tombstone keeps the greatest deletion, which a revived version must have survived.
            Some(deleted)
                if is_deletion && self.is_from_site() && self.change.stamps.data > deleted.data =>
            {
                STORE
            }
            Some(_) => Decision::Keep(ReplicaOutcome::Ignored),
            // A tombstone without a source only restates that the row is absent. Any other one is a
            // local deletion that no other cluster learns about.
            None if row.source == Version::unminted().order() || is_deletion => STORE,
            None => Decision::Keep(ReplicaOutcome::Ignored),
        })
    }

    /// Returns whether the change is a `null` version that a later `null` version or a deletion has
    /// superseded.
    pub(super) fn is_superseded_null(&self, record: Option<&ObjectRow>) -> bool {
        let (name, null) = (self.change.name, record.and_then(VersionState::of));
        let null = null.and_then(|state| state.null());
        if !self.change.is_null || null == Some(name) {
            return false;
        }
        let outbox = record.and_then(OutboxRow::outbox);
        let floor = outbox.and_then(|outbox| outbox.null_floor);
        let deleted = outbox.and_then(|outbox| outbox.deleted.as_deref());
        null > Some(name)
            || (floor >= Some(name)
                && !(floor == Some(name) && self.change.stamps.survived.is_some()))
            || (name == VersionName::FIRST
                && matches!(self.against_deletion(deleted), Ok(Decision::Keep(_)) | Err(_)))
    }

    /// Returns the decision for a change that would remove `object`, unless it may do so. A site has
    /// checked the locks that it knew, and its deletion is void if it missed one.
    fn against_locks(
        &self,
        object: &StoredObject,
        stamps: &Stamps,
    ) -> Result<Option<Decision>, CatalogError> {
        let (is_deletion, received) =
            (self.change.state == SourceState::Deleted, &self.change.stamps);
        if is_deletion && stamps.survived.is_some_and(|it| it >= self.aligned(received.data, it)) {
            return Ok(Some(Decision::Keep(ReplicaOutcome::Ignored)));
        }
        if self.retains_versions {
            return Err(CatalogError::Locked);
        }
        let mut missed = object.lock;
        if self.is_from_site() && !received.is_blind {
            let (seen, local) = (received.fields(), stamps.fields());
            missed.retention.take_if(|_| seen.retention.covers(&local.retention));
            missed.hold.take_if(|_| seen.hold.covers(&local.hold));
        }
        match missed.check_deletion(Bypass::Nothing, self.lock_time) {
            // Only a sender that names the origin can restore the version.
            Err(_) if is_deletion && self.is_from_site() && self.change.origin.is_some() => {
                let stamps = Stamps {
                    survived: Some(received.data),
                    metadata: stamps.metadata.max(received.metadata).successor(),
                    fields: Some(Box::new(stamps.fields())),
                    ..stamps.clone()
                };
                Ok(Some(Decision::Amend(Box::new(StoredObject {
                    stamps: Some(Box::new(stamps)),
                    ..object.clone()
                }))))
            }
            result => result.map(|()| None),
        }
    }

    /// Returns the subscribers of the change. `amended` is the result of a merge of metadata.
    pub(super) fn relay(&self, amended: Option<&StoredObject>) -> Relay {
        match amended.and_then(|object| object.stamps.as_deref()) {
            Some(merged) if merged.metadata != self.change.stamps.metadata => Relay::Echo,
            // A deletion without an origin may be an expiry.
            None if self.change.state == SourceState::Deleted
                && (self.change.stamps.is_replica || self.change.origin.is_none()) =>
            {
                Relay::Sites
            }
            None if self.change.kind == EventKind::Existing => Relay::Backfill,
            _ => Relay::Onward,
        }
    }

    /// Returns the contents of the replica if it replaces the state `replaced`, or `None`
    /// if its data is missing.
    pub(super) fn contents(&self, replaced: ChangeStamp) -> Option<VersionContents> {
        let (is_null, written, tail) =
            (self.change.is_null, self.change.written, self.change.name.tail());
        let arrival = self.retains_versions.then(|| Box::new(Arrival::at(self.now)));
        let Some(source) = self.change.object() else {
            let inline = Bytes::new();
            return Some(VersionContents { object: None, is_null, written, inline, arrival, tail });
        };
        let body = self.body.as_ref()?;
        let (checksums, later_checksums) = split_by_compatibility(source.checksums.clone());
        let rule = self.lock_rule.filter(|_| !self.is_from_site()).unwrap_or_default();
        let modified = Some(UnixMillis(written.millis()));
        let object = StoredObject {
            size: source.size,
            etag: source.etag.clone(),
            headers: source.headers.clone(),
            checksums,
            later_checksums,
            parts: source.parts.clone(),
            body: body.location.clone(),
            upload: None,
            lock: source.lock.under(&rule, self.now),
            settings: ObjectSettings { written: modified, ..source.settings.clone() },
            data_write: None,
            imported: None,
            class: body.class,
            encryption: body.encryption.clone(),
            compression: body.compression.clone(),
            stamps: Some(Box::new(self.stamps(replaced))),
        };
        let inline = body.inline.clone();
        Some(VersionContents { object: Some(object), is_null, written, inline, arrival, tail })
    }

    /// Returns `local` with the metadata of `object`. A backup saves the tags and locks that change.
    pub(super) fn amended(
        &self,
        mut local: VersionContents,
        object: StoredObject,
    ) -> VersionContents {
        let attributes = |it: &StoredObject| (it.settings.tags.clone(), it.lock);
        let replaced = local.object.as_ref().map(attributes);
        if let Some(old) = replaced.filter(|it| self.retains_versions && *it != attributes(&object))
        {
            let unrecorded = Box::new(Arrival::at(local.effective()));
            local.arrival.get_or_insert(unrecorded).save(old, self.now);
        }
        VersionContents { object: Some(object), ..local }
    }

    /// Returns the kind of the event that the replica causes if it replaces the local state.
    pub(super) const fn event_kind(&self) -> EventKind {
        match &self.change.state {
            SourceState::Object(_) if self.change.kind.is_creation() => self.change.kind,
            SourceState::Object(_) => EventKind::Put,
            SourceState::Marker
                if self.is_from_site() && matches!(self.change.kind, EventKind::ExpireMarker) =>
            {
                EventKind::ExpireMarker
            }
            SourceState::Marker => EventKind::DeleteMarker,
            SourceState::Deleted
                if self.is_from_site()
                    && (self.change.stamps.is_expiry
                        || matches!(self.change.kind, EventKind::Expire)) =>
            {
                EventKind::Expire
            }
            SourceState::Deleted | SourceState::Withdrawn { .. } => EventKind::Delete,
        }
    }
}
