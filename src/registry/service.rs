//! The registry service and its lookups, which are served from this node's replica.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use quorate_base::env::Worker;
use quorate_base::types::BucketId;
use quorate_base::types::{SortSmall, wide_extent};
use quorate_cluster::tables::{Coordinator, Repair, ReplicationError, RowLocks, Tables};

use super::cache::RegistryCache;
use super::deletion::EmptinessCheck;
use super::exchange::TableSummaries;
use super::freshness::Freshness;
use super::lease::Lease;
use super::records::{BucketRecord, Credential, OwnerId};
use super::rows::{BucketRow, CredentialRow};
use super::settings::Quota;
use super::site_link::WriteScope;

/// Registry of the cluster's buckets and credentials, as known to this node. It is cheap to clone.
#[derive(Clone)]
pub struct Registry {
    pub(super) coordinator: Coordinator,
    pub(super) cache: Arc<RegistryCache>,
    pub(super) freshness: Arc<Freshness>,
    pub(super) lease: Arc<Lease>,
    pub(super) row_locks: Arc<RowLocks>,
    pub(super) summaries: Arc<TableSummaries>,
    pub(super) contents: Arc<dyn EmptinessCheck>,
    /// Anti-entropy repair, which reports whether replicas were verified. Repair in turn queries
    /// the registry about its buckets. This is the only dependency cycle among a node's
    /// components, so the field is set later by [`Registry::rely_on`].
    pub(super) repair: Arc<OnceLock<Weak<Repair>>>,
    pub(super) scope: WriteScope,
    /// Whether new buckets have ACLs disabled and public access blocked.
    pub(super) private_buckets: Arc<AtomicBool>,
}

impl Registry {
    /// Returns the tables that are replicated to every member.
    #[must_use]
    pub fn tables() -> Tables {
        Tables::default().with::<BucketRow>().with::<CredentialRow>()
    }

    /// Creates the registry. `cache` must track the local replica that `coordinator` uses.
    ///
    /// The registry authorizes requests to sloppy buckets for up to `max_staleness` while the node is cut off from
    /// the majority. It serves lookups immediately, but does no background work until its workers
    /// are started.
    ///
    /// # Errors
    /// Returns an error if the stored freshness time cannot be read.
    pub fn new(
        coordinator: Coordinator,
        cache: Arc<RegistryCache>,
        contents: Arc<dyn EmptinessCheck>,
        max_staleness: Duration,
    ) -> Result<Self, ReplicationError> {
        let meta = Arc::clone(coordinator.replica().rows().meta());
        let freshness = Freshness::open(meta, max_staleness)?;
        let (row_locks, summaries, repair, scope, private_buckets) = <_>::default();
        Ok(Self {
            coordinator,
            cache,
            freshness,
            lease: Arc::default(),
            row_locks,
            summaries,
            contents,
            repair,
            scope,
            private_buckets,
        })
    }

    /// Returns the repair service, once it is connected.
    #[must_use]
    pub fn repair(&self) -> Option<Arc<Repair>> {
        self.repair.get()?.upgrade()
    }

    /// Connects the repair service, which reports whether replicas were verified in sync. Only the
    /// first call has an effect.
    pub fn rely_on(&self, repair: &Arc<Repair>) {
        drop(self.repair.set(Arc::downgrade(repair)));
        repair.rely_on(Box::new(self.clone()));
    }

    /// Returns the background workers, which exchange rows with other members, complete interrupted
    /// deletions, and complete transitions from sloppy levels.
    #[must_use]
    pub fn workers(&self) -> [Worker; 3] {
        [self.exchange_worker(), self.deletion_recovery_worker(), self.level_transition_worker()]
    }

    /// Returns the reason why this node must not authorize requests, or `None` if it may. A node is
    /// not ready if its replica has not caught up or is too stale, if it was removed from the
    /// cluster, or if it cannot decrypt any credential.
    /// A site is also not ready while it may have been restored from an older copy.
    #[must_use]
    pub fn unready(&self) -> Option<String> {
        self.unready_locally().or_else(|| self.site_hold().map(str::to_owned))
    }

    /// Works like [`Registry::unready`], but ignores the other sites.
    #[must_use]
    pub fn unready_locally(&self) -> Option<String> {
        let members = match self.coordinator.layout() {
            Ok(layout) if layout.member(self.coordinator.context().node).is_none() => {
                return Some(
                    "this node was removed from the cluster; stop it or add it again".to_owned(),
                );
            }
            Ok(layout) => layout.members().len(),
            Err(error) => return Some(error.to_string()),
        };
        let context = self.coordinator.context();
        let stale = self.freshness.check(members, context.clock.wall()).err();
        let stale = stale.filter(|_| !self.cannot_be_stale());
        // An age by an implausible clock would mislead the operator.
        let stale = stale.map(|age| context.check_clock().err().map_or(age, |it| it.to_string()));
        stale.or_else(|| {
            self.cache.is_locked().then(|| {
                "cannot authenticate any client, because the credentials were encrypted with a \
                 different cluster.secret; restart the nodes with the previous secret"
                    .to_owned()
            })
        })
    }

    /// Returns the bucket with this name. A bucket that is being deleted stays visible to readers
    /// during the check that it is empty, although its replicas reject writes.
    #[must_use]
    pub fn bucket(&self, name: &str) -> Option<Arc<BucketRecord>> {
        self.cache.bucket(name)
    }

    /// Returns the bucket with this ID, unless it was deleted.
    #[must_use]
    pub fn bucket_by_id(&self, id: BucketId) -> Option<Arc<BucketRecord>> {
        self.cache.bucket_by_id(id)
    }

    /// Returns all buckets, sorted by name.
    #[must_use]
    pub fn buckets(&self) -> Vec<Arc<BucketRecord>> {
        quorate_base::env::probe::sometimes("all buckets are listed");
        self.cache.buckets()
    }

    /// Returns the replication factor and the fragment counts of every bucket. Deleted buckets are
    /// included, because their tombstones remain, and so are the widths of wide extents.
    #[must_use]
    pub fn copies_ever(&self) -> Vec<u8> {
        let mut widths = self.cache.copies_ever();
        if let Ok(layout) = self.coordinator.layout()
            && layout.may_have_wide_extents()
        {
            widths.extend(
                wide_extent::REPLICAS.filter(|it| usize::from(*it) <= layout.members().len()),
            );
            widths.sort_small();
            widths.dedup();
        }
        widths
    }

    /// Returns the lowest replication factor of any existing bucket.
    #[must_use]
    pub fn smallest_replication_factor(&self) -> Option<u8> {
        self.cache.smallest_replication_factor()
    }

    /// Returns a counter that rises with every change to a bucket. A result that was derived from the
    /// buckets after this call is valid while the counter is unchanged.
    #[must_use]
    pub fn bucket_changes(&self) -> u64 {
        self.cache.bucket_changes()
    }

    /// Returns the buckets that have subscriptions, sorted by name.
    #[must_use]
    pub fn subscribed_buckets(&self) -> Vec<Arc<BucketRecord>> {
        self.cache.subscribed_buckets()
    }

    /// Returns whether a bucket is known to be permanently deleted.
    #[must_use]
    pub fn is_deleted(&self, bucket: BucketId) -> bool {
        self.cache.is_deleted(bucket)
    }

    /// Returns the credential with this access key ID.
    #[must_use]
    pub fn credential(&self, access_key_id: &str) -> Option<Arc<Credential>> {
        self.cache.credential(access_key_id)
    }

    /// Returns the credential that represents `owner`, unless it was deleted.
    #[must_use]
    pub fn credential_of(&self, owner: &OwnerId) -> Option<Arc<Credential>> {
        self.cache.credential_of(owner)
    }

    /// Returns the name of `owner`'s credential and the combined quota for the owner's buckets, or
    /// `None` if there is no quota.
    #[must_use]
    pub fn quota_of(&self, owner: &OwnerId) -> Option<(String, Quota)> {
        self.cache.quota_of(owner)
    }

    /// Returns all credentials, sorted by name.
    #[must_use]
    pub fn credentials(&self) -> Vec<Arc<Credential>> {
        self.cache.credentials()
    }

    /// Returns whether credentials exist but this node's secrets decrypt none of them.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.cache.is_locked()
    }

    /// Returns the access key IDs of the credentials that this node cannot decrypt because it lacks
    /// their `cluster.secret`. Such credentials cannot be used to sign requests.
    #[must_use]
    pub fn sealed_credentials(&self) -> Vec<String> {
        self.cache.undecryptable_ids()
    }
}
