//! Lifecycle rules that move objects to other storage classes.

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

/// Versions that move at once: clients are to feel nothing.
const AT_ONCE: usize = 2;

/// The class to which a version is to be moved by now.
fn is_due(
    bucket: &BucketRecord,
    listed: &(ListedVersion, Rank),
    (now, day): (UnixMillis, Duration),
) -> Option<StorageClass> {
    let rules = (&bucket.settings.lifecycle[..], bucket.settings.small_objects);
    class_due(rules, (&aging(listed), listed.0.head.class), now, day)
}

impl GarbageCollector {
    /// Moves those of these versions whose time has come.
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
            // It was written anew, or is gone: the next look judges what stands then.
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
