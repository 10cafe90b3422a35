//! Per-key actor epochs, which guarantee that no dot is assigned twice (Riak's kv679).
//!
//! The vector entry `(actor, 5)` covers the actor's first five writes of a key. This is correct
//! only while the actor remembers the counters that it has used. A node that lost its record of a
//! key would restart at 1. Every old vector would then cover the new write, and replicas would
//! discard it as already seen. Such a node therefore starts a new epoch and writes as a new actor.
//!
//! # Failure cases
//! - *The node restarts.* Its boot counter changes, and its records show which counters it has
//!   used.
//! - *The node removes its record of a key and then receives an older version or context.* A record
//!   is removed when a tombstone is purged or a hinted row is handed off. The older data may
//!   contain this node's previous actor with an outdated counter. The node called
//!   [`ActorEpochs::forget`] before the removal, so it never uses the previous actor again.
//! - *A dot was sent to a peer, but its local batch failed.* [`ActorEpochs::forget_all`] ends all
//!   epochs.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::types::NodeId;

use super::dot::Actor;
use super::vector::VersionVector;

/// Number of 8-byte slots that keys are hashed to. Forgetting a key ends the epochs of all keys in
/// its slot. Each of those keys then gains one vector entry on its next write.
const SLOTS: usize = 1 << 20;

/// Number of slots per page. A page is allocated when one of its keys is first forgotten. This
/// saves memory on nodes that forget few keys. The saving matters when a simulation runs many
/// nodes.
const PAGE_SLOTS: usize = 1 << 10;

/// The lowest usable epoch for each slot of a page.
type Page = Box<[AtomicU64]>;

/// The actor epochs of one node during one boot.
#[derive(Debug)]
pub struct ActorEpochs {
    node: NodeId,
    boot: u32,
    next: AtomicU64,
    /// The lowest usable epoch for all keys.
    min_epoch: AtomicU64,
    /// The lowest usable epoch per slot. `min_epoch` applies instead if it is higher.
    pages: Box<[OnceLock<Page>]>,
}

impl ActorEpochs {
    /// Creates the state for `node` with the boot counter `boot`.
    #[must_use]
    pub fn new(node: NodeId, boot: u32) -> Self {
        let pages = (0..SLOTS / PAGE_SLOTS).map(|_| OnceLock::new()).collect();
        Self { node, boot, next: AtomicU64::new(0), min_epoch: AtomicU64::new(0), pages }
    }

    /// Returns this state without the epochs below `epoch`.
    #[must_use]
    pub fn starting_at(self, epoch: u64) -> Self {
        Self { next: AtomicU64::new(epoch), min_epoch: AtomicU64::new(epoch), ..self }
    }

    /// Returns the actor for the next write to the key with hash `key`. `seen` is the version
    /// vector of the local record. The caller must hold the key lock.
    #[must_use]
    pub fn actor(&self, key: u64, seen: Option<&VersionVector>) -> Actor {
        let min_epoch = self.min_epoch(key);
        let own = |actor: &Actor| {
            actor.node == self.node && actor.boot == self.boot && actor.stint >= min_epoch
        };
        let existing = seen.and_then(|seen| seen.iter().map(|(actor, _)| actor).find(own));
        existing.unwrap_or_else(|| Actor {
            node: self.node,
            boot: self.boot,
            stint: self.next.fetch_add(1, Ordering::AcqRel),
        })
    }

    /// Ends the epoch of the key with hash `key` before its local record is removed. The caller
    /// must hold the key lock. The call is harmless if the removal then fails.
    pub fn forget(&self, key: u64) {
        let next = self.next.load(Ordering::Acquire);
        let (page, slot) = locate_slot(key);
        let new_page = || (0..PAGE_SLOTS).map(|_| AtomicU64::new(0)).collect();
        self.pages[page].get_or_init(new_page)[slot].fetch_max(next, Ordering::AcqRel);
    }

    /// Ends the epochs of all keys, for use when any record may have been lost.
    pub fn forget_all(&self) {
        let next = self.next.load(Ordering::Acquire);
        self.min_epoch.fetch_max(next, Ordering::AcqRel);
    }

    /// Returns the lowest usable epoch for the key with hash `key`.
    fn min_epoch(&self, key: u64) -> u64 {
        let (page, slot) = locate_slot(key);
        let slot_min = self.pages[page].get().map_or(0, |page| page[slot].load(Ordering::Acquire));
        slot_min.max(self.min_epoch.load(Ordering::Acquire))
    }
}

/// Returns the page and slot index for a key hash.
fn locate_slot(key: u64) -> (usize, usize) {
    // The conversion cannot fail, because the remainder is less than `SLOTS`.
    let slot = usize::try_from(key % SLOTS as u64).unwrap_or_default();
    (slot / PAGE_SLOTS, slot % PAGE_SLOTS)
}

#[cfg(test)]
mod tests {
    use super::{ActorEpochs, SLOTS};
    use crate::causality::{Actor, Dot, VersionVector};
    use crate::types::NodeId;

    fn epochs() -> ActorEpochs {
        ActorEpochs::new(NodeId::from_bytes([1; 16]), 7)
    }

    fn seen(actor: Actor, counter: u64) -> VersionVector {
        let mut seen = VersionVector::default();
        seen.add(Dot { actor, counter });
        seen
    }

    #[test]
    fn actor_is_reused_only_with_local_record() {
        let epochs = epochs();
        let first = epochs.actor(5, None);

        assert_eq!(epochs.actor(5, Some(&seen(first, 3))), first);
        assert_ne!(epochs.actor(5, None), first);
        assert_ne!(epochs.actor(6, Some(&VersionVector::default())), first);
    }

    #[test]
    fn actor_of_other_node_or_boot_is_not_reused() {
        let epochs = epochs();
        let own = epochs.actor(5, None);

        let foreign = Actor { node: NodeId::from_bytes([2; 16]), ..own };
        let earlier = Actor { boot: 6, ..own };

        assert_ne!(epochs.actor(5, Some(&seen(foreign, 1))), foreign);
        assert_ne!(epochs.actor(5, Some(&seen(earlier, 1))), earlier);
    }

    #[test]
    fn actor_of_forgotten_key_is_not_reused() {
        let epochs = epochs();
        let (first, other) = (epochs.actor(5, None), epochs.actor(6, None));

        epochs.forget(5);
        // A peer sends back an older version of the record.
        let second = epochs.actor(5, Some(&seen(first, 1)));

        assert_ne!(second, first);
        assert_eq!(epochs.actor(5, Some(&seen(second, 1))), second);
        assert_eq!(epochs.actor(6, Some(&seen(other, 1))), other, "other keys must be unaffected");
    }

    #[test]
    fn forget_affects_slot_and_forget_all_affects_every_key() {
        let epochs = epochs();
        let (first, same_slot) = (epochs.actor(5, None), epochs.actor(5 + SLOTS as u64, None));

        epochs.forget(5);
        assert_ne!(epochs.actor(5 + SLOTS as u64, Some(&seen(same_slot, 1))), same_slot);

        let third = epochs.actor(9, None);
        epochs.forget_all();
        assert_ne!(epochs.actor(9, Some(&seen(third, 1))), third);
        assert_ne!(epochs.actor(5, Some(&seen(first, 1))), first);
    }
}
