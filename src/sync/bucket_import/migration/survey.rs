//! The examination of a source's objects before a migration. It needs no cluster, and only reads.

use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde::Serialize;

use quorate_base::env::Clock;
use quorate_base::types::{Key, SortedMap};
use quorate_catalog::BodySource as _;
use quorate_macros::boxed;
use quorate_registry::Versioning;

use super::Leftovers;
use crate::bucket_import::remote::{intact, object_of};
use crate::bucket_import::source::{Data, Scope, Source, stored_body};
use crate::bucket_import::{ImportError, ImportProblem};
use crate::bucket_replication::ListingCursor;

/// The number of versions that are read concurrently.
const CONCURRENT_READS: usize = 8;
/// The maximum number of unreadable versions that a bucket's survey names.
const PROBLEMS_MAX: usize = 1_000;

/// The extent to which a survey reads objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurveyDepth {
    /// It reads a server's listings, or the metadata in a directory.
    Metadata,
    /// It also sends a HEAD for each version on a server, or reads all bytes in a directory.
    Data,
}

/// The contents of one bucket of a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct BucketSurvey {
    /// The bucket name.
    pub name: String,
    /// The number of keys.
    pub keys: u64,
    /// The number of versions and delete markers.
    pub versions: u64,
    /// The size of all versions, in bytes.
    pub bytes: u64,
    /// The number of versions that cannot be read.
    pub unreadable: u64,
    /// The first 1,000 of them.
    pub problems: Vec<ImportProblem>,
    /// The kinds of attributes that copies will lack, with the number of versions that have each.
    pub dropped: SortedMap<&'static str, u64>,
    /// The files that no version accounts for.
    pub leftovers: Leftovers,
}

/// Reads one object, and returns the kinds of attributes that its copy will lack.
async fn examine(
    key: &[u8],
    data: &Data,
    depth: SurveyDepth,
    clock: &Arc<dyn Clock>,
) -> Result<Vec<&'static str>, ImportError> {
    let key = Key::new(key.to_vec()).map_err(|error| ImportError::Invalid(error.to_string()))?;
    let (stored, caller) = match data {
        Data::Stored(stored, caller) => (stored, caller),
        Data::Remote(_) if depth == SurveyDepth::Metadata => return Ok(Vec::new()),
        Data::Remote(origin) => {
            let head = match origin.0.head_object(key.as_str(), None).await {
                Err(error) if error.status() == Some(400) => {
                    return Err(ImportError::Invalid(
                        "it needs a client's key (SSE-C); copy it with that key".to_owned(),
                    ));
                }
                result => result?,
            };
            head.as_ref().map(|it| object_of(it, Vec::new()).and_then(intact)).transpose()?;
            let class = head.as_ref().and_then(|it| it.header("x-amz-storage-class"));
            return Ok(class
                .filter(|it| *it != "STANDARD")
                .map(|_| "a storage class")
                .into_iter()
                .collect());
        }
    };
    let (object, mut body) = stored_body(stored, caller, Arc::clone(clock)).await?;
    let corrupt = |error: quorate_catalog::BodyError| ImportError::Corrupt(error.to_string());
    for _ in (0..object.parts.len().max(1)).filter(|_| depth == SurveyDepth::Data) {
        while body.next().await.map_err(corrupt)?.is_some() {}
        body.verify().map_err(corrupt)?;
    }
    intact(object).map(|_| stored.dropped_attributes())
}

impl Source {
    /// Examines all versions of a bucket, and calls `report` after each page.
    ///
    /// # Errors
    /// Returns an error if the bucket cannot be listed.
    #[boxed]
    pub async fn survey(
        &self,
        (name, versioning): (&str, Versioning),
        (depth, clock): (SurveyDepth, &Arc<dyn Clock>),
        report: &(dyn Fn(&BucketSurvey) + Sync),
    ) -> Result<BucketSurvey, ImportError> {
        let bucket = self.bucket(
            name,
            if versioning == Versioning::Never { Scope::Objects } else { Scope::Versions },
        );
        let mut survey = BucketSurvey { name: name.to_owned(), ..BucketSurvey::default() };
        let mut cursor = Some(ListingCursor::default());
        while let Some(position) = cursor {
            let (page, mut reads) = (bucket.pass_page(position.token()).await?, Vec::new());
            for (key, history) in page.histories() {
                (survey.keys, survey.versions) =
                    (survey.keys + 1, survey.versions + history.versions.len() as u64);
                survey.bytes = survey.bytes.saturating_add(history.size());
                for version in &history.versions {
                    let read = |(_, data)| {
                        examine(key, data, depth, clock).map(move |it| (key, version, it)).boxed()
                    };
                    reads
                        .extend(version.object.as_ref().map(|(listed, data)| read((listed, data))));
                }
            }
            let mut results = stream::iter(reads).buffered(CONCURRENT_READS);
            while let Some((key, version, result)) = results.next().await {
                survey.count(key, result.map_err(|error| error.in_version(&version.id)));
            }
            report(&survey);
            cursor = position.follow(page.token())?;
        }
        Ok(BucketSurvey { leftovers: self.leftovers(name).await?, ..survey })
    }
}

impl BucketSurvey {
    fn count(&mut self, key: &[u8], result: Result<Vec<&'static str>, ImportError>) {
        match result {
            Ok(dropped) => {
                dropped.into_iter().for_each(|kind| *self.dropped.entry(kind).or_default() += 1)
            }
            Err(error) => {
                let problem = ImportProblem {
                    key: String::from_utf8_lossy(key).into_owned(),
                    reason: error.to_string(),
                };
                self.unreadable += 1;
                self.problems.extend((self.problems.len() < PROBLEMS_MAX).then_some(problem));
            }
        }
    }
}
