//! The check that lets a home expire objects only while its copies confirm that it is the home.
//!
//! A home that is cut off may have been replaced. At the new home, clients can remove the tag that a
//! rule selects, or make a noncurrent version current again. An expiry would then delete a state that
//! it has not judged (I13).

use std::time::Duration;

use quorate_base::env::deadline_in;
use quorate_registry::BucketRecord;
use quorate_registry::settings::Purpose;

use crate::handles::GarbageCollector;
use quorate_catalog::{CatalogError, ListedVersion};

/// The time within which the copies must confirm.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl GarbageCollector {
    /// Returns a site with a copy that does not confirm this site's term. A site accepts a change only
    /// in its own term, so the check consists of delivering the version `probe` once more.
    pub(super) async fn unconfirmed_site(
        &self,
        bucket: &BucketRecord,
        probe: &ListedVersion,
    ) -> Result<Option<String>, CatalogError> {
        let Some(placement) = bucket.settings.placement.as_deref() else { return Ok(None) };
        if let Some(site) = placement.failed.keys().next() {
            return Ok(Some(site.clone()));
        }
        let (key, clock) = (&probe.head.key, &*self.catalog.coordinator().context().clock);
        for site in bucket.settings.subscriptions.of(Purpose::Site) {
            if placement.filling.contains(&site.target) {
                continue;
            }
            let (deadline, mut is_queued) = (deadline_in(clock, TIMEOUT), false);
            loop {
                let outbox =
                    self.catalog.read_object_row(bucket, key).await?.row.and_then(|row| row.outbox);
                let version = bucket.is_versioned().then_some(probe.id);
                match outbox.is_some_and(|outbox| outbox.is_pending(site.id, version)) {
                    false if is_queued => break,
                    false => self.catalog.queue_existing(bucket, key, site.id, &[version]).await?,
                    true if clock.monotonic() >= deadline => return Ok(Some(site.target.clone())),
                    true => {}
                }
                is_queued = true;
                clock.sleep(POLL_INTERVAL).await;
            }
        }
        Ok(None)
    }
}
