//! Guards for reads that run on a request thread, so that a hung disk cannot block that thread.
//!
//! `RWF_NOWAIT` does not wait for file data, but the call can still block in three ways:
//! - *A miss starts readahead*, which reads the file system's block map and waits for a slot in the
//!   disk's queue. [`is_resident`] finds misses without starting I/O.
//! - *A hit can start readahead too*, if an earlier readahead left a mark on the page.
//!   [`disable_implicit_io`] turns the kernel's readahead off, so this process sets no marks.
//!   Sequential scans request their next window explicitly.
//! - *A read updates the access time*, which waits for the journal. [`disable_implicit_io`] turns
//!   that off too.
//!
//! Two cases remain: the kernel reclaims a page in the microseconds between the check and the read,
//! or another process read the file and left a mark. [`DiskActivity`] limits both to the first
//! moments of a hang. It also tracks these reads, so a blocked one reveals the hang of an idle disk.
//!
//! [`ReadTimer`] infers whether the page cache serves the reads of RocksDB, which has no such guard.

use std::collections::BTreeMap;
use std::fs::File;
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::{Advice, OFlags, fadvise, fcntl_getfl, fcntl_setfl};

use quorate_base::env::{
    Clock, Monotonic, OsClock, OsThread, log, note_disk_call, survives_filtered_calls,
};

/// A disk counts as stalled while one of its operations has been running for this long.
const STALLED_AFTER: Duration = Duration::from_millis(500);
/// Reads of at least this size into a caller's buffer are windows of a sequential scan.
const SCAN_BYTES_MIN: usize = 512 << 10;
/// The system call number of cachestat(2), available since Linux 6.5. It is the same on x86-64 and
/// AArch64.
const SYS_CACHESTAT: libc::c_long = 451;

#[expect(unsafe_code, reason = "sysconf is a foreign function")]
static PAGE_BYTES: LazyLock<u64> = LazyLock::new(|| {
    // SAFETY: the call takes no pointer and only returns a number.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4_096)
});

/// Whether the process may call cachestat(2) and mincore(2). systemd's `@system-service` filter
/// contains neither and kills a process that calls them, so a unit with a system call filter must
/// declare that it allows both calls.
static MAY_QUERY: LazyLock<bool> = LazyLock::new(|| {
    let may_query = survives_filtered_calls();
    if !may_query {
        log::warn!(
            "the fast path for cached reads was disabled because the systemd unit filters system calls; install \
             the quorate.service of this release"
        );
    }
    may_query
});

/// Turns off readahead and access time updates for `file`. Both are best effort: `O_NOATIME`
/// requires ownership of the file.
pub(super) fn disable_implicit_io(file: &File) {
    let _advised = fadvise(file, 0, None, Advice::Random);
    let _set = fcntl_getfl(file).and_then(|flags| fcntl_setfl(file, flags | OFlags::NOATIME));
}

/// Asks the disk for the current window of a scan and for the next window. Explicit readahead marks
/// no pages.
pub(super) fn read_ahead_of_scan(file: &File, position: u64, length: usize) {
    if length >= SCAN_BYTES_MIN {
        let length = length as u64;
        for start in [position, position.saturating_add(length)] {
            let _advised = fadvise(file, start, NonZeroU64::new(length), Advice::WillNeed);
        }
    }
}

/// Asks the disk for consecutive parts of a file before the caller waits for the first. Linux truncates
/// each advice to the device's request size, which is often less than the sum of the parts.
pub(super) fn request_parts(file: &File, mut position: u64, lengths: &[usize]) {
    for length in lengths.iter().filter_map(|length| NonZeroU64::new(*length as u64)) {
        let _advised = fadvise(file, position, Some(length), Advice::WillNeed);
        position = position.saturating_add(length.get());
    }
}

/// The kind of file system whose page cache is queried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Query {
    /// The file system keeps the pages in the file that was opened, so cachestat is conclusive.
    Native,
    /// The file system may be overlayfs, where cachestat counts nothing.
    Any,
}

/// Returns whether every page of the range is in the page cache, or `None` if the process may not ask.
/// Starts no I/O.
pub(super) fn is_resident(file: &File, position: u64, length: usize, query: Query) -> Option<bool> {
    let pages = Pages::covering(position, length).filter(|_| *MAY_QUERY)?;
    // mincore is slower, but works on older kernels and through overlayfs.
    let counted = pages.are_counted_by_cachestat(file).filter(|all| *all || query == Query::Native);
    counted.or_else(|| pages.are_found_by_mincore(file))
}

/// A page-aligned range of a file.
#[derive(Clone, Copy)]
struct Pages {
    offset: u64,
    count: u64,
}

impl Pages {
    fn covering(position: u64, length: usize) -> Option<Self> {
        let first = position / *PAGE_BYTES;
        let count = position.checked_add(length as u64)?.div_ceil(*PAGE_BYTES) - first;
        (count > 0).then_some(Self { offset: first * *PAGE_BYTES, count })
    }

    #[expect(unsafe_code, reason = "no dependency wraps cachestat")]
    fn are_counted_by_cachestat(self, file: &File) -> Option<bool> {
        // `struct cachestat_range` is an offset and a length. The first field of `struct cachestat`
        // is `nr_cache`.
        let (range, mut counts) = ([self.offset, self.count * *PAGE_BYTES], [0_u64; 5]);
        // SAFETY: the descriptor is open, and both arrays have the layout of the kernel's structs.
        let status = unsafe {
            libc::syscall(
                SYS_CACHESTAT,
                file.as_raw_fd(),
                range.as_ptr(),
                counts.as_mut_ptr(),
                0_u32,
            )
        };
        (status == 0).then_some(counts[0] == self.count)
    }

    #[expect(unsafe_code, reason = "no dependency wraps mincore")]
    fn are_found_by_mincore(self, file: &File) -> Option<bool> {
        let (Ok(count), Ok(length), Ok(offset)) = (
            usize::try_from(self.count),
            usize::try_from(self.count * *PAGE_BYTES),
            libc::off_t::try_from(self.offset),
        ) else {
            return None;
        };
        let mut states = vec![0_u8; count];
        // SAFETY: the mapping is new, is never accessed, and is removed again. `states` has one
        // byte per page of it.
        let status = unsafe {
            let (anywhere, descriptor) = (std::ptr::null_mut(), file.as_raw_fd());
            let mapping =
                libc::mmap(anywhere, length, libc::PROT_NONE, libc::MAP_SHARED, descriptor, offset);
            if mapping == libc::MAP_FAILED {
                return None;
            }
            let status = libc::mincore(mapping, length, states.as_mut_ptr());
            libc::munmap(mapping, length);
            status
        };
        (status == 0).then(|| states.iter().all(|state| state & 1 == 1))
    }
}

/// The longest mean duration of reads that the page cache serves. A read from an SSD takes longer.
const FAST_READ: Duration = Duration::from_micros(100);
/// The weight of the newest read in the mean is one divided by this number.
const MEAN_DIVISOR: u32 = 16;
/// A read counts as at most this long, because a preempted thread says nothing about the disk.
const READ_COUNTED_MAX: Duration = Duration::from_micros(500);

/// The recent duration of a store's uncached reads.
#[derive(Default)]
pub(super) struct ReadTimer {
    clock: OsClock,
    mean_nanos: AtomicU32,
}

impl ReadTimer {
    pub(super) fn measure<T>(&self, read: impl FnOnce() -> T) -> T {
        let started = self.clock.monotonic();
        let result = read();
        self.record(self.clock.monotonic().since(started));
        result
    }

    /// Updates the mean. A concurrent update may be lost, which only drops a sample.
    fn record(&self, took: Duration) {
        let mean = self.mean_nanos.load(Ordering::Relaxed);
        let added = took.min(READ_COUNTED_MAX).subsec_nanos() / MEAN_DIVISOR;
        self.mean_nanos.store(mean - mean / MEAN_DIVISOR + added, Ordering::Relaxed);
    }

    pub(super) fn is_fast(&self) -> bool {
        self.mean_nanos.load(Ordering::Relaxed) < FAST_READ.subsec_nanos()
    }
}

/// The blocking operations that are in progress on one disk.
#[derive(Default)]
pub(super) struct DiskActivity {
    clock: OsClock,
    operations: Mutex<Operations>,
}

#[derive(Default)]
struct Operations {
    /// Start times and threads by sequence number, so the first entry is the oldest.
    started: BTreeMap<u64, (Monotonic, OsThread)>,
    next: u64,
}

/// A guard that marks one operation as in progress until it is dropped.
pub(super) struct Operation<'a> {
    activity: &'a DiskActivity,
    number: u64,
}

impl DiskActivity {
    /// Registers an operation that may wait for the disk.
    pub(super) fn begin(&self) -> Operation<'_> {
        note_disk_call("read, write or sync");
        self.register()
    }

    /// Registers a read from the page cache. Returns `None` if the disk is stalled.
    pub(super) fn begin_cached(&self) -> Option<Operation<'_>> {
        (!self.is_stalled_at(self.clock.monotonic())).then(|| self.register())
    }

    fn register(&self) -> Operation<'_> {
        let thread = OsThread::current();
        let mut operations = self.operations.lock();
        let number = operations.next;
        operations.next += 1;
        operations.started.insert(number, (self.clock.monotonic(), thread));
        Operation { activity: self, number }
    }

    /// Returns the age of the oldest operation in progress, or zero if its thread is not blocked.
    pub(super) fn longest_wait(&self) -> Duration {
        let oldest = self.operations.lock().started.values().next().copied();
        let Some((started, thread)) = oldest else { return Duration::ZERO };
        let age = self.clock.monotonic().since(started);
        if age < STALLED_AFTER || thread.is_blocked() { age } else { Duration::ZERO }
    }

    /// Returns whether any operation has been in progress for [`STALLED_AFTER`].
    fn is_stalled_at(&self, now: Monotonic) -> bool {
        let operations = self.operations.lock();
        operations
            .started
            .values()
            .next()
            .is_some_and(|oldest| now.since(oldest.0) >= STALLED_AFTER)
    }
}

impl Drop for Operation<'_> {
    fn drop(&mut self) {
        self.activity.operations.lock().started.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::unix::fs::MetadataExt;
    use std::sync::Arc;
    use std::time::Duration;

    use super::{Clock, DiskActivity, Pages, Query, STALLED_AFTER, is_resident};
    use crate::{Create, Disk, DiskFile, OsDisk};

    const CHUNK: usize = 256 << 10;
    const CHUNKS: u64 = 64;

    /// Creates a file that is on disk but not in the page cache, and a second handle for inspecting
    /// it. Returns `None` on an in-memory file system.
    fn evicted_file(directory: &tempfile::TempDir) -> Option<(Arc<dyn DiskFile>, File)> {
        let file = OsDisk::open(directory.path()).unwrap().open("a", Create::IfMissing).unwrap();
        file.write_at(0, &[&vec![7; CHUNK * CHUNKS as usize]]).unwrap();
        file.sync().unwrap();
        file.uncache(0..CHUNK as u64 * CHUNKS);
        let observer = File::open(directory.path().join("a")).unwrap();
        cached_chunks(&observer).is_empty().then_some((file, observer))
    }

    /// Returns the chunks whose first page is in the page cache or is being read into it.
    fn cached_chunks(file: &File) -> Vec<u64> {
        let is_cached =
            |chunk: &u64| is_resident(file, chunk * CHUNK as u64, 1, Query::Any).unwrap();
        (0..CHUNKS).filter(is_cached).collect()
    }

    #[test]
    fn a_cached_read_that_misses_starts_no_disk_io() {
        let directory = tempfile::tempdir().unwrap();
        let Some((file, observer)) = evicted_file(&directory) else { return };

        assert_eq!(file.read_cached(0, CHUNK), None);

        assert!(cached_chunks(&observer).is_empty());
    }

    #[test]
    fn reads_start_no_readahead_and_do_not_update_the_access_time() {
        let directory = tempfile::tempdir().unwrap();
        let Some((file, observer)) = evicted_file(&directory) else { return };
        let accessed = || observer.metadata().map(|it| (it.atime(), it.atime_nsec())).unwrap();
        let before = accessed();

        for position in [0, CHUNK as u64] {
            file.read_new(position, CHUNK).unwrap();
            file.read_cached(position, CHUNK);
        }

        assert_eq!(accessed(), before);
        assert_eq!(cached_chunks(&observer), [0, 1]);
        let is_found = |at| Pages::covering(at, CHUNK).unwrap().are_found_by_mincore(&observer);
        assert_eq!([is_found(5), is_found(CHUNK as u64 + 1)], [Some(true), Some(false)]);
    }

    #[test]
    fn a_disk_is_stalled_until_its_oldest_operation_ends() {
        let activity = DiskActivity::default();
        let start = activity.clock.monotonic();
        let hung = activity.begin();
        let later = activity.clock.monotonic() + STALLED_AFTER;
        drop(activity.begin());

        assert!(!activity.is_stalled_at(start) && activity.is_stalled_at(later));
        drop(hung);
        assert!(!activity.is_stalled_at(later));
        let _blocked_cached_read = activity.begin_cached().unwrap();
        assert!(activity.is_stalled_at(activity.clock.monotonic() + STALLED_AFTER));
    }

    #[test]
    fn operation_whose_thread_is_runnable_does_not_wait_for_the_disk() {
        let activity = DiskActivity::default();
        let _operation = activity.begin();
        let stalled_at = activity.clock.monotonic() + STALLED_AFTER;
        while activity.clock.monotonic() < stalled_at {
            std::thread::park_timeout(STALLED_AFTER);
        }

        assert_eq!(activity.longest_wait(), Duration::ZERO);

        // This thread blocks until the observer has ended.
        let sees_wait = || {
            (0..1_000).any(|_| {
                std::thread::park_timeout(Duration::from_millis(10));
                activity.longest_wait() >= STALLED_AFTER
            })
        };
        assert!(std::thread::scope(|scope| scope.spawn(sees_wait).join().unwrap()));
    }

    #[test]
    fn only_repeated_slow_reads_count_as_slow() {
        let timer = super::ReadTimer::default();
        (0..100).for_each(|_| timer.record(Duration::from_micros(20)));

        timer.record(Duration::from_secs(1));
        assert!(timer.is_fast());

        (0..3).for_each(|_| timer.record(Duration::from_millis(8)));
        assert!(!timer.is_fast());
    }
}
