//! The node slots of simulated servers.
//!
//! A node derives its traffic report from the metrics of its slot, and publishes it through gossip.
//! Runs on different threads would disturb each other if they shared a slot.

use parking_lot::Mutex;

use quorate_base::env::NodeSlot;

/// The maximum number of disks in one run.
const DISKS_MAX: u16 = 72;

/// Whether each range of [`DISKS_MAX`] slots belongs to a thread. Metrics are never freed, so the
/// ranges of threads that have ended are used again.
static TAKEN: Mutex<Vec<bool>> = Mutex::new(Vec::new());

std::thread_local! {
    static RANGE: SlotRange = SlotRange::take();
}

struct SlotRange(usize);

impl SlotRange {
    fn take() -> Self {
        let mut taken = TAKEN.lock();
        let index = taken.iter().position(|is_taken| !is_taken).unwrap_or(taken.len());
        let length = taken.len().max(index + 1);
        taken.resize(length, false);
        taken[index] = true;
        Self(index)
    }
}

impl Drop for SlotRange {
    fn drop(&mut self) {
        TAKEN.lock()[self.0] = false;
    }
}

/// Returns the slot of a disk of this thread's run. Disks are numbered from 1 across all servers.
pub(super) fn slot_of(disk: u16) -> NodeSlot {
    assert!((1..=DISKS_MAX).contains(&disk), "a run has at most {DISKS_MAX} disks");
    NodeSlot(RANGE.with(|range| range.0 as u16) * DISKS_MAX + disk)
}

#[cfg(test)]
mod tests {
    use super::{DISKS_MAX, slot_of};

    #[test]
    fn concurrent_threads_share_no_slot() {
        let slots = || (1..=DISKS_MAX).map(slot_of).collect::<Vec<_>>();
        let ours = slots();
        let theirs = std::thread::scope(|scope| scope.spawn(slots).join().unwrap());

        assert!(ours.iter().all(|slot| !theirs.contains(slot)), "{ours:?} {theirs:?}");
        assert_eq!(slots(), ours);
    }
}
