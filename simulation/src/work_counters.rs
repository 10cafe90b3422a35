//! Counters for the allocations and tasks of the simulated nodes on this thread.
//!
//! An allocation counts if a task of a node makes it, which includes that task's calls into the
//! simulated disks and network. The allocations of test code and of other threads do not count.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use tikv_jemallocator::Jemalloc;

use crate::tasks::running_node;

/// Operation counts, summed over all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkCounters {
    /// The number of heap allocations and reallocations.
    pub allocations: u64,
    /// The number of spawned tasks.
    pub spawns: u64,
    /// The number of jobs that were handed to a blocking thread.
    pub blocking_jobs: u64,
}

std::thread_local! {
    // The allocator uses this variable, so it must need neither initialization nor a destructor.
    static COUNTERS: Cell<WorkCounters> =
        const { Cell::new(WorkCounters { allocations: 0, spawns: 0, blocking_jobs: 0 }) };
}

/// Updates the counters.
#[inline]
pub(crate) fn count(add: impl FnOnce(&mut WorkCounters)) {
    let mut counters = COUNTERS.get();
    add(&mut counters);
    COUNTERS.set(counters);
}

/// Returns the counters and resets them to zero.
#[must_use]
pub fn take() -> WorkCounters {
    COUNTERS.take()
}

/// The work of all tasks with one name.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskCounters {
    /// The number of spawned tasks.
    pub spawns: u64,
    /// The number of times that a task was woken.
    pub polls: u64,
}

std::thread_local! {
    static BY_TASK: RefCell<Option<BTreeMap<&'static str, TaskCounters>>> =
        const { RefCell::new(None) };
}

/// Updates the counters of the tasks called `name`.
pub(crate) fn count_task(name: &'static str, add: impl FnOnce(&mut TaskCounters)) {
    BY_TASK.with_borrow_mut(|tasks| tasks.as_mut().map(|it| add(it.entry(name).or_default())));
}

/// Returns the work of each task name since the previous call. Nothing is counted before the first
/// call.
#[must_use]
pub fn take_by_task() -> BTreeMap<&'static str, TaskCounters> {
    BY_TASK.replace(Some(BTreeMap::new())).unwrap_or_default()
}

#[inline]
fn count_allocation() {
    if running_node().is_some() {
        count(|counters| counters.allocations += 1);
    }
}

/// The allocator of production nodes, with a counter. It is faster than the system allocator.
struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

// SAFETY: Every method passes its arguments and its caller's guarantees on to jemalloc unchanged.
// Counting does not allocate.
#[expect(unsafe_code, reason = "jemalloc counts the bytes of a thread, but not its allocations")]
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count_allocation();
        unsafe { Jemalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count_allocation();
        unsafe { Jemalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count_allocation();
        unsafe { Jemalloc.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { Jemalloc.dealloc(pointer, layout) }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;
    use std::time::Duration;

    use quorate_base::env::Tasks;

    use super::{WorkCounters, take};
    use crate::clock::WorldTime;
    use crate::entropy::Seed;
    use crate::tasks::SimTasks;
    use crate::world::World;

    #[tokio::test(start_paused = true)]
    async fn only_the_work_of_nodes_is_counted() {
        let (time, new_tasks) = (WorldTime::begin(), || SimTasks::new(Seed(1), Duration::ZERO));
        let _before = take();

        for tasks in [new_tasks(), new_tasks().of(World::node_id(1))] {
            tasks.spawn("work", Box::pin(async { drop(black_box(Box::new(7))) })).detach();
            tasks.run_blocking(Box::new(|| {}));
        }
        time.sleep(Duration::from_millis(1)).await;

        assert_eq!(take(), WorkCounters { allocations: 1, spawns: 1, blocking_jobs: 1 });
    }
}
