//! The errors of reading MinIO's drives.

use std::io;
use std::path::Path;

/// The reason why a part of an installation cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DriveError {
    /// The stored bytes are corrupt, or too few drives have them.
    #[error("{0}")]
    Damaged(String),
    /// The data is intact, but needs a key or a feature that is not available.
    #[error("{0}")]
    Unsupported(String),
    /// A call to the file system failed.
    #[error("{0}")]
    Io(String),
}

impl DriveError {
    pub(crate) fn at(path: &Path, error: &io::Error) -> Self {
        Self::Io(format!("cannot access '{}': {error}", path.display()))
    }
}

pub(crate) fn damaged(problem: &str) -> DriveError {
    DriveError::Damaged(problem.to_owned())
}

pub(crate) fn unsupported(problem: &str) -> DriveError {
    DriveError::Unsupported(problem.to_owned())
}

/// Returns whether an error proves that a path does not exist.
pub(crate) fn is_absence(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidFilename, IsADirectory, NotADirectory, NotFound};
    matches!(error.kind(), NotFound | NotADirectory | IsADirectory | InvalidFilename)
}
