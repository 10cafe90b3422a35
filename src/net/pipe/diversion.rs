//! What a stream says when it goes on in a pipe, and how that can fail.

use std::io;

use quinn::WriteError;

use super::greeting::PipeNumber;
use super::record::RecordError;

/// How long a diversion is: `T`, the pipe's number, 255. No frame begins so, and no piece has such a length.
pub(in crate::net) const DIVERSION_BYTES: usize = 4;

/// Why nothing more passes.
#[derive(Debug, thiserror::Error)]
pub(in crate::net) enum PipeError {
    /// The stream takes no more, or its connection has ended.
    #[error(transparent)]
    Stopped(#[from] WriteError),
    /// The stream or the pipe ended before the last record.
    #[error("the peer broke the transfer off")]
    BrokenOff,
    /// The pipe that a diversion names is not there.
    #[error("the transfer was diverted to a pipe that is closed")]
    Closed,
    /// What came is not what the peer sent.
    #[error("its pipe: {0}")]
    Record(#[from] RecordError),
    /// TCP failed.
    #[error("its pipe: {0}")]
    Socket(#[from] io::Error),
}

/// The pipe that these bytes divert a stream to, if they begin with a diversion.
pub(in crate::net) fn diverted_to(bytes: &[u8]) -> Option<PipeNumber> {
    match *bytes {
        [b'T', low, high, 255, ..] => Some(PipeNumber(u16::from_le_bytes([low, high]))),
        _ => None,
    }
}

/// The diversion to that pipe.
pub(super) const fn diversion_to(number: PipeNumber) -> [u8; DIVERSION_BYTES] {
    let [low, high] = number.0.to_le_bytes();
    [b'T', low, high, 255]
}
