//! The rules that merge a received change with the local state. This module performs no I/O.

use bytes::Bytes;

use crate::checksum::split_by_compatibility;
use crate::error::CatalogError;
use crate::locks::{Bypass, ObjectLock};
use crate::records::ObjectSettings;
use crate::rows::{
    ChangeStamp, ObjectRow, OutboxRow, Stamps, StoredObject, VersionContents, VersionName,
    VersionRow, VersionState,
};
use quorate_base::env::UnixMillis;
use quorate_base::env::mutation::{Mutation, is_planted};
use quorate_cluster::tables::Version;
use quorate_registry::LockRule;
use quorate_registry::settings::EventKind;

use super::admission::ReplicaSender;
use super::change::{ReplicaChange, ReplicaOutcome, SourceObject, SourceState};
use super::data::ReceivedBody;

/// The effect of a change on the local state.
#[derive(Debug)]
pub(super) enum Decision {
    /// The local state stays as it is.
    Keep(ReplicaOutcome),
    /// The local data stays, and this object replaces its metadata.
    Amend(Box<StoredObject>),
    /// The change replaces the local state. The value is the term of the replaced state.
    Replace(u64),
}

/// An admitted change, with the circumstances that its merge depends on.
#[derive(Clone, Debug)]
pub(super) struct Incoming {
    pub(super) change: ReplicaChange,
    pub(super) sender: ReplicaSender,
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

    /// Returns the stamps to store if the change replaces a state of the term `replaced`.
    pub(super) fn stamps(&self, replaced: u64) -> Stamps {
        let local = ChangeStamp { term: self.term.max(replaced), ..ChangeStamp::default() };
        let Stamps { data, metadata, is_replica } = self.change.stamps;
        let metadata = match metadata == ChangeStamp::default() {
            true => metadata,
            false => self.aligned(metadata, local),
        };
        Stamps { data: self.aligned(data, local), metadata, is_replica }
    }

    /// Returns the decision for a change that lost against the stamp `winner`.
    fn lost_to(&self, winner: ChangeStamp) -> Decision {
        // An object that the sender merely passes on may be from any earlier term.
        let is_write = self.change.kind != EventKind::Existing;
        match self.is_from_site() && is_write && winner.term > self.change.stamps.latest().term {
            true => Decision::Keep(ReplicaOutcome::Conflict),
            false => Decision::Keep(ReplicaOutcome::Ignored),
        }
    }

    /// Merges the change with the deletion of an unversioned object, if there was one.
    pub(super) fn against_deletion(&self, deleted: Option<&Stamps>) -> Decision {
        let Some(&Stamps { data, .. }) = deleted else { return Decision::Replace(0) };
        match self.aligned(self.change.stamps.data, data) > data {
            true => Decision::Replace(data.term),
            false => self.lost_to(data),
        }
    }

    /// Merges the change with the local contents of the same version.
    pub(super) fn against_contents(
        &self,
        local: &VersionContents,
    ) -> Result<Decision, CatalogError> {
        let is_deletion = self.change.state == SourceState::Deleted;
        let Some(object) = &local.object else {
            return Ok(match is_deletion {
                true => Decision::Replace(0),
                false => Decision::Keep(ReplicaOutcome::Ignored),
            });
        };
        let stamps = object.stamps_at(local.written);
        if self.change.name == VersionName::FIRST {
            let data = self.aligned(self.change.stamps.data, stamps.data);
            let is_repair = self.overrides && !is_deletion && !stamps.is_replica;
            if data > stamps.data || is_repair || is_planted(Mutation::ReplicaIgnoresStamps) {
                self.check_removal(object, &stamps)?;
                return Ok(Decision::Replace(stamps.data.term));
            }
            if data < stamps.data || is_deletion {
                return Ok(self.lost_to(stamps.data));
            }
        } else if is_deletion {
            return self.check_removal(object, &stamps).map(|()| Decision::Replace(0));
        }
        match self.change.object() {
            Some(source) if source.etag == object.etag && source.size == object.size => {
                self.against_metadata(source, object, stamps)
            }
            _ => Ok(Decision::Keep(ReplicaOutcome::Ignored)),
        }
    }

    /// Merges the change with a version's row, while the object record does not hold the version.
    pub(super) fn against_row(&self, row: Option<&VersionRow>) -> Result<Decision, CatalogError> {
        let Some(row) = row else { return Ok(Decision::Replace(0)) };
        if let Some(contents) = &row.stored {
            return self.against_contents(contents);
        }
        let is_deletion = self.change.state == SourceState::Deleted;
        Ok(match row.outbox().and_then(|outbox| outbox.deleted.as_deref()) {
            Some(deleted) if self.change.name == VersionName::FIRST => {
                self.against_deletion(Some(deleted))
            }
            Some(_) => Decision::Keep(ReplicaOutcome::Ignored),
            // A tombstone without a source only restates that the row is absent. Any other one is a
            // local deletion that no other cluster learns about.
            None if row.source == Version::unminted().order() || self.overrides || is_deletion => {
                Decision::Replace(0)
            }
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
            || (floor >= Some(name) && !is_planted(Mutation::NullFloorIgnored))
            || (name == VersionName::FIRST
                && matches!(self.against_deletion(deleted), Decision::Keep(_)))
    }

    /// Checks that the change may remove `object`. A site has checked the locks that it knew.
    fn check_removal(&self, object: &StoredObject, stamps: &Stamps) -> Result<(), CatalogError> {
        let is_checked = self.is_from_site() && stamps.metadata <= self.change.stamps.metadata;
        if is_checked {
            Ok(())
        } else {
            object.lock.check_deletion(Bypass::Nothing, self.lock_time)
        }
    }

    fn against_metadata(
        &self,
        source: &SourceObject,
        local: &StoredObject,
        stamps: Stamps,
    ) -> Result<Decision, CatalogError> {
        let received = self.aligned(self.change.stamps.metadata, stamps.metadata);
        // Equal stamps can hide a change that was made while a bucket was not replicated.
        let is_resync = self.change.kind == EventKind::Existing && received == stamps.metadata;
        if received <= stamps.metadata && !is_resync {
            return Ok(self.lost_to(stamps.metadata));
        }
        let mut object = local.clone();
        match &self.sender {
            ReplicaSender::Site(_) => {
                let written = local.settings.written;
                object.settings = ObjectSettings { written, ..source.settings.clone() };
                object.lock = source.lock;
            }
            ReplicaSender::Bucket(rights) => {
                if rights.may_tag {
                    object.settings.tags = source.settings.tags.clone();
                }
                object.lock = self.merged_lock(source.lock, local.lock)?;
            }
        }
        if is_resync && object == *local {
            return Ok(Decision::Keep(ReplicaOutcome::Ignored));
        }
        let metadata = self.stamps(stamps.latest().term).metadata;
        object.stamps = Some(Box::new(Stamps { metadata, ..stamps }));
        Ok(Decision::Amend(Box::new(object)))
    }

    /// Merges the locks of bucket replication, which never weakens an active retention period.
    fn merged_lock(
        &self,
        source: ObjectLock,
        local: ObjectLock,
    ) -> Result<ObjectLock, CatalogError> {
        let retention = source.retention.or(local.retention);
        let lock = match local.retained(retention, Bypass::Nothing, self.lock_time) {
            Err(error) if self.change.kind == EventKind::PutRetention => return Err(error),
            result => result.unwrap_or(local),
        };
        Ok(ObjectLock { hold: source.hold.or(local.hold), ..lock })
    }

    /// Returns the contents of the replica if it replaces a state of the term `replaced`, or `None`
    /// if its data is missing.
    pub(super) fn contents(&self, replaced: u64) -> Option<VersionContents> {
        let (is_null, written) = (self.change.is_null, self.change.written);
        let Some(source) = self.change.object() else {
            return Some(VersionContents { object: None, is_null, written, inline: Bytes::new() });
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
            class: body.class,
            encryption: body.encryption.clone(),
            stamps: Some(Box::new(self.stamps(replaced))),
        };
        let inline = body.inline.clone();
        Some(VersionContents { object: Some(object), is_null, written, inline })
    }

    /// Returns the kind of the event that the replica causes if it replaces the local state.
    pub(super) const fn event_kind(&self) -> EventKind {
        match &self.change.state {
            SourceState::Object(_) if self.change.kind.is_creation() => self.change.kind,
            SourceState::Object(_) => EventKind::Put,
            SourceState::Marker => EventKind::DeleteMarker,
            SourceState::Deleted => EventKind::Delete,
        }
    }
}
