//! The buckets that the periodic workers examine. They are selected again only after a bucket has
//! changed, so the buckets that a single site stores cost nothing while the sites are idle.

use std::sync::Arc;

use parking_lot::Mutex;

use quorate_registry::{BucketRecord, Registry};

use super::conflicts::OPERATOR;

type Buckets = Arc<[Arc<BucketRecord>]>;

/// The latest selection, with the value of [`Registry::bucket_changes`] that it reflects.
#[derive(Default)]
pub(super) struct WatchedBuckets(Mutex<Option<(u64, Buckets)>>);

impl WatchedBuckets {
    /// Returns the buckets that several sites store or that may hold conflicts, sorted by name.
    pub(super) fn get(&self, registry: &Registry) -> Buckets {
        let (mut cached, changes) = (self.0.lock(), registry.bucket_changes());
        cached.take_if(|(selected_at, _)| *selected_at != changes);
        let select =
            || (changes, registry.buckets().into_iter().filter(|it| is_watched(it)).collect());
        Arc::clone(&cached.get_or_insert_with(select).1)
    }
}

fn is_watched(bucket: &BucketRecord) -> bool {
    let placement = bucket.settings.placement.as_deref();
    bucket.owner.0 == OPERATOR
        || placement.is_some_and(|it| {
            !it.copies.is_empty()
                || !it.dropping.is_empty()
                || !it.failed.is_empty()
                || it.frozen.is_some()
        })
}
