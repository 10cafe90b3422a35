//! Reading of the state that a peer must receive for a pending change.

use std::ops::Range;

use bytes::Bytes;

use super::conflict::null_term_of;
use crate::handles::ExactReplication;
use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::operations::{ReplicationParams, version_row};
use quorate_catalog::stored::{
    ObjectRow, OutboxRow, Stamps, StoredObject, VersionContents, VersionLocation, VersionRow,
    VersionState, object_row,
};
use quorate_catalog::{
    ByteStream, Catalog, CatalogError, DeliveryRequest, Encryption, MasterKeyRef, ObjectReader,
    VersionId, VersionName,
};
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::backup::TargetRole;
use quorate_registry::settings::{EventKind, Purpose, ReplicationRule, SubscriptionRules, Tags};

use super::change::{ReplicaChange, SourceEncryption, SourceObject, SourceState};

/// A change for a peer, with access to its data.
pub struct OutgoingReplica {
    /// The state to send.
    pub change: ReplicaChange,
    reader: Option<ObjectReader>,
}

impl OutgoingReplica {
    /// Streams a range of the data, whose length is [`ReplicaChange::data_length`].
    pub fn read(&self, range: Range<u64>) -> ByteStream {
        match &self.reader {
            Some(reader) => reader.read(range),
            None => Box::pin(futures_util::stream::empty()),
        }
    }

    /// Returns whether the data is the plaintext of an encrypted object.
    pub fn is_decrypted(&self) -> bool {
        self.reader.as_ref().is_some_and(|reader| reader.head.encryption.is_some())
    }
}

/// The rows of a key that describe one version.
pub(super) struct VersionRows {
    pub(super) record: Option<ObjectRow>,
    /// The version's own row, if it was read.
    pub(super) row: Option<VersionRow>,
    /// The version, if it exists.
    pub(super) found: Option<(VersionName, VersionContents)>,
}

impl<'a> ExactReplication<'a> {
    /// Reads a version or a delete marker.
    #[boxed('a)]
    pub(super) async fn read_version_rows(
        self,
        bucket: &BucketRecord,
        (key, id): (&Key, VersionId),
        want: ReadDetail,
    ) -> Result<VersionRows, CatalogError> {
        let replication = ReplicationParams::of(bucket);
        let read =
            self.catalog.read::<ObjectRow>(&object_row(bucket, key), replication, want).await?;
        let state = read.row.as_ref().and_then(VersionState::of);
        let name = match (state, id) {
            (Some(state), _) => state.resolve(id),
            (None, VersionId::Named(name)) => Some(name),
            (None, VersionId::Null) => None,
        };
        let mut rows = VersionRows { record: read.row, row: None, found: None };
        let Some(name) = name else { return Ok(rows) };
        if let (Some(record), Some(state)) = (&rows.record, state)
            && state.name == name
            && state.location == VersionLocation::ObjectRecord
        {
            rows.found = Some((name, VersionContents::of(record, &state, read.inline)));
            return Ok(rows);
        }
        let row = version_row(bucket, key, name);
        rows.row =
            self.catalog.read::<VersionRow>(&row, replication, ReadDetail::Record).await?.row;
        let contents = rows.row.as_ref().and_then(|row| row.stored.clone());
        let is_valid =
            |it: &VersionContents| state.is_some_and(|state| state.is_valid_row(name, it));
        rows.found = contents.filter(is_valid).map(|contents| (name, contents));
        Ok(rows)
    }

    /// Returns the current state of the key or version that a change refers to, or `None` if there
    /// is nothing to send.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond or the object's key cannot be unwrapped.
    #[boxed('a)]
    pub async fn read_replica(
        self,
        request: DeliveryRequest<'_>,
    ) -> Result<Option<OutgoingReplica>, CatalogError> {
        let DeliveryRequest { bucket, key, subscription, .. } = request;
        let (kind, version) = (request.change.summary.kind, request.change.summary.version);
        let id = version.unwrap_or(VersionId::Null);
        let deletion = |name, stamps| ReplicaChange {
            stamps,
            ..ReplicaChange::of_deleted(bucket, key, name, &request.change.summary)
        };
        let without_data = |change| OutgoingReplica { change, reader: None };
        let is_deleted = matches!(kind, EventKind::Delete | EventKind::Expire)
            || request.withdrawn_version().is_some();
        if let Some(name) = request.version_row.filter(|_| is_deleted) {
            let change = self.read_version_deletion(request, deletion(name, Stamps::default()));
            return Ok(Box::pin(change).await?.map(without_data));
        }
        let mut rows =
            self.read_version_rows(bucket, (key, id), ReadDetail::RecordAndBytes).await?;
        if let Some(TargetRole::Restore(cut)) = self.catalog.registry().target_role(subscription) {
            rows.rewind(cut);
        }
        let withdrawal = rows.withdrawal_for(subscription.purpose());
        let VersionRows { record, found, .. } = rows;
        if !bucket.is_versioned() && record.as_ref().is_some_and(|it| it.version_state.is_some()) {
            return Err(CatalogError::BucketChanging);
        }
        let rules = match &subscription.rules {
            SubscriptionRules::Replication(rules) => Some(rules),
            _ => None,
        };
        // The change of an unversioned key may have been followed by one that the rules exclude.
        let is_selected = |(_, contents): &(VersionName, VersionContents)| {
            let tags = contents.object.as_ref().map(|object| &object.settings.tags);
            rules.zip(tags).filter(|_| version.is_none()).is_none_or(|(rules, tags)| {
                ReplicationRule::applicable(rules, key.as_str(), tags).is_some()
            })
        };
        let Some((name, contents)) = found.filter(is_selected) else {
            let may_delete = version.is_none() && (rules.is_none() || kind.is_deletion());
            let deleted = record
                .as_ref()
                .and_then(deleted_in)
                .filter(|it| may_delete && !(it.is_expiry && rules.is_some()));
            return Ok(deleted.map(|stamps| without_data(deletion(VersionName::FIRST, stamps))));
        };
        let VersionContents { object, written, inline, tail, .. } = contents;
        let marker = ReplicaChange {
            written,
            state: SourceState::Marker,
            withdrawal,
            null_term: record.as_ref().filter(|_| id == VersionId::Null).and_then(null_term_of),
            ..deletion(name.with_tail(tail), Stamps::default())
        };
        match object {
            Some(mut object) => {
                let (rules, tags) = (subscription.replication_rules(), &object.settings.tags);
                let rule = ReplicationRule::applicable(rules, key.as_str(), tags);
                object.class = rule.and_then(|rule| rule.storage_class).unwrap_or(object.class);
                Box::pin(self.with_object(request, marker, object, inline)).await.map(Some)
            }
            None => {
                let is_resynced_marker = is_resync(request, written);
                Ok(Some(without_data(ReplicaChange { is_resynced_marker, ..marker })))
            }
        }
    }

    /// Completes `change` with an object, and opens the object's data.
    async fn with_object(
        self,
        DeliveryRequest { bucket, subscription, .. }: DeliveryRequest<'_>,
        mut change: ReplicaChange,
        object: StoredObject,
        inline: Bytes,
    ) -> Result<OutgoingReplica, CatalogError> {
        let source = SourceObject::of(&object, &change.key, bucket, subscription.purpose());
        change.stamps = object.stamps_at(change.written);
        let reader = source.open(self.catalog, (bucket, &change.key), object, inline).await?;
        change.state = SourceState::Object(Box::new(source));
        Ok(OutgoingReplica { change, reader: Some(reader) })
    }
}

impl SourceObject {
    /// Describes a stored object for a copy with this purpose.
    #[must_use]
    pub fn of(object: &StoredObject, key: &Key, bucket: &BucketRecord, purpose: Purpose) -> Self {
        let head = object.to_record(key, UnixMillis(0));
        Self {
            encryption: source_encryption(head.encryption.as_deref(), bucket, purpose),
            size: head.size,
            etag: head.etag,
            headers: head.headers,
            checksums: head.checksums,
            parts: head.parts,
            lock: head.lock,
            settings: head.settings,
            class: head.class,
        }
    }

    /// Opens the data that a copy needs, which is the ciphertext for SSE-C, and otherwise the plaintext.
    ///
    /// # Errors
    /// Returns an error if the object's key cannot be unwrapped.
    #[boxed]
    pub async fn open(
        &self,
        catalog: &Catalog,
        (bucket, key): (&BucketRecord, &Key),
        object: StoredObject,
        inline: Bytes,
    ) -> Result<ObjectReader, CatalogError> {
        let mut head = object.to_record(key, UnixMillis(0));
        if self.has_customer_key() {
            (head.size, head.encryption) = (self.data_length(), None);
        }
        catalog.open_key(bucket, key, &mut head.encryption, None).await?;
        catalog.reader_of(bucket, head, object, inline)
    }
}

/// Returns whether a backfill sends a marker that was written while a rule covered its key. Older
/// markers belong to the first copy, and a restore without them would bring expired objects back.
fn is_resync(request: DeliveryRequest<'_>, written: HybridTime) -> bool {
    let (summary, rules) = (&request.change.summary, request.subscription.replication_rules());
    let rule = ReplicationRule::applicable(rules, request.key.as_str(), &Tags::default());
    summary.kind == EventKind::Existing
        && !summary.is_repair()
        && rule.is_some_and(|rule| written.millis() >= rule.since.0)
}

pub(super) fn deleted_in(row: &impl OutboxRow) -> Option<Stamps> {
    row.outbox()?.deleted.as_deref().cloned()
}

fn source_encryption(
    encryption: Option<&Encryption>,
    bucket: &BucketRecord,
    purpose: Purpose,
) -> SourceEncryption {
    let Some(encryption) = encryption else { return SourceEncryption::Plain };
    if let Some((name, attributes)) =
        encryption.original_key().filter(|_| purpose == Purpose::Replication)
    {
        return SourceEncryption::Named(name, attributes);
    }
    match &encryption.kept_by {
        MasterKeyRef::Cluster { .. } => SourceEncryption::Cluster,
        MasterKeyRef::Named { name, .. } | MasterKeyRef::Outer { name, .. } => {
            let attributes = encryption.kms_attributes().cloned().unwrap_or_default();
            SourceEncryption::Named(name.clone(), attributes)
        }
        // Only the client has the key with which the data key could be bound to another bucket.
        MasterKeyRef::Client => {
            let bound_to = encryption.bound_to.clone().or_else(|| Some(Box::new(bucket.id)));
            SourceEncryption::Customer(Box::new(Encryption { bound_to, ..encryption.clone() }))
        }
    }
}
