//! The merge of the tags, the ACL and the locks of an object that both clusters have. This module
//! performs no I/O.
//!
//! # Invariants
//! 1. Between sites, a lock is weakened only by a change that has seen it (I13).
//! 2. A merged state that differs from an input has a greater metadata stamp than that input, so a
//!    replication target, which compares only that stamp, ends up with the merged state.

use std::cmp::Ordering;

use quorate_registry::settings::EventKind;
use quorate_registry::{Retention, RetentionMode};

use super::admission::{ReplicaRights, ReplicaSender};
use super::change::{ReplicaOutcome, SourceObject};
use super::merge::{Decision, Incoming};
use quorate_catalog::stored::{LockVector, Stamps, StoredObject};
use quorate_catalog::{Bypass, CatalogError, LegalHold, ObjectLock, ObjectSettings};

/// Returns the value whose writer has seen the other one, or else `stronger` of the two.
fn merge_lock<T: Copy>(
    (ours, our_vector): (Option<T>, &LockVector),
    (theirs, their_vector): (Option<T>, &LockVector),
    stronger: fn(T, T) -> T,
) -> Option<T> {
    match (our_vector.covers(their_vector), their_vector.covers(our_vector)) {
        (true, false) => ours,
        (false, true) => theirs,
        _ => ours.into_iter().chain(theirs).reduce(stronger),
    }
}

fn stronger_retention(one: Retention, other: Retention) -> Retention {
    let mode = if one.mode == other.mode { one.mode } else { RetentionMode::Compliance };
    Retention { mode, until: one.until.max(other.until) }
}

fn stronger_hold(one: LegalHold, other: LegalHold) -> LegalHold {
    if one == LegalHold::On { one } else { other }
}

impl Incoming {
    /// Merges the metadata of `source` into `local`, which has the same data and the stamps `stamps`.
    pub(super) fn against_metadata(
        &self,
        source: &SourceObject,
        local: &StoredObject,
        stamps: &Stamps,
    ) -> Result<Decision, CatalogError> {
        let mut merged = local.clone();
        let new_stamps = match &self.sender {
            ReplicaSender::Site(_) => self.merge_from_site(source, &mut merged, stamps),
            ReplicaSender::Bucket(rights) => {
                self.merge_from_bucket((source, rights), &mut merged, stamps)?
            }
        };
        Ok(match new_stamps.filter(|new| new != stamps || merged != *local) {
            Some(new) => {
                Decision::Amend(Box::new(StoredObject { stamps: Some(Box::new(new)), ..merged }))
            }
            None => Decision::Keep(ReplicaOutcome::Ignored),
        })
    }

    /// Merges each field into `object`, and returns the new stamps unless the change is outdated.
    fn merge_from_site(
        &self,
        source: &SourceObject,
        object: &mut StoredObject,
        stamps: &Stamps,
    ) -> Option<Stamps> {
        let (received, is_backfill) =
            (&self.change.stamps, self.change.kind == EventKind::Existing);
        let settings =
            ObjectSettings { written: object.settings.written, ..source.settings.clone() };
        let (before, sent) =
            ((object.settings.clone(), object.lock), (settings.clone(), source.lock));
        let (mut ours, theirs) = (stamps.fields(), received.fields());
        if is_backfill && received.fields.is_none() && received.metadata < stamps.metadata {
            return None;
        }
        object.lock = self.merge_site_locks(source.lock, object.lock, stamps);
        if received.metadata == stamps.metadata
            && (ours == theirs || received.fields.is_none())
            && is_backfill
        {
            // Equal stamps can hide a change that was made while the bucket was not replicated.
            object.settings = settings;
            return Some(stamps.clone());
        }
        if theirs.acl > ours.acl {
            object.settings = ObjectSettings { tags: before.0.tags.clone(), ..settings.clone() };
        }
        if theirs.tags > ours.tags {
            object.settings.tags = settings.tags;
        }
        ours.merge(&theirs);
        let (merged, mut metadata) =
            ((object.settings.clone(), object.lock), stamps.metadata.max(received.metadata));

        if (metadata == stamps.metadata && merged != before)
            || (metadata == received.metadata && merged != sent)
        {
            metadata = metadata.successor();
        }
        let fields = (!metadata.is_zero()).then(|| Box::new(ours));
        Some(Stamps {
            metadata,
            fields,
            survived: stamps.survived.max(received.survived),
            ..stamps.clone()
        })
    }

    fn merge_site_locks(
        &self,
        source: ObjectLock,
        local: ObjectLock,
        stamps: &Stamps,
    ) -> ObjectLock {
        let received = &self.change.stamps;
        let (ours, theirs, is_latest) =
            (stamps.fields(), received.fields(), received.metadata >= stamps.metadata);
        let merged = ObjectLock {
            retention: merge_lock(
                (local.retention, &ours.retention),
                (source.retention, &theirs.retention),
                stronger_retention,
            ),
            hold: merge_lock((local.hold, &ours.hold), (source.hold, &theirs.hold), stronger_hold),
        };
        // Stored stamps may lack vectors. Only the kind of the change then shows a deliberate release.
        match self.change.kind {
            _ if received.fields.is_some() || !is_latest => merged,
            EventKind::PutLegalHold => ObjectLock { hold: source.hold, ..merged },
            EventKind::PutRetention => local
                .retained(source.retention, Bypass::Governance, self.lock_time)
                .map_or(merged, |lock| ObjectLock { retention: lock.retention, ..merged }),
            _ => merged,
        }
    }

    /// Works like [`Incoming::merge_from_site`] for bucket replication, whose latest change wins.
    fn merge_from_bucket(
        &self,
        (source, rights): (&SourceObject, &ReplicaRights),
        object: &mut StoredObject,
        stamps: &Stamps,
    ) -> Result<Option<Stamps>, CatalogError> {
        let received = self.change.stamps.metadata;
        let order = match self.common_source(stamps) {
            Some(source) => received.cmp(&source.metadata),
            None => self.aligned(received, stamps.metadata).cmp(&stamps.metadata),
        };
        // A repair replaces the tags of a removed site, but that site's locks still protect the data.
        if self
            .common_source(stamps)
            .is_some_and(|it| self.repairs_abandoned(received, it.metadata))
            && rights.may_tag
            && object.settings.tags != source.settings.tags
        {
            object.settings.tags = source.settings.tags.clone();
            let metadata = stamps.metadata.successor();
            return Ok(Some(Stamps { metadata, fields: None, ..stamps.clone() }));
        }
        // The sites will merge the lock of a failed home, which may be lost before it returns.
        if self.common_source(stamps).is_some_and(|it| received.term < it.metadata.term) {
            let (lock, sent) = (&mut object.lock, source.lock);
            match self.change.kind {
                EventKind::PutRetention => {
                    lock.retention =
                        lock.retention.into_iter().chain(sent.retention).reduce(stronger_retention)
                }
                EventKind::PutLegalHold => {
                    lock.hold = lock.hold.into_iter().chain(sent.hold).reduce(stronger_hold)
                }
                _ => {}
            }
            return Ok(Some(stamps.clone()));
        }
        // A restored source has earlier metadata than its backup, which saves what a repair replaces.
        let is_restored = self.overrides && self.retains_versions && self.change.origin.is_none();
        let order = if is_restored { order.max(Ordering::Equal) } else { order };
        // Equal stamps can hide a change that was made while the bucket was not replicated.
        if order.is_lt() || (order.is_eq() && self.change.kind != EventKind::Existing) {
            return Ok(None);
        }
        if rights.may_tag {
            object.settings.tags = source.settings.tags.clone();
        }
        object.lock = self.merged_lock(source.lock, object.lock)?;
        if order.is_eq() {
            return Ok(Some(stamps.clone()));
        }
        let new = self.stamps(stamps.latest());
        Ok(Some(Stamps {
            metadata: new.metadata.max(stamps.metadata.successor()),
            fields: None,
            survived: stamps.survived.max(new.survived),
            source: new.source.filter(|_| stamps.is_replica),
            ..stamps.clone()
        }))
    }

    /// Merges the locks of bucket replication, which never weakens an active retention period.
    fn merged_lock(
        &self,
        source: ObjectLock,
        local: ObjectLock,
    ) -> Result<ObjectLock, CatalogError> {
        let retention = source.retention.or(local.retention);
        // The sites of the source merge a governance and a compliance retention into the stronger one.
        let is_merged = self.change.origin.is_some()
            && retention
                .zip(local.retention)
                .is_some_and(|(new, old)| stronger_retention(new, old) == new);
        let bypass = if is_merged { Bypass::Governance } else { Bypass::Nothing };
        let lock = match local.retained(retention, bypass, self.lock_time) {
            Err(error) if self.change.kind == EventKind::PutRetention => return Err(error),
            result => result.unwrap_or(local),
        };
        Ok(ObjectLock { hold: source.hold.or(local.hold), ..lock })
    }
}
