//! Bucket creation, and bucket changes that must fence writes in flight.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::env::deadline_in;
use crate::replication::{Level, NodeContext, Outcome, TableId, Version, max_registry_staleness};
use crate::types::BucketId;

use super::changes::DirectoryRequest;
use super::error::DirectoryError;
use super::full_copy::{Missed, Reach};
use super::lock_rule::{LockRule, ObjectLocking};
use super::records::{BucketName, BucketRecord, COPIES_MAX, OwnerId, Versioning, check_level};
use super::rows::{BucketRow, BucketState};
use super::service::Directory;
use super::settings::BucketSettings;

/// Default replication factor of a bucket.
const COPIES: u8 = 3;
/// Number of index shards across which a bucket's keys are spread.
const INDEX_SHARDS: u16 = 16;
/// Maximum time for which this node waits to learn of a bucket change that a replica already knows.
const REFRESH_WAIT: Duration = Duration::from_secs(1);
/// Interval at which a waiting node checks whether a change has arrived.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Parameters of a new bucket. This type is part of the wire format between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CreateBucket {
    /// Bucket name.
    pub name: BucketName,
    /// Account that owns the bucket.
    pub owner: OwnerId,
    /// Consistency level. The default is `strong`.
    pub level: Option<Level>,
    /// Replication factor. The default is 3.
    #[serde(default)]
    pub n: Option<u8>,
    /// Whether object lock is enabled. If so, versioning is enabled too, atomically with the
    /// creation.
    #[serde(default)]
    pub locking: ObjectLocking,
    /// Initial settings.
    #[serde(default)]
    pub settings: Arc<BucketSettings>,
}

impl CreateBucket {
    /// Returns the parameters for a bucket with the given level and default settings.
    #[must_use]
    pub fn new(name: BucketName, owner: OwnerId, level: Level) -> Self {
        let (locking, settings) = (ObjectLocking::Off, Arc::default());
        Self { name, owner, level: Some(level), n: None, locking, settings }
    }

    fn n(&self) -> u8 {
        self.n.unwrap_or(COPIES)
    }

    fn level(&self) -> Level {
        self.level.unwrap_or(Level::Strong)
    }

    /// Validates the replication factor, the level and the object lock flag.
    fn check(&self) -> Result<(), DirectoryError> {
        let (n, level) = (self.n(), self.level());
        if !(1..=COPIES_MAX).contains(&n) {
            let reason =
                format!("the replication factor must be between 1 and {COPIES_MAX}, but is {n}");
            return Err(DirectoryError::Refused { reason });
        }
        check_level(level, n)?;
        match self.locking == ObjectLocking::On && level != Level::Strong {
            true => Err(DirectoryError::Unversionable { level }),
            false => Ok(()),
        }
    }

    /// Builds the row for a new bucket, assuming that its name has never been used.
    fn row(&self, site: &NodeContext) -> BucketRow {
        let locked = self.locking == ObjectLocking::On;
        BucketRow {
            version: Version::unminted(),
            id: BucketId::from_bytes(site.entropy.next_id()),
            name: self.name.clone(),
            owner: self.owner.clone(),
            created: site.clock.wall(),
            epoch: 1,
            n: self.n(),
            index_shards: INDEX_SHARDS,
            level: self.level(),
            state: BucketState::Active,
            versioning: if locked { Versioning::Enabled } else { Versioning::Never },
            lock: locked.then(LockRule::default),
            settings: Arc::clone(&self.settings),
            sloppy_until: None,
            plain_since: None,
            former: Vec::new(),
        }
    }
}

impl Directory {
    /// Creates a bucket. When this returns, the bucket is committed and stored on every member that
    /// responded.
    ///
    /// # Errors
    /// Returns [`DirectoryError::BucketOwned`] or [`DirectoryError::BucketTaken`] if the name is in
    /// use, and [`DirectoryError::Unversionable`] if object lock is requested at a level other than
    /// `strong`. Returns [`DirectoryError::Unavailable`] if the metadata voters have no quorum.
    pub async fn create_bucket(
        &self,
        wanted: CreateBucket,
    ) -> Result<Arc<BucketRecord>, DirectoryError> {
        let name = wanted.name.clone();
        self.change(DirectoryRequest::CreateBucket(wanted)).await?;
        self.bucket(name.as_str()).ok_or_else(|| DirectoryError::Unavailable {
            outcome: Outcome::Unknown,
            reason: "the bucket was created, but the change has not reached this node yet"
                .to_owned(),
        })
    }

    pub(super) async fn decide_create_bucket(
        &self,
        wanted: CreateBucket,
    ) -> Result<(), DirectoryError> {
        wanted.check()?;
        self.end_deletion(&wanted.name).await?;
        let _one_at_a_time = self.change_alone(TableId::Buckets, wanted.name.as_str()).await;
        let known = self.copy.bucket_row(wanted.name.as_str());
        let mut row = wanted.row(self.coordinator.site());
        match &known {
            Some(known) if known.state == BucketState::Deleting => {
                return Err(DirectoryError::BucketChanging);
            }
            Some(known) if known.state == BucketState::Active => {
                // If an earlier creation was interrupted, the periodic exchange propagates its row.
                return Err(match known.owner == wanted.owner {
                    true => DirectoryError::BucketOwned,
                    false => DirectoryError::BucketTaken,
                });
            }
            Some(known) => {
                row.epoch = known.epoch.saturating_add(1);
                row.former = known.former_of_next();
                // Leftover data of the previous bucket keeps its replica count, so its erasure
                // codes must stay known.
                let codes = known.settings.codes.clone();
                row.settings = Arc::new(BucketSettings { codes, ..(*row.settings).clone() });
            }
            None => {}
        }
        self.replace(known.as_ref(), &row, Reach::Decided).await.map(drop)
    }

    /// Returns the row of an active bucket. The ID must match, so that a change intended for a
    /// deleted bucket is never applied to a new bucket with the same name.
    pub(super) fn changeable(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<BucketRow, DirectoryError> {
        let row = self.copy.bucket_row(name.as_str()).filter(|row| row.id == id);
        let row = row.ok_or(DirectoryError::NoSuchBucket)?;
        match row.state {
            BucketState::Active => Ok(row),
            BucketState::Deleting => Err(DirectoryError::BucketChanging),
            BucketState::Deleted => Err(DirectoryError::NoSuchBucket),
        }
    }

    /// Applies a change that writes depend on, and increments the bucket epoch. Returns only when
    /// so many members have the new epoch that no write from an older epoch can be acknowledged.
    pub(super) async fn decide_new_epoch(
        &self,
        name: &BucketName,
        id: BucketId,
        change: impl FnOnce(BucketRow) -> Result<BucketRow, DirectoryError> + Send,
    ) -> Result<(), DirectoryError> {
        let change = |row: BucketRow| {
            let epoch = row.epoch.saturating_add(1);
            Ok(BucketRow { epoch, ..change(row)? })
        };
        self.decide_fenced(name, id, change).await
    }

    /// Works like [`Self::decide_new_epoch`], except that `change` sets the epoch.
    pub(super) async fn decide_fenced(
        &self,
        name: &BucketName,
        id: BucketId,
        change: impl FnOnce(BucketRow) -> Result<BucketRow, DirectoryError> + Send,
    ) -> Result<(), DirectoryError> {
        let one_at_a_time = self.change_alone(TableId::Buckets, name.as_str()).await;
        let known = self.changeable(name, id)?;
        let row = change(known.clone())?;
        let missed = self.replace(Some(&known), &row, Reach::fence(&known)).await?;
        drop(one_at_a_time);
        if missed != Missed(0) {
            // Until this delay has passed, members that missed the change may still write with the
            // old epoch and supersede current values.
            let members = self.coordinator.layout()?.members().len();
            let pause = max_registry_staleness(usize::from(known.n).min(members));
            self.coordinator.site().clock.sleep(pause).await;
        }
        Ok(())
    }

    /// Returns the current version of `bucket` at the level that the request specified. A
    /// coordinator calls this after a replica rejected a write because the bucket had changed, and
    /// may then retry the write once.
    ///
    /// # Errors
    /// Returns [`DirectoryError::NoSuchBucket`] if the bucket was deleted, and
    /// [`DirectoryError::BucketChanging`] if the change does not reach this node in time.
    pub(crate) async fn refreshed(
        &self,
        bucket: &BucketRecord,
    ) -> Result<BucketRecord, DirectoryError> {
        let clock = &self.coordinator.site().clock;
        let deadline = deadline_in(&**clock, REFRESH_WAIT);
        loop {
            let row = self.changeable(&bucket.name, bucket.id)?;
            if row.epoch > bucket.epoch {
                return Ok(row.record().at_level(bucket.asked)?);
            }
            if clock.monotonic() >= deadline {
                return Err(DirectoryError::BucketChanging);
            }
            clock.sleep(LOOK_AGAIN).await;
        }
    }
}
