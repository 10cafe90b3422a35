//! Objects that the origin serves but does not list. MinIO, for example, omits `report/page` from
//! its listings while `report` exists.
//!
//! # Invariant
//! A client receives an object or its metadata only after the object was copied, was seen in the
//! origin's listing, or was recorded in the import's progress. An import cannot finish while its
//! progress has such a record.

use quorate_base::types::Key;
use quorate_catalog::ImportState;
use quorate_network::client::s3::ListQuery;
use quorate_registry::BucketRecord;

use super::error::ImportError;
use super::importer::{CopyOutcome, Importer};
use super::pass::PassPage;
use super::progress::Progress;
use super::remote::{RemoteOrigin, is_unstorable_name};
use super::verification::Verification;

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

impl RemoteOrigin {
    /// Returns whether the origin may be MinIO. A proxy can replace the `Server` header, but passes on
    /// the error code with which MinIO rejects an empty path segment.
    pub(super) async fn hides_keys(&self) -> Result<bool, ImportError> {
        // The names in an archive avoid the forms that MinIO hides.
        if self.0.is_archive() {
            return Ok(false);
        }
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
    async fn is_listed(&self, key: &Key) -> bool {
        let start = predecessor(key.as_str());
        let (start_after, max_keys) = (Some(start.as_str()), Some(NEIGHBORS));
        let page = self.0.list_objects(ListQuery { start_after, max_keys, ..ListQuery::default() });
        page.await.is_ok_and(|page| page.objects.iter().any(|it| it.key == key.as_str()))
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
        let record = |progress: &mut Progress| {
            if progress.outcome.is_some() || progress.unlisted.len() >= RECORDS_MAX {
                return Err(ImportError::Conflict("the import accepts no more keys".to_owned()));
            }
            progress.unlisted.insert(key.as_str().to_owned(), size);
            Ok(())
        };
        if self.origin_of(bucket).await?.is_listed(key).await
            || self.change_progress(bucket.id, record).await.is_ok()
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

    /// Removes the records of the keys of `page` that are settled or given up.
    pub(super) async fn release_settled(
        &self,
        bucket: &BucketRecord,
        page: &PassPage,
        state: &Verification,
    ) -> Result<(), ImportError> {
        let is_settled = |key: &String| {
            let found = page.keys.iter().find(|it| it.key == key);
            found.is_some_and(|it| it.state == ImportState::Settled || state.is_given_up(&it.key))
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
