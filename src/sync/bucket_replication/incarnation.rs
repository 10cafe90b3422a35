//! The record of the bucket that a target leads to, if that bucket is in a Quorate cluster.
//!
//! The acknowledgements of a bucket say nothing about a new one at the same address, or about the
//! bucket of a changed target. Such a destination therefore differs until a comparison has found no
//! difference. It is not refilled automatically, because a resync can replace its objects.

use serde::{Deserialize, Serialize};

use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, RegistryError};

use super::differences::KnownDifferences;

/// The prefix of the names of the documents. They are local to a cluster.
pub(super) const INCARNATION_PREFIX: &str = "local/destination:";

pub(super) fn incarnation_document(bucket: &BucketRecord, subscription: &Subscription) -> String {
    format!("{INCARNATION_PREFIX}{}:{}", bucket.id, subscription.id)
}

/// The identity of a bucket, which another bucket with the same name does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Incarnation {
    id: String,
    /// The creation time of a bucket with copies, whose sites share that time but not an ID. Other
    /// buckets keep their creation time in the import of an export, although they start empty.
    created: Option<u64>,
}

impl Incarnation {
    pub(super) fn of(bucket: &BucketRecord) -> Self {
        let created = bucket.settings.has_site_copies().then_some(bucket.created.0);
        Self { id: bucket.id.to_string(), created }
    }

    fn is_shared_with(&self, other: &Self) -> bool {
        self.created.is_some() && self.created == other.created
    }
}

/// Stores the incarnation that the destination has reported, and records a change as a difference.
///
/// # Errors
/// Returns an error if the destination was replaced, and the status would not show it.
pub(super) async fn record_incarnation(
    differences: KnownDifferences<'_>,
    reported: Incarnation,
) -> Result<(), RegistryError> {
    let KnownDifferences { catalog, bucket, subscription } = differences;
    let (registry, name) = (catalog.registry(), incarnation_document(bucket, subscription));
    let known = registry.document::<Incarnation>(&name).ok().flatten();
    if known.as_ref().is_some_and(|it| **it == reported || it.is_shared_with(&reported)) {
        return Ok(());
    }
    if known.is_some_and(|it| it.id != reported.id) {
        differences.record_replacement().await?;
    }
    // Concurrent deliveries make the same change, so one without effect is not written.
    let change = |stored: &mut Option<Incarnation>| match stored.replace(reported.clone()) {
        Some(earlier) if earlier == reported => Err(None::<RegistryError>),
        _ => Ok(()),
    };
    // After a failure, the next delivery repeats the change.
    drop(registry.change_document(&name, change).await);
    Ok(())
}
