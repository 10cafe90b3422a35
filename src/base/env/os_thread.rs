//! The kernel's view of this process's threads, from `/proc` (proc_pid_stat(5) and the kernel's
//! sched-stats.rst). No call here waits for a disk. Without `/proc`, every thread counts as blocked.

use std::fs::{self, File};
use std::io::Read;
use std::sync::{LazyLock, mpsc};
use std::time::Duration;

thread_local! {
    static CURRENT: OsThread = OsThread(own_id().unwrap_or(0));
}

/// A thread that sleeps forever. The kernel runs it only to stop, freeze or resume the process.
static SLEEPER: LazyLock<Option<OsThread>> = LazyLock::new(|| {
    let (sender, receiver) = mpsc::sync_channel(1);
    let sleep = move || {
        let _unless_abandoned = sender.send(OsThread::current());
        loop {
            std::thread::park();
        }
    };
    std::thread::Builder::new().name("pause counter".to_owned()).spawn(sleep).ok()?;
    receiver.recv().ok()
});

fn own_id() -> Option<u32> {
    fs::read_link("/proc/thread-self").ok()?.file_name()?.to_str()?.parse().ok()
}

/// Returns whether a thread that sleeps in this kernel function waits for the lock of the memory map.
/// Page faults take that lock too, and its holder can wait for a CPU for seconds.
fn waits_for_memory_map(function: &str) -> bool {
    ["mmap", "munmap", "madvise", "mprotect", "vma"].iter().any(|name| function.contains(name))
}

/// Returns a number that changes whenever the process is paused.
pub(super) fn pause_count() -> u64 {
    SLEEPER.and_then(OsThread::statistics).map_or(0, |[_, _, runs]| runs)
}

/// A thread of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OsThread(u32);

impl OsThread {
    /// Returns the calling thread. Only its first call makes a system call.
    #[must_use]
    pub fn current() -> Self {
        CURRENT.with(|thread| *thread)
    }

    /// Returns whether the thread may be waiting for a disk: it does not run, and waits neither for a CPU
    /// nor for the process's memory map.
    #[must_use]
    pub fn is_blocked(self) -> bool {
        // The state follows the thread's name, which may contain any character.
        let is_runnable = |stat: &str| Some(stat.rsplit_once(") ")?.1.starts_with('R'));
        self.read("wchan", |function| Some(waits_for_memory_map(function))) != Some(true)
            && self.read("stat", is_runnable) != Some(true)
    }

    /// Returns the times for which the thread has run and has waited for a CPU, which includes
    /// throttling by its cgroup. The kernel adds a wait only when it ends.
    pub(super) fn cpu_times(self) -> [Duration; 2] {
        let [running, runnable, _] = self.statistics().unwrap_or_default();
        [running, runnable].map(Duration::from_nanos)
    }

    /// Returns the nanoseconds on a CPU, the nanoseconds in a run queue, and the number of runs.
    fn statistics(self) -> Option<[u64; 3]> {
        self.read("schedstat", |text| {
            let mut numbers = text.split_whitespace().map(|number| number.parse().ok());
            Some([numbers.next()??, numbers.next()??, numbers.next()??])
        })
    }

    /// Parses the beginning of one of the thread's files.
    fn read<T>(self, name: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let mut file = File::open(format!("/proc/self/task/{}/{name}", self.0)).ok()?;
        let mut buffer = [0; 64];
        let length = file.read(&mut buffer).ok()?;
        parse(&String::from_utf8_lossy(buffer.get(..length)?))
    }
}
