//! The writes of a failed home that lost to later writes of the new home.
//!
//! The returning site copies each such write into its *conflict bucket*, an ordinary bucket that
//! belongs to the operator. The key is `BUCKET/TIME-SEQUENCER-KIND/KEY`, so a listing describes the
//! conflicts, any S3 client can recover the data, and deleting an object resolves its conflict.

use std::sync::Arc;

use futures_util::StreamExt;
use serde::{Deserialize, Serialize};

use quorate_base::env::log;
use quorate_base::types::Key;
use quorate_catalog::{
    ByteStream, CatalogError, DeletionRequest, DeliveryRequest, ListEntry, ListObjects,
    MasterKeyRef, NewEncryption, NewObject, ObjectReader, ObjectRecord, VersionId, WriteCondition,
};
use quorate_cluster::tables::Level;
use quorate_delivery::ChangeDelivery;
use quorate_macros::boxed;
use quorate_registry::settings::Tags;
use quorate_registry::{BucketRecord, CreateBucket, InvalidBucketName, OwnerId, RegistryError};

use crate::bucket_replication::SavedBody;

use super::queries::{CONFLICTS, QUERY_TIMEOUT};
use super::{PlacementError, Placements};

/// The owner of buckets that belong to no account.
pub(super) const OPERATOR: &str = "operator";
/// The number of conflicts that a site lists.
const LISTED_MAX: usize = 1000;
/// The maximum length of an object key, in bytes.
const KEY_BYTES_MAX: usize = 1024;

/// The write that was set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConflictKind {
    /// An object, whose data was saved.
    Put,
    /// A deletion.
    Delete,
    /// An object whose data could not be saved, because it was already replaced.
    Unsaved,
}

impl ConflictKind {
    /// Returns the name that keys and reports use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Unsaved => "unsaved",
        }
    }
}

/// A write that a failed home acknowledged, and that lost to a write of the new home.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Conflict {
    /// The site that acknowledged the write.
    pub site: String,
    /// The bucket of the write.
    pub bucket: String,
    /// The object key. A key of nearly the maximum length is cut short.
    pub key: String,
    /// The kind of the write.
    pub kind: ConflictKind,
    /// The time of the write, in Unix milliseconds.
    pub written_unix_ms: u64,
    /// The size of the saved data, in bytes.
    pub size: u64,
    /// The bucket that holds the saved data.
    pub saved_bucket: String,
    /// The key of the saved data.
    pub saved_key: String,
}

/// The conflicts of all sites.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConflictReport {
    /// The first 1,000 conflicts of each site.
    pub conflicts: Vec<Conflict>,
    /// Whether a site has more conflicts than are listed.
    pub is_truncated: bool,
    /// The sites that did not respond.
    pub unreachable: Vec<String>,
}

/// Returns the name of a site's conflict bucket.
fn conflict_bucket(site: &str) -> String {
    let name = format!("quorate-conflicts-{site}");
    name.get(..63).unwrap_or(&name).trim_end_matches('-').to_owned()
}

/// Returns the start of the numbered names that a site uses if an account owns the usual name.
fn fallback_prefix(site: &str) -> String {
    let name = conflict_bucket(site);
    format!("{}.", name.get(..56).unwrap_or(&name).trim_end_matches('-'))
}

/// Returns the key under which a write is saved.
fn saved_key(bucket: &str, (time, sequencer): (u64, u64), kind: ConflictKind, key: &str) -> String {
    let mut saved = format!("{bucket}/{time}-{sequencer:016x}-{}/{key}", kind.name());
    saved.truncate(saved.floor_char_boundary(KEY_BYTES_MAX));
    saved
}

/// Reverts [`saved_key`], and returns the bucket, the time, the kind and the key.
fn parse_saved_key(saved: &str) -> Option<(&str, u64, ConflictKind, &str)> {
    let (bucket, rest) = saved.split_once('/')?;
    let (write, key) = rest.split_once('/')?;
    let kinds = [ConflictKind::Put, ConflictKind::Delete, ConflictKind::Unsaved];
    let kind = kinds.into_iter().find(|kind| write.rsplit('-').next() == Some(kind.name()))?;
    Some((bucket, write.split('-').next()?.parse().ok()?, kind, key))
}

fn needs_customer_key(reader: &ObjectReader) -> bool {
    reader.head.encryption.as_ref().is_some_and(|it| it.kept_by == MasterKeyRef::Client)
}

/// A write that is about to be set aside.
pub(super) struct LostWrite {
    /// The time of the write, in Unix milliseconds.
    pub(super) time: u64,
    /// A number that distinguishes the write from other writes of its key.
    pub(super) id: u64,
    pub(super) kind: ConflictKind,
    pub(super) data: Option<SavedData>,
}

/// The plaintext and the headers of a [`LostWrite`].
pub(super) struct SavedData {
    pub(super) bytes: ByteStream,
    pub(super) length: u64,
    pub(super) headers: Vec<(String, String)>,
    pub(super) is_encrypted: bool,
    pub(super) tags: Tags,
}

impl Placements {
    /// Returns this site's conflict bucket, if it exists.
    fn conflict_bucket(&self) -> Option<Arc<BucketRecord>> {
        let site = self.sites.local()?;
        let (usual, prefix) = (conflict_bucket(&site), fallback_prefix(&site));
        let is_named = |name: &str| name == usual || name.starts_with(&prefix);
        let buckets = self.watched.get(self.catalog.registry());
        buckets
            .iter()
            .filter(|it| it.owner.0 == OPERATOR && is_named(it.name.as_str()))
            .min_by_key(|it| it.created)
            .cloned()
    }

    async fn create_conflict_bucket(&self) -> Result<Arc<BucketRecord>, PlacementError> {
        let site = self.local()?;
        let is_taken = |name: &str| {
            self.catalog.registry().bucket(name).is_some_and(|it| it.owner.0 != OPERATOR)
        };
        let (mut name, mut number) = (conflict_bucket(&site), 1);
        while is_taken(&name) {
            number += 1;
            name = format!("{}{number}", fallback_prefix(&site));
        }
        let invalid = |error: InvalidBucketName| PlacementError::Refused(error.to_string());
        let (owner, registry) = (OwnerId(OPERATOR.to_owned()), self.catalog.registry());
        let request = CreateBucket::new(name.parse().map_err(invalid)?, owner, Level::Strong);
        match registry.create_bucket(request).await {
            Ok(_) | Err(RegistryError::BucketOwned | RegistryError::BucketTaken) => {}
            Err(error) => return Err(error.into()),
        }
        self.conflict_bucket().ok_or_else(|| {
            PlacementError::unavailable(format!("an account has just taken the name '{name}'"))
        })
    }

    /// Saves the write of `request`, which another site has rejected.
    pub(super) async fn set_aside(
        &self,
        request: DeliveryRequest<'_>,
    ) -> Result<(), PlacementError> {
        let DeliveryRequest { bucket, key, change, .. } = request;
        let is_deletion = change.summary.kind.is_deletion();
        let reader = if is_deletion { None } else { Box::pin(self.open_write(request)).await? };
        let kind = match &reader {
            Some(_) => ConflictKind::Put,
            None if is_deletion => ConflictKind::Delete,
            None => ConflictKind::Unsaved,
        };
        if kind == ConflictKind::Unsaved {
            let pending =
                Box::pin(self.catalog.pending_changes(bucket, key, request.subscription.id))
                    .await?;
            let mut later = pending.iter().flatten().filter(|it| it.sequencer > change.sequencer);
            // A later write of this site has replaced the data, and is set aside in its turn.
            if later.any(|it| it.summary.version == change.summary.version) {
                return Ok(());
            }
        }
        if reader.as_ref().is_some_and(needs_customer_key) {
            return Box::pin(self.set_ciphertext_aside(request)).await;
        }
        let data = reader.filter(|it| !needs_customer_key(it)).map(|reader| SavedData {
            bytes: reader.read(0..reader.head.size),
            length: reader.head.size,
            is_encrypted: reader.head.encryption.is_some(),
            headers: reader.head.headers,
            tags: reader.head.settings.tags,
        });
        self.save_conflict(
            bucket,
            key,
            LostWrite { time: change.time.0, id: change.sequencer, kind, data },
        )
        .await
    }

    /// Saves an SSE-C write, which stays encrypted with its customer-provided key.
    async fn set_ciphertext_aside(
        &self,
        request: DeliveryRequest<'_>,
    ) -> Result<(), PlacementError> {
        let (bucket, key, change) = (&request.bucket.name, request.key.as_str(), request.change);
        let saved =
            saved_key(bucket.as_str(), (change.time.0, change.sequencer), ConflictKind::Put, key);
        let (store, saved) = self.saved_location(saved).await?;
        let replica = self
            .catalog
            .exact_replication()
            .read_replica(request)
            .await?
            .ok_or(CatalogError::NoSuchKey)?;
        let length = replica.change.data_length();
        let mut body = SavedBody::new(replica.read(0..length), length);
        let stored = self.catalog.exact_replication().save_ciphertext(
            (&store, saved),
            replica.change.clone(),
            &mut body,
        );
        stored.await.map_err(|error| PlacementError::unavailable(error.to_string()))?;
        log::warn!(%bucket, key, "conflicting write was set aside");
        Ok(())
    }

    /// Returns the conflict bucket, which is created if necessary, and `saved` as a key.
    async fn saved_location(
        &self,
        saved: String,
    ) -> Result<(Arc<BucketRecord>, Key), PlacementError> {
        let store = match self.conflict_bucket() {
            Some(store) => store,
            None => self.create_conflict_bucket().await?,
        };
        Ok((store, Key::new(saved).map_err(|error| PlacementError::Refused(error.to_string()))?))
    }

    /// Stores a write in this site's conflict bucket. Saving a write twice stores the same object.
    pub(super) async fn save_conflict(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        LostWrite { time, id, kind, data }: LostWrite,
    ) -> Result<(), PlacementError> {
        let (store, saved) = self
            .saved_location(saved_key(bucket.name.as_str(), (time, id), kind, key.as_str()))
            .await?;
        let mut body = SavedBody::new(futures_util::stream::empty().boxed(), 0);
        let mut object = NewObject::default();
        if let Some(data) = data {
            body = SavedBody::new(data.bytes, data.length);
            if data.is_encrypted {
                let encryption =
                    self.catalog.new_encryption(&store, &saved, &NewEncryption::Cluster);
                object.encryption = Some(Box::new(Box::pin(encryption).await?));
            }
            object.headers = data.headers;
            object.settings.tags = data.tags;
        }
        let put = self.catalog.put_object(&store, saved, object, WriteCondition::Always, &mut body);
        Box::pin(put).await?;
        let (bucket, key) = (&bucket.name, key.as_str());
        log::warn!(%bucket, key, "conflicting write was set aside");
        Ok(())
    }

    /// Opens the object that a change wrote, if it still exists.
    async fn open_write(
        &self,
        request: DeliveryRequest<'_>,
    ) -> Result<Option<ObjectReader>, CatalogError> {
        let DeliveryRequest { bucket, key, change, .. } = request;
        // Versioning may have been enabled after the write.
        let version = change.summary.version.or(bucket.is_versioned().then_some(VersionId::Null));
        let mut reader = match self.catalog.get_object(bucket, key, version).await {
            Ok(reader) => reader,
            Err(
                CatalogError::NoSuchKey
                | CatalogError::NoSuchVersion
                | CatalogError::DeleteMarker { .. },
            ) => return Ok(None),
            Err(error) => return Err(error),
        };

        // A change that a backfill queued has no ETag, and stands for the current state.
        let etag = &change.summary.etag;
        if !(etag.is_empty() || reader.head.etag == *etag) {
            return Ok(None);
        }
        if !needs_customer_key(&reader) {
            self.catalog.open_key(bucket, key, &mut reader.head.encryption, None).await?;
        }
        Ok(Some(reader))
    }

    /// Returns up to `max` objects of this site's conflict bucket.
    async fn saved_objects(&self, max: usize) -> Result<Vec<ObjectRecord>, PlacementError> {
        let Some(store) = self.conflict_bucket() else { return Ok(Vec::new()) };
        let request = ListObjects { max, ..ListObjects::default() };
        let page = self.catalog.list_objects(&store, &request).await?;
        let objects = page.entries.into_iter().filter_map(|entry| match entry {
            ListEntry::Object(object) => Some(object),
            ListEntry::CommonPrefix(_) => None,
        });
        Ok(objects.collect())
    }

    pub(super) async fn has_local_conflicts(&self) -> Result<bool, PlacementError> {
        Ok(!self.saved_objects(1).await?.is_empty())
    }

    /// Lists this site's conflicts, and deletes the listed ones if `action` says so.
    pub(super) async fn local_conflicts(
        &self,
        action: ConflictAction,
    ) -> Result<ConflictReport, PlacementError> {
        let (site, mut objects) = (self.local()?, self.saved_objects(LISTED_MAX + 1).await?);
        let mut report =
            ConflictReport { is_truncated: objects.len() > LISTED_MAX, ..<_>::default() };
        objects.truncate(LISTED_MAX);
        let Some(store) = self.conflict_bucket() else { return Ok(report) };
        for object in objects {
            let Some((bucket, written_unix_ms, kind, key)) = parse_saved_key(object.key.as_str())
            else {
                continue;
            };
            if action == ConflictAction::Delete {
                let deletion = DeletionRequest::default();
                self.catalog.delete_object(&store, &object.key, deletion).await?;
            }
            report.conflicts.push(Conflict {
                site: site.clone(),
                bucket: bucket.to_owned(),
                key: key.to_owned(),
                kind,
                written_unix_ms,
                size: object.size,
                saved_bucket: store.name.to_string(),
                saved_key: object.key.as_str().to_owned(),
            });
        }
        Ok(report)
    }

    /// Lists the conflicts of all sites, and deletes the listed ones if `action` says so.
    ///
    /// # Errors
    /// Returns an error if the cluster is not a site.
    #[boxed]
    pub async fn conflicts(
        &self,
        action: ConflictAction,
    ) -> Result<ConflictReport, PlacementError> {
        self.local()?;
        let mut all = ConflictReport::default();
        for site in self.site_names() {
            let report: Result<ConflictReport, _> =
                match self.monitor.is_down(&site, self.clock().monotonic()) {
                    true => Err(PlacementError::unavailable("the site is down")),
                    false => self.query((&site, CONFLICTS), &action, QUERY_TIMEOUT).await,
                };
            match report {
                Ok(report) => {
                    all.conflicts.extend(report.conflicts);
                    all.is_truncated |= report.is_truncated;
                }
                Err(_) => all.unreachable.push(site),
            }
        }
        Ok(all)
    }
}

/// The treatment of listed conflicts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictAction {
    /// The conflicts are kept.
    List,
    /// The conflicts and their saved data are deleted.
    Delete,
}

#[cfg(test)]
mod tests {
    use super::{ConflictKind, KEY_BYTES_MAX, parse_saved_key, saved_key};

    #[test]
    fn saved_key_describes_the_write_and_fits_the_key_limit() {
        let saved = saved_key("my-bucket", (17, 3), ConflictKind::Delete, "a/b-put/c");
        let long = saved_key("b", (17, 3), ConflictKind::Put, &"é".repeat(512));

        assert_eq!(
            parse_saved_key(&saved),
            Some(("my-bucket", 17, ConflictKind::Delete, "a/b-put/c"))
        );
        assert!(long.len() <= KEY_BYTES_MAX && parse_saved_key(&long).is_some());
    }
}
