//! The number of versions in each bucket that this cluster cannot read. Object health counts them,
//! and replication reports them to the other clusters that store the bucket.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_base::types::BucketId;

use crate::service::Catalog;

/// The number of buckets that one node names, so that its counts fit into a gossip fact.
const BUCKETS_MAX: usize = 32;

/// The unreadable and lost versions that one node or the whole cluster has counted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KnownDamage {
    buckets: BTreeMap<String, u64>,
    /// Whether buckets were left out. Every bucket then counts as damaged.
    is_truncated: bool,
}

impl KnownDamage {
    /// Adds versions that this node has counted.
    pub fn record(&mut self, bucket: BucketId, versions: u64) {
        if versions > 0 {
            self.raise(bucket.to_string(), versions);
        }
        if self.buckets.len() > BUCKETS_MAX {
            self.buckets.pop_last();
            self.is_truncated = true;
        }
    }

    /// Adds the counts of another node.
    pub fn merge(&mut self, other: Self) {
        self.is_truncated |= other.is_truncated;
        other.buckets.into_iter().for_each(|(bucket, versions)| self.raise(bucket, versions));
    }

    fn raise(&mut self, bucket: String, versions: u64) {
        let count = self.buckets.entry(bucket).or_default();
        *count = count.saturating_add(versions);
    }

    fn of(&self, bucket: BucketId) -> u64 {
        if self.buckets.is_empty() {
            return 0;
        }
        self.buckets.get(&bucket.to_string()).copied().unwrap_or(u64::from(self.is_truncated))
    }
}

impl Catalog {
    /// Replaces the counts of the cluster.
    pub fn set_known_damage(&self, damage: KnownDamage) {
        *self.known_damage.lock() = damage;
    }

    /// Returns the number of a bucket's versions that are known to be unreadable or lost.
    #[must_use]
    pub fn damaged_versions(&self, bucket: BucketId) -> u64 {
        self.known_damage.lock().of(bucket)
    }
}

#[cfg(test)]
mod tests {
    use super::{BucketId, KnownDamage};

    #[test]
    fn bucket_that_does_not_fit_still_counts_as_damaged() {
        let (id, mut damage) = (|it: u8| BucketId::from_bytes([it; 16]), KnownDamage::default());
        damage.record(id(0), 7);
        assert_eq!([0, 1].map(|it| damage.of(id(it))), [7, 0]);

        (1..100).for_each(|it| damage.record(id(it), 7));

        assert!((0..100).all(|it| damage.of(id(it)) > 0));
        assert_eq!(damage.buckets.len(), super::BUCKETS_MAX);
    }
}
