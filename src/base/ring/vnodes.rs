//! Virtual nodes on a consistent-hashing ring (Dynamo §4.2; Karger et al., STOC 1997).

use std::hash::{BuildHasher, Hash, Hasher};

use hashring::HashRing;

use super::roster::Rank;
use super::token::Token;
use crate::types::NodeId;

/// The number of virtual nodes for a node of mean capacity. Other nodes get a number in proportion
/// to their capacity.
const VNODES_MEAN: u64 = 256;
/// The maximum number of virtual nodes that a walk visits. Nodes not found by then are too small to
/// matter, and placement chooses by load instead.
const WALK_STEPS_MAX: usize = 4096;

#[derive(Clone, Copy, Debug)]
struct Vnode {
    node: NodeId,
    index: u32,
    rank: Rank,
}

impl Hash for Vnode {
    // Hash explicit bytes, because a derived `Hash` implementation can differ between compilers and
    // platforms.
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.node.as_bytes());
        state.write(&self.index.to_le_bytes());
    }
}

/// A builder for the ring's murmur3 hasher.
#[derive(Clone, Copy)]
struct Murmur;

impl BuildHasher for Murmur {
    type Hasher = MurmurHasher;

    fn build_hasher(&self) -> MurmurHasher {
        MurmurHasher { bytes: Vec::with_capacity(20) }
    }
}

/// A hasher that buffers the bytes of one virtual node.
struct MurmurHasher {
    bytes: Vec<u8>,
}

impl Hasher for MurmurHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        (Token::of(&self.bytes).0 >> 64) as u64
    }
}

/// The positions of all virtual nodes on the ring, in ascending order.
#[derive(Debug)]
pub(super) struct VnodeRing {
    positions: Vec<(u64, Rank)>,
}

impl VnodeRing {
    /// Builds the ring. `nodes` must be sorted by ID, and all capacities must be above zero.
    pub(super) fn new(nodes: &[NodeId], capacities: &[u32]) -> Self {
        let total: u64 = capacities.iter().map(|capacity| u64::from(*capacity)).sum();
        let vnode_count = VNODES_MEAN * nodes.len() as u64;
        let mut vnodes = Vec::new();
        for ((rank, node), capacity) in (0..).zip(nodes).zip(capacities) {
            let count = (u64::from(*capacity) * vnode_count + total / 2) / total.max(1);
            let node = *node;
            vnodes.extend((0..count.max(1) as u32).map(|index| Vnode { node, index, rank }));
        }
        let mut ring = HashRing::with_hasher(Murmur);
        ring.batch_add(vnodes);
        // The lookup of `hashring` returns duplicate nodes and copies the ring on every call.
        // Extract the entire ring once instead, and implement the walk here.
        let all_vnodes = ring.get_with_replicas(&[0_u8; 20], usize::MAX).unwrap_or_default();
        let position = |vnode: Vnode| (Murmur.hash_one(vnode), vnode.rank);
        let mut positions: Vec<_> = all_vnodes.into_iter().map(position).collect();
        positions.sort_unstable();
        Self { positions }
    }

    /// Returns the first `limit` distinct nodes clockwise from `token`.
    pub(super) fn walk(&self, token: Token, limit: usize) -> Vec<Rank> {
        let position = (token.0 >> 64) as u64;
        let start = self.positions.partition_point(|(at, _)| *at < position);
        let (before, after) = self.positions.split_at(start);
        let mut found = Vec::with_capacity(limit);
        for (_, rank) in after.iter().chain(before).take(WALK_STEPS_MAX) {
            if found.len() == limit {
                break;
            }
            if !found.contains(rank) {
                found.push(*rank);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::VnodeRing;
    use crate::ring::token::Token;
    use crate::types::NodeId;

    #[test]
    fn virtual_node_count_is_proportional_to_capacity() {
        let nodes = [NodeId::from_bytes([1; 16]), NodeId::from_bytes([2; 16])];

        let ring = VnodeRing::new(&nodes, &[10, 30]);

        let count = |rank| ring.positions.iter().filter(|(_, owner)| *owner == rank).count();
        assert_eq!((count(0), count(1)), (128, 384));
    }

    #[test]
    fn walk_visits_each_node_once_and_wraps_around() {
        let nodes: Vec<NodeId> = (1..=5).map(|byte| NodeId::from_bytes([byte; 16])).collect();
        let ring = VnodeRing::new(&nodes, &[1; 5]);

        let mut found = ring.walk(Token(u128::MAX), 5);

        found.sort_unstable();
        assert_eq!(found, [0, 1, 2, 3, 4]);
    }
}
