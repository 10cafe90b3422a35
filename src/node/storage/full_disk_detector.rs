//! Full-disk detection for disks that have some free space, but too little for the objects that
//! clients send. This module performs no I/O.
//!
//! A rejected upload leaves unreferenced bytes on the disk, and compaction frees them within
//! seconds. A check of the free space alone would therefore report a writable disk while every
//! upload fails. Instead, a rejection marks the node as full until live data has been freed.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_base::env::Monotonic;

/// A rejection is forgotten after this time, because later objects may be small enough.
const REJECTION_LIFETIME: Duration = Duration::from_secs(300);

/// Usage must fall by more than this many bytes to count as freed space.
const USAGE_NOISE: u64 = 512 << 10;

/// The usage of a node's data disks, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Usage {
    /// Bytes that compaction cannot free.
    pub(crate) occupied: u64,
    pub(crate) total: u64,
}

#[derive(Debug)]
struct Rejection {
    directory: PathBuf,
    at: Monotonic,
    occupied: u64,
}

/// The last client write that was rejected for lack of space. It is cleared once it no longer
/// reflects the state of the disks.
#[derive(Debug, Default)]
pub(crate) struct FullDiskDetector(Option<Rejection>);

impl FullDiskDetector {
    /// Records the current usage and the directory, if any, that rejected a write since the last
    /// call. Returns the directory that counts as full.
    pub(crate) fn observe(
        &mut self,
        rejected: Option<PathBuf>,
        usage: Usage,
        now: Monotonic,
    ) -> Option<&Path> {
        if let Some(directory) = rejected {
            self.0 = Some(Rejection { directory, at: now, occupied: usage.occupied });
        }
        // Forget the rejection if space was freed or the rejection expired. Also forget it if the
        // disks are mostly empty, because the object was then simply too large for them.
        self.0.take_if(|rejection| {
            usage.occupied < usage.total / 2
                || usage.occupied.saturating_add(USAGE_NOISE) < rejection.occupied
                || now.since(rejection.at) > REJECTION_LIFETIME
        });
        self.0.as_ref().map(|rejection| rejection.directory.as_path())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{FullDiskDetector, Usage};
    use quorate_base::env::Monotonic;

    /// Returns whether 96 MiB of disk space counts as full after the observations. Each observation
    /// holds whether a write was rejected, the occupied MiB and the time in seconds.
    fn is_full(observations: &[(bool, u64, u64)]) -> bool {
        let (mut detector, mut is_full) = (FullDiskDetector::default(), false);
        for &(is_rejected, mib, second) in observations {
            let usage = Usage { occupied: mib << 20, total: 96 << 20 };
            let (rejected, now) = (is_rejected.then(|| "/a".into()), Duration::from_secs(second));
            is_full = detector.observe(rejected, usage, Monotonic(now)).is_some();
        }
        is_full
    }

    #[test]
    fn a_rejection_marks_the_disks_as_full_until_space_is_freed() {
        assert!(!is_full(&[(false, 80, 0)]));
        assert!(is_full(&[(true, 80, 0), (false, 80, 200)]));
        assert!(!is_full(&[(true, 80, 0), (false, 72, 10)]));
        assert!(!is_full(&[(true, 80, 0), (false, 80, 301)]));
        assert!(!is_full(&[(true, 1, 0)]), "the object was larger than the disks");
    }
}
