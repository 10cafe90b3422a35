//! The process-wide pool of aligned buffers for object data.
//!
//! A chunk is too large for the allocator's fast paths, and new memory costs a fault for each page.
//! The pool hands out the buffer that was returned last, which is likely to be in the CPU cache.
//!
//! # Invariants
//! 1. Taking a buffer never waits for another buffer, so a hung disk that holds many delays no
//!    other disk. The callers bound the buffers that are in use.
//! 2. Returned buffers are retained until two calls of [`PooledBuffer::release_unused`] have passed
//!    without their reuse. The pool never exceeds its peak use by more than [`IDLE_BYTES_MAX`].
//! 3. No system call runs under the pool's lock.

use std::ops::{Deref, DerefMut};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use super::slab::{Slot, slot_bytes};

/// The alignment of every buffer, in bytes.
const ALIGNMENT: usize = 4 << 10;
/// The length in bytes up to which the allocator serves a buffer as cheaply as the pool.
const HEAP_BYTES_MAX: usize = 128 << 10;
/// The size classes, as slots per slab. The first holds exactly one chunk, and the next ones hold a
/// chunk that starts within a page.
const CLASSES: [usize; 5] = [8, 7, 6, 3, 1];
/// The idle memory that the other classes may keep when one class grows. A limit on returned buffers
/// would instead discard them whenever concurrent transfers end together.
const IDLE_BYTES_MAX: usize = 64 << 20;

static POOL: Pool = Pool::new();

struct Pool(Mutex<IdleSlots>);

struct IdleSlots {
    classes: [Class; CLASSES.len()],
    bytes: usize,
    /// The tasks that wait for an idle slot, in order to release it.
    waiting: Vec<Waker>,
}

struct Class {
    /// The idle slots, oldest first.
    slots: Vec<Slot>,
    /// The number of oldest slots that were already idle at the last release.
    unused: usize,
}

impl IdleSlots {
    /// Removes the oldest slots that exceed [`IDLE_BYTES_MAX`].
    fn take_surplus(&mut self) -> Vec<Slot> {
        let mut surplus = Vec::new();
        for (Class { slots, unused }, per_slab) in self.classes.iter_mut().zip(CLASSES) {
            let excess = self.bytes.saturating_sub(IDLE_BYTES_MAX);
            let count = excess.div_ceil(slot_bytes(per_slab)).min(slots.len());
            surplus.extend(slots.drain(..count));
            *unused = unused.saturating_sub(count);
            self.bytes -= count * slot_bytes(per_slab);
        }
        surplus
    }
}

impl Pool {
    const fn new() -> Self {
        let classes = [const { Class { slots: Vec::new(), unused: 0 } }; CLASSES.len()];
        Self(Mutex::new(IdleSlots { classes, bytes: 0, waiting: Vec::new() }))
    }

    fn take(&'static self, length: usize) -> PooledBuffer {
        let class = CLASSES.iter().position(|slots| length <= slot_bytes(*slots));
        let pooled = class.filter(|_| length > HEAP_BYTES_MAX).and_then(|class| {
            Some(Memory::Pooled { pool: self, class, slot: self.take_slot(class)? })
        });
        let memory = pooled.unwrap_or_else(|| Memory::on_heap(length));
        PooledBuffer { memory, skipped: 0, length }
    }

    fn take_slot(&self, class: usize) -> Option<Slot> {
        let mut idle = self.0.lock();
        let Class { slots, unused } = &mut idle.classes[class];
        if let Some(slot) = slots.pop() {
            *unused = slots.len().min(*unused);
            idle.bytes -= slot.bytes().len();
            return Some(slot);
        }
        let surplus = idle.take_surplus();
        drop(idle);
        drop(surplus);
        let mut slots = Slot::of_new_slab(CLASSES[class]);
        let slot = slots.pop();
        self.add(class, slots);
        slot
    }

    fn add(&self, class: usize, slots: impl IntoIterator<Item = Slot>) {
        let mut idle = self.0.lock();
        for slot in slots {
            idle.bytes += slot.bytes().len();
            idle.classes[class].slots.push(slot);
        }
        let waiting = std::mem::take(&mut idle.waiting);
        drop(idle);
        waiting.into_iter().for_each(Waker::wake);
    }

    fn release_unused(&self) {
        let (mut idle, mut released) = (self.0.lock(), Vec::new());
        for Class { slots, unused } in &mut idle.classes {
            released.extend(slots.drain(..*unused));
            *unused = slots.len();
        }
        idle.bytes -= released.iter().map(|slot| slot.bytes().len()).sum::<usize>();
        drop(idle);
    }

    fn poll_idle(&self, context: &Context<'_>) -> Poll<()> {
        let mut idle = self.0.lock();
        if idle.bytes > 0 {
            return Poll::Ready(());
        }
        if !idle.waiting.iter().any(|waker| waker.will_wake(context.waker())) {
            idle.waiting.push(context.waker().clone());
        }
        Poll::Pending
    }
}

enum Memory {
    Pooled { pool: &'static Pool, class: usize, slot: Slot },
    Heap { bytes: Vec<u8>, start: usize },
}

impl Memory {
    fn on_heap(length: usize) -> Self {
        // `black_box` stops the compiler from turning this into a zeroed allocation, which the kernel
        // would supply page by page.
        let mut bytes: Vec<u8> = std::hint::black_box(Vec::with_capacity(length + ALIGNMENT));
        let start = bytes.as_ptr().addr().wrapping_neg() % ALIGNMENT;
        bytes.resize(start + length, 0);
        Self::Heap { bytes, start }
    }
}

/// A buffer with a known alignment. It may hold another client's data, so **overwrite every byte**
/// that you expose.
pub struct PooledBuffer {
    memory: Memory,
    /// The number of bytes of `memory` that precede the buffer.
    skipped: usize,
    length: usize,
}

impl PooledBuffer {
    /// Returns a buffer of `length` bytes that is aligned to 4 KiB. Lengths above 128 KiB and up to
    /// 2 MiB come from the pool, and all others from the allocator.
    #[must_use]
    pub fn take(length: usize) -> Self {
        POOL.take(length)
    }

    /// Returns a buffer of `length` bytes whose address equals `offset` modulo 4 KiB. A direct write
    /// needs no copy of a buffer if its offset in the file has the same remainder.
    #[must_use]
    pub fn take_at(length: usize, offset: usize) -> Self {
        let skipped = offset % ALIGNMENT;
        let mut buffer = POOL.take(skipped + length);
        (buffer.skipped, buffer.length) = (skipped, length);
        buffer
    }

    /// Returns the memory that a buffer of `length` bytes keeps allocated.
    #[must_use]
    pub fn retained_bytes(length: usize) -> usize {
        let slot = CLASSES.into_iter().map(slot_bytes).find(|slot| length <= *slot);
        slot.filter(|_| length > HEAP_BYTES_MAX).unwrap_or(length + ALIGNMENT)
    }

    /// Shortens the buffer to at most `length` bytes. It keeps all its memory.
    pub fn truncate(&mut self, length: usize) {
        self.length = self.length.min(length);
    }

    /// Converts the buffer without a copy. It returns to the pool with the last clone or slice.
    #[must_use]
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }

    /// Returns the memory of the buffers that have been idle since the previous call to the system.
    pub(crate) fn release_unused() {
        POOL.release_unused();
    }

    /// Polls until the pool has an idle buffer.
    pub(crate) fn poll_idle(context: &mut Context<'_>) -> Poll<()> {
        POOL.poll_idle(context)
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let empty = Memory::Heap { bytes: Vec::new(), start: 0 };
        if let Memory::Pooled { pool, class, slot } = std::mem::replace(&mut self.memory, empty) {
            pool.add(class, [slot]);
        }
    }
}

impl Deref for PooledBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.memory {
            Memory::Pooled { slot, .. } => &slot.bytes()[self.skipped..][..self.length],
            Memory::Heap { bytes, start } => &bytes[*start + self.skipped..][..self.length],
        }
    }
}

impl DerefMut for PooledBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.memory {
            Memory::Pooled { slot, .. } => &mut slot.bytes_mut()[self.skipped..][..self.length],
            Memory::Heap { bytes, start } => &mut bytes[*start + self.skipped..][..self.length],
        }
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl AsMut<[u8]> for PooledBuffer {
    fn as_mut(&mut self) -> &mut [u8] {
        self
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Wake, Waker};

    use bytes::Bytes;

    use super::{ALIGNMENT, IDLE_BYTES_MAX, Pool};

    const CHUNK: usize = 256 << 10;

    fn filled(pool: &'static Pool, length: usize, byte: u8) -> Bytes {
        let mut buffer = pool.take(length);
        buffer.fill(byte);
        buffer.freeze()
    }

    #[test]
    fn buffers_are_aligned_and_never_reused_while_a_slice_refers_to_them() {
        static POOL: Pool = Pool::new();
        let held = filled(&POOL, CHUNK + 40, 1).slice(40..);

        for length in [CHUNK + 40, CHUNK, 7, 2 * CHUNK, 8 * CHUNK, 8 * CHUNK + 1] {
            let many: Vec<Bytes> = (0..9).map(|byte| filled(&POOL, length, byte)).collect();
            for (byte, bytes) in (0..).zip(many) {
                assert_eq!(bytes.as_ptr().addr() % ALIGNMENT, 0);
                assert!(bytes == vec![byte; length]);
            }
        }

        assert!(held == vec![1; CHUNK]);
        assert!(POOL.take(0).is_empty());
    }

    #[test]
    fn the_last_returned_buffer_is_reused_and_idle_memory_is_bounded() {
        static POOL: Pool = Pool::new();
        let mut first = POOL.take(CHUNK);
        let address = first.as_ptr();
        first.truncate(5);
        assert_eq!(first.freeze().len(), 5);
        assert_eq!(POOL.take(CHUNK).as_ptr(), address);

        let burst: Vec<_> = (0..2 * IDLE_BYTES_MAX / CHUNK).map(|_| POOL.take(CHUNK)).collect();
        drop(burst);
        assert_eq!(POOL.0.lock().bytes, 2 * IDLE_BYTES_MAX, "the next burst needs no new memory");

        let _other_class = POOL.take(8 * CHUNK);
        assert_eq!(POOL.0.lock().bytes, IDLE_BYTES_MAX);
    }

    #[derive(Default)]
    struct Wakeups(AtomicUsize);

    impl Wake for Wakeups {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn only_unused_buffers_are_released_and_an_empty_pool_wakes_no_task() {
        static POOL: Pool = Pool::new();
        let wakeups = Arc::new(Wakeups::default());
        let waker = Waker::from(Arc::clone(&wakeups));
        let has_idle = || POOL.poll_idle(&Context::from_waker(&waker)).is_ready();
        let after_release = || {
            POOL.release_unused();
            POOL.0.lock().bytes / CHUNK
        };
        assert!(!has_idle());

        drop(POOL.take(CHUNK));
        assert!(has_idle());
        assert_eq!(after_release(), 8);
        drop(POOL.take(CHUNK));

        assert_eq!([after_release(), after_release()], [1, 0]);
        assert!(!has_idle());
        assert_eq!(wakeups.0.load(Ordering::Relaxed), 1);
    }
}
