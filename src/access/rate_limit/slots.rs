//! The bound on the node resources that paced transfers hold while they wait.
//!
//! A paced transfer holds one of the `limits.requests` request slots. An upload, a copy or a
//! key-value response above 64 KiB also counts as a body buffer, of which a node has one per 2 MiB
//! of `limits.body_bytes`.

use std::collections::BTreeMap;

use quorate_base::types::invariant;

use super::limiter::Tenant;

/// A share of one node resource. A tenant obtains a slot only while it holds fewer slots than are
/// free. One tenant therefore holds at most half of the slots, the next one half of the rest, and
/// the last slot goes only to a tenant that has none.
pub(super) struct SlotPool {
    /// The number of slots. After a reload it can be lower than `used`.
    pub(super) capacity: usize,
    used: usize,
    /// Slots in use by tenant. A tenant without slots has no entry.
    held: BTreeMap<Tenant, usize>,
}

impl SlotPool {
    /// Creates a pool of `capacity` slots.
    pub(super) const fn new(capacity: usize) -> Self {
        Self { capacity, used: 0, held: BTreeMap::new() }
    }

    /// Returns whether a transfer that belongs to all of `tenants` may take a slot.
    pub(super) fn has_slot_for(&self, tenants: &[Tenant]) -> bool {
        let most = tenants.iter().filter_map(|tenant| self.held.get(tenant)).max();
        most.copied().unwrap_or(0) < self.capacity.saturating_sub(self.used)
    }

    /// Takes one slot, which counts for each of `tenants`.
    pub(super) fn take(&mut self, tenants: &[Tenant]) {
        invariant!(self.has_slot_for(tenants), "a tenant exceeds its share of the slots");
        self.used += 1;
        for tenant in tenants {
            *self.held.entry(tenant.clone()).or_default() += 1;
        }
    }

    /// Releases a slot that was taken for `tenants`.
    pub(super) fn release(&mut self, tenants: &[Tenant]) {
        invariant!(self.used > 0, "a slot is released that was not taken");
        self.used = self.used.saturating_sub(1);
        for tenant in tenants {
            match self.held.get_mut(tenant) {
                Some(held) if *held > 1 => *held -= 1,
                _ => drop(self.held.remove(tenant)),
            }
        }
    }
}
