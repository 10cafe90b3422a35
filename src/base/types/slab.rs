//! The memory of the buffer pool: slabs of one huge page, each divided into equal slots.
//!
//! # Invariants
//! 1. The slots of a slab do not overlap, consist of whole pages, and are created only once.
//! 2. A dropped slot returns its memory to the system, so a slot that stays in use for long does
//!    not retain the memory of its neighbours.
#![expect(
    unsafe_code,
    reason = "faulting in 10 MiB takes 10 ms with small pages, and 1.4 ms with huge pages"
)]

use std::ptr::{self, NonNull};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size and alignment of a slab in bytes, which is the size of a huge page.
const SLAB_BYTES: usize = 2 << 20;
/// A multiple of the system's page size, in bytes.
const PAGE_BYTES: usize = if cfg!(target_arch = "x86_64") { 4 << 10 } else { 64 << 10 };
/// The most slabs in the process. Each counts toward the kernel's limit on mappings.
const SLABS_MAX: usize = 1_024;

static SLABS: AtomicUsize = AtomicUsize::new(0);

/// Returns the size in bytes of each slot of a slab that has `slots` of them.
pub(super) const fn slot_bytes(slots: usize) -> usize {
    SLAB_BYTES / slots / PAGE_BYTES * PAGE_BYTES
}

/// An anonymous mapping of [`SLAB_BYTES`].
struct Slab(NonNull<u8>);

// SAFETY: a mapping belongs to no thread, and its bytes are accessed only through its slots.
unsafe impl Send for Slab {}
// SAFETY: as above.
unsafe impl Sync for Slab {}

impl Slab {
    fn map() -> Option<Self> {
        if SLABS.load(Ordering::Relaxed) >= SLABS_MAX {
            return None;
        }
        let access = libc::PROT_READ | libc::PROT_WRITE;
        let kind = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel selects an unused address.
        let mapped = unsafe { libc::mmap(ptr::null_mut(), 2 * SLAB_BYTES, access, kind, -1, 0) };
        if mapped == libc::MAP_FAILED {
            return None;
        }
        let before = mapped.addr().wrapping_neg() % SLAB_BYTES;
        let start = mapped.wrapping_byte_add(before);
        // SAFETY: the ranges are the unused ends of the new mapping and its aligned middle. The slab
        // also works if a call fails, as the first does for an empty range.
        unsafe {
            libc::munmap(mapped, before);
            libc::munmap(start.wrapping_byte_add(SLAB_BYTES), SLAB_BYTES - before);
            libc::madvise(start, SLAB_BYTES, libc::MADV_HUGEPAGE);
        }
        let start = NonNull::new(start.cast())?;
        SLABS.fetch_add(1, Ordering::Relaxed);
        Some(Self(start))
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        // SAFETY: no slot is left that could refer to the mapping.
        unsafe { libc::munmap(self.0.as_ptr().cast(), SLAB_BYTES) };
        SLABS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The exclusive right to a part of a slab.
pub(super) struct Slot {
    slab: Arc<Slab>,
    offset: usize,
    length: usize,
}

impl Slot {
    /// Maps a slab and divides it into `count` slots. Returns none if no slab can be mapped.
    pub(super) fn of_new_slab(count: usize) -> Vec<Self> {
        let Some(slab) = Slab::map().map(Arc::new) else { return Vec::new() };
        let length = slot_bytes(count);
        (0..count).map(|at| Self { slab: Arc::clone(&slab), offset: at * length, length }).collect()
    }

    fn start(&self) -> *mut u8 {
        self.slab.0.as_ptr().wrapping_add(self.offset)
    }

    pub(super) fn bytes(&self) -> &[u8] {
        // SAFETY: the range is mapped, the kernel has initialized it, and no other slot covers it.
        unsafe { std::slice::from_raw_parts(self.start(), self.length) }
    }

    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above, and the slot is borrowed exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.start(), self.length) }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if Arc::strong_count(&self.slab) == 1 {
            return;
        }
        // SAFETY: the first advice changes no byte; without it, the kernel would later fill the gap
        // to restore the huge page. The second discards only the pages of this slot.
        unsafe {
            libc::madvise(self.slab.0.as_ptr().cast(), SLAB_BYTES, libc::MADV_NOHUGEPAGE);
            libc::madvise(self.start().cast(), self.length, libc::MADV_DONTNEED);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Slot;

    #[test]
    fn dropping_a_slot_leaves_the_bytes_of_its_neighbours() {
        let mut slots = Slot::of_new_slab(7);
        slots.iter_mut().for_each(|slot| slot.bytes_mut().fill(9));

        let kept: Vec<Slot> = slots.into_iter().step_by(2).collect();

        assert_eq!(kept.len(), 4);
        assert!(kept.iter().all(|slot| slot.bytes().iter().all(|byte| *byte == 9)));
    }
}
