//! The node for which a thread is working, in a process that runs several nodes.
//!
//! Only observability depends on the slot: it selects the metrics that a node updates, and the disk
//! that its log lines name. A process with one node never leaves the default.

use std::cell::Cell;
use std::ops::Deref;
use std::sync::OnceLock;

thread_local! {
    static CURRENT: Cell<NodeSlot> = const { Cell::new(NodeSlot::PROCESS) };
}

/// The number of a node within its process. A node that is started again keeps its slot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeSlot(pub u16);

impl NodeSlot {
    /// The slot of all work that belongs to no particular node.
    pub const PROCESS: Self = Self(0);

    /// Returns the slot of the calling thread.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.get()
    }

    /// Runs `work` in this slot.
    pub fn enter<T>(self, work: impl FnOnce() -> T) -> T {
        let _restore = Restore(CURRENT.replace(self));
        work()
    }
}

struct Restore(NodeSlot);

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

const CHUNK_SLOTS: usize = 16;

struct Chunk<T> {
    values: [OnceLock<T>; CHUNK_SLOTS],
    next: OnceLock<Box<Self>>,
}

impl<T> Chunk<T> {
    fn empty() -> Box<Self> {
        Box::new(Self { values: [const { OnceLock::new() }; CHUNK_SLOTS], next: OnceLock::new() })
    }
}

/// A static with one value for each [`NodeSlot`], which is created in that slot on its first use.
pub struct PerNode<T> {
    create: fn() -> T,
    process: OnceLock<T>,
    nodes: OnceLock<Box<Chunk<T>>>,
}

impl<T> PerNode<T> {
    /// Creates a static without values.
    #[must_use]
    pub const fn new(create: fn() -> T) -> Self {
        Self { create, process: OnceLock::new(), nodes: OnceLock::new() }
    }

    /// Returns the value of the current slot, and creates it if necessary.
    pub fn force(this: &Self) -> &T {
        let Some(index) = usize::from(NodeSlot::current().0).checked_sub(1) else {
            return this.process.get_or_init(this.create);
        };
        let mut chunk = this.nodes.get_or_init(Chunk::empty);
        for _ in 0..index / CHUNK_SLOTS {
            chunk = chunk.next.get_or_init(Chunk::empty);
        }
        chunk.values[index % CHUNK_SLOTS].get_or_init(this.create)
    }
}

impl<T> Deref for PerNode<T> {
    type Target = T;

    fn deref(&self) -> &T {
        Self::force(self)
    }
}

#[cfg(test)]
mod tests {
    use super::{NodeSlot, PerNode};

    #[test]
    fn each_slot_has_its_own_value_and_leaving_restores_the_previous_slot() {
        static CREATOR: PerNode<NodeSlot> = PerNode::new(NodeSlot::current);

        for slot in [1, 16, 17, 440].map(NodeSlot) {
            let seen = slot.enter(|| [*CREATOR, NodeSlot(2).enter(|| *CREATOR), *CREATOR]);
            assert_eq!(seen, [slot, NodeSlot(2), slot]);
        }
        assert_eq!(*CREATOR, NodeSlot::PROCESS);
    }
}
