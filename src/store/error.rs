//! Errors of the local storage engine.

use std::path::PathBuf;

use rustix::io::Errno;

/// A local storage failure. Each variant requires a different reaction from the caller.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// The disk is full. The caller should reject new writes and continue to serve reads.
    #[error("no space left on {path}: free some space or add capacity; reads are still served")]
    Full {
        /// The directory or file that could not grow.
        path: PathBuf,
    },
    /// A sync or write failed, so writes since the last sync may be lost. The disk acknowledges no
    /// further writes until it has been examined and the node restarted.
    #[error("the disk of {path} was stopped after a failed write or sync: {reason}")]
    Stopped {
        /// The directory on the stopped disk.
        path: PathBuf,
        /// The error reported by the operating system.
        reason: String,
    },
    /// Stored data is corrupt: it does not match its checksum or format. The caller should use
    /// another replica and repair this one.
    #[error("corrupt data in {path}: {reason}")]
    Damaged {
        /// The corrupt file.
        path: PathBuf,
        /// The check that failed.
        reason: String,
    },
    /// The process or the system is out of file descriptors. The operation was not performed, and
    /// the error implies nothing about the stored data.
    #[error("cannot open {path}: too many open files and connections; raise the open file limit")]
    TooManyFiles {
        /// The file that could not be opened.
        path: PathBuf,
    },
    /// An I/O operation failed.
    #[error("cannot {action} {path}: {reason}")]
    Io {
        /// The operation, as a verb phrase.
        action: &'static str,
        /// The file or directory that the operation applied to.
        path: PathBuf,
        /// The error reported by the operating system.
        reason: String,
    },
    /// The node is stopping.
    #[error("this node is stopping")]
    Stopping,
}

impl StoreError {
    /// Classifies an operating system error.
    #[must_use]
    pub fn io(action: &'static str, path: impl Into<PathBuf>, error: &std::io::Error) -> Self {
        let path = path.into();
        // `std::io::ErrorKind` has no variants for these two errors yet.
        if let Some(Errno::MFILE | Errno::NFILE) = Errno::from_io_error(error) {
            return Self::TooManyFiles { path };
        }
        match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
                Self::Full { path }
            }
            _ => Self::Io { action, path, reason: error.to_string() },
        }
    }

    /// Converts an I/O or corruption error into [`StoreError::Stopped`], because the disk's
    /// contents are unknown after such a failed write. Other errors, such as a full disk, are
    /// returned unchanged.
    #[must_use]
    pub(super) fn into_stopped(self) -> Self {
        match self {
            Self::Io { path, reason, .. } | Self::Damaged { path, reason } => {
                Self::Stopped { path, reason }
            }
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StoreError;
    use rustix::io::Errno;

    #[test]
    fn descriptor_exhaustion_is_not_reported_as_a_file_error() {
        for errno in [Errno::MFILE, Errno::NFILE] {
            let error = StoreError::io("open", "a segment", &errno.into());
            assert!(matches!(error, StoreError::TooManyFiles { .. }), "{error}");
        }
        let error = StoreError::io("open", "a segment", &Errno::NOENT.into());
        assert!(matches!(error, StoreError::Io { .. }), "{error}");
    }
}
