//! The record of the bucket that a target leads to, if that bucket is in a Quorate cluster.
//!
//! The acknowledgements of a bucket say nothing about a new one at the same address, or about the
//! bucket of a changed target. Such a destination therefore differs until a comparison has found no
//! difference. It is not refilled automatically, because a resync can replace its objects.

use quorate_cluster::membership::Feature;
use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, RegistryError};

use super::differences::KnownDifferences;

/// The prefix of the names of the documents. They are local to a cluster.
pub(super) const INCARNATION_PREFIX: &str = "local/destination:";

pub(super) fn incarnation_document(bucket: &BucketRecord, subscription: &Subscription) -> String {
    format!("{INCARNATION_PREFIX}{}:{}", bucket.id, subscription.id)
}

/// Stores the incarnation that the destination has reported, and records a change as a difference.
pub(super) async fn record_incarnation(
    differences: KnownDifferences<'_>,
    reported: String,
) -> Result<(), RegistryError> {
    let KnownDifferences { catalog, bucket, subscription } = differences;
    let (registry, name) = (catalog.registry(), incarnation_document(bucket, subscription));
    let known = registry.document::<String>(&name).ok().flatten();
    if known.as_deref() == Some(&reported)
        || !catalog.coordinator().supports(Feature::DestinationRecords)
    {
        return Ok(());
    }
    if known.is_some() {
        differences.record_replacement().await?;
    }
    // Concurrent deliveries make the same change, so one without effect is not written.
    let change = |stored: &mut Option<String>| match stored.replace(reported.clone()) {
        Some(earlier) if earlier == reported => Err(None::<RegistryError>),
        _ => Ok(()),
    };
    // Deliveries need no metadata quorum, and the next one repeats the change.
    drop(registry.change_document(&name, change).await);
    Ok(())
}
