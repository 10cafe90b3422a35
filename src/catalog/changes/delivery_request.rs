//! The description of a delivery, which the dispatcher and exact replication share.

use crate::model::version_name::VersionName;
use crate::rows::PendingChange;
use quorate_base::types::Key;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{EventKind, Purpose, Subscription};

/// One change to deliver to one subscription.
#[derive(Clone, Copy, Debug)]
pub struct DeliveryRequest<'a> {
    /// The current record of the bucket.
    pub bucket: &'a BucketRecord,
    /// The subscription.
    pub subscription: &'a Subscription,
    /// The object key.
    pub key: &'a Key,
    /// The change. A subscription that replicates objects receives only some of the unversioned
    /// changes of a key, so it must send the key's current state, whatever the kind of the change.
    pub change: &'a PendingChange,
    /// The version in whose own row the change is recorded, if it is not in the object record.
    pub version_row: Option<VersionName>,
}

impl DeliveryRequest<'_> {
    /// Returns the deleted version that the target must retain as a noncurrent version, if the change
    /// is such a withdrawal.
    #[must_use]
    pub fn withdrawn_version(&self) -> Option<VersionName> {
        let is_backup = self.subscription.purpose() == Purpose::Replication;
        self.version_row.filter(|_| is_backup && self.change.summary.kind == EventKind::Existing)
    }
}
