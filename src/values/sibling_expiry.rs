//! The removal of expired values from keys with siblings.
//!
//! # Invariants
//! 1. A key whose opaque values have all expired is reported as absent only after its tombstone has
//!    reached the write quorum, so a node with a slower clock cannot bring the key back.
//! 2. An expired counter or set is removed only after a read of all its replicas, because any of
//!    them can hold an acknowledged renewal (I13). So can a fallback node, until it has delivered
//!    its hints. Meanwhile, the value is only hidden.
//! 3. The same holds between sites. The home removes the value only after every other site has
//!    accepted a later delivery, which shows that no other home can have renewed it.

use std::time::Duration;

use super::handle::{KeyInBucket, KvStore};
use quorate_base::env::mutation::has_bug;
use quorate_base::env::{UnixMillis, deadline_in, probe, timeout_at};
use quorate_catalog::CatalogError;
use quorate_catalog::stored::{KvRow, kv_row};
use quorate_cluster::tables::{Level, ReplicaSet, ServiceLevel};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ChangeSource, Purpose, SubscriptionId};

use super::expiry::EXPIRED_KEYS;
use super::siblings::Edits;

/// The time for which the confirmation of an expiry waits for the slowest replica.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

fn has_only_expired(row: &KvRow, now: UnixMillis) -> bool {
    row.values().next().is_some() && row.live(now).next().is_none()
}

/// Returns the sites that have not accepted `row` since its counter or set expired.
fn unconfirmed_sites(bucket: &BucketRecord, row: &KvRow, now: UnixMillis) -> Vec<SubscriptionId> {
    let Some(expiry) = row.renewable_expiry(now) else { return Vec::new() };
    let sites = bucket.settings.subscriptions.of(Purpose::Site).map(|site| site.id);
    sites.filter(|id| !row.marks.is_delivered_since(*id, row.state_digest(), expiry)).collect()
}

/// Returns whether another cluster may have renewed an expired counter or set.
fn may_be_renewed_elsewhere(bucket: &BucketRecord, row: &KvRow, now: UnixMillis) -> bool {
    let Some(expiry) = row.renewable_expiry(now) else { return false };
    let is_failed_over = bucket.settings.placement.as_ref().is_some_and(|it| !it.failed.is_empty());
    is_failed_over
        || !bucket.settings.is_home()
        || now.0 < expiry.0.saturating_add(row.removal_delay_millis())
        || !unconfirmed_sites(bucket, row, now).is_empty()
}

impl<'a> KvStore<'a> {
    /// Reads a key, and deletes it first if all its values are known to have expired. Also returns
    /// the time at which that was checked.
    #[cfg_attr(not(test), quorate_macros::boxed('a))]
    pub(crate) async fn read_siblings(
        self,
        name: KeyInBucket<'_>,
        level: Level,
    ) -> Result<(Option<KvRow>, ServiceLevel, UnixMillis), CatalogError> {
        let (mut row, served) = self.read_sibling_row(name, level).await?;
        let expiry = || row.as_ref()?.live(UnixMillis(0)).filter_map(|it| it.expires).min();
        let now = match self.coordinator.context().time_for_read(expiry) {
            Ok(now) => now.get(),
            Err(error) => {
                // Hiding a counter or set deletes nothing, so an isolated node can still serve it.
                let now = self.coordinator.context().agreed_time()?;
                let is_in_doubt = expiry() > Some(now);
                if is_in_doubt || row.as_ref().is_some_and(|row| !row.disposable(now).is_empty()) {
                    return Err(error.into());
                }
                return Ok((row, served, now));
            }
        };
        if let Some(row) = row.as_mut().filter(|row| has_only_expired(row, now))
            && !has_bug("expiry-not-recorded")
            && Box::pin(self.confirm_expiry(name, row, now)).await
            && has_only_expired(row, now)
        {
            probe::sometimes("a read deletes an expired key with siblings");
            *row = Box::pin(self.delete_expired(name, row, level)).await?;
        }
        Ok((row, served, now))
    }

    /// Removes the expired siblings of a key, even if the key has other values.
    pub(crate) async fn remove_expired_siblings(
        self,
        name: KeyInBucket<'_>,
    ) -> Result<(), CatalogError> {
        let (begun, now, level) = (self.start(), self.expiry_time(), Level::Strict);
        let Some(mut row) = self.read_sibling_row(name, level).await?.0 else { return Ok(()) };
        for site in unconfirmed_sites(name.0, &row, now) {
            Box::pin(self.queue_entry(name.0, name.1, site)).await?;
        }
        let removed = match Box::pin(self.confirm_expiry(name, &mut row, now)).await {
            true if has_only_expired(&row, now) => {
                return self.delete_expired(name, &row, level).await.map(drop);
            }
            true => row.expired(now).map(|it| it.dot).collect(),
            false => row.disposable(now),
        };
        if !removed.is_empty() {
            let request = Edits { removed, ..Edits::default() }.request(name.0, Some(row), now);
            self.send_from(&ChangeSource::Lifecycle, name, request, (level, begun)).await?;
        }
        Ok(())
    }

    /// Replaces all siblings of `row` with a tombstone.
    pub(crate) async fn delete_expired(
        self,
        name: KeyInBucket<'_>,
        row: &KvRow,
        level: Level,
    ) -> Result<KvRow, CatalogError> {
        let request = KvRow::from_request((name.0.id, name.0.epoch), row.context(), None);
        let (row, _) =
            self.send_from(&ChangeSource::Lifecycle, name, request, (level, self.start())).await?;
        EXPIRED_KEYS.inc();
        Ok(row)
    }

    /// Brings `row` up to date if it may lack a renewal, and returns whether the values that are
    /// expired afterwards may be removed.
    async fn confirm_expiry(self, name: KeyInBucket<'_>, row: &mut KvRow, now: UnixMillis) -> bool {
        if row.renewable_expiry(now).is_none() {
            return true;
        }
        if may_be_renewed_elsewhere(name.0, row, now) || !self.are_all_replicas_up(name) {
            return false;
        }
        let clock = &*self.coordinator.context().clock;
        let read = async {
            if !self.are_hints_delivered(name).await {
                return None;
            }
            self.read_sibling_row(name, Level::All).await.ok()
        };
        let read =
            timeout_at(clock, deadline_in(clock, CONFIRMATION_TIMEOUT), Box::pin(read)).await;
        let Some((Some(complete), ServiceLevel { degraded: false, .. })) = read.flatten() else {
            return false;
        };
        *row = complete;
        !may_be_renewed_elsewhere(name.0, row, now)
    }

    fn are_all_replicas_up(self, (bucket, key): KeyInBucket<'_>) -> bool {
        self.coordinator.request_layout().is_ok_and(|layout| {
            let replicas = ReplicaSet::of(&layout, kv_row(bucket, key).partition(&layout));
            replicas
                .owners(usize::from(bucket.n))
                .iter()
                .all(|node| self.coordinator.is_live(*node))
        })
    }
}
