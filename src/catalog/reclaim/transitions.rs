//! Lifecycle transitions, which move objects to other storage classes.

use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::catalog::error::CatalogError;
use crate::catalog::versions::ListedVersion;
use crate::directory::BucketRecord;
use crate::directory::settings::StorageClass;
use crate::directory::settings::lifecycle::{Rank, class_due};
use crate::env::UnixMillis;

use super::handle::GarbageCollector;
use super::lifecycle::{EXPIRED, FAILURES_MAX, aging, tell_left};

/// The number of concurrent transitions. It is low to limit the impact on clients.
const AT_ONCE: usize = 2;

/// Returns the storage class to which a version is due to move, if any.
fn is_due(
    bucket: &BucketRecord,
    listed: &(ListedVersion, Rank),
    (now, day): (UnixMillis, Duration),
) -> Option<StorageClass> {
    let rules = (&bucket.settings.lifecycle[..], bucket.settings.small_objects);
    class_due(rules, (&aging(listed), listed.0.head.class), now, day)
}

impl GarbageCollector {
    /// Moves each version whose transition is due.
    pub(super) async fn move_all(
        &self,
        bucket: &BucketRecord,
        versions: &[(ListedVersion, Rank)],
        (now, day): (UnixMillis, Duration),
    ) {
        let mut due = Vec::new();
        for listed in versions {
            due.extend(is_due(bucket, listed, (now, day)).map(|class| (&listed.0, class)));
        }
        let mut due = due.into_iter();
        let (mut under_way, mut left) = (FuturesUnordered::new(), Vec::new());
        loop {
            while under_way.len() < AT_ONCE
                && left.len() < FAILURES_MAX
                && let Some((version, class)) = due.next()
            {
                under_way.push(Box::pin(self.move_one(bucket, version, class)));
            }
            let Some(moved) = under_way.next().await else { break };
            left.extend(moved.err());
        }
        tell_left(bucket, &left);
    }

    async fn move_one(
        &self,
        bucket: &BucketRecord,
        version: &ListedVersion,
        class: StorageClass,
    ) -> Result<(), CatalogError> {
        match self.catalog.move_to_class(bucket, version, class).await {
            Ok(()) => EXPIRED.with_label_values(&["moved"]).inc(),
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
