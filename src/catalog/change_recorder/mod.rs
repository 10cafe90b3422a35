//! The change recorder, which derives the outbox of a new row from the row that it replaces. It
//! runs inside Paxos rounds and performs no I/O.

mod relay;
mod version_notes;

pub use relay::Relay;
use std::sync::Arc;
pub use version_notes::VersionNote;

use parking_lot::Mutex;

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::env::mutation::has_bug;
use quorate_base::types::{Key, SortedMap};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{
    BucketSettings, ChangeSource, EventKind, ObjectChange, Purpose, SiteAccess, Subscription, Tags,
};

use super::changes::outbox_state::{DROPPED, OverflowPolicy};
use super::changes::stamper::{ChangeStamper, raise_null_floor};
use super::changes::write_context::WriteContext;
use super::error::CatalogError;
use super::rows::{
    ChangeSummary, ObjectRow, Outbox, Stamps, StoredObject, VersionId, VersionName, VersionRow,
    VersionState,
};
use super::service::Catalog;

/// The meaning of an update of an object record for subscribers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Effect {
    /// The update stores a new object, a delete marker or a tombstone.
    #[default]
    Write,
    /// The update keeps the object's data. It causes an event if clients can see a difference.
    Metadata,
    /// The update only completes a change that another row records with the given sequencer.
    RecordedElsewhere(u64),
    /// The update applies a change of another cluster, which has its own stamps.
    Replica(Box<ReplicaEffect>),
}

/// The meaning of an update that applies a change of another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaEffect {
    /// The kind of the event, if the update adds or deletes an object or a version.
    pub kind: Option<EventKind>,
    /// Whether the update changes metadata, in which case the kind of the event is inferred.
    pub changes_metadata: bool,
    /// The version that the change concerns, which may not be the current version.
    pub version: Option<VersionId>,
    /// The object that was added or deleted, if the row does not hold it.
    pub object: Option<StoredObject>,
    /// The stamps of a deletion.
    pub deleted: Option<Stamps>,
    /// The name of a deleted `null` version.
    pub null_floor: Option<VersionName>,
    /// The term of a `null` version that becomes the newest one.
    pub null_term: Option<u64>,
    /// The subscribers to which the change is passed on.
    pub relay: Relay,
    /// The record that the update adds to a version's row.
    pub note: Option<VersionNote>,
    /// The time at which the change arrived, if the update finishes it later.
    pub received: Option<UnixMillis>,
}

/// The reason that a subscribed row was not written.
#[derive(Debug)]
pub(super) enum RecordError {
    /// The outbox must first move its entries to an overflow row.
    OutboxFull,
    /// The write was rejected.
    Rejected(CatalogError),
}

impl From<CatalogError> for RecordError {
    fn from(error: CatalogError) -> Self {
        Self::Rejected(error)
    }
}

/// A change that is about to be added to an outbox.
struct Draft<'a> {
    kind: EventKind,
    version: Option<VersionId>,
    /// The object before the change.
    before: Option<&'a StoredObject>,
    /// The object after the change.
    after: Option<&'a StoredObject>,
    is_version_deletion: bool,
    relay: Relay,
}

/// The inputs from which one write derives its outbox entry.
pub struct ChangeRecorder {
    settings: Arc<BucketSettings>,
    is_versioned: bool,
    key: Key,
    context: Arc<WriteContext>,
    /// The lower bound of the sequencer, and the time of the change.
    times: (HybridTime, UnixMillis),
    /// The targets whose backlog has reached its limit.
    overflowing: Arc<SortedMap<String, OverflowPolicy>>,
    /// The targets for which the latest attempt dropped its event.
    dropped: Mutex<Vec<String>>,
    /// The source of the write's stamp, if other clusters receive the bucket's objects.
    stamper: Option<ChangeStamper>,
}

impl Catalog {
    /// Returns the recorder for a write whose sequencer must be at least `floor`.
    pub fn change_recorder(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        floor: HybridTime,
    ) -> Arc<ChangeRecorder> {
        let mut overflowing = self.outbox.overflowing.load_full();
        for subscription in bucket.settings.subscriptions.of(Purpose::Notification) {
            let name = &subscription.target;
            if self.registry().target(name).is_some_and(|it| it.connection.disabled) {
                Arc::make_mut(&mut overflowing).insert(name.clone(), OverflowPolicy::Drop);
            }
        }
        Arc::new(ChangeRecorder {
            settings: Arc::clone(&bucket.settings),
            is_versioned: bucket.is_versioned(),
            key: key.clone(),
            context: self.context.clone().unwrap_or_default(),
            times: (floor, self.coordinator.context().clock.wall()),
            overflowing,
            dropped: Mutex::default(),
            stamper: self.change_stamper(bucket, floor),
        })
    }
}

impl ChangeRecorder {
    /// Returns the outbox of the object record `new`, which replaces `current`, and stamps `new`.
    pub(super) fn for_object(
        &self,
        current: Option<&ObjectRow>,
        new: &mut ObjectRow,
        effect: &Effect,
    ) -> Result<Outbox, RecordError> {
        let mut outbox = carried(current.and_then(|row| row.outbox.as_deref()));
        let before = current.and_then(|row| row.object.as_ref());
        let kind = match (effect, &new.object) {
            (Effect::RecordedElsewhere(sequencer), _) => {
                outbox.sequencer = outbox.sequencer.max(*sequencer);
                None
            }
            (Effect::Replica(replica), after) => self.replica_kind(replica, before, after.as_ref()),
            (Effect::Metadata, after) => self.metadata_kind(before, after.as_ref()),
            (Effect::Write, Some(object)) => Some(self.creation_kind(object)),
            (Effect::Write, None) if new.version_state.is_some() => Some(self.marker_kind()),
            (Effect::Write, None) => Some(self.deletion_kind()),
        };
        self.stamp_record((current, new), (effect, kind), &mut outbox);
        let is_removal = new.object.is_none() && new.version_state.is_none();
        if is_removal && matches!(effect, Effect::RecordedElsewhere(_)) {
            self.retain_for_import(&mut outbox);
        }
        let Some(kind) = kind else { return Ok(outbox) };
        let (version, before, after) = match effect {
            // The replica is in its own row, and may be older than the current version.
            Effect::Replica(it) if it.object.is_some() => (it.version, None, it.object.as_ref()),
            Effect::Replica(it) if kind.is_deletion() => (it.version, before, None),
            _ => (new.version_state.as_ref().map(VersionState::id), before, new.object.as_ref()),
        };
        let count = outbox.entries.len();
        let was_full = outbox.is_full();
        let relay = match effect {
            Effect::Replica(it) => it.relay,
            _ => Relay::default(),
        };
        let draft = Draft { kind, version, before, after, is_version_deletion: false, relay };
        if let Some(event) = self.add_in_event_order(&mut outbox, current, draft)? {
            let stamps =
                new.object.as_mut().map_or(&mut outbox.deleted, |object| &mut object.stamps);
            stamps.iter_mut().for_each(|stamps| stamps.event = Some(event));
        }
        if let (Effect::Replica(replica), Some(entry)) = (effect, outbox.entries.get_mut(count)) {
            // A restored site recognizes its outdated changes by their time.
            entry.time = replica.received.unwrap_or(entry.time);
        }
        match was_full && outbox.entries.len() > count {
            true => Err(RecordError::OutboxFull),
            false => Ok(outbox),
        }
    }

    /// Records the deletion of a key's last version in its object record, which is the only row
    /// that an import consults.
    fn retain_for_import(&self, outbox: &mut Outbox) {
        for import in self.settings.subscriptions.of(Purpose::Import) {
            if outbox.pending(import.id).next().is_none() {
                let summary = ChangeSummary::bare(EventKind::Delete, None);
                outbox.push(self.times, vec![import.id], summary);
            }
        }
    }

    /// Stores the stamps of a change in the object record `new` and in its outbox.
    fn stamp_record(
        &self,
        (current, new): (Option<&ObjectRow>, &mut ObjectRow),
        (effect, kind): (&Effect, Option<EventKind>),
        outbox: &mut Outbox,
    ) {
        if self.stamper.is_some() || self.context.is_replica() {
            raise_null_floor(current, new, outbox);
        }
        match (effect, &self.stamper) {
            (Effect::Replica(replica), _) => {
                outbox.deleted = replica.deleted.clone().map(Box::new).or(outbox.deleted.take());
                outbox.null_floor = outbox.null_floor.max(replica.null_floor);
                outbox.null_term = replica.null_term.or(outbox.null_term);
            }
            (Effect::Write, Some(stamper)) => stamper.stamp_write(current, new, outbox),
            (Effect::Metadata, Some(stamper)) => {
                let written = current.map(ObjectRow::written).unwrap_or_default();
                if let Some((kind, object)) =
                    kind.filter(|it| it.is_metadata_change()).zip(new.object.as_mut())
                {
                    stamper.stamp_metadata(kind, object, written);
                }
            }
            _ => {}
        }
    }

    /// Returns the outbox of the version row `new`, which replaces `current`, and stamps `new`.
    /// `deleted` is the object that the update deletes, if any. The object record may still hold
    /// that object, in which case the deletion can be void. The dispatcher checks this before it
    /// delivers the entry.
    pub(super) fn for_version(
        &self,
        (current, new): (Option<&VersionRow>, &mut VersionRow),
        version: VersionId,
        deleted: Option<&StoredObject>,
    ) -> Result<Outbox, CatalogError> {
        let mut outbox = carried(current.and_then(|row| row.outbox.as_deref()));
        let before = current.and_then(VersionRow::object).or(deleted);
        let kind = if new.stored.is_none() {
            drop_void_deletions(&mut outbox);
            let is_blind = new.source == VersionRow::source_of(None);
            let stamps = self.stamper.map(|it| it.stamps_of_deletion(before));
            outbox.deleted = stamps.map(|stamps| Box::new(Stamps { is_blind, ..stamps }));
            Some(self.deletion_kind())
        } else {
            self.metadata_kind(before, new.object())
        };
        if let Some((stamper, kind)) = self.stamper.zip(kind.filter(|it| it.is_metadata_change())) {
            stamper.stamp_version(kind, new);
        }
        self.add_to_version(outbox, (kind, Relay::default()), (Some(version), before), new)
    }

    /// Works like `for_version` for a change of another cluster.
    pub fn for_received_version(
        &self,
        (current, new): (Option<&VersionRow>, &VersionRow),
        effect: &ReplicaEffect,
    ) -> Result<Outbox, CatalogError> {
        let mut outbox = carried(current.and_then(|row| row.outbox.as_deref()));
        let before = current.and_then(VersionRow::object).or(effect.object.as_ref());
        let repeats = current.is_some_and(|row| row.stored.is_none() && row.source == new.source);
        if new.stored.is_none() && !repeats {
            drop_void_deletions(&mut outbox);
        }
        outbox.deleted = effect.deleted.clone().map(Box::new);
        outbox.null_term = effect.null_term.or(outbox.null_term);
        if let Some(note) = effect.note {
            self.add_note(&mut outbox, note, effect.version);
        }
        let kind = self.replica_kind(effect, before, new.object());
        self.add_to_version(outbox, (kind, effect.relay), (effect.version, before), new)
    }

    fn add_to_version(
        &self,
        mut outbox: Outbox,
        (kind, relay): (Option<EventKind>, Relay),
        (version, before): (Option<VersionId>, Option<&StoredObject>),
        new: &VersionRow,
    ) -> Result<Outbox, CatalogError> {
        let Some(kind) = kind else { return Ok(outbox) };
        let (is_version_deletion, after) = (new.stored.is_none(), new.object());
        // A version row has no overflow rows. Its one deletion is always accepted, and so is the
        // change of another site, because two full rows would wait for each other.
        if outbox.is_full() && !is_version_deletion && self.sending_site().is_none() {
            let reason = "too many changes of this version have not been delivered yet; check the \
                          bucket's targets with 'quorate target list'";
            return Err(CatalogError::SlowDown { reason: reason.to_owned() });
        }
        self.add(&mut outbox, &Draft { kind, version, before, after, is_version_deletion, relay })?;
        if is_version_deletion {
            self.add_withdrawal(&mut outbox, version);
        }
        relay::fold_relayed_changes(&mut outbox);
        Ok(outbox)
    }

    fn replica_kind(
        &self,
        effect: &ReplicaEffect,
        before: Option<&StoredObject>,
        after: Option<&StoredObject>,
    ) -> Option<EventKind> {
        if !effect.changes_metadata {
            return effect.kind;
        }
        // The other clusters need the merged stamps even if no field has changed here.
        self.metadata_kind(before, after).or(self.sending_site().map(|_| EventKind::PutAcl))
    }

    /// Counts the events that the committed write dropped.
    pub fn count_dropped(&self) {
        for target in self.dropped.lock().drain(..) {
            DROPPED.with_label_values(&[target]).inc();
        }
    }

    /// Adds an entry for the subscriptions that select the change, if there are any.
    fn add(&self, outbox: &mut Outbox, draft: &Draft<'_>) -> Result<(), CatalogError> {
        // Each site moves its own data between classes, and only the home announces it.
        if draft.kind == EventKind::Transition
            && self.settings.site_access != SiteAccess::Absent
            && !self.settings.is_home()
        {
            return Ok(());
        }
        if let Some(reason) = self.settings.write_refusal(&self.context.source) {
            return Err(CatalogError::SlowDown { reason });
        }
        let subscribers = self.subscribers(draft)?;
        if subscribers.is_empty() {
            return Ok(());
        }
        let mut summary = ChangeSummary::bare(draft.kind, draft.version);
        if let Some(object) = draft.after {
            (summary.size, summary.etag) = (object.size, object.etag.clone());
        }
        let (notified, replicated): (Vec<&Subscription>, Vec<_>) =
            subscribers.iter().partition(|it| it.purpose() == Purpose::Notification);
        if !notified.is_empty() {
            let is_reported = |(name, _): &&(String, String)| {
                name == "content-type" || name.starts_with("x-amz-meta-")
            };
            let headers = draft.after.iter().flat_map(|object| &object.headers);
            summary.headers = headers.filter(is_reported).cloned().collect();
            summary.requester.clone_from(&self.context.requester);
        }
        self.sending_site().into_iter().for_each(|site| summary.set_relayed_from(site));
        if !self.is_versioned {
            replicated.iter().for_each(|subscription| outbox.coalesce(subscription.id));
        }
        outbox.push(self.times, subscribers.iter().map(|it| it.id).collect(), summary);
        Ok(())
    }

    /// Returns the subscriptions that select the change and have capacity for it.
    fn subscribers(&self, draft: &Draft<'_>) -> Result<Vec<&Subscription>, CatalogError> {
        let (subscriptions, no_tags) = (&self.settings.subscriptions, Tags::default());
        let change = ObjectChange {
            kind: draft.kind,
            key: self.key.as_str(),
            tags: draft.after.or(draft.before).map_or(&no_tags, |object| &object.settings.tags),
            is_version_deletion: draft.is_version_deletion,
            // During an import, a missing object may still exist in the origin.
            is_observable: draft.after.or(draft.before).is_some()
                || draft.version.is_some()
                || subscriptions.of(Purpose::Import).next().is_some(),
            source: &self.context.source,
        };
        let (mut selected, mut dropped) = (Vec::new(), Vec::new());
        for subscription in subscriptions.iter().filter(|it| self.is_selected(it, &change, draft)) {
            let target = &subscription.target;
            let is_limited = subscription.purpose() == Purpose::Notification;
            match self.overflowing.get(target).filter(|_| is_limited) {
                None => selected.push(subscription),
                Some(OverflowPolicy::Drop) => dropped.push(target.clone()),
                Some(OverflowPolicy::Block) => {
                    let reason = format!(
                        "the event target '{target}' has reached its limit of pending events; ask \
                         the operator to check it with 'quorate target test {target}'"
                    );
                    return Err(CatalogError::SlowDown { reason });
                }
            }
        }
        *self.dropped.lock() = dropped;
        Ok(selected)
    }

    fn creation_kind(&self, object: &StoredObject) -> EventKind {
        let inferred = if object.upload.is_some() { EventKind::Complete } else { EventKind::Put };
        self.context.kind.filter(|kind| kind.is_creation()).unwrap_or(inferred)
    }

    fn deletion_kind(&self) -> EventKind {
        match self.context.source {
            ChangeSource::Lifecycle => EventKind::Expire,
            _ => EventKind::Delete,
        }
    }

    fn marker_kind(&self) -> EventKind {
        match self.context.source {
            ChangeSource::Lifecycle => EventKind::ExpireMarker,
            _ => EventKind::DeleteMarker,
        }
    }

    /// Returns the kind of a metadata change, or `None` if only the location of the data changed.
    fn metadata_kind(
        &self,
        before: Option<&StoredObject>,
        after: Option<&StoredObject>,
    ) -> Option<EventKind> {
        let (before, after) = (before?, after?);
        let (old, new) = (&before.settings, &after.settings);
        let differences = [
            (old.tags != new.tags && new.tags.is_empty(), EventKind::DeleteTagging),
            (old.tags != new.tags, EventKind::PutTagging),
            (old.acl != new.acl, EventKind::PutAcl),
            (before.lock.retention != after.lock.retention, EventKind::PutRetention),
            (before.lock != after.lock, EventKind::PutLegalHold),
            (before.class != after.class, EventKind::Transition),
        ];
        let inferred = differences.into_iter().find_map(|(differs, kind)| differs.then_some(kind));
        self.context.kind.filter(|kind| kind.is_metadata_change()).or(inferred)
    }
}

/// Removes the earlier deletions of a version. They were void, because the version still existed.
fn drop_void_deletions(outbox: &mut Outbox) {
    let is_deletion = |it: &ChangeSummary| it.kind.is_deletion();
    outbox.entries.retain(|entry| !entry.summary.as_ref().is_some_and(is_deletion));
}

/// Returns the outbox with which a write starts.
fn carried(current: Option<&Outbox>) -> Outbox {
    let mut outbox = current.cloned().unwrap_or_default();
    if has_bug("overwrite-drops-outbox") {
        outbox.entries.clear();
    }
    outbox
}
