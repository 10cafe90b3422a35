//! The state that the readers of a server's nodes share: the read cache, the read-ahead budget, the
//! measured load, and access to each other's page cache. Any other node forms a group by itself.
//!
//! # Invariants
//!
//! 1. A group refers to a node only while that node's [`Membership`] exists, and no other node's
//!    thread drops the last reference to it. Dropping a node closes files, which can block.
//! 2. A visit to another node is synchronous, and never waits for a lock or a disk.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};

use quorate_base::env::{Clock, NodeSlot};
use quorate_base::types::{ByteCount, NodeId, SortedMap};

use super::context::BlobContext;
use super::read_ahead::ReadAhead;
use super::read_cache::ReadCache;
use super::read_load::ReadLoad;

/// One read cache for all nodes of a server. Cloning is cheap.
#[derive(Clone)]
pub struct SharedReadCache {
    size: ByteCount,
    group: Arc<OnceLock<Arc<ReadGroup>>>,
}

impl SharedReadCache {
    /// Creates a cache with the memory limit `size`. With a size of zero, the nodes cache nothing,
    /// but still share their read-ahead budgets and their page cache.
    #[must_use]
    pub fn new(size: ByteCount) -> Self {
        Self { size, group: Arc::default() }
    }

    /// Adds a node to the group, with its `read_ahead` in chunks. Its metrics are in `slot`.
    pub(crate) fn join(
        &self,
        context: &Arc<BlobContext>,
        slot: NodeSlot,
        read_ahead: u32,
    ) -> Membership {
        // The clocks of two nodes may have different origins, so the group keeps the first one.
        let group =
            Arc::clone(self.group.get_or_init(|| ReadGroup::new(context.clock(), self.size)));
        let (node, number) = (context.local_node(), group.joined.fetch_add(1, Ordering::Relaxed));
        let member = Arc::new(Member { slot, context: RwLock::new(Some(Arc::clone(context))) });
        group.members.lock().insert(node, Arc::clone(&member));
        group.read_ahead.grow(read_ahead);
        Membership { group, number, slot, read_ahead, member }
    }
}

pub(crate) struct ReadGroup {
    pub(crate) cache: Arc<ReadCache>,
    pub(crate) read_ahead: Arc<ReadAhead>,
    pub(crate) load: Arc<ReadLoad>,
    members: Mutex<SortedMap<NodeId, Arc<Member>>>,
    /// The number of memberships so far.
    joined: AtomicU32,
}

struct Member {
    slot: NodeSlot,
    /// The node, until it leaves. A visit holds the read lock.
    context: RwLock<Option<Arc<BlobContext>>>,
}

impl ReadGroup {
    fn new(clock: Arc<dyn Clock>, cache_size: ByteCount) -> Arc<Self> {
        Arc::new(Self {
            cache: Arc::new(ReadCache::new(Arc::clone(&clock), cache_size)),
            read_ahead: ReadAhead::new(0),
            load: Arc::new(ReadLoad::new(clock)),
            members: Mutex::default(),
            joined: AtomicU32::new(0),
        })
    }

    pub(crate) fn has_several_members(&self) -> bool {
        self.members.lock().len() > 1
    }

    /// Runs `read` on `node`. Returns `None` if that node is not a member. The result must not refer
    /// to the node.
    pub(crate) fn visit<T>(
        &self,
        node: NodeId,
        read: impl FnOnce(&BlobContext) -> Option<T>,
    ) -> Option<T> {
        let member = Arc::clone(self.members.lock().get(&node)?);
        let context = member.context.try_read()?;
        member.slot.enter(|| read(context.as_deref()?))
    }
}

/// One run of a node in a group. The node leaves the group when this value is dropped.
pub(crate) struct Membership {
    pub(crate) group: Arc<ReadGroup>,
    /// The number that distinguishes this membership from all others of the group.
    pub(crate) number: u32,
    pub(crate) slot: NodeSlot,
    /// The node's contribution to the read-ahead budget, in chunks.
    pub(crate) read_ahead: u32,
    member: Arc<Member>,
}

impl Drop for Membership {
    fn drop(&mut self) {
        // A later run of the same node may already have replaced this one.
        self.group.members.lock().retain(|_, member| !Arc::ptr_eq(member, &self.member));
        self.group.read_ahead.shrink(self.read_ahead);
        self.group.cache.remove_blocks_of(self.number);
        let context = self.member.context.write().take();
        drop(context);
    }
}
