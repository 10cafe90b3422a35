//! Bucket deletion. A bucket is first fenced, so that its replicas reject new writes. It is then
//! checked for emptiness, and only then deleted. The check sees every write acknowledged before the
//! fence, and no write is acknowledged after the fence.
//!
//! # Failure handling
//! - *The deleting member fails after the fence.* That member finishes the deletion when it
//!   returns, or the change coordinator finishes it instead. If the bucket turns out not to be
//!   empty, it is reactivated.
//! - *Several members receive a request.* Each waits for the deletion in progress, and takes it over only
//!   after a timeout.
//! - *Another member takes over a deletion that is still in progress.* The member that started the
//!   deletion waits for its outcome.

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::FutureExt;

use quorate_base::consensus::Backoff;
use quorate_base::env::{NextStep, Step, Worker, deadline_in, log, probe};
use quorate_base::types::{BucketId, NodeId};
use quorate_cluster::membership::Liveness;
use quorate_cluster::tables::{Level, Outcome, ReplicationError, TableId};
use quorate_macros::boxed;

use super::buckets::CHANGE_POLL_INTERVAL;
use super::error::RegistryError;
use super::messages::RegistryRequest;
use super::records::{BucketName, BucketRecord};
use super::replicated_tables::{FullyReplicated, Propagation};
use super::rows::{BucketRow, BucketState};
use super::service::Registry;
use super::settings::Purpose;
use super::site_link::DeletingSite;

/// Interval between scans for interrupted deletions.
const RECOVERY_INTERVAL: Duration = Duration::from_secs(2);

/// Access to the contents of buckets. This is a trait because objects are stored by a higher layer.
#[async_trait]
pub trait EmptinessCheck: Send + Sync {
    /// Returns whether a bucket has no keys, according to a read at `level`.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    async fn is_empty(&self, bucket: &BucketRecord, level: Level)
    -> Result<bool, ReplicationError>;
}

impl Registry {
    /// Deletes an empty bucket.
    ///
    /// # Errors
    /// Returns [`RegistryError::BucketNotEmpty`] or [`RegistryError::NoSuchBucket`]. Returns
    /// [`RegistryError::Unavailable`] if too many members are down. All members must be up if the
    /// bucket has a sloppy level, or if it had one and its replicas have not been verified in sync
    /// since.
    #[boxed]
    pub async fn delete_bucket(&self, bucket: &BucketRecord) -> Result<(), RegistryError> {
        if let Some(link) = self.site_link()?
            && link.prepare_deletion(bucket).await? == DeletingSite::Remote
        {
            return Ok(());
        }
        let (name, id) = (bucket.name.clone(), bucket.id);
        self.change(RegistryRequest::DeleteBucket { name, id }).await?;
        // If this fails, the next creation of a bucket with the same name removes the setting.
        drop(self.forget_compression(&bucket.name).await);
        Ok(())
    }

    /// Returns whether this cluster stores no data in a bucket. Writes are not fenced.
    ///
    /// # Errors
    /// Returns [`RegistryError::Unavailable`] if too many members are down.
    pub async fn is_bucket_empty(&self, bucket: &BucketRecord) -> Result<bool, RegistryError> {
        self.is_empty(&self.active_bucket_row(&bucket.name, bucket.id)?).await
    }

    pub(super) async fn apply_delete_bucket(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<(), RegistryError> {
        self.delete_bucket_if(name, &|row| row.id == id && row.state != BucketState::Deleted).await
    }

    /// Takes the row lock and deletes the named bucket, provided that its row then satisfies
    /// `predicate`.
    #[boxed]
    async fn delete_bucket_if(
        &self,
        name: &BucketName,
        predicate: &(dyn Fn(&BucketRow) -> bool + Sync),
    ) -> Result<(), RegistryError> {
        let row_lock = self.lock_row(TableId::Buckets, name.as_str()).await;
        self.await_running_deletion(name).await;
        let row = self.cache.bucket_row(name.as_str()).filter(predicate);
        let row = row.ok_or(RegistryError::NoSuchBucket)?;
        // The bucket may look empty only because its objects have not been copied yet.
        if row.state == BucketState::Active
            && row.settings.subscriptions.of(Purpose::Import).next().is_some()
        {
            let reason = format!(
                "the bucket is being imported; wait for the import, or ask the operator to run \
                 'quorate bucket import cancel {name}'"
            );
            return Err(RegistryError::Refused { reason });
        }
        // The epoch is incremented, because an earlier Paxos round could otherwise still commit a
        // value that only one replica had accepted.
        let epoch = row.epoch.saturating_add(1);
        let deleting = BucketRow { state: BucketState::Deleting, epoch, ..row.clone() };
        self.replace(Some(&row), &deleting, Propagation::fence(&row)).await?;
        probe::crash_point("bucket fenced, not yet deleted");
        // Another member may have started its own deletion since. This deletion continues only if
        // its own fence is still in place.
        let fenced = self.cache.bucket_row(name.as_str()).ok_or(RegistryError::NoSuchBucket)?;
        let is_own = (fenced.id, fenced.epoch) == (row.id, epoch);
        if fenced.state != BucketState::Deleting || !is_own {
            drop(row_lock);
            return self.wait_for_other_deleter(name, row.id).await;
        }
        // The fence is now durable. If this deletion is interrupted, `finish_deletions` completes
        // it.
        let empty = self.is_empty(&fenced).await;
        let final_row = match empty {
            Ok(true) => fenced.to_tombstone(),
            _ => BucketRow { state: BucketState::Active, ..fenced.clone() },
        };
        let mut backoff = Backoff::default();
        let replaced = loop {
            match self.replace(Some(&fenced), &final_row, Propagation::Quorum).await {
                Err(RegistryError::Overtaken) if self.back_off(&mut backoff).await => {}
                result => break result,
            }
        };
        match replaced {
            Ok(_) => {}
            Err(RegistryError::Superseded) => {
                drop(row_lock);
                return self.wait_for_other_deleter(name, row.id).await;
            }
            Err(error) => return Err(error.with_unknown_outcome()),
        }
        match empty? {
            true => Ok(()),
            false => Err(RegistryError::BucketNotEmpty),
        }
    }

    #[boxed]
    pub(super) async fn is_empty(&self, row: &BucketRow) -> Result<bool, RegistryError> {
        let mut level = row.level;
        if row.may_be_under_replicated() {
            // At a sloppy level, any node may have acknowledged a write, and the other replicas may
            // not have it yet.
            level = Level::All;
            self.require_no_hints().await?;
        }
        let is_empty = self.contents.is_empty(&row.record(), level).await?;
        if is_empty && !row.may_be_under_replicated() {
            Box::pin(self.require_no_sloppy_values(row)).await?;
        }
        Ok(is_empty)
    }

    /// Fails unless every member confirms that it holds no hinted rows. Such rows may belong to the
    /// bucket, and a scan of the replicas would not see them.
    pub(super) async fn require_no_hints(&self) -> Result<(), RegistryError> {
        let layout = self.coordinator.layout()?;
        for member in layout.members() {
            let hints = self.coordinator.hint_stats_of(member.node).await;
            let has_no_hints =
                hints.is_some_and(|hints| hints.values().all(|stats| stats.rows == 0));
            // The rows of a member that is written off are as invisible as hints.
            if !has_no_hints || layout.absences().written_off.contains(&member.node) {
                return Err(RegistryError::Unavailable {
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

    /// Waits for a limited time while another working member is deleting the bucket.
    async fn await_running_deletion(&self, name: &BucketName) {
        let Some(row) = self.cache.bucket_row(name.as_str()) else { return };
        let (coordinator, deleter) = (&self.coordinator, row.version.origin().node);
        if deleter != coordinator.context().node && !coordinator.has_failed(deleter) {
            // The caller reads the row again, whatever the outcome.
            drop(self.wait_for_other_deleter(name, row.id).await);
        }
    }

    /// Waits for the outcome of this node's deletion after another member took it over. That member
    /// either considered this node down or received its own request to delete the bucket.
    ///
    /// # Errors
    /// Returns [`RegistryError::Superseded`] if the bucket was reactivated, in which case this
    /// attempt had no lasting effect. Returns [`RegistryError::Unavailable`] on timeout, in which
    /// case the bucket may still be deleted later.
    async fn wait_for_other_deleter(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<(), RegistryError> {
        let clock = &self.coordinator.context().clock;
        let deadline = deadline_in(&**clock, self.coordinator.timeouts().answer);
        loop {
            let row = self.cache.bucket_row(name.as_str()).filter(|row| row.id == id);
            match row.map(|row| row.state) {
                None | Some(BucketState::Deleted) => return Ok(()),
                Some(BucketState::Active) => return Err(RegistryError::Superseded),
                Some(BucketState::Deleting) if clock.monotonic() < deadline => {
                    clock.sleep(CHANGE_POLL_INTERVAL).await;
                }
                Some(BucketState::Deleting) => {
                    return Err(RegistryError::Unavailable {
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
    pub(super) async fn finish_pending_deletion(
        &self,
        name: &BucketName,
    ) -> Result<(), RegistryError> {
        let row = self.cache.bucket_row(name.as_str());
        if row.is_none_or(|row| row.state != BucketState::Deleting) {
            return Ok(());
        }
        self.resume_deletion(name).await.map_err(|error| {
            log::debug!(bucket = %name, %error, "failed to complete an earlier deletion");
            RegistryError::BucketChanging
        })
    }

    /// Resumes an interrupted deletion, which either deletes or reactivates the bucket.
    async fn resume_deletion(&self, name: &BucketName) -> Result<(), RegistryError> {
        match self.delete_bucket_if(name, &|row| row.state == BucketState::Deleting).await {
            Err(RegistryError::BucketNotEmpty | RegistryError::NoSuchBucket) => Ok(()),
            result => result,
        }
    }

    /// Returns the worker that completes interrupted deletions. It is a separate worker because an
    /// emptiness check can take a long time.
    pub(super) fn deletion_recovery_worker(&self) -> Worker {
        let step: Step<(Self, BTreeSet<BucketName>)> = |(registry, pending)| {
            async move {
                *pending = registry.finish_deletions(pending).await;
                let next = NextStep::after(RECOVERY_INTERVAL);
                Some(if pending.is_empty() { next.unless_idle() } else { next })
            }
            .boxed()
        };
        let state = (self.clone(), BTreeSet::new());
        Worker::new("bucket deletions", NextStep::after(RECOVERY_INTERVAL), state, step)
    }

    /// Completes deletions that were interrupted, for example by a crash.
    ///
    /// Each member completes its own deletions. The change coordinator also completes the deletions
    /// of members that are down or have a failed disk. A deletion is resumed only if the previous
    /// scan also found it, as recorded in `pending`. Returns the deletions that this scan found.
    async fn finish_deletions(&self, pending: &BTreeSet<BucketName>) -> BTreeSet<BucketName> {
        let mut found = BTreeSet::new();
        if !self.is_writable() {
            return found;
        }
        let (me, peers) = (self.coordinator.context().node, self.coordinator.peers());
        let is_coordinator = self.change_coordinator().is_ok_and(|node| node == me);
        let is_unavailable = |origin: NodeId| {
            is_coordinator
                && (peers.liveness(origin) == Liveness::Down || !peers.takes_writes(origin))
        };
        for name in self.cache.unsettled_buckets_where(|row| row.state == BucketState::Deleting) {
            let origin = self.cache.bucket_row(name.as_str()).map(|row| row.version.origin().node);
            if !origin.is_some_and(|origin| origin == me || is_unavailable(origin)) {
                continue;
            }
            found.insert(name.clone());
            // Waiting for a second scan avoids needless takeovers: a node that just started may not
            // know yet which peers are up, and a peer may be briefly unresponsive. Deletions in
            // progress are skipped so that they do not delay the others.
            if !pending.contains(&name) || self.is_changing(TableId::Buckets, name.as_str()) {
                continue;
            }
            if let Err(error) = self.resume_deletion(&name).await {
                log::warn!(bucket = %name, %error, "failed to resume a bucket deletion");
            }
        }
        found
    }
}
