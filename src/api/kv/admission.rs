//! Admission limits for writes through the key-value API. They keep a slow caller from occupying
//! every upload slot of the node.

use std::sync::Arc;

use quorate_catalog::CatalogError;
use quorate_network::http::admission::{Permit, PermitPool};
use quorate_registry::OwnerId;

/// Limits on the number of values that clients upload concurrently.
pub(super) struct Admission {
    values: Arc<PermitPool<OwnerId>>,
}

impl Admission {
    /// Creates the limits for a node that accepts `bodies_max` concurrent request bodies.
    pub(super) fn new(bodies_max: usize) -> Self {
        // As in the S3 API, one caller must leave a quarter of the slots to other callers. All
        // callers together must leave an eighth of the slots to S3 objects.
        let without = |part: usize| bodies_max.saturating_sub((bodies_max / part).max(1)).max(1);
        Self { values: PermitPool::new(without(4), without(8)) }
    }

    /// Admits the upload of one value by `caller`.
    ///
    /// # Errors
    /// Returns [`CatalogError::SlowDown`] if the caller or the node has reached its limit.
    pub(super) fn admit_value(&self, caller: &OwnerId) -> Result<Permit<OwnerId>, CatalogError> {
        self.values.try_acquire(caller.clone(), 1).map_err(|error| CatalogError::SlowDown {
            reason: format!(
                "too many concurrent value uploads ({} in total, {} for this credential)",
                error.total_usage, error.caller_usage
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Admission;
    use quorate_registry::OwnerId;

    #[test]
    fn slots_are_reserved_for_other_callers_and_for_objects() {
        let admission = Admission::new(16);
        let [slow, other, third] = ["slow", "other", "third"].map(|name| OwnerId(name.into()));
        let mut permits: Vec<_> = (0..12).map(|_| admission.admit_value(&slow).unwrap()).collect();

        assert!(admission.admit_value(&slow).is_err());
        permits.extend((0..2).map(|_| admission.admit_value(&other).unwrap()));
        assert!(admission.admit_value(&third).is_err(), "two slots are reserved for objects");
        permits.clear();
        assert!(admission.admit_value(&slow).is_ok() && admission.admit_value(&third).is_ok());
    }
}
