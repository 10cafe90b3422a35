//! Bucket creation, and bucket changes that must fence writes in flight.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_base::env::deadline_in;
use quorate_base::types::{BucketId, invariant};
use quorate_cluster::tables::{
    Coordinator, Level, Outcome, TableId, VOTER_SYNC_AGE_MAX, Version, max_registry_staleness,
};
use quorate_macros::boxed;

use super::error::RegistryError;
use super::lock_rule::{LockRule, ObjectLocking};
use super::messages::RegistryRequest;
use super::records::{
    BucketName, BucketRecord, MAX_REPLICATION_FACTOR, OwnerId, Versioning, check_level,
};
use super::replicated_tables::{MissedMembers, Propagation};
use super::rows::{BucketRow, BucketState};
use super::service::Registry;
use super::settings::{BucketSettings, Ownership, Placement, PublicAccessBlock};
use super::shards::new_bucket_id;
use super::subscriptions::check_subscriptions;

/// A function that computes the next row of a bucket from its current row.
type RowChange<'a> = Box<dyn FnOnce(BucketRow) -> Result<BucketRow, RegistryError> + Send + 'a>;

/// Default replication factor of a bucket.
const DEFAULT_REPLICATION_FACTOR: u8 = 3;
/// Number of index shards across which a bucket's keys are spread.
const INDEX_SHARDS: u16 = 16;
/// Maximum time that this node waits to receive a bucket change after another replica has applied
/// it.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a waiting node checks whether a change has arrived.
pub(super) const CHANGE_POLL_INTERVAL: Duration = Duration::from_millis(20);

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
        self.n.unwrap_or(DEFAULT_REPLICATION_FACTOR)
    }

    fn level(&self) -> Level {
        self.level.unwrap_or(Level::Strong)
    }

    /// Validates the replication factor, the level and the object lock flag.
    pub(super) fn validate(&self) -> Result<(), RegistryError> {
        let (n, level) = (self.n(), self.level());
        if !(1..=MAX_REPLICATION_FACTOR).contains(&n) {
            let reason = format!(
                "the replication factor must be between 1 and {MAX_REPLICATION_FACTOR}, but is {n}"
            );
            return Err(RegistryError::Refused { reason });
        }
        check_level(level, n)?;
        match self.locking == ObjectLocking::On && level != Level::Strong {
            true => Err(RegistryError::Unversionable { level }),
            false => Ok(()),
        }
    }

    /// Builds the row for a new bucket, assuming that its name has never been used.
    pub(super) fn row(&self, coordinator: &Coordinator) -> BucketRow {
        let locked = self.locking == ObjectLocking::On;
        BucketRow {
            version: Version::unminted(),
            id: new_bucket_id(coordinator, self.n()),
            name: self.name.clone(),
            owner: self.owner.clone(),
            created: coordinator.context().clock.wall(),
            epoch: 1,
            n: self.n(),
            index_shards: INDEX_SHARDS,
            level: self.level(),
            state: BucketState::Active,
            versioning: if locked { Versioning::Enabled } else { Versioning::Never },
            lock: locked.then(LockRule::default),
            settings: Arc::clone(&self.settings),
            sloppy_until: None,
            has_sloppy_values: Some(false),
            entry_changed: None,
            last_checksum: None,
            has_changed_access: false,
            changed_predecessor: None,
            plain_since: None,
            versioned_since: None,
            former: Vec::new(),
        }
    }
}

impl Registry {
    /// Disables ACLs and blocks public access in the buckets that this node creates from now on.
    pub fn create_private_buckets(&self) {
        self.private_buckets.store(true, Ordering::Relaxed);
    }

    /// Returns the buckets for which this node has stored many client writes since the previous call.
    #[must_use]
    pub fn take_busy_buckets(&self) -> Vec<Arc<BucketRecord>> {
        self.cache.take_busy().into_iter().filter_map(|id| self.cache.bucket_by_id(id)).collect()
    }

    /// Fills in the access settings that a request for a new bucket left open.
    pub fn apply_bucket_defaults(&self, settings: &mut BucketSettings) {
        settings.object_acls_opt_in = self.can_turn_off_object_acls().is_ok();
        if self.private_buckets.load(Ordering::Relaxed) {
            settings.ownership.get_or_insert(Ownership::BucketOwnerEnforced);
            settings.public_access.get_or_insert(PublicAccessBlock {
                block_public_acls: true,
                ignore_public_acls: true,
                block_public_policy: true,
                restrict_public_buckets: true,
            });
        }
    }

    /// Creates a bucket. When this returns, the bucket is committed and stored on every member that
    /// responded.
    ///
    /// # Errors
    /// Returns [`RegistryError::BucketOwned`] or [`RegistryError::BucketTaken`] if the name is in
    /// use, and [`RegistryError::Unversionable`] if object lock is requested at a level other than
    /// `strong`. Returns [`RegistryError::Unavailable`] if the metadata voters have no quorum.
    #[boxed]
    pub async fn create_bucket(
        &self,
        mut params: CreateBucket,
    ) -> Result<Arc<BucketRecord>, RegistryError> {
        self.apply_bucket_defaults(Arc::make_mut(&mut params.settings));
        let name = params.name.clone();
        self.forget_compression(&name).await?;
        self.change(RegistryRequest::CreateBucket(params)).await?;
        self.bucket(name.as_str()).ok_or_else(|| RegistryError::Unavailable {
            outcome: Outcome::Unknown,
            reason: "the bucket was created, but the change has not reached this node yet"
                .to_owned(),
        })
    }

    pub(super) async fn apply_create_bucket(
        &self,
        params: CreateBucket,
    ) -> Result<(), RegistryError> {
        params.validate()?;
        self.finish_pending_deletion(&params.name).await?;
        let _row_lock = self.lock_row(TableId::Buckets, params.name.as_str()).await;
        let existing = self.cache.bucket_row(params.name.as_str());
        let mut row = params.row(&self.coordinator);
        match &existing {
            Some(existing) if existing.state == BucketState::Deleting => {
                return Err(RegistryError::BucketChanging);
            }
            Some(existing) if existing.state == BucketState::Active => {
                // If an earlier creation was interrupted, the periodic exchange propagates its row.
                return Err(match existing.owner == params.owner {
                    true => RegistryError::BucketOwned,
                    false => RegistryError::BucketTaken,
                });
            }
            Some(existing) => {
                row.follow(existing);
                // Data of the deleted bucket with this name may remain. Its erasure codes determine
                // how many nodes hold that data, so the new row keeps them.
                let codes = existing.settings.codes.clone();
                row.settings = Arc::new(BucketSettings { codes, ..(*row.settings).clone() });
            }
            None => {}
        }
        if let Some(site) = self.site_name() {
            let settings = Arc::make_mut(&mut row.settings);
            settings.placement.get_or_insert_with(|| Box::new(Placement::at(&site)));
            settings.apply_placement(&site);
            settings.subscriptions.assign_ids(row.epoch, row.created);
            check_subscriptions(&settings.subscriptions, row.level)?;
        }
        self.replace(existing.as_ref(), &row, Propagation::Quorum).await.map(drop)
    }

    /// Returns the row of an active bucket. The ID must match, so that a change intended for a
    /// deleted bucket is never applied to a new bucket with the same name.
    pub(super) fn active_bucket_row(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<BucketRow, RegistryError> {
        let row = self.cache.bucket_row(name.as_str()).filter(|row| row.id == id);
        let row = row.ok_or(RegistryError::NoSuchBucket)?;
        match row.state {
            BucketState::Active => Ok(row),
            BucketState::Deleting => Err(RegistryError::BucketChanging),
            BucketState::Deleted => Err(RegistryError::NoSuchBucket),
        }
    }

    /// Applies a change that affects writes, and increments the bucket epoch. Returns only when so
    /// many members have the new epoch that no write of an older epoch can be acknowledged.
    #[boxed]
    pub(super) async fn apply_with_new_epoch(
        &self,
        name: &BucketName,
        id: BucketId,
        change: RowChange<'_>,
    ) -> Result<(), RegistryError> {
        let change = |row: BucketRow| {
            let epoch = row.epoch.saturating_add(1);
            Ok(BucketRow { epoch, ..change(row)? })
        };
        self.apply_fenced(name, id, Box::new(change)).await
    }

    /// Works like [`Self::apply_with_new_epoch`], except that `change` sets the epoch.
    #[boxed]
    pub(super) async fn apply_fenced(
        &self,
        name: &BucketName,
        id: BucketId,
        change: RowChange<'_>,
    ) -> Result<(), RegistryError> {
        let row_lock = self.lock_row(TableId::Buckets, name.as_str()).await;
        let existing = self.active_bucket_row(name, id)?;
        let row = change(existing.clone())?;
        invariant!(row.id == id, "a change gave bucket {name} a new ID");
        invariant!(row.epoch >= existing.epoch, "a change lowered the epoch of bucket {name}");
        let missed = self.replace(Some(&existing), &row, Propagation::fence(&existing)).await?;
        drop(row_lock);
        if missed != MissedMembers::None {
            // Until this delay has passed, members that missed the change may still write with the
            // old epoch and supersede current values.
            let members = self.coordinator.layout()?.members().len();
            let delay = match missed {
                MissedMembers::Minorities => VOTER_SYNC_AGE_MAX,
                _ => max_registry_staleness(usize::from(existing.n).min(members)),
            };
            self.coordinator.context().clock.sleep(delay).await;
        }
        Ok(())
    }

    /// Returns the current version of `bucket`, keeping any consistency level that the request
    /// specified. A coordinator calls this after a replica rejected a write because the bucket had
    /// changed, and may then retry the write once.
    ///
    /// # Errors
    /// Returns [`RegistryError::NoSuchBucket`] if the bucket was deleted, and
    /// [`RegistryError::Unavailable`] if the change does not reach this node in time.
    #[boxed]
    pub async fn refresh_bucket(
        &self,
        bucket: &BucketRecord,
    ) -> Result<BucketRecord, RegistryError> {
        let clock = &self.coordinator.context().clock;
        let deadline = deadline_in(&**clock, REFRESH_TIMEOUT);
        loop {
            let row = self.active_bucket_row(&bucket.name, bucket.id)?;
            if row.epoch > bucket.epoch {
                let mut refreshed = row.record().at_level(bucket.asked)?;
                // A purge may have passed the start time of the write on the assumption that the
                // bucket had no hints from that time, so the write must not create one.
                if refreshed.level.is_sloppy() && !bucket.level.is_sloppy() {
                    refreshed.level = Level::Strict;
                }
                return Ok(refreshed);
            }
            if clock.monotonic() >= deadline {
                let reason = format!(
                    "a change of bucket {} has not reached this node yet; try again",
                    bucket.name
                );
                return Err(RegistryError::Unavailable { outcome: Outcome::None, reason });
            }
            clock.sleep(CHANGE_POLL_INTERVAL).await;
        }
    }
}
