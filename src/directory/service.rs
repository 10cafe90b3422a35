//! The directory itself, and what it answers from this node's copy.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use crate::env::Worker;
use crate::replication::{Coordinator, Repair, ReplicationError, Tables, Turns};
use crate::types::BucketId;

use super::deletion::Contents;
use super::exchange::TableSums;
use super::freshness::Freshness;
use super::local_copy::LocalCopy;
use super::records::{BucketRecord, Credential, OwnerId};
use super::rows::{BucketRow, CredentialRow};
use super::settings::Quota;

/// Buckets and credentials of the whole cluster, as this node knows them. Cheap to clone.
#[derive(Clone)]
pub struct Directory {
    pub(super) coordinator: Coordinator,
    pub(super) copy: Arc<LocalCopy>,
    pub(super) freshness: Arc<Freshness>,
    pub(super) changes: Arc<Turns>,
    pub(super) sums: Arc<TableSums>,
    pub(super) contents: Arc<dyn Contents>,
    /// Compares copies, and asks the directory in its turn how many there are to be: the one circle among the parts
    /// of a node. So it comes with [`Directory::rely_on`].
    pub(super) repair: Arc<OnceLock<Weak<Repair>>>,
}

impl Directory {
    /// The tables that every member keeps whole.
    #[must_use]
    pub fn tables() -> Tables {
        Tables::default().with::<BucketRow>().with::<CredentialRow>()
    }

    /// The directory over this node's `copy`, which follows the replica of that coordinator. For so long as
    /// `stale_max` it authorises requests while the node is cut off from most members. It answers from now on,
    /// and changes nothing by itself without its workers.
    ///
    /// # Errors
    /// If it cannot be read how old the copy is.
    pub fn new(
        coordinator: Coordinator,
        copy: Arc<LocalCopy>,
        contents: Arc<dyn Contents>,
        stale_max: Duration,
    ) -> Result<Self, ReplicationError> {
        let meta = Arc::clone(coordinator.replica().rows().meta());
        let freshness = Freshness::open(meta, stale_max)?;
        let (changes, sums, repair) = <_>::default();
        Ok(Self { coordinator, copy, freshness, changes, sums, contents, repair })
    }

    /// Asks `repair` from now on whether the copies were compared. The first call counts.
    pub fn rely_on(&self, repair: &Arc<Repair>) {
        drop(self.repair.set(Arc::downgrade(repair)));
    }

    /// What goes on beside requests: the exchange with other members, the end of deletions that broke off, and of
    /// sloppy levels.
    #[must_use]
    pub fn workers(&self) -> [Worker; 3] {
        [self.exchanger(), self.deletion_ender(), self.level_settler()]
    }

    /// Why this node must not judge by its copies of buckets and credentials now: it has none
    /// yet, they may be too old, it was removed, or it can open no credential. `None` if it may.
    #[must_use]
    pub fn unready(&self) -> Option<String> {
        let members = match self.coordinator.layout() {
            Ok(layout) if layout.member(self.coordinator.site().node).is_none() => {
                return Some(
                    "this node was removed from the cluster: stop it, or add it again".to_owned(),
                );
            }
            Ok(layout) => layout.members().len(),
            Err(error) => return Some(error.to_string()),
        };
        let stale = self.freshness.check(members, self.coordinator.site().clock.wall()).err();
        stale.or_else(|| {
            self.copy.is_locked().then(|| {
                "cluster.secret is not the one under which the credentials were sealed, so nobody \
                 can log in: start the nodes with the former one"
                    .to_owned()
            })
        })
    }

    /// What this node knows. It is also the guard of rows that belong to buckets.
    #[must_use]
    pub const fn copy(&self) -> &Arc<LocalCopy> {
        &self.copy
    }

    /// The bucket of that name. One that is being looked at whether it is empty is still there for readers; its
    /// owners refuse writes.
    #[must_use]
    pub fn bucket(&self, name: &str) -> Option<Arc<BucketRecord>> {
        self.copy.bucket(name)
    }

    /// The bucket of that id, unless it is gone.
    #[must_use]
    pub fn bucket_by_id(&self, id: BucketId) -> Option<Arc<BucketRecord>> {
        self.copy.bucket_by_id(id)
    }

    /// All buckets, by name.
    #[must_use]
    pub fn buckets(&self) -> Vec<Arc<BucketRecord>> {
        self.copy.buckets()
    }

    /// How many copies the rows of each bucket have, and how many fragments its bodies. Those of deleted buckets are
    /// included: tombstones are left.
    #[must_use]
    pub fn copies_ever(&self) -> Vec<u8> {
        self.copy.copies_ever()
    }

    /// Whether a bucket is known to be gone for good.
    #[must_use]
    pub fn is_deleted(&self, bucket: BucketId) -> bool {
        self.copy.is_deleted(bucket)
    }

    /// The credential with that access key id.
    #[must_use]
    pub fn credential(&self, access_key_id: &str) -> Option<Arc<Credential>> {
        self.copy.credential(access_key_id)
    }

    /// The credential that acts for that owner, if it was not deleted.
    #[must_use]
    pub fn credential_of(&self, owner: &OwnerId) -> Option<Arc<Credential>> {
        self.copy.credential_of(owner)
    }

    /// How much all buckets of `owner` may hold, and the name of its credential; `None` if that is not limited.
    #[must_use]
    pub fn quota_of(&self, owner: &OwnerId) -> Option<(String, Quota)> {
        self.copy.quota_of(owner)
    }

    /// All credentials, by name.
    #[must_use]
    pub fn credentials(&self) -> Vec<Arc<Credential>> {
        self.copy.credentials()
    }

    /// Whether there are credentials, and this node's secrets open none of them.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.copy.is_locked()
    }

    /// The access key ids of credentials that were sealed under another `cluster.secret` than this node has:
    /// nobody can sign with them.
    #[must_use]
    pub fn sealed_credentials(&self) -> Vec<String> {
        self.copy.sealed()
    }
}
