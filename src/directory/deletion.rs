//! Deletion of buckets: a bucket is fenced, looked into, and only then deleted. What was acknowledged before the
//! fence is seen, and nothing is acknowledged after it.
//!
//! # What can go wrong, and what answers it
//! - *The member that deletes breaks off after the fence.* It ends the deletion when it is back, or the deciding
//!   member does for it: a bucket that turns out to hold something is given back.
//! - *Another member takes a deletion over that is still under way.* The one that began it waits for its end.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;

use crate::env::{Next, Step, Worker, deadline_in, probe};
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

/// How often deletions that broke off are looked for.
const END_EVERY: Duration = Duration::from_secs(2);

/// Knows what buckets hold: objects are kept a floor above.
#[async_trait]
pub trait Contents: Send + Sync {
    /// Whether a bucket has no keys, as its owners say at that level.
    ///
    /// # Errors
    /// If too few of them answer.
    async fn is_empty(&self, bucket: &BucketRecord, level: Level)
    -> Result<bool, ReplicationError>;
}

impl Directory {
    /// Deletes an empty bucket.
    ///
    /// # Errors
    /// [`DirectoryError::BucketNotEmpty`], [`DirectoryError::NoSuchBucket`], or unavailable if too many
    /// members are away: any of them, if the bucket is sloppy, or was and its copies were not compared
    /// since.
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

    /// Deletes the bucket of that name if it is the one that is meant when its turn comes.
    async fn delete_bucket_if(
        &self,
        name: &BucketName,
        is_meant: impl FnOnce(&BucketRow) -> bool + Send,
    ) -> Result<(), DirectoryError> {
        let one_at_a_time = self.change_alone(TableId::Buckets, name.as_str()).await;
        let row = self.copy.bucket_row(name.as_str()).filter(is_meant);
        let row = row.ok_or(DirectoryError::NoSuchBucket)?;
        // A new epoch, for rounds of before could write once more what one owner alone took in.
        let epoch = row.epoch.saturating_add(1);
        let deleting = BucketRow { state: BucketState::Deleting, epoch, ..row.clone() };
        self.replace(Some(&row), &deleting, Reach::fence(&row)).await?;
        probe::crash_point("bucket fenced, not yet deleted");
        // Only what this deletion fenced is deleted by it: others may have begun one since.
        let fenced = self.copy.bucket_row(name.as_str()).ok_or(DirectoryError::NoSuchBucket)?;
        let is_own = (fenced.id, fenced.epoch) == (row.id, epoch);
        if fenced.state != BucketState::Deleting || !is_own {
            drop(one_at_a_time);
            return self.ended_by_another(name, row.id).await;
        }
        // From here on something is done: if it breaks off, `finish_deletions` ends it.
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
            // Nobody knows who acknowledged a write at a sloppy level, nor whether others have it since.
            level = Level::All;
            self.nothing_is_kept().await?;
        }
        Ok(self.contents.is_empty(&row.record(), level).await?)
    }

    /// What members keep for owners that were away may belong to the bucket, and no scan of
    /// owners shows it.
    pub(super) async fn nothing_is_kept(&self) -> Result<(), DirectoryError> {
        for member in self.coordinator.layout()?.members() {
            let kept = self.coordinator.kept_by(member.node).await;
            let none = kept.is_some_and(|kept| kept.values().all(|figures| figures.rows == 0));
            if !none {
                return Err(DirectoryError::Unavailable {
                    outcome: Outcome::None,
                    reason: format!(
                        "node {} keeps writes for owners that were away, or does not say: ask \
                         again when 'quorate hints' shows none",
                        member.node.short()
                    ),
                });
            }
        }
        Ok(())
    }

    /// Waits for the end of a deletion that was begun here and that another member has taken over: to that one
    /// this node seemed to be gone, or it was asked to delete the bucket, too.
    ///
    /// # Errors
    /// [`DirectoryError::Superseded`] if the bucket was given back: nothing is left of what was begun here.
    /// [`DirectoryError::Unavailable`] if the end does not come in time: the bucket may be deleted yet.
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
                        reason: "another member ends the deletion of the bucket".to_owned(),
                    });
                }
            }
        }
    }

    /// Ends a deletion of that name that broke off: then the name is free, or the bucket is back.
    pub(super) async fn end_deletion(&self, name: &BucketName) -> Result<(), DirectoryError> {
        let row = self.copy.bucket_row(name.as_str());
        if row.is_none_or(|row| row.state != BucketState::Deleting) {
            return Ok(());
        }
        self.end_broken_off(name).await.map_err(|error| {
            tracing::debug!(bucket = %name, %error, "a name is not free yet");
            DirectoryError::BucketChanging
        })
    }

    /// Ends the deletion of a bucket that broke off, one way or the other.
    async fn end_broken_off(&self, name: &BucketName) -> Result<(), DirectoryError> {
        match self.delete_bucket_if(name, |row| row.state == BucketState::Deleting).await {
            Err(DirectoryError::BucketNotEmpty | DirectoryError::NoSuchBucket) => Ok(()),
            ended => ended,
        }
    }

    /// Ends deletions that broke off. It is a worker of its own: to find a bucket empty may take long.
    pub(super) fn deletion_ender(&self) -> Worker {
        let step: Step<(Self, BTreeSet<BucketName>)> = |(directory, left)| {
            async move {
                *left = directory.finish_deletions(left).await;
                Some(Next::after(END_EVERY))
            }
            .boxed()
        };
        let state = (self.clone(), BTreeSet::new());
        Worker::new("bucket deletions", Next::after(END_EVERY), state, step)
    }

    /// Ends deletions that broke off (a crash, a member that went down half-way). Every member ends its own, and
    /// the deciding one those of members that are down, or whose disk failed; only those that were `left` the last
    /// time, too. Returns what is left now.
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
            // A node that was just started has not heard of all yet that are up, and one may be silent for a
            // moment. A deletion that is under way does not keep the others waiting.
            if !left.contains(&name) || self.is_changing(TableId::Buckets, name.as_str()) {
                continue;
            }
            if let Err(error) = self.end_broken_off(&name).await {
                tracing::warn!(bucket = %name, %error, "a deletion waits to be ended");
            }
        }
        found
    }
}
