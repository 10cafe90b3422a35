//! Writes of one key that several sites deliver at about the same time.
//!
//! A site can find the replica of a later write before that write has reached the site itself. It then
//! retries instead of replacing the replica. The wait is limited, because the later write may have been
//! deleted, or lost with its site.

use quorate_base::causality::HybridTime;
use quorate_base::env::mutation::has_bug;
use quorate_catalog::{DeliveryRequest, ObjectRecord};
use quorate_registry::settings::Purpose;

use super::headers::Origin;
use super::{PlainDelivery, Remote};

/// The time that a write gets to reach the other sites.
const ARRIVAL_MILLIS: u64 = 10_000;

impl PlainDelivery<'_> {
    /// Returns whether `remote` is the replica of a recent write that is later than `current`.
    pub(super) fn awaits_later_write(&self, current: &ObjectRecord, remote: &Remote) -> bool {
        let DeliveryRequest { bucket, change, .. } = self.request;
        let has_sites = bucket.settings.subscriptions.of(Purpose::Site).next().is_some();
        let applies = has_sites && change.summary.kind.is_creation();
        let Some(origin) = remote.head().filter(|_| applies).and_then(Origin::of) else {
            return false;
        };
        // A sequencer approximates the time of its change, which for a relayed write is its arrival.
        let written = HybridTime(origin.sequencer).millis();
        let is_later = written > current.modified.0
            && (origin.sequencer > change.sequencer || change.summary.relayed_from().is_some());
        let now = self.catalog.coordinator().context().clock.wall();
        is_later
            && now.0.abs_diff(written) < ARRIVAL_MILLIS
            && !has_bug("earlier-write-wins-backup")
    }
}
