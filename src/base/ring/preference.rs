//! Preference lists: the ordered nodes that store a partition's records (Dynamo §4.6).

use crate::types::NodeId;

/// The maximum length of a preference list, which covers the widest erasure code (14 fragments) and
/// its fallback nodes.
pub const LIST_LENGTH_MAX: usize = 20;

/// The nodes of a partition in order of preference. At replication factor `n`, the first `n` are
/// the replicas and the rest are fallback nodes.
///
/// The list of a shard range has a fixed number of replicas, which overrides `n` in all methods.
///
/// The list is empty only for a partition that does not exist in the layout.
#[derive(Clone, PartialEq, Eq)]
pub struct PreferenceList {
    nodes: [NodeId; LIST_LENGTH_MAX],
    length: usize,
    fixed_replicas: Option<u8>,
}

impl PreferenceList {
    /// Creates a list from the first [`LIST_LENGTH_MAX`] of these nodes.
    #[must_use]
    pub fn new(ids: impl Iterator<Item = NodeId>) -> Self {
        let nodes = [NodeId::from_bytes([0; 16]); LIST_LENGTH_MAX];
        let mut list = Self { nodes, length: 0, fixed_replicas: None };
        for (slot, id) in list.nodes.iter_mut().zip(ids) {
            *slot = id;
            list.length += 1;
        }
        list
    }

    /// Returns the list with a fixed number of replicas.
    #[must_use]
    pub const fn with_replicas(mut self, replicas: u8) -> Self {
        self.fixed_replicas = Some(replicas);
        self
    }

    /// Returns the number of replicas if it does not depend on the replication factor.
    #[must_use]
    pub fn fixed_replicas(&self) -> Option<usize> {
        self.fixed_replicas.map(usize::from)
    }

    fn replica_count(&self, n: usize) -> usize {
        self.fixed_replicas().unwrap_or(n).min(self.length)
    }

    /// Returns the replicas at replication factor `n`: the first `n` nodes, or all nodes if the
    /// list is shorter.
    #[must_use]
    pub fn owners(&self, n: usize) -> &[NodeId] {
        &self.nodes[..self.replica_count(n)]
    }

    /// Returns the fallback nodes at replication factor `n`, in order of preference.
    #[must_use]
    pub fn fallbacks(&self, n: usize) -> &[NodeId] {
        &self.nodes[self.replica_count(n)..self.length]
    }

    /// Returns the replicas followed by the fallback nodes.
    #[must_use]
    pub fn all(&self) -> &[NodeId] {
        &self.nodes[..self.length]
    }

    /// Returns whether `node` is a replica at replication factor `n`.
    #[must_use]
    pub fn is_owner(&self, node: NodeId, n: usize) -> bool {
        self.owners(n).contains(&node)
    }
}

impl std::fmt::Debug for PreferenceList {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.all()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::PreferenceList;
    use crate::types::NodeId;

    #[test]
    fn list_splits_into_replicas_and_fallbacks() {
        let ids: Vec<NodeId> = (1..=4).map(|byte| NodeId::from_bytes([byte; 16])).collect();

        let list = PreferenceList::new(ids.iter().copied());

        assert_eq!(list.owners(3), &ids[..3]);
        assert_eq!(list.fallbacks(3), &ids[3..]);
        assert_eq!(list.owners(9), list.all());
        assert!(list.fallbacks(9).is_empty());
    }
}
