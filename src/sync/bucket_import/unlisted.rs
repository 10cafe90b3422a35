//! Objects that the origin serves but does not list. MinIO, for example, omits `report/page` from
//! its listings while `report` exists.
//!
//! # Invariant
//! A client receives an object or its metadata only after the object was copied, was seen in the
//! origin's listing, or was recorded in the import's progress. An import cannot finish while its
//! progress has such a record.

use quorate_base::env::UnixMillis;
use quorate_base::types::Key;
use quorate_catalog::{ImportState, OriginEntry, OriginObject};
use quorate_network::client::s3::ListQuery;
use quorate_registry::BucketRecord;

use super::error::ImportError;
use super::importer::{CopyOutcome, Importer};
use super::pass::PassPage;
use super::progress::Progress;
use super::remote::{RemoteOrigin, is_unstorable_name};

/// Maximum number of recorded keys. Requests for further keys wait for their copies.
const RECORDS_MAX: usize = 100;
/// Number of keys that are listed in order to find one key.
const NEIGHBORS: usize = 16;

/// Returns a name that sorts just before `key`.
pub(super) fn predecessor(key: &str) -> String {
    let mut name = key.to_owned();
    let lower = name.pop().and_then(|last| (' '..last).rfind(|it| *it != '/'));
    name.extend(lower.into_iter().flat_map(|lower| [lower, char::MAX]));
    name
}

/// What the listing of the whole bucket shows about a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Visibility {
    Listed,
    Hidden,
    Unknown,
}

impl RemoteOrigin {
    /// Returns whether the origin may be MinIO. A proxy can replace the `Server` header, but passes on
    /// the error code with which MinIO rejects an empty path segment.
    pub(super) async fn hides_keys(&self) -> Result<bool, ImportError> {
        let probe = ListQuery { prefix: "a//b", max_keys: Some(1), ..ListQuery::default() };
        match self.0.list_objects(probe).await {
            Err(error) if is_unstorable_name(&error) => Ok(true),
            // A denied probe cannot exclude MinIO.
            Err(error) if error.status() == Some(403) => Ok(!self.is_product(&["AmazonS3"]).await),
            Err(error) if !matches!(error.status(), Some(400 | 404)) => Err(error.into()),
            _ => Ok(self.is_product(&["MinIO"]).await),
        }
    }

    /// Returns whether the listing of the whole bucket contains `key`. A listing with a
    /// prefix would prove nothing, because MinIO then shows some keys that it otherwise omits.
    async fn visibility(&self, key: &Key) -> Visibility {
        let start = predecessor(key.as_str());
        let (start_after, max_keys) = (Some(start.as_str()), Some(NEIGHBORS));
        let page = self.0.list_objects(ListQuery { start_after, max_keys, ..ListQuery::default() });
        let Ok(page) = page.await else { return Visibility::Unknown };
        if page.objects.iter().any(|it| it.key == key.as_str()) {
            Visibility::Listed
        } else if page.next.is_none()
            || page.objects.iter().any(|it| it.key.as_str() > key.as_str())
        {
            Visibility::Hidden
        } else {
            Visibility::Unknown
        }
    }
}

impl Progress {
    /// Iterates over the recorded keys. Their date is zero, so that any copy settles them.
    pub(super) fn unlisted_entries(&self) -> impl Iterator<Item = OriginEntry> {
        self.unlisted.iter().map(|(key, size)| OriginEntry {
            position: key.clone().into(),
            object: Some(OriginObject::listed(*size, String::new(), UnixMillis(0))),
        })
    }
}

impl Importer {
    /// Ensures that the import cannot finish without an object that the origin has served.
    pub(super) async fn keep_served(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        size: u64,
    ) -> Result<(), ImportError> {
        if self.progress(bucket.id).is_some_and(|it| it.unlisted.contains_key(key.as_str())) {
            return Ok(());
        }
        let visibility = self.origin_of(bucket)?.visibility(key).await;
        if visibility == Visibility::Listed
            || self.record_unlisted(bucket, key, size, visibility).await
        {
            return Ok(());
        }
        match self.copy_object(bucket, key, Some(size)).await? {
            CopyOutcome::Superseded if !self.is_running(bucket) => {
                Err(ImportError::Unavailable("the import ended during the request".to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Records a key that a client's read has copied, if the origin has hidden it from the scan. A key
    /// ahead of the scan is not checked, because that would cost a listing for every read.
    pub(super) async fn note_if_hidden(&self, bucket: &BucketRecord, key: &Key, size: u64) {
        let is_missed = self.progress(bucket.id).is_some_and(|it| {
            !it.has_served_unlisted && (it.passes > 0 || key.as_str() < it.after.as_str())
        });
        if !is_missed || !key.as_str().contains('/') {
            return;
        }
        let Ok(origin) = self.origin_of(bucket) else { return };
        if origin.visibility(key).await == Visibility::Hidden {
            self.record_unlisted(bucket, key, size, Visibility::Hidden).await;
        }
    }

    /// Adds `key` to the progress, and returns whether that succeeded.
    async fn record_unlisted(
        &self,
        bucket: &BucketRecord,
        key: &Key,
        size: u64,
        visibility: Visibility,
    ) -> bool {
        let record = |progress: &mut Progress| {
            if progress.outcome.is_some() || progress.unlisted.len() >= RECORDS_MAX {
                return Err(ImportError::Conflict("the import accepts no more keys".to_owned()));
            }
            progress.unlisted.insert(key.as_str().to_owned(), size);
            progress.has_served_unlisted |= visibility == Visibility::Hidden;
            Ok(())
        };
        self.change_progress(bucket.id, record).await.is_ok()
    }

    /// Removes the records of the keys that are settled in `page`.
    pub(super) async fn release_settled(
        &self,
        bucket: &BucketRecord,
        page: &PassPage,
    ) -> Result<(), ImportError> {
        let is_settled = |key: &String| {
            page.objects.iter().any(|(it, _, state)| it == key && *state == ImportState::Settled)
        };
        if !self.progress(bucket.id).is_some_and(|it| it.unlisted.keys().any(is_settled)) {
            return Ok(());
        }
        let release = |progress: &mut Progress| {
            progress.unlisted.retain(|key, _| !is_settled(key));
            Ok(())
        };
        self.change_progress(bucket.id, release).await
    }
}
