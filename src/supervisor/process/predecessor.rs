//! The takeover of a disk from a killed server process that another, hung disk keeps from exiting.
//!
//! Such a process keeps its locks on all disks. Each of its remaining threads can only complete the
//! system call in which it is blocked. A thread that stays blocked while this disk completes a synced
//! write waits for another disk, so the locks on this disk protect nothing. RocksDB's lock file is
//! then replaced, and the new file excludes all other processes as before.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{FlockType, fcntl_getlk};

use quorate_base::env::{Clock, DiskWait, OsClock, Tasks, blocking, log};

use crate::directory::probe;

/// The name of a server process in `/proc`.
pub(super) const PROCESS_NAME: &str = "quorate";
const METADATA_LOCK: &str = "meta/LOCK";
/// The bit of SIGKILL in the masks of `/proc/PID/status`.
const KILL_BIT: u64 = 1 << 8;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The number of polls for which the remaining threads must not change before the synced write, and
/// after it. The threads of a disk that has just recovered end within the second period.
const POLLS_BEFORE: u32 = 30;
const POLLS_AFTER: u32 = 10;

fn field<'a>(status: &'a str, name: &str) -> &'a str {
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_default().trim()
}

/// Returns whether `status` describes a server process that will never run its code again.
fn describes_killed_server(status: &str) -> bool {
    let has_kill =
        |mask| u64::from_str_radix(field(status, mask), 16).is_ok_and(|it| it & KILL_BIT != 0);
    let is_killed =
        field(status, "State").starts_with('Z') || has_kill("SigPnd") || has_kill("ShdPnd");
    is_killed && field(status, "Name") == PROCESS_NAME
}

/// Returns whether `pid` is a server process that has been killed, but has not been reaped.
pub(super) fn is_killed(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| describes_killed_server(&it))
}

fn numbers_in(directory: &str) -> impl Iterator<Item = u32> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Returns the threads of killed server processes that have not ended.
pub(super) fn blocked_threads() -> Vec<u32> {
    let has_ended = |thread: &u32| {
        let status = fs::read_to_string(format!("/proc/{thread}/status"));
        status.ok().is_none_or(|status| field(&status, "State").starts_with('Z'))
    };
    let killed = numbers_in("/proc").filter(|pid| is_killed(*pid));
    killed
        .flat_map(|pid| numbers_in(&format!("/proc/{pid}/task")))
        .filter(|it| !has_ended(it))
        .collect()
}

/// Returns the threads that may be the reason why `path` is locked.
fn possible_holders(path: &Path) -> Vec<u32> {
    let is_locked = |directory| flock(directory, FlockOperation::NonBlockingLockExclusive).is_err();
    if File::open(path).is_ok_and(is_locked) { blocked_threads() } else { Vec::new() }
}

/// Returns once no killed server process keeps a node from starting in `path`. The node itself
/// reports the lock of a running process. `wait` measures the accesses to the disk.
pub(crate) async fn take_over(
    path: &Path,
    tasks: &Arc<dyn Tasks>,
    wait: &DiskWait,
) -> anyhow::Result<()> {
    let (clock, mut holders, mut polls) = (OsClock::new(), Vec::new(), 0);
    loop {
        let (directory, before, wait) = (path.to_owned(), holders.clone(), wait.clone());
        let poll = move || {
            if polls == POLLS_BEFORE {
                // A full disk also proves by its error that it responds.
                drop(probe(&directory));
            }
            let holders = possible_holders(&directory);
            let is_proven = holders == before && polls == POLLS_BEFORE + POLLS_AFTER;
            match is_proven {
                true => replace_locks(&directory).map(|()| Vec::new()),
                false => Ok(holders),
            }
        };
        let found = blocking(tasks, move || wait.measure(poll)).await;
        let found = found.context("the node is stopping")?;
        let found = found.context("cannot take over the locks of a killed server process")?;
        if found.is_empty() {
            return Ok(());
        }
        polls = if found == holders { polls + 1 } else { 0 };
        holders = found;
        clock.sleep(POLL_INTERVAL).await;
    }
}

fn replace_locks(directory: &Path) -> io::Result<()> {
    let path = directory.join(METADATA_LOCK);
    match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        opened => {
            let file = opened?;
            // This second kind of lock keeps two successors from removing each other's file.
            flock(&file, FlockOperation::NonBlockingLockExclusive)?;
            if let Some(lock) = fcntl_getlk(&file, &FlockType::WriteLock.into())? {
                let pid = lock.pid.and_then(|pid| u32::try_from(pid.as_raw_nonzero().get()).ok());
                if !pid.is_some_and(is_killed)
                    || fs::metadata(&path)?.ino() != file.metadata()?.ino()
                {
                    return Ok(());
                }
                fs::remove_file(&path)?;
            }
        }
    }
    quorate_store::inherit_directory_locks(directory);
    log::warn!("took over the disk from a killed process that a hung disk keeps from exiting");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::describes_killed_server;

    #[test]
    fn only_a_server_that_cannot_run_again_counts_as_killed() {
        let status = |name, state, pending| {
            format!("Name:\t{name}\nState:\t{state}\nSigPnd:\t0000\nShdPnd:\t{pending}\n")
        };

        assert!(describes_killed_server(&status("quorate", "Z (zombie)", "0000")));
        assert!(describes_killed_server(&status("quorate", "D (disk sleep)", "0100")));
        assert!(!describes_killed_server(&status("quorate", "D (disk sleep)", "4000")));
        assert!(!describes_killed_server(&status("quorate", "T (stopped)", "0000")));
        assert!(!describes_killed_server(&status("backup", "Z (zombie)", "0100")));
    }
}
