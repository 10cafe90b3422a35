//! Lifecycle transitions, which move objects to other storage classes.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::error::CatalogError;
use crate::versions::ListedVersion;
use quorate_base::env::UnixMillis;
use quorate_registry::BucketRecord;
use quorate_registry::settings::StorageClass;
use quorate_registry::settings::lifecycle::{VersionPosition, class_due};

use super::handle::GarbageCollector;
use super::lifecycle::{FAILURES_MAX, LIFECYCLE_ACTIONS, lifecycle_subject, log_failures};

/// The number of concurrent transitions. It is low to limit the impact on clients.
const CONCURRENT_TRANSITIONS: usize = 2;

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
            due.extend(due_class(bucket, listed, (now, day)).map(|class| (&listed.0, class)));
        }
        let mut due = due.into_iter();
        let (mut in_flight, mut failures) = (FuturesUnordered::new(), Vec::new());
        loop {
            while in_flight.len() < CONCURRENT_TRANSITIONS
                && failures.len() < FAILURES_MAX
                && let Some((version, class)) = due.next()
            {
                in_flight.push(Box::pin(self.transition_one(bucket, version, class)));
            }
            let Some(moved) = in_flight.next().await else { break };
            failures.extend(moved.err());
        }
        log_failures(bucket, &failures);
    }

    async fn transition_one(
        &self,
        bucket: &BucketRecord,
        version: &ListedVersion,
        class: StorageClass,
    ) -> Result<(), CatalogError> {
        match self.catalog.move_to_class(bucket, version, class).await {
            Ok(()) => LIFECYCLE_ACTIONS.with_label_values(&["moved"]).inc(),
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
