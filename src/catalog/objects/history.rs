//! The write history of a key: its current write, and the lost writes that its replicas have
//! recorded. A *lost write* is a write that a concurrent write replaced.

use futures_util::future::join_all;

use crate::encryption::MasterKeyRef;
use crate::error::CatalogError;
use crate::lost_writes::LostWrite;
use crate::model::row_keys::object_row;
use crate::service::Catalog;
use quorate_base::causality::{Dot, Stamp, VersionVector};
use quorate_base::env::log;
use quorate_base::types::{Key, NodeId, SortSmall, SortedMap};
use quorate_cluster::tables::ReplicaSet;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;

/// The current write of a key.
#[derive(Clone, Debug)]
pub struct CurrentWrite {
    /// The HLC timestamp of the write.
    pub stamp: Stamp,
    /// The version vector of all writes that precede this write.
    pub seen: VersionVector,
    /// The object's size in bytes and its ETag, or `None` for a tombstone.
    pub object: Option<(u64, String)>,
    /// The master key, if the object is encrypted.
    pub encrypted: Option<MasterKeyRef>,
}

/// The known writes of a key.
#[derive(Clone, Debug)]
pub struct ObjectHistory {
    /// The current write, or `None` if the key has no record.
    pub current: Option<CurrentWrite>,
    /// The writes that lost to concurrent writes, newest first.
    pub lost: Vec<LostWrite>,
    /// The replicas that did not respond.
    pub unheard: Vec<NodeId>,
}

impl Catalog {
    /// Returns the history of `key`, combined from all replicas that respond.
    ///
    /// # Errors
    /// Returns [`CatalogError::Unavailable`] if the key cannot be read.
    #[boxed]
    pub async fn history(
        &self,
        bucket: &BucketRecord,
        key: &Key,
    ) -> Result<ObjectHistory, CatalogError> {
        let row = object_row(bucket, key);
        let n = usize::from(bucket.n);
        let current = self.read_object_row(bucket, key).await?.row.map(|row| CurrentWrite {
            stamp: row.version.stamp,
            seen: row.version.seen,
            encrypted: row.object.as_ref().and_then(|object| {
                object.encryption.as_deref().map(|encryption| encryption.kept_by.clone())
            }),
            object: row.object.map(|object| (object.size, object.etag)),
        });
        let layout = self.coordinator.layout()?;
        let replica_set = ReplicaSet::of(&layout, row.partition(&layout));
        let replicas = replica_set.owners(n);
        let response =
            join_all(replicas.iter().map(|replica| self.lost_writes_on(*replica, &row))).await;
        let mut lost: SortedMap<Dot, LostWrite> = SortedMap::new();
        let mut unresponsive = Vec::new();
        for (replica, response) in replicas.iter().zip(response) {
            match response {
                Ok(response) => lost.extend(response.into_iter().map(|write| (write.dot, write))),
                Err(error) => {
                    log::debug!(%replica, %error, "lost-write query to a replica failed");
                    unresponsive.push(*replica);
                }
            }
        }
        let mut lost: Vec<LostWrite> = lost.into_values().collect();
        lost.sort_small_by_key(|write| std::cmp::Reverse(write.stamp));
        Ok(ObjectHistory { current, lost, unheard: unresponsive })
    }
}
