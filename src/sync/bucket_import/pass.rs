//! The pages of a pass, which visits every object of the origin that can be found. The scan and the
//! search for a cancellation's loss both make such passes.
//!
//! # Invariant
//! A pass follows the origin's continuation tokens and examines every entry of every page, so the
//! order of the keys does not matter.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::try_join_all;

use quorate_base::types::Key;
use quorate_catalog::{ImportState, OriginEntry, OriginObject, OriginPage};
use quorate_network::client::s3::ListQuery;
use quorate_registry::BucketRecord;

use super::error::ImportError;
use super::importer::Importer;
use super::listing::{entry_of, is_in_order, sort_entries};
use super::progress::{Progress, TEXT_CHARS_MAX};
use super::remote::RemoteOrigin;
use crate::bucket_replication::ListingCursor;

/// Number of keys that a pass lists at once.
const PAGE_KEYS: usize = 500;
/// Number of directory names that are looked up concurrently.
const CONCURRENT_LOOKUPS: usize = 16;

/// One page of a pass.
pub(super) struct PassPage {
    /// The keys with their objects in the origin and their states in the bucket.
    pub(super) objects: Vec<(Bytes, OriginObject, ImportState)>,
    /// The last key that the origin has listed.
    pub(super) last_key: String,
    /// Whether this page or an earlier one was out of byte order.
    pub(super) is_unsorted: bool,
    /// The position of the next page, or `None` on the last page.
    pub(super) next: Option<ListingCursor>,
}

impl Importer {
    /// Reads the next page of the pass that `position` describes, and compares it with the bucket.
    pub(super) async fn examine_page(
        &self,
        bucket: &BucketRecord,
        position: &Progress,
    ) -> Result<PassPage, ImportError> {
        if self.has_history(bucket).await? {
            return self.examine_histories(bucket, position).await;
        }
        let origin = self.origin_of(bucket)?;
        let (cursor, last_key) = (&position.cursor, position.after.as_str());
        let (continuation, max_keys) = (cursor.token(), Some(PAGE_KEYS));
        let request = ListQuery { continuation, max_keys, ..ListQuery::default() };
        let mut page = origin.0.list_objects(request).await?;
        let next = cursor.follow(page.next.take())?;
        let progress = self.progress(bucket.id).unwrap_or_default();
        let is_unsorted = progress.is_unsorted || !is_in_order(&page, last_key);
        let last_key = page.objects.last().map_or(last_key, |object| &object.key);
        let last_key = last_key.chars().take(TEXT_CHARS_MAX).collect();
        let mut entries: Vec<_> = page.objects.into_iter().map(entry_of).collect();
        // A proxy can hide the product, so a comparison omits the lookups only for known stores.
        let has_directories = is_unsorted
            || (position.passes > 0 && !origin.is_product(&["AmazonS3", "MinIO"]).await);
        if has_directories {
            Box::pin(add_directory_objects(&origin, &mut entries)).await?;
        }
        if next.is_none() {
            entries.extend(progress.unlisted_entries());
        }
        let objects = Box::pin(self.states_of(bucket, entries)).await?;
        Ok(PassPage { objects, last_key, is_unsorted, next })
    }

    async fn examine_histories(
        &self,
        bucket: &BucketRecord,
        position: &Progress,
    ) -> Result<PassPage, ImportError> {
        let (mut entries, token) = self.history_page(bucket, position).await?;
        let last_key = token.clone().unwrap_or_default();
        let next = position.cursor.follow(token)?;
        if next.is_none() {
            entries.extend(self.progress(bucket.id).unwrap_or_default().unlisted_entries());
        }
        let objects = Box::pin(self.states_of(bucket, entries)).await?;
        Ok(PassPage { objects, last_key, is_unsorted: false, next })
    }

    async fn states_of(
        &self,
        bucket: &BucketRecord,
        mut entries: Vec<OriginEntry>,
    ) -> Result<Vec<(Bytes, OriginObject, ImportState)>, ImportError> {
        sort_entries(&mut entries);
        let mut objects = Vec::new();
        loop {
            let page = OriginPage { entries: entries.clone(), end: None };
            let compared = self.catalog.compare_with_origin(bucket, page).await?;
            let compared =
                compared.ok_or_else(|| ImportError::Conflict("the import has ended".to_owned()))?;
            objects.extend(compared.objects);
            let Some(end) = compared.next else { return Ok(objects) };
            entries.retain(|entry| entry.position > end);
        }
    }
}

/// Returns the names of the directories that contain `entries`, without their final slashes.
fn directories_of(entries: &[OriginEntry]) -> Vec<Key> {
    let mut names = BTreeSet::new();
    for OriginEntry { position, .. } in entries {
        let ends = position.iter().enumerate().filter(|(_, byte)| **byte == b'/');
        names.extend(ends.map(|(end, _)| position.slice(..end)));
    }
    names.into_iter().filter_map(|name| Key::new(name).ok()).collect()
}

/// Adds the objects that have the name of a directory. Once `report/page` exists, SeaweedFS still
/// serves `report`, but either omits it from listings or lists it as an unreadable `report/`.
async fn add_directory_objects(
    origin: &RemoteOrigin,
    entries: &mut Vec<OriginEntry>,
) -> Result<(), ImportError> {
    for names in directories_of(entries).chunks(CONCURRENT_LOOKUPS) {
        let lookups: Vec<_> = names.iter().map(|name| origin.directory_object(name)).collect();
        for (name, object) in names.iter().zip(try_join_all(lookups).await?) {
            let Some(object) = object else { continue };
            let alias = format!("{}/", name.as_str());
            let index = entries.iter().position(|entry| {
                entry.position == alias
                    && entry.object.as_ref().is_some_and(|it| it.etag == object.etag)
            });
            if let Some(index) = index
                && !origin.has_data(&alias).await?
            {
                entries.remove(index);
            }
            let position = Bytes::copy_from_slice(name.as_bytes());
            entries.push(OriginEntry { position, object: Some(object) });
        }
    }
    Ok(())
}
