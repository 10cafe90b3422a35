//! Bucket deletion. A bucket is first fenced, then checked for emptiness, and only then deleted.
//! The check sees every write acknowledged before the fence, and no write is acknowledged after the
//! fence.
//!
//! # Failure handling
//! - *The deleting member fails after the fence.* That member finishes the deletion when it
//!   returns, or the change coordinator finishes it instead. If the bucket turns out not to be
//!   empty, it is reactivated.
//! - *Another member takes over a deletion that is still in progress.* The member that started the
//!   deletion waits for its outcome.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;

use crate::env::{NextStep, Step, Worker, deadline_in, probe};
use crate::membership::Liveness;
use crate::replication::{Level, Outcome, ReplicationError, TableId};
use crate::types::{BucketId, NodeId};

use super::buckets::LOOK_AGAIN;
use super::changes::DirectoryRequest;
use super::error::DirectoryError;
use super::full_copy::{FullCopy, Reach};
use super::records::{BucketName, BucketRecord};
use super::rows::{BucketRow, BucketState};
use super::service::Directory;

/// Interval between scans for interrupted deletions.
const END_EVERY: Duration = Duration::from_secs(2);

/// Access to the contents of buckets. This is a trait because objects are stored by a higher layer.
#[async_trait]
pub trait Contents: Send + Sync {
    /// Returns whether a bucket has no keys, according to a read at `level`.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    async fn is_empty(&self, bucket: &BucketRecord, level: Level)
    -> Result<bool, ReplicationError>;
}

impl Directory {
    /// Deletes an empty bucket.
    ///
    /// # Errors
    /// Returns [`DirectoryError::BucketNotEmpty`] or [`DirectoryError::NoSuchBucket`]. Returns
    /// [`DirectoryError::Unavailable`] if too many members are down. All members must be up if the
    /// bucket has a sloppy level, or had one and its replicas have not been verified since.
    pub async fn delete_bucket(&self, bucket: &BucketRecord) -> Result<(), DirectoryError> {
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change(DirectoryRequest::DeleteBucket { name, id }).await.map(drop)
    }

    pub(super) async fn decide_delete_bucket(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<(), DirectoryError> {
        self.delete_bucket_if(name, |row| row.id == id && row.state != BucketState::Deleted).await
    }

    /// Takes the row lock and deletes the named bucket, provided that its row then satisfies
    /// `is_meant`.
    async fn delete_bucket_if(
        &self,
        name: &BucketName,
        is_meant: impl FnOnce(&BucketRow) -> bool + Send,
    ) -> Result<(), DirectoryError> {
        let one_at_a_time = self.change_alone(TableId::Buckets, name.as_str()).await;
        let row = self.copy.bucket_row(name.as_str()).filter(is_meant);
        let row = row.ok_or(DirectoryError::NoSuchBucket)?;
        // The epoch is incremented, because an earlier Paxos round could otherwise still commit a
        // value that only one replica had accepted.
        let epoch = row.epoch.saturating_add(1);
        let deleting = BucketRow { state: BucketState::Deleting, epoch, ..row.clone() };
        self.replace(Some(&row), &deleting, Reach::fence(&row)).await?;
        probe::crash_point("bucket fenced, not yet deleted");
        // Another member may have started its own deletion since. This deletion continues only if
        // its own fence is still in place.
        let fenced = self.copy.bucket_row(name.as_str()).ok_or(DirectoryError::NoSuchBucket)?;
        let is_own = (fenced.id, fenced.epoch) == (row.id, epoch);
        if fenced.state != BucketState::Deleting || !is_own {
            drop(one_at_a_time);
            return self.ended_by_another(name, row.id).await;
        }
        // The fence is now durable. If this deletion is interrupted, `finish_deletions` completes
        // it.
        let empty = self.is_empty(&row).await;
        let ended = match empty {
            Ok(true) => fenced.gone(),
            _ => BucketRow { state: BucketState::Active, ..fenced.clone() },
        };
        match self.replace(Some(&fenced), &ended, Reach::Decided).await {
            Ok(_) => {}
            Err(DirectoryError::Superseded) => {
                drop(one_at_a_time);
                return self.ended_by_another(name, row.id).await;
            }
            Err(error) => return Err(error.after_a_durable_step()),
        }
        match empty? {
            true => Ok(()),
            false => Err(DirectoryError::BucketNotEmpty),
        }
    }

    async fn is_empty(&self, row: &BucketRow) -> Result<bool, DirectoryError> {
        let mut level = row.level;
        if row.may_be_scattered() {
            // At a sloppy level, any node may have acknowledged a write, and the other replicas may
            // not have it yet.
            level = Level::All;
            self.nothing_is_kept().await?;
        }
        Ok(self.contents.is_empty(&row.record(), level).await?)
    }

    /// Fails unless every member confirms that it holds no hinted rows. Such rows may belong to the
    /// bucket, and a scan of the replicas would not see them.
    pub(super) async fn nothing_is_kept(&self) -> Result<(), DirectoryError> {
        for member in self.coordinator.layout()?.members() {
            let kept = self.coordinator.kept_by(member.node).await;
            let none = kept.is_some_and(|kept| kept.values().all(|figures| figures.rows == 0));
            if !none {
                return Err(DirectoryError::Unavailable {
                    outcome: Outcome::None,
                    reason: format!(
                        "node {} has pending hinted handoffs or did not respond; retry when \
                         'quorate hints' shows none",
                        self.coordinator.peers().name_of(member.node)
                    ),
                });
            }
        }
        Ok(())
    }

    /// Waits for the outcome of a deletion that this node started and another member took over.
    /// That member either considered this node down or received its own request to delete the
    /// bucket.
    ///
    /// # Errors
    /// Returns [`DirectoryError::Superseded`] if the bucket was reactivated, in which case this
    /// attempt had no lasting effect. Returns [`DirectoryError::Unavailable`] on timeout, in which
    /// case the bucket may still be deleted later.
    async fn ended_by_another(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<(), DirectoryError> {
        let clock = &self.coordinator.site().clock;
        let until = deadline_in(&**clock, self.coordinator.patience().answer);
        loop {
            let row = self.copy.bucket_row(name.as_str()).filter(|row| row.id == id);
            match row.map(|row| row.state) {
                None | Some(BucketState::Deleted) => return Ok(()),
                Some(BucketState::Active) => return Err(DirectoryError::Superseded),
                Some(BucketState::Deleting) if clock.monotonic() < until => {
                    clock.sleep(LOOK_AGAIN).await;
                }
                Some(BucketState::Deleting) => {
                    return Err(DirectoryError::Unavailable {
                        outcome: Outcome::Unknown,
                        reason: "another member is still completing the deletion of the bucket"
                            .to_owned(),
                    });
                }
            }
        }
    }

    /// Completes any interrupted deletion of the named bucket. Afterwards, either the name is free
    /// or the bucket is active again.
    pub(super) async fn end_deletion(&self, name: &BucketName) -> Result<(), DirectoryError> {
        let row = self.copy.bucket_row(name.as_str());
        if row.is_none_or(|row| row.state != BucketState::Deleting) {
            return Ok(());
        }
        self.end_broken_off(name).await.map_err(|error| {
            tracing::debug!(bucket = %name, %error, "failed to complete an earlier deletion");
            DirectoryError::BucketChanging
        })
    }

    /// Resumes an interrupted deletion, which either deletes or reactivates the bucket.
    async fn end_broken_off(&self, name: &BucketName) -> Result<(), DirectoryError> {
        match self.delete_bucket_if(name, |row| row.state == BucketState::Deleting).await {
            Err(DirectoryError::BucketNotEmpty | DirectoryError::NoSuchBucket) => Ok(()),
            ended => ended,
        }
    }

    /// Returns the worker that completes interrupted deletions. It is a separate worker because an
    /// emptiness check can take a long time.
    pub(super) fn deletion_ender(&self) -> Worker {
        let step: Step<(Self, BTreeSet<BucketName>)> = |(directory, left)| {
            async move {
                *left = directory.finish_deletions(left).await;
                Some(NextStep::after(END_EVERY))
            }
            .boxed()
        };
        let state = (self.clone(), BTreeSet::new());
        Worker::new("bucket deletions", NextStep::after(END_EVERY), state, step)
    }

    /// Completes deletions that were interrupted, for example by a crash.
    ///
    /// Each member completes its own deletions. The change coordinator also completes those of
    /// members that are down or whose disk failed. A deletion is resumed only if the previous scan
    /// also found it, as recorded in `left`. Returns the deletions that this scan found.
    async fn finish_deletions(&self, left: &BTreeSet<BucketName>) -> BTreeSet<BucketName> {
        let mut found = BTreeSet::new();
        if !self.takes_writes() {
            return found;
        }
        let (me, peers) = (self.coordinator.site().node, self.coordinator.peers());
        let decides = self.decider().is_ok_and(|decider| decider == me);
        let is_gone = |maker: NodeId| {
            decides && (peers.liveness(maker) == Liveness::Down || !peers.takes_writes(maker))
        };
        for name in self.copy.names_of(|row| row.state == BucketState::Deleting) {
            let maker = self.copy.bucket_row(name.as_str()).map(|row| row.version.origin().node);
            if !maker.is_some_and(|maker| maker == me || is_gone(maker)) {
                continue;
            }
            found.insert(name.clone());
            // Waiting for a second scan avoids needless takeovers: a node that just started may not
            // know yet which peers are up, and a peer may be briefly unresponsive. Deletions in
            // progress are skipped so that they do not delay the others.
            if !left.contains(&name) || self.is_changing(TableId::Buckets, name.as_str()) {
                continue;
            }
            if let Err(error) = self.end_broken_off(&name).await {
                tracing::warn!(bucket = %name, %error, "failed to resume a bucket deletion");
            }
        }
        found
    }
}
