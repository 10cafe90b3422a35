//! The other direction of a comparison: the copies whose originals the source has deleted since, and
//! the files of the source that belong to no version.

use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};

use quorate_base::types::Key;
use quorate_catalog::{ListVersions, ListedVersion, VersionEntry, is_migrating};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::ImportError;
use super::copier::started;
use super::error::LossKind;
use super::scan::Scan;
use super::settle::CONCURRENT_COPIES;
use super::source::{SourceBucket, SourceVersion};

const PAGE_VERSIONS: usize = 1000;
const REASON: &str = "the source has deleted a version since it was copied; delete it here too";

/// Returns the key of `copies` if the source lacks one of them.
async fn key_if_deleted(
    source: &SourceBucket,
    copies: &[Box<ListedVersion>],
) -> Result<Option<Key>, ImportError> {
    let Some(key) = copies.first().map(|it| &it.head.key) else { return Ok(None) };
    let history = source.history(key).await?;
    let identity = |it: &SourceVersion| (it.modified.0 / 1_000, it.listed().map(|it| it.etag));
    let mut originals: Vec<_> = history.versions.iter().map(identity).collect();
    let is_deleted = copies.iter().any(|copy| {
        let etag = (!copy.is_marker).then(|| copy.head.etag.clone());
        let own = (copy.head.modified.0 / 1_000, etag);
        originals.iter().position(|it| *it == own).map(|it| originals.remove(it)).is_none()
    });
    Ok(is_deleted.then(|| key.clone()))
}

impl Scan {
    /// Adds the keys whose copies the source lacks to the findings of a requested comparison. Each key
    /// costs a lookup, so only the cells in which the source has changed are searched.
    #[boxed]
    pub(super) async fn find_leftovers(
        &mut self,
        bucket: &BucketRecord,
    ) -> Result<(), ImportError> {
        let verification = &mut self.progress.verification;
        if verification.is_thorough && is_migrating(bucket) {
            verification.leftovers =
                self.importer.source().await?.leftovers(bucket.name.as_str()).await?;
        }
        if !verification.note_changes() {
            return Ok(());
        }
        let (source, mut keys) = (self.importer.source_bucket(bucket).await?, Vec::new());
        let mut next = Some(<_>::default());
        while let Some((after_key, after_version)) = next {
            let request =
                ListVersions { after_key, after_version, max: PAGE_VERSIONS, ..<_>::default() };
            let page = self.importer.catalog.list_own_versions(bucket, &request).await?;
            let copy = |entry| match entry {
                VersionEntry::Version(it) if it.head.modified < started(bucket) => Some(it),
                _ => None,
            };
            let mut copies: Vec<_> = page.entries.into_iter().filter_map(copy).collect();
            copies.retain(|it| {
                let key = it.head.key.as_bytes();
                verification.has_changed(key) && !verification.accepts(key, Some(LossKind::Changes))
            });
            let groups = copies.chunk_by(|one, other| one.head.key == other.head.key);
            let lookups: Vec<_> = groups.map(|it| key_if_deleted(&source, it).boxed()).collect();
            let found: Vec<_> =
                stream::iter(lookups).buffered(CONCURRENT_COPIES).try_collect().await?;
            keys.extend(found.into_iter().flatten());
            next = page.next.filter(|_| keys.len() < PAGE_VERSIONS);
        }
        for key in keys.iter().filter(|key| verification.note_failure(key.as_bytes(), None)) {
            self.progress.current.report(key.as_bytes(), &ImportError::Conflict(REASON.to_owned()));
        }
        Ok(())
    }
}
