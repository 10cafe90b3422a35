//! Changes to a bucket's consistency level.
//!
//! # Failure handling
//! - *Writes at the old level are in flight.* The change starts a new bucket epoch. The change is
//!   acknowledged only when so many members reject older writes that those writes cannot reach a
//!   quorum.
//! - *A write acknowledged at a sloppy level exists only on a fallback node or on one replica.* A
//!   Paxos quorum might miss that write. A sloppy bucket must therefore become `strict` first. It
//!   can become `strong` only after all hints have been delivered and all replicas have then been
//!   verified in sync. Until then, a majority read is also not enough to show that the bucket is
//!   empty.
//! - *A member misses the change from a sloppy level and keeps acknowledging sloppy writes.* The
//!   bucket counts as sloppy until every member has the change. Until then, changing or deleting
//!   the bucket requires all members.
//! - *A hinted row is delivered to one replica after the replicas were compared.* A comparison
//!   counts only if it started after all hints were delivered, because the sloppy period does not
//!   end before then.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;

use quorate_base::causality::HybridTime;
use quorate_base::env::{NextStep, Step, Worker, log};
use quorate_base::types::BucketId;
use quorate_cluster::tables::{Level, TableId};

use super::error::RegistryError;
use super::messages::RegistryRequest;
use super::records::{BucketName, BucketRecord, check_level};
use super::replicated_tables::Propagation;
use super::rows::{BucketRow, BucketState, SLOPPY_PERIOD_OPEN};
use super::service::Registry;
use super::subscriptions::check_subscriptions;

/// Interval between checks of buckets that have left a sloppy level.
const TRANSITION_INTERVAL: Duration = Duration::from_secs(60);

/// Bucket that has left a sloppy level, identified by its epoch and its [`BucketRow::sloppy_until`]
/// marker.
#[derive(Clone, Copy)]
struct LevelTransition<'a> {
    name: &'a BucketName,
    id: BucketId,
    epoch: u64,
    sloppy_until: HybridTime,
}

impl Registry {
    /// Changes a bucket's consistency level. When this returns, no write that started at the old
    /// level can be acknowledged.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchBucket`] if the bucket does not exist, and
    /// [`RegistryError::Refused`] if the replicas must be verified first. Returns
    /// [`RegistryError::Unavailable`] if too many members are down. All members must be up if the
    /// bucket is sloppy. They must also be up if the new level is `strong` and the bucket's
    /// transition from a sloppy level is incomplete.
    pub async fn set_level(
        &self,
        bucket: &BucketRecord,
        level: Level,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change_bucket(RegistryRequest::SetBucket { name, id, level }, bucket).await
    }

    pub(super) async fn apply_level(
        &self,
        name: &BucketName,
        id: BucketId,
        level: Level,
    ) -> Result<(), RegistryError> {
        if level == Level::Strong {
            self.advance_level_transition(name).await?;
        }
        let mut transition_epoch = None;
        let change = |row: BucketRow| {
            check_level(level, row.n)?;
            check_subscriptions(&row.settings.subscriptions, level)?;
            if level != Level::Strong && !row.versioning.is_never() {
                return Err(RegistryError::Unversionable { level });
            }
            if level == Level::Strong && row.level.is_sloppy() {
                return Err(sloppy_to_strong_error(row.level));
            }
            // The bucket may have left its sloppy level just now.
            if level == Level::Strong && row.sloppy_until.is_some() {
                return Err(unverified_replicas_error());
            }
            // The transition also starts if an earlier change from a sloppy level did not reach all
            // members.
            let ends_now = !level.is_sloppy() && row.may_take_sloppy_writes();
            transition_epoch = ends_now.then(|| row.epoch.saturating_add(1));
            let sloppy_until = match ends_now {
                true => Some(SLOPPY_PERIOD_OPEN),
                false => row.sloppy_until.filter(|_| !level.is_sloppy()),
            };
            let plain_since = match (row.level, level) {
                (Level::Strong, Level::Strong) => row.plain_since,
                (Level::Strong, _) => Some(row.epoch.saturating_add(1)),
                _ => row.plain_since,
            };
            Ok(BucketRow { level, sloppy_until, plain_since, ..row })
        };
        self.apply_with_new_epoch(name, id, Box::new(change)).await?;
        if let Some(epoch) = transition_epoch {
            let bucket = LevelTransition { name, id, epoch, sloppy_until: SLOPPY_PERIOD_OPEN };
            if let Err(error) = self.record_sloppy_period_end(bucket).await {
                // The level change has succeeded anyway, and `advance_level_transitions` records
                // the end of the sloppy period later.
                log::debug!(bucket = %name, %error, "could not end the sloppy period yet");
            }
        }
        Ok(())
    }

    /// Records the current time as the end of a bucket's sloppy period. All members must already
    /// have the new level. Fails if any member still holds hints, because a hinted write may not
    /// have reached all its replicas yet.
    async fn record_sloppy_period_end(
        &self,
        bucket: LevelTransition<'_>,
    ) -> Result<(), RegistryError> {
        self.require_no_hints().await?;
        // A slow clock would record too early an end. Replica comparisons that started during the
        // sloppy period would then count as verification.
        self.coordinator.context().check_clock()?;
        let now = HybridTime::from_millis(self.coordinator.context().clock.wall().0);
        self.set_sloppy_marker(bucket, Some(now), Propagation::Quorum).await
    }

    /// Replaces or clears a bucket's `sloppy_until` marker, unless the bucket has changed in the
    /// meantime.
    async fn set_sloppy_marker(
        &self,
        bucket: LevelTransition<'_>,
        next: Option<HybridTime>,
        propagation: Propagation<'_>,
    ) -> Result<(), RegistryError> {
        let LevelTransition { name, id, epoch, sloppy_until } = bucket;
        let _row_lock = self.lock_row(TableId::Buckets, name.as_str()).await;
        let is_same = |row: &BucketRow| {
            let is_marked = row.sloppy_until == Some(sloppy_until);
            is_marked && row.state == BucketState::Active && (row.id, row.epoch) == (id, epoch)
        };
        let row = self.cache.bucket_row(name.as_str()).filter(is_same);
        let Some(row) = row else { return Ok(()) };
        let marked = BucketRow { sloppy_until: next, ..row.clone() };
        self.replace(Some(&row), &marked, propagation).await.map(drop)
    }

    /// Returns the worker that completes the transitions of buckets that have left a sloppy level.
    pub(super) fn level_transition_worker(&self) -> Worker {
        let step: Step<Self> = |registry| {
            async move {
                let me = registry.coordinator.context().node;
                if registry.change_coordinator().is_ok_and(|node| node == me) {
                    registry.advance_level_transitions().await;
                }
                let next = NextStep::after(TRANSITION_INTERVAL);
                Some(if registry.in_transition().is_empty() { next.unless_idle() } else { next })
            }
            .boxed()
        };
        Worker::new("levels", NextStep::after(TRANSITION_INTERVAL), self.clone(), step)
    }

    /// Returns the buckets whose transition from a sloppy level is incomplete.
    fn in_transition(&self) -> Vec<BucketName> {
        let was_sloppy = |row: &BucketRow| !row.level.is_sloppy() && row.sloppy_until.is_some();
        let is_in_transition =
            |row: &BucketRow| row.state == BucketState::Active && was_sloppy(row);
        self.cache.unsettled_buckets_where(is_in_transition)
    }

    async fn advance_level_transitions(&self) {
        for name in self.in_transition() {
            if let Err(error) = self.advance_level_transition(&name).await {
                log::debug!(bucket = %name, %error, "could not end the sloppy period yet");
            }
        }
    }

    /// Advances a bucket's transition from a sloppy level by one step.
    ///
    /// The first step propagates the new level to all members. The second step clears the marker
    /// once every earlier write has reached all its replicas. The bucket then behaves as if it had
    /// never been sloppy, and can be deleted while a member is down.
    async fn advance_level_transition(&self, name: &BucketName) -> Result<(), RegistryError> {
        let row = self.cache.bucket_row(name.as_str());
        let Some(BucketRow { id, epoch, sloppy_until: Some(sloppy_until), .. }) = row else {
            return Ok(());
        };
        let bucket = LevelTransition { name, id, epoch, sloppy_until };
        if sloppy_until == SLOPPY_PERIOD_OPEN {
            // Rewriting the unchanged row propagates it to all members.
            self.set_sloppy_marker(bucket, Some(sloppy_until), Propagation::AllMembers).await?;
            return self.record_sloppy_period_end(bucket).await;
        }
        self.check_replicas_in_sync(sloppy_until).await?;
        self.set_sloppy_marker(bucket, None, Propagation::Quorum).await
    }

    /// Checks that every sloppy write acknowledged before `since` has reached all its replicas.
    async fn check_replicas_in_sync(&self, since: HybridTime) -> Result<(), RegistryError> {
        self.require_no_hints().await?;
        let verified = match self.repair() {
            Some(repair) => repair.is_proven_since(since).await?,
            None => false,
        };
        if verified { Ok(()) } else { Err(unverified_replicas_error()) }
    }
}

/// Builds the error for a bucket that cannot become `strong` because its replicas have not been
/// verified.
fn unverified_replicas_error() -> RegistryError {
    let reason = "the replicas have not been verified since the bucket left its sloppy level; run \
         'quorate repair start --wait', then set the level to 'strong'";
    RegistryError::Refused { reason: reason.to_owned() }
}

/// Builds the error for a direct change from a sloppy level to `strong`. Such a change is unsafe,
/// because acknowledged writes may exist only on fallback nodes and not on a majority of the
/// replicas.
fn sloppy_to_strong_error(from: Level) -> RegistryError {
    let reason = format!(
        "writes at level '{from}' may still be waiting on fallback nodes; set the level to \
         'strict', run 'quorate repair start --wait' to deliver them to their replicas, then set \
         the level to 'strong'"
    );
    RegistryError::Refused { reason }
}
