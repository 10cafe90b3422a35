//! Changes to a bucket's consistency level.
//!
//! # Failure handling
//! - *Writes at the old level are in flight.* The change starts a new bucket epoch. It is
//!   acknowledged only when so many members reject older writes that none of those writes can be
//!   acknowledged.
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

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;

use crate::causality::HybridTime;
use crate::env::{NextStep, Step, Worker};
use crate::replication::{Level, TableId};
use crate::types::BucketId;

use super::changes::DirectoryRequest;
use super::error::DirectoryError;
use super::full_copy::Reach;
use super::records::{BucketName, BucketRecord, check_level};
use super::rows::{BucketRow, BucketState, NOT_OVER_YET};
use super::service::Directory;

/// Interval between checks of buckets that have left a sloppy level.
const SETTLE_EVERY: Duration = Duration::from_secs(60);

/// Bucket that has left a sloppy level, identified by its epoch and its [`BucketRow::sloppy_until`]
/// marker.
#[derive(Clone, Copy)]
struct Marked<'a> {
    name: &'a BucketName,
    id: BucketId,
    epoch: u64,
    sloppy_until: HybridTime,
}

impl Directory {
    /// Changes a bucket's consistency level. When this returns, no write that started at the old
    /// level can be acknowledged.
    ///
    /// # Errors
    /// Returns [`DirectoryError::NoSuchBucket`] if the bucket does not exist, and
    /// [`DirectoryError::Refused`] if the replicas must be verified first. Returns
    /// [`DirectoryError::Unavailable`] if too many members are down. All members must be up if the
    /// bucket is sloppy, or if it is to become `strong` before its transition from a sloppy level
    /// is complete.
    pub async fn set_level(
        &self,
        bucket: &BucketRecord,
        level: Level,
    ) -> Result<Arc<BucketRecord>, DirectoryError> {
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change_bucket(DirectoryRequest::SetBucket { name, id, level }, bucket).await
    }

    pub(super) async fn decide_level(
        &self,
        name: &BucketName,
        id: BucketId,
        level: Level,
    ) -> Result<(), DirectoryError> {
        if level == Level::Strong {
            self.settle_level(name).await?;
        }
        let mut ended = None;
        let change = |row: BucketRow| {
            check_level(level, row.n)?;
            if level != Level::Strong && !row.versioning.is_never() {
                return Err(DirectoryError::Unversionable { level });
            }
            if level == Level::Strong && row.level.is_sloppy() {
                return Err(refuse_leap(row.level));
            }
            // The bucket may have left its sloppy level just now.
            if level == Level::Strong && row.sloppy_until.is_some() {
                return Err(refuse_uncompared());
            }
            // This also applies if an earlier change did not reach all members.
            let ends_now = !level.is_sloppy() && row.may_take_sloppy_writes();
            ended = ends_now.then(|| row.epoch.saturating_add(1));
            let sloppy_until = match ends_now {
                true => Some(NOT_OVER_YET),
                false => row.sloppy_until.filter(|_| !level.is_sloppy()),
            };
            let plain_since = match (row.level, level) {
                (Level::Strong, Level::Strong) => row.plain_since,
                (Level::Strong, _) => Some(row.epoch.saturating_add(1)),
                _ => row.plain_since,
            };
            Ok(BucketRow { level, sloppy_until, plain_since, ..row })
        };
        self.decide_new_epoch(name, id, change).await?;
        if let Some(epoch) = ended {
            let bucket = Marked { name, id, epoch, sloppy_until: NOT_OVER_YET };
            if let Err(error) = self.note_end_of_sloppiness(bucket).await {
                // The level change has succeeded anyway, and `settle_levels` records the end later.
                tracing::debug!(bucket = %name, %error, "could not end the sloppy period yet");
            }
        }
        Ok(())
    }

    /// Records the current time as the end of a bucket's sloppy period. All members must already
    /// have the new level. Fails if any member still holds hints, because a hinted write may so far
    /// have reached only one replica.
    async fn note_end_of_sloppiness(&self, bucket: Marked<'_>) -> Result<(), DirectoryError> {
        self.nothing_is_kept().await?;
        // With a slow clock, comparisons that started before the real end would count as
        // verification.
        self.coordinator.site().check_clock()?;
        let now = HybridTime::from_millis(self.coordinator.site().clock.wall().0);
        self.mark(bucket, Some(now), Reach::Decided).await
    }

    /// Replaces or clears a bucket's `sloppy_until` marker, unless the bucket has changed in the
    /// meantime.
    async fn mark(
        &self,
        bucket: Marked<'_>,
        next: Option<HybridTime>,
        reach: Reach,
    ) -> Result<(), DirectoryError> {
        let Marked { name, id, epoch, sloppy_until } = bucket;
        let _one_at_a_time = self.change_alone(TableId::Buckets, name.as_str()).await;
        let is_same = |row: &BucketRow| {
            let is_marked = row.sloppy_until == Some(sloppy_until);
            is_marked && row.state == BucketState::Active && (row.id, row.epoch) == (id, epoch)
        };
        let row = self.copy.bucket_row(name.as_str()).filter(is_same);
        let Some(row) = row else { return Ok(()) };
        let marked = BucketRow { sloppy_until: next, ..row.clone() };
        self.replace(Some(&row), &marked, reach).await.map(drop)
    }

    /// Returns the worker that completes the transitions of buckets that have left a sloppy level.
    pub(super) fn level_settler(&self) -> Worker {
        let step: Step<Self> = |directory| {
            async move {
                let me = directory.coordinator.site().node;
                if directory.decider().is_ok_and(|decider| decider == me) {
                    directory.settle_levels().await;
                }
                Some(NextStep::after(SETTLE_EVERY))
            }
            .boxed()
        };
        Worker::new("levels", NextStep::after(SETTLE_EVERY), self.clone(), step)
    }

    async fn settle_levels(&self) {
        let was_sloppy = |row: &BucketRow| !row.level.is_sloppy() && row.sloppy_until.is_some();
        let is_meant = |row: &BucketRow| row.state == BucketState::Active && was_sloppy(row);
        for name in self.copy.names_of(is_meant) {
            if let Err(error) = self.settle_level(&name).await {
                tracing::debug!(bucket = %name, %error, "could not end the sloppy period yet");
            }
        }
    }

    /// Advances a bucket's transition from a sloppy level by one step.
    ///
    /// The first step propagates the new level to all members. The second step clears the marker
    /// once every earlier write has reached all its replicas. The bucket then behaves as if it had
    /// never been sloppy, and can be deleted while a member is down.
    async fn settle_level(&self, name: &BucketName) -> Result<(), DirectoryError> {
        let row = self.copy.bucket_row(name.as_str());
        let Some(BucketRow { id, epoch, sloppy_until: Some(sloppy_until), .. }) = row else {
            return Ok(());
        };
        let bucket = Marked { name, id, epoch, sloppy_until };
        if sloppy_until == NOT_OVER_YET {
            // Rewriting the unchanged row propagates it to all members.
            self.mark(bucket, Some(sloppy_until), Reach::Everybody).await?;
            return self.note_end_of_sloppiness(bucket).await;
        }
        self.check_gathered(sloppy_until).await?;
        self.mark(bucket, None, Reach::Decided).await
    }

    /// Checks that every sloppy write acknowledged before `since` has reached all its replicas.
    async fn check_gathered(&self, since: HybridTime) -> Result<(), DirectoryError> {
        self.nothing_is_kept().await?;
        let proven = match self.repair.get().and_then(Weak::upgrade) {
            Some(repair) => repair.is_proven_since(since).await?,
            None => false,
        };
        if proven { Ok(()) } else { Err(refuse_uncompared()) }
    }
}

/// Builds the error for a bucket that cannot become `strong` because its replicas have not been
/// verified.
fn refuse_uncompared() -> DirectoryError {
    let reason = "the replicas have not been verified since the bucket left its sloppy level; run \
         'quorate repair start --wait', then set the level to 'strong'";
    DirectoryError::Refused { reason: reason.to_owned() }
}

/// Builds the error for a direct change from a sloppy level to `strong`. Such a change is unsafe,
/// because acknowledged writes may exist only on fallback nodes and not on a majority of the
/// replicas.
fn refuse_leap(from: Level) -> DirectoryError {
    let reason = format!(
        "writes at level '{from}' may still be waiting on fallback nodes; set the level to \
         'strict', run 'quorate repair start --wait' to deliver them to their replicas, then set \
         the level to 'strong'"
    );
    DirectoryError::Refused { reason }
}
