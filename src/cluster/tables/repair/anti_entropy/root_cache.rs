//! A cache of Merkle roots. A repair round compares each partition with every other replica, and
//! most trees are unchanged between rounds. Computing a root takes about two thousand hashes,
//! whereas checking that the leaves are unchanged takes one.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use quorate_base::merkle::{Fingerprint, LeafSums, Root};
use quorate_base::ring::Partition;

use super::message::TreeId;

/// The last root of each tree, with a fingerprint of the leaves that produced it.
#[derive(Default)]
pub(super) struct RootCache {
    cached: Mutex<BTreeMap<(Partition, TreeId), (Fingerprint, Root)>>,
}

impl RootCache {
    /// Returns the roots of a partition's trees.
    pub(super) fn of(
        &self,
        partition: Partition,
        trees: &BTreeMap<TreeId, LeafSums>,
    ) -> BTreeMap<TreeId, Root> {
        let root =
            |(tree, sums): (&TreeId, &LeafSums)| (*tree, self.of_tree((partition, *tree), sums));
        trees.iter().map(root).collect()
    }

    fn of_tree(&self, name: (Partition, TreeId), sums: &LeafSums) -> Root {
        let fingerprint = sums.fingerprint();
        if let Some((of, root)) = self.cached.lock().get(&name)
            && *of == fingerprint
        {
            return *root;
        }
        let root = sums.root();
        self.cached.lock().insert(name, (fingerprint, root));
        root
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::RootCache;
    use crate::tables::repair::anti_entropy::message::TreeId;
    use crate::tables::replica::table::TableId;
    use quorate_base::merkle::{Leaf, LeafSums};

    #[test]
    fn cache_tracks_changes_per_partition() {
        let roots = RootCache::default();
        let tree = TreeId { table: TableId::Objects, n: 3 };
        let mut sums = LeafSums::default();
        for step in 0..3 {
            sums.add(Leaf::new(step).unwrap(), 7);
            let mut other = sums.clone();
            other.add(Leaf::new(9).unwrap(), 1);
            for (partition, sums) in [(1, &sums), (2, &other), (1, &sums)] {
                let trees = BTreeMap::from([(tree, sums.clone())]);
                assert_eq!(roots.of(partition.into(), &trees)[&tree], sums.root());
            }
        }
    }
}
