//! The key-value entries of an archive, each of which is an object.

use std::collections::VecDeque;

use bytes::Bytes;
use http::Method;

use quorate_base::codec::Md5;
use quorate_base::types::Key;
use quorate_catalog::Catalog;
use quorate_cluster::tables::Level;
use quorate_delivery::ChangeDelivery;
use quorate_macros::boxed;
use quorate_network::client::s3::{ArchiveArea, ListQuery, S3Client, S3Request};
use quorate_registry::BucketRecord;
use quorate_registry::settings::Subscription;
use quorate_values::{EntryDelivery, KvListed, KvScan, Values};

use crate::bucket_replication::ListingCursor;
use crate::bucket_replication::entry_line::EntryLine;
use crate::bucket_replication::reports::{ReplicaComparison, ReplicaDifference, ReplicaMismatch};

use super::evidence::confirm_absence;
use super::headers::DIGEST;
use super::{PlainError, Remote};

/// The number of keys in one page of the local scan.
const PAGE_KEYS: usize = 1_000;

/// Makes the archive's current object for an entry equal to that entry.
#[boxed]
pub(in crate::bucket_replication) async fn archive_entry(
    catalog: &Catalog,
    archive: &S3Client,
    request: &EntryDelivery<'_>,
) -> Result<(), PlainError> {
    let (client, key) = (archive.archived(ArchiveArea::Entries, None), request.key);
    // The write is conditional on a state from before the reads, so a delayed duplicate fails.
    let remote = Remote::read(&client, key.as_str()).await?;
    let is_encrypted = request.read_outgoing().await?.is_some_and(|it| it.is_encrypted);
    let line = EntryLine::read(catalog, request.bucket, key).await?;
    let digest = hex::encode(Md5::of(&line.text));
    let mut put = S3Request::new(Method::PUT, key.as_str()).headers(remote.condition());
    match remote.head() {
        None if !line.has_values => return confirm_absence(&client, key.as_str(), None).await,
        Some(_) if !line.has_values => {
            return Ok(client.delete_object(key.as_str(), None).await.map(drop)?);
        }
        Some(head) if head.header(DIGEST) == Some(&digest) => return Ok(()),
        _ if is_encrypted && !client.is_confidential() => {
            let reason = "cannot send an encrypted value over plain HTTP; use an https URL";
            return Err(PlainError::Paused(reason.to_owned()));
        }
        _ if is_encrypted => put = put.header("x-amz-server-side-encryption", "AES256"),
        _ => {}
    }
    Ok(client.execute(put.header(DIGEST, digest).bytes(line.text)).await.map(drop)?)
}

/// The comparison of a bucket's keys with those in its archive. It does not compare their values.
pub(in crate::bucket_replication) struct EntryComparison<'a> {
    pub(in crate::bucket_replication) catalog: &'a Catalog,
    pub(in crate::bucket_replication) archive: &'a S3Client,
    pub(in crate::bucket_replication) bucket: &'a BucketRecord,
    pub(in crate::bucket_replication) subscription: &'a Subscription,
}

impl EntryComparison<'_> {
    /// Merges both listings, and adds the keys that only one side has to `result`.
    #[boxed]
    pub(in crate::bucket_replication) async fn run(
        &self,
        result: &mut ReplicaComparison,
    ) -> Result<(), PlainError> {
        let client = self.archive.archived(ArchiveArea::Entries, None);
        let (mut from, mut cursor) = (Some(Bytes::new()), Some(ListingCursor::default()));
        let (mut local, mut remote) = (VecDeque::<Key>::new(), VecDeque::<Key>::new());
        loop {
            while let Some(start) = from.take_if(|_| local.is_empty()) {
                let scan = KvScan { from: start, max: PAGE_KEYS, ..KvScan::default() };
                let page =
                    Box::pin(self.catalog.kv().list(self.bucket, Level::Strict, scan.into()))
                        .await?;
                local.extend(page.entries.into_iter().filter_map(key_of));
                from = page.next;
            }
            while let Some(position) = cursor.take_if(|_| remote.is_empty()) {
                let query = ListQuery { continuation: position.token(), ..ListQuery::default() };
                let page = client.list_objects(query).await?;
                remote.extend(page.objects.into_iter().filter_map(|it| Key::new(it.key).ok()));
                cursor = position.follow(page.next)?;
            }
            let Some(key) = local.front().into_iter().chain(remote.front()).min().cloned() else {
                return Ok(());
            };
            let [ours, theirs] = [&mut local, &mut remote]
                .map(|it| (it.front() == Some(&key)).then(|| it.pop_front()));
            if ours != theirs {
                self.examine(&client, &key, result).await?;
            }
        }
    }

    /// Reads a key again. A pending change may explain the difference.
    #[boxed]
    async fn examine(
        &self,
        client: &S3Client,
        key: &Key,
        result: &mut ReplicaComparison,
    ) -> Result<(), PlainError> {
        let Self { catalog, bucket, subscription, .. } = *self;
        let before = EntryLine::read(catalog, bucket, key).await?;
        let is_pending = !catalog.outboxes().is_drained(bucket, subscription.id).await?;
        let is_archived = client.head_object(key.as_str(), None).await?.is_some();
        if before.has_values == is_archived {
            return Ok(());
        }
        let kind = if is_archived { ReplicaMismatch::Extra } else { ReplicaMismatch::Missing };
        let has_changed = EntryLine::read(catalog, bucket, key).await?.text != before.text;
        match is_pending || has_changed {
            true => result.pending += 1,
            false => result.add(ReplicaDifference {
                key: key.as_str().to_owned(),
                version_id: None,
                kind,
            }),
        }
        if result.repair && !has_changed {
            if is_archived {
                client.delete_object(key.as_str(), None).await?;
            }
            // An extra entry may have been written and delivered in the meantime.
            Box::pin(catalog.kv().queue_entry(bucket, key, subscription.id)).await?;
            result.queued += 1;
        }
        Ok(())
    }
}

fn key_of(entry: KvListed) -> Option<Key> {
    match entry {
        KvListed::Key(key, ..) => Some(key),
        KvListed::Prefix(_) => None,
    }
}
