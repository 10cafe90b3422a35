//! The comparison of a key's copy with the source: its versions, dates, bytes, metadata, tags and locks.

use std::sync::Arc;

use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};

use quorate_base::codec::Md5;
use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{
    ByteStream, CatalogError, ChecksumAlgorithm, ChecksumHasher, MIGRATION_TARGET, ObjectReader,
    ObjectRecord, OriginObject, OriginVersion, VersionId, attribute_digest, is_migrating,
};
use quorate_delivery::{ChangeDelivery as _, ReplicaSender};
use quorate_macros::boxed;
use quorate_network::client::outbound::stream_body;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, ReplicationRule, Tags};

use super::body::{EtagKind, OriginBody};
use super::copier::started;
use super::source::{Data, History, SourceVersion};
use super::{ImportError, Importer};

/// The findings of comparisons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Tally {
    /// The number of versions that equal those of the source.
    pub(super) verified: u64,
    /// The number of versions that a client or a lifecycle rule has deleted or replaced.
    pub(super) superseded: u64,
}

/// The extent of a comparison.
#[derive(Clone, Copy)]
pub(super) struct Scrutiny {
    pub(super) reads_bytes: bool,
    pub(super) reads_attributes: bool,
    /// Whether the source may have gained a version with an earlier date.
    pub(super) has_source_changed: bool,
}

fn changed(what: &str) -> ImportError {
    ImportError::Conflict(format!(
        "the source has {what} since the key was copied; repeat that here"
    ))
}

/// What the bucket has under the ID of a source's version.
pub(super) enum Counterpart {
    Absent,
    Marker(VersionId, UnixMillis),
    Object(Box<ObjectReader>),
}

/// The digests of an object's data.
struct Digests {
    etag: String,
    whole: Vec<u8>,
}

/// Reads a stream that consists of parts with these sizes.
async fn digests(mut data: ByteStream, parts: &[u64]) -> Result<Digests, CatalogError> {
    let mut whole = ChecksumHasher::new(ChecksumAlgorithm::XxHash128);
    let (mut md5, mut of_parts, mut sizes) =
        (Md5::default(), Md5::default(), parts.iter().copied());
    let mut left = sizes.next().unwrap_or(u64::MAX);
    while let Some(mut piece) = data.try_next().await? {
        whole.update(&piece);
        while !piece.is_empty() {
            if left == 0 {
                of_parts.update(&std::mem::take(&mut md5).finish());
                left = sizes.next().unwrap_or(u64::MAX);
            }
            let length = left.min(piece.len() as u64);
            md5.update(&piece.split_to(length as usize));
            left -= length;
        }
    }
    let last = md5.finish();
    of_parts.update(&last);
    let etag = match parts.len() {
        0 => hex::encode(last),
        count => format!("{}-{count}", hex::encode(of_parts.finish())),
    };
    Ok(Digests { etag, whole: whole.finish() })
}

impl Importer {
    #[boxed]
    pub(super) async fn counterpart(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        version: &SourceVersion,
        name: OriginVersion,
    ) -> Result<Counterpart, ImportError> {
        // The name is another one if the source has lost an older version since the copy.
        let foreign = VersionId::foreign(&version.id).filter(|_| !name.is_null);
        for id in std::iter::once(name.id()).chain(foreign) {
            match self.catalog.get_object(bucket, key, Some(id)).await {
                Ok(reader) => return Ok(Counterpart::Object(Box::new(reader))),
                Err(CatalogError::DeleteMarker { version, modified, .. }) => {
                    return Ok(Counterpart::Marker(version, modified));
                }
                Err(CatalogError::NoSuchKey | CatalogError::NoSuchVersion) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Counterpart::Absent)
    }

    /// Compares all versions of a key that is not vacant.
    ///
    /// # Errors
    /// Returns [`ImportError::Conflict`] if the source has a change that the bucket lacks.
    #[boxed]
    pub(super) async fn verify(
        &self,
        at @ (bucket, _): (&BucketRecord, &Key),
        history: &History,
        scrutiny: Scrutiny,
    ) -> Result<Tally, ImportError> {
        let (mut tally, mut copies) = (Tally::default(), Vec::new());
        // An import's bucket may have objects of its own, and its pass has judged the keys that differ.
        let is_import = !is_migrating(bucket);
        for (version, name) in history.versions.iter().zip(history.names(started(bucket))).rev() {
            // Metadata that cannot be read has no date, and must not pass for a deleted version.
            if let (0, Some((_, data))) = (version.modified.0, &version.object) {
                data.describe(at.0, at.1).await?;
            }
            let counterpart = self.counterpart(at, version, name).await?;
            let (written, is_imported) = match &counterpart {
                Counterpart::Absent => (None, false),
                Counterpart::Marker(_, modified) => (Some(*modified), false),
                Counterpart::Object(it) => (Some(it.head.modified), it.imported.is_some()),
            };
            let is_same_time = written.is_some_and(|it| it.0 / 1_000 == version.modified.0 / 1_000);
            let is_copy = if is_import { is_imported } else { is_same_time };
            match (counterpart, &version.object) {
                (Counterpart::Marker(id, _), None) if is_copy => copies.push((id, None)),
                (Counterpart::Object(reader), Some((listed, data)))
                    if is_copy
                        && (reader.head.size, &reader.head.etag) == (listed.size, &listed.etag) =>
                {
                    let id = reader.head.version.unwrap_or(VersionId::Null);
                    copies.push((id, Some(reader.head.settings.tags.clone())));
                    let compared = self.compare_version(at, (*reader, data), scrutiny).await;
                    compared.map_err(|error| error.in_version(&version.id))?;
                }
                // No client has written the key since its copy, so the difference is the source's.
                _ if is_imported && self.catalog.last_change(at.0, at.1).await? <= written => {
                    return Err(changed("written a version").in_version(&version.id));
                }
                _ if is_import || self.is_superseded(at, (name, written), scrutiny).await? => {
                    tally.superseded += 1;
                }
                _ => return Err(changed("written a version").in_version(&version.id)),
            }
        }
        tally.verified = copies.len() as u64;
        if history.versions.len() > 1 && scrutiny.reads_bytes {
            self.replicate_history(at, &copies).await?;
        }
        Ok(tally)
    }

    /// Returns whether a write in this cluster explains why a version differs from its counterpart,
    /// which has the date `written` if it exists.
    async fn is_superseded(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        (version, written): (OriginVersion, Option<UnixMillis>),
        scrutiny: Scrutiny,
    ) -> Result<bool, ImportError> {
        let start = started(bucket);
        let changed = match written {
            // The version existed when the key was copied or first written here.
            None if version.modified < start && !scrutiny.has_source_changed => return Ok(true),
            None => self.catalog.last_change(bucket, key).await?,
            Some(written) => Some(written),
        };
        // Only a `null` version can be replaced, and only it can be deleted without a copy.
        Ok(version.is_null && changed.is_some_and(|it| it >= start.max(version.modified)))
    }

    async fn compare_version(
        &self,
        at: (&BucketRecord, &Key),
        (copy, source): (ObjectReader, &Data),
        scrutiny: Scrutiny,
    ) -> Result<(), ImportError> {
        let own = attribute_digest(&copy.head.headers, &copy.head.settings.tags, copy.head.lock);
        // Clients may have changed the copy, but not the source.
        let is_known =
            |it: &OriginObject| [Some(own), copy.imported].contains(&Some(it.attributes()));
        if scrutiny.reads_attributes
            && !source.describe(at.0, at.1).await?.as_ref().is_none_or(is_known)
        {
            // Some servers send other headers for a GET.
            let downloaded = source.download(at, Arc::clone(self.clock())).await?;
            if !downloaded.is_none_or(|(object, _)| is_known(&object)) {
                return Err(changed("changed the lock, the tags or the metadata"));
            }
        }
        if scrutiny.reads_bytes { self.compare_data(at, copy, source).await } else { Ok(()) }
    }

    async fn compare_data(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        mut reader: ObjectReader,
        source: &Data,
    ) -> Result<(), ImportError> {
        let mut own = self.read_back((bucket, key), &mut reader).await;
        if own.is_err() && self.copy_body_again(bucket, &reader.head, source).await? {
            let mut again = self.catalog.get_object(bucket, key, reader.head.version).await?;
            own = self.read_back((bucket, key), &mut again).await;
        }
        let (own, head, all) = (own?, &reader.head, 0..reader.head.size);
        if own.etag == head.etag || all.is_empty() {
            return Ok(());
        }
        let listed = OriginObject::listed(head.size, head.etag.clone(), head.modified);
        let object = OriginObject { headers: head.headers.clone(), ..listed };
        match digests(source.read(key, &object, all), &[]).await?.whole == own.whole {
            true => Ok(()),
            false => {
                Err(ImportError::Corrupt("the copy has other bytes than the source".to_owned()))
            }
        }
    }

    #[boxed]
    async fn read_back(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        reader: &mut ObjectReader,
    ) -> Result<Digests, CatalogError> {
        self.catalog.open_key(bucket, key, &mut reader.head.encryption, None).await?;
        let parts: Vec<u64> = reader.head.parts.iter().map(|part| part.size).collect();
        digests(reader.read(0..reader.head.size), &parts).await
    }

    /// Replaces the unreadable bytes of a copy, and returns whether it did. Only a directory proves its
    /// bytes before they are stored.
    #[boxed]
    async fn copy_body_again(
        &self,
        bucket: &BucketRecord,
        head: &ObjectRecord,
        source: &Data,
    ) -> Result<bool, ImportError> {
        let Data::Stored(stored, caller) = source else { return Ok(false) };
        let whole = OriginObject::listed(head.size, head.etag.clone(), head.modified);
        let data = stream_body(caller.read(Arc::clone(stored), 0..head.size));
        let mut body = OriginBody::new(data, &whole, EtagKind::Opaque, Arc::clone(self.clock()));
        let sender = ReplicaSender::Site(MIGRATION_TARGET.to_owned());
        let restored = async {
            let receiver = self.catalog.exact_replication().replica_receiver(bucket, &sender)?;
            receiver.restore_body(head, &mut body).await
        };
        restored.await.map(|()| true).map_err(|error| {
            ImportError::Unavailable(format!("cannot replace the unreadable copy: {error}"))
        })
    }

    /// Queues the versions for backups and replicas, which learn only of the newest one from its write.
    /// A delete marker has no tags.
    async fn replicate_history(
        &self,
        (bucket, key): (&BucketRecord, &Key),
        versions: &[(VersionId, Option<Tags>)],
    ) -> Result<(), ImportError> {
        let Some(current) = self.registry().bucket_by_id(bucket.id) else { return Ok(()) };
        for subscription in current.settings.subscriptions.iter() {
            let is_selected = |tags: &Option<Tags>| match subscription.purpose() {
                Purpose::Replication => {
                    let (rules, none) = (subscription.replication_rules(), Tags::default());
                    let rule = ReplicationRule::applicable(
                        rules,
                        key.as_str(),
                        tags.as_ref().unwrap_or(&none),
                    );
                    rule.is_some_and(|rule| tags.is_some() || rule.delete_markers)
                }
                other => other == Purpose::Site,
            };
            let ids: Vec<_> =
                versions.iter().filter(|it| is_selected(&it.1)).map(|it| Some(it.0)).collect();
            Box::pin(self.catalog.queue_existing(&current, key, subscription.id, &ids)).await?;
        }
        Ok(())
    }
}
