//! Writes of one key that several sites deliver at about the same time.
//!
//! A site can find the replica of a later write before that write has reached the site itself. It then
//! retries instead of replacing or deleting the replica. The wait is limited, because the later write may
//! have been deleted, or lost with its site.

use futures_util::FutureExt as _;

use quorate_base::causality::HybridTime;
use quorate_base::env::UnixMillis;
use quorate_catalog::{CatalogError, DeliveryRequest};
use quorate_network::client::s3::RemoteHead;
use quorate_registry::EntryKey;
use quorate_registry::settings::{EventKind, Purpose};

use super::headers::Origin;
use super::{PlainDelivery, PlainError, existing};

/// The time that a write gets to reach the other sites.
const ARRIVAL_MILLIS: u64 = 10_000;

impl PlainDelivery<'_> {
    /// Returns whether `replica` is from a write that may still arrive, and that is later than the
    /// key's current state, which dates from `modified`.
    pub(super) fn awaits_later_write(&self, modified: UnixMillis, replica: &RemoteHead) -> bool {
        let change = self.request.change;
        let Some(origin) = Origin::of(replica).filter(|_| self.has_sites()) else { return false };
        // A sequencer approximates the time of its change, which for a relayed write is its arrival.
        let written = HybridTime(origin.sequencer).millis();
        let may_be_unknown = match change.summary.kind {
            EventKind::Delete if change.summary.version.is_some() => {
                change.summary.version != origin.version.parse().ok()
            }
            _ if origin.sequencer > change.sequencer => true,
            // A failed home may have begun its resync after a write that it has yet to receive.
            EventKind::Existing => !self.request.bucket.settings.is_home(),
            kind => kind.is_metadata_change() || change.summary.relayed_from().is_some(),
        };
        may_be_unknown && written > modified.0 && self.may_still_arrive(written)
    }

    /// Works like [`Self::awaits_later_write`] for a key that is deleted at this site.
    pub(super) async fn awaits_write_after_deletion(
        &self,
        replica: &RemoteHead,
    ) -> Result<bool, PlainError> {
        let DeliveryRequest { bucket, key, change, .. } = self.request;
        if !self.has_sites() {
            return Ok(false);
        }
        let deleted = match self.catalog.head_object(bucket, key, None).boxed().await {
            Err(CatalogError::DeleteMarker { modified, .. }) => modified,
            found => existing(found).map(|_| UnixMillis(HybridTime(change.sequencer).millis()))?,
        };
        Ok(self.awaits_later_write(deleted, replica))
    }

    /// Returns whether the change created a version of a deleted key, and no deletion remains to be
    /// delivered. Such a version came from another site, and would revive the key at the destination.
    pub(super) async fn follows_its_deletion(&self) -> Result<bool, PlainError> {
        let DeliveryRequest { bucket, subscription, key, change, .. } = self.request;
        if !change.summary.kind.is_creation() || self.has_expiration_rule() {
            return Ok(false);
        }
        let pending = self.catalog.pending_changes(bucket, key, subscription.id).boxed().await?;
        if let Some(pending) = pending {
            let mut later = pending.iter().filter(|it| it.sequencer > change.sequencer);
            return Ok(pending.iter().any(|it| it.sequencer == change.sequencer)
                && !later.any(|it| it.summary.kind.is_deletion()));
        }
        // The backlog is too long to read, but a marker that preceded the change cannot follow it.
        match self.catalog.head_object(bucket, key, None).boxed().await {
            Err(CatalogError::DeleteMarker { modified, .. }) => {
                Ok(modified.0 < HybridTime(change.sequencer).millis())
            }
            found => Ok(existing(found).map(|_| false)?),
        }
    }

    fn has_sites(&self) -> bool {
        self.request.bucket.settings.subscriptions.of(Purpose::Site).next().is_some()
    }

    /// A copy that returns after a partition also receives old writes. It first adopts the bucket's new
    /// placement, or receives earlier changes.
    fn may_still_arrive(&self, written: u64) -> bool {
        let DeliveryRequest { bucket, change, .. } = self.request;
        let now = self.catalog.coordinator().context().clock.wall();
        let is_recent = |time: u64| now.0.abs_diff(time) < ARRIVAL_MILLIS;
        let is_catching_up = || {
            let entry = EntryKey::Bucket(bucket.name.clone());
            is_recent(HybridTime(change.sequencer).millis())
                || is_recent(self.catalog.registry().entry(&entry).changed.0)
        };
        is_recent(written) || (!bucket.settings.is_home() && is_catching_up())
    }
}
