//! The number of versions whose data a target has lost. One member polls the targets and stores the
//! number in a registry document, so that the health report of every member includes it.

use quorate_catalog::Catalog;
use quorate_registry::settings::Subscription;
use quorate_registry::{BucketRecord, Registry, RegistryError};

/// The prefix of the names of the documents. They are local to a cluster.
pub(super) const DAMAGE_PREFIX: &str = "local/target-damage:";

pub(super) fn damage_document(bucket: &BucketRecord, subscription: &Subscription) -> String {
    format!("{DAMAGE_PREFIX}{}:{}", bucket.id, subscription.id)
}

/// Returns the number of lost versions that the target last reported. A target without an enabled
/// rule is not polled, so its number is 0.
#[must_use]
pub fn recorded_damage(
    registry: &Registry,
    bucket: &BucketRecord,
    subscription: &Subscription,
) -> u64 {
    if !subscription.replication_rules().iter().any(|rule| rule.enabled) {
        return 0;
    }
    let stored = registry.document::<u64>(&damage_document(bucket, subscription));
    stored.ok().flatten().map_or(0, |versions| *versions)
}

/// Stores the number of lost versions, if it has changed.
pub(super) async fn record_damage(
    catalog: &Catalog,
    bucket: &BucketRecord,
    subscription: &Subscription,
    versions: u64,
) -> Result<(), RegistryError> {
    let registry = catalog.registry();
    if recorded_damage(registry, bucket, subscription) == versions {
        return Ok(());
    }
    let name = damage_document(bucket, subscription);
    let change = |stored: &mut Option<u64>| {
        *stored = (versions > 0).then_some(versions);
        Ok(())
    };
    registry.change_document(&name, change).await
}
