//! Lifecycle transitions, which move objects to other storage classes.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::handles::GarbageCollector;
use quorate_base::env::UnixMillis;
use quorate_catalog::{CatalogError, ListedVersion};
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;
use quorate_registry::settings::lifecycle::{VersionPosition, class_due};

use super::lifecycle::{FAILURES_MAX, LIFECYCLE_ACTIONS, lifecycle_subject, log_failures};

/// The number of keys whose transitions run concurrently. A small body is copied only if its medium
/// changes, so its transition is normally one update of a record.
const CONCURRENT_SMALL_KEYS: usize = 32;
const CONCURRENT_LARGE_KEYS: usize = 4;

/// A version and the class to which it is due to move.
struct Transition<'a> {
    version: &'a ListedVersion,
    class: StorageClass,
}

/// Returns the storage class to which a version is due to move, if any.
fn due_class(
    bucket: &BucketRecord,
    listed: &(ListedVersion, VersionPosition),
    (now, day): (UnixMillis, Duration),
) -> Option<StorageClass> {
    let rules = (&bucket.settings.lifecycle[..], bucket.settings.small_objects);
    class_due(rules, (&lifecycle_subject(listed), listed.0.head.class), now, day)
}

impl GarbageCollector {
    /// Moves each version whose transition is due.
    pub(super) async fn transition_all(
        &self,
        bucket: &BucketRecord,
        versions: &[(ListedVersion, VersionPosition)],
        (now, day): (UnixMillis, Duration),
    ) {
        let mut due = Vec::new();
        for listed in versions {
            let class = due_class(bucket, listed, (now, day));
            due.extend(class.map(|class| Transition { version: &listed.0, class }));
        }
        let small_max = self.catalog.limits().attached_max.0;
        let (small, large): (Vec<_>, Vec<_>) =
            due.into_iter().partition(|it| it.version.head.size <= small_max);
        self.transition_keys(bucket, &small, CONCURRENT_SMALL_KEYS).await;
        self.transition_keys(bucket, &large, CONCURRENT_LARGE_KEYS).await;
    }

    async fn transition_keys(
        &self,
        bucket: &BucketRecord,
        due: &[Transition<'_>],
        concurrency: usize,
    ) {
        let keys: Vec<_> =
            due.chunk_by(|one, next| one.version.head.key == next.version.head.key).collect();
        let mut keys = keys.into_iter();
        let (mut in_flight, mut failures) = (FuturesUnordered::new(), Vec::new());
        loop {
            while in_flight.len() < concurrency
                && failures.len() < FAILURES_MAX
                && let Some(versions) = keys.next()
            {
                in_flight.push(Box::pin(self.transition_each(bucket, versions)));
            }
            let Some(failed) = in_flight.next().await else { break };
            failures.extend(failed);
        }
        log_failures(bucket, &failures);
    }

    /// Moves the versions of one key in turn, so that a client's write waits for at most one of them.
    /// Returns the failures.
    async fn transition_each(
        &self,
        bucket: &BucketRecord,
        versions: &[Transition<'_>],
    ) -> Vec<CatalogError> {
        let mut failures = Vec::new();
        for Transition { version, class } in versions {
            failures.extend(self.transition_one(bucket, version, *class).await.err());
            if failures.len() >= FAILURES_MAX {
                break;
            }
        }
        failures
    }

    async fn transition_one(
        &self,
        bucket: &BucketRecord,
        version: &ListedVersion,
        class: StorageClass,
    ) -> Result<(), CatalogError> {
        match self.catalog.move_to_class(bucket, version, class).await {
            Ok(()) => {
                LIFECYCLE_ACTIONS.with_label_values(&["moved"]).inc();
                *self.catalog.pack_state().last_transition.lock() = Some(self.catalog.monotonic());
            }
            // The version was overwritten or deleted. The next scan evaluates the new state.
            Err(
                CatalogError::ConditionFailed
                | CatalogError::NoSuchKey
                | CatalogError::NoSuchVersion
                | CatalogError::DeleteMarker { .. },
            ) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
