//! The pages of a pass, which visits every object of the origin that can be found. The scan and the
//! search for a cancellation's loss both make such passes.
//!
//! # Invariant
//! A pass follows the origin's continuation tokens and examines every entry of every page, so the
//! order of the keys does not matter.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::future::try_join_all;

use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, SortSmall as _};
use quorate_catalog::{ImportState, OriginEntry, OriginObject, OriginPage};
use quorate_registry::BucketRecord;

use super::error::ImportError;
use super::importer::Importer;
use super::progress::{Progress, TEXT_CHARS_MAX};
use super::remote::RemoteOrigin;
use super::source::{History, SourceBucket};
use crate::bucket_replication::ListingCursor;

/// Number of directory names that are looked up concurrently.
const CONCURRENT_LOOKUPS: usize = 16;

/// A key with its versions in the source, and its state in the bucket.
pub(super) struct Examined {
    pub(super) key: Bytes,
    pub(super) history: History,
    pub(super) state: ImportState,
}

type Entries = Vec<(Bytes, History)>;

/// One page of a pass.
pub(super) struct PassPage {
    pub(super) keys: Vec<Examined>,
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
        let source = self.source_bucket(bucket).await?;
        let page = source.pass_page(position.cursor.token()).await?;
        let next = position.cursor.follow(page.token())?;
        let mut entries: Entries =
            page.entries.into_iter().filter_map(|(key, it)| Some((key, it?))).collect();
        let (progress, after) =
            (self.progress(bucket.id).unwrap_or_default(), position.after.as_bytes());
        let last_key = String::from_utf8_lossy(entries.last().map_or(after, |it| &it.0));
        let last_key = last_key.chars().take(TEXT_CHARS_MAX).collect();
        let is_unsorted = progress.is_unsorted
            || !std::iter::once(after).chain(entries.iter().map(|it| &it.0[..])).is_sorted();
        // A proxy can hide the product, so a comparison omits the lookups only for known stores.
        if let SourceBucket::Unversioned(origin) = &source
            && (is_unsorted
                || (position.passes > 0 && !origin.is_product(&["AmazonS3", "MinIO"]).await))
        {
            Box::pin(add_directory_objects(origin, &mut entries)).await?;
        }
        if let Some(origin) = source.remote().filter(|_| next.is_none()) {
            // The date zero lets any copy settle such a key.
            let unlisted = |(key, size): (&String, &u64)| {
                (
                    key.clone().into(),
                    hidden(origin, OriginObject::listed(*size, String::new(), UnixMillis(0))),
                )
            };
            entries.extend(progress.unlisted.iter().map(unlisted));
        }
        let keys = Box::pin(self.states_of(bucket, entries)).await?;
        Ok(PassPage { keys, last_key, is_unsorted, next })
    }

    async fn states_of(
        &self,
        bucket: &BucketRecord,
        mut entries: Entries,
    ) -> Result<Vec<Examined>, ImportError> {
        entries.sort_small_by(|one, other| one.0.cmp(&other.0));
        entries.dedup_by(|one, other| one.0 == other.0);
        let newest = |(key, history): &(Bytes, History)| {
            let listed = history.versions.first().and_then(|it| it.listed());
            let marker = || OriginObject::listed(0, String::new(), UnixMillis(0));
            OriginEntry { position: key.clone(), object: Some(listed.unwrap_or_else(marker)) }
        };
        let mut states = Vec::new();
        while let Some(rest) = entries.get(states.len()..).filter(|it| !it.is_empty()) {
            let page = OriginPage { entries: rest.iter().map(newest).collect(), end: None };
            let compared = self.catalog.compare_with_origin(bucket, page).await?;
            let compared = compared.filter(|it| !it.is_empty());
            states.extend(
                compared.ok_or_else(|| ImportError::Conflict("the import has ended".to_owned()))?,
            );
        }
        let examined = |((key, history), state)| Examined { key, history, state };
        Ok(entries.into_iter().zip(states).map(examined).collect())
    }
}

fn hidden(origin: &RemoteOrigin, object: OriginObject) -> History {
    History { is_hidden: true, ..origin.current(object) }
}

/// Returns the names of the directories that contain `entries`, without their final slashes.
fn directories_of(entries: &Entries) -> Vec<Key> {
    let mut names = BTreeSet::new();
    for (position, _) in entries {
        let ends = position.iter().enumerate().filter(|(_, byte)| **byte == b'/');
        names.extend(ends.map(|(end, _)| position.slice(..end)));
    }
    names.into_iter().filter_map(|name| Key::new(name).ok()).collect()
}

/// Adds the objects that have the name of a directory. Once `report/page` exists, SeaweedFS still
/// serves `report`, but either omits it from listings or lists it as an unreadable `report/`.
async fn add_directory_objects(
    origin: &RemoteOrigin,
    entries: &mut Entries,
) -> Result<(), ImportError> {
    for names in directories_of(entries).chunks(CONCURRENT_LOOKUPS) {
        let lookups: Vec<_> = names.iter().map(|name| origin.directory_object(name)).collect();
        for (name, object) in names.iter().zip(try_join_all(lookups).await?) {
            let Some(object) = object else { continue };
            let alias = format!("{}/", name.as_str());
            let index = entries.iter().position(|(key, history)| {
                let listed = || history.versions.first()?.listed();
                *key == alias && listed().is_some_and(|it| it.etag == object.etag)
            });
            if let Some(index) = index
                && !origin.has_data(&alias).await?
            {
                entries.remove(index);
            }
            entries.push((name.to_bytes(), hidden(origin, object)));
        }
    }
    Ok(())
}
