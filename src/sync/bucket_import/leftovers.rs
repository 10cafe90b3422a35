//! The other direction of a comparison: the copies whose originals the source has deleted since, and
//! the files of the source that belong to no version.

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use quorate_base::types::counted;
use quorate_catalog::{ListVersions, ListedVersion, VersionEntry, is_migrating};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

use super::copier::started;
use super::error::LossKind;
use super::scan::Scan;
use super::settle::CONCURRENT_COPIES;
use super::source::SourceVersion;
use super::verify::Counterpart;
use super::{ImportError, Importer};

const PAGE_VERSIONS: usize = 1000;
/// The number of keys at which a search ends. That many almost certainly cover all 256 cells.
const CHANGED_KEYS_MAX: usize = 4000;
const REASON: &str = "the source has deleted a version since it was copied; delete it here too";

/// The differences that a search of the bucket's own keys finds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    /// The copies that the source lacks, in the cells that have changed.
    Deleted,
    /// Those in any cell, and the old versions of the source that the bucket has never had.
    DeletedOrBackdated,
}

impl Importer {
    /// Returns the key of `own`, which are some of its versions, if the source differs.
    #[boxed]
    async fn key_if_changed(
        &self,
        bucket: &BucketRecord,
        own: &[Box<ListedVersion>],
        search: Search,
    ) -> Result<Option<String>, ImportError> {
        let (start, finds_backdated) =
            (started(bucket), search == Search::DeletedOrBackdated && bucket.is_versioned());
        let copies: Vec<_> = own.iter().filter(|it| it.head.modified < start).collect();
        let first = own.first().filter(|_| finds_backdated || !copies.is_empty());
        let Some(key) = first.map(|it| &it.head.key) else { return Ok(None) };
        // The copy of a vacant key is still being made.
        if finds_backdated && self.catalog.origin_if_vacant(bucket, key).await?.is_some() {
            return Ok(None);
        }
        let history = self.source_bucket(bucket).await?.history(key).await?;
        let identity = |it: &SourceVersion| (it.modified.0 / 1_000, it.listed().map(|it| it.etag));
        let mut originals: Vec<_> = history.versions.iter().map(identity).collect();
        let mut differs = copies.iter().any(|copy| {
            let etag = (!copy.is_marker).then(|| copy.head.etag.clone());
            let own = (copy.head.modified.0 / 1_000, etag);
            originals.iter().position(|it| *it == own).map(|it| originals.remove(it)).is_none()
        });
        for (version, name) in history.versions.iter().zip(history.names(start)) {
            if finds_backdated && !differs && !name.is_null && version.modified < start {
                let counterpart = self.counterpart((bucket, key), version, name).await?;
                differs = matches!(counterpart, Counterpart::Absent)
                    && !self.catalog.remembers_version((bucket, key), name).await?;
            }
        }
        Ok(differs.then(|| key.as_str().to_owned()))
    }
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
        for key in self.changed_keys(bucket, Search::Deleted).await? {
            if self.progress.verification.note_failure(key.as_bytes(), None) {
                let error = ImportError::Conflict(REASON.to_owned());
                self.progress.current.report(key.as_bytes(), &error);
            }
        }
        Ok(())
    }

    /// Fails if the source has deleted any copied version, which a freed key would later hide.
    pub(super) async fn check_deletions(
        &mut self,
        bucket: &BucketRecord,
    ) -> Result<(), ImportError> {
        let verification = &self.progress.verification;
        let keys = match verification.has_any_changed() && !verification.keeps_deleted {
            true => self.changed_keys(bucket, Search::Deleted).await?,
            false => Vec::new(),
        };
        self.progress.verification.has_deleted = !keys.is_empty();
        let Some(first) = keys.first() else { return Ok(()) };
        Err(ImportError::Conflict(format!(
            "cannot free old files, because the source has deleted copied versions of at least {}, \
             such as '{first}'; delete them here too and run 'quorate migrate compare', or keep \
             them with --skip-failed=changes",
            counted(keys.len() as u64, "key")
        )))
    }

    /// Notes the keys that the source changed after a client's request had copied them, but before the
    /// count reached them.
    #[boxed]
    pub(super) async fn find_early_changes(
        &mut self,
        bucket: &BucketRecord,
    ) -> Result<(), ImportError> {
        // A count of version 0.4.0 may be days old, so its total is compared instead.
        if is_migrating(bucket) && self.progress.verification.total.is_none() {
            let keys = self.changed_keys(bucket, Search::DeletedOrBackdated).await?;
            keys.iter().for_each(|key| self.progress.verification.note_change(key.as_bytes()));
        }
        Ok(())
    }

    #[boxed]
    async fn changed_keys(
        &self,
        bucket: &BucketRecord,
        search: Search,
    ) -> Result<Vec<String>, ImportError> {
        let (importer, verification) = (&self.importer, &self.progress.verification);
        let (mut next, mut keys) = (Some(<_>::default()), Vec::new());
        while let Some((after_key, after_version)) = next {
            let request =
                ListVersions { after_key, after_version, max: PAGE_VERSIONS, ..<_>::default() };
            let page = importer.catalog.list_own_versions(bucket, &request).await?;
            let selected = |entry| {
                let VersionEntry::Version(it) = entry else { return None };
                let key = it.head.key.as_bytes();
                // The first search finds the cells that have changed, and the later ones their keys.
                (verification.has_changed(key) == (search == Search::Deleted)
                    && !verification.accepts(key, Some(LossKind::Changes)))
                .then_some(it)
            };
            let own: Vec<_> = page.entries.into_iter().filter_map(selected).collect();
            let groups = own.chunk_by(|one, other| one.head.key == other.head.key);
            let lookups: Vec<_> =
                groups.map(|it| importer.key_if_changed(bucket, it, search)).collect();
            let found: Vec<_> =
                stream::iter(lookups).buffered(CONCURRENT_COPIES).try_collect().await?;
            keys.extend(found.into_iter().flatten());
            next = page.next.filter(|_| keys.len() < CHANGED_KEYS_MAX);
        }
        Ok(keys)
    }
}
