//! What a stream says when it goes on in a pipe, and how that can fail.

use quinn::WriteError;

use super::greeting::PipeNumber;
use super::record::RecordError;

/// How long a diversion is: `T`, the pipe's number, 255. No frame begins so, and no piece has such a length.
pub(in crate::net) const DIVERSION_BYTES: usize = 4;

/// The length of a resumption: `R`, then the plaintext offset since the diversion as a little-endian u64.
pub(super) const RESUMPTION_BYTES: usize = 9;

/// Why nothing more passes.
#[derive(Debug, thiserror::Error)]
pub(in crate::net) enum PipeError {
    /// The stream takes no more, or its connection has ended.
    #[error(transparent)]
    Stopped(#[from] WriteError),
    /// The stream or the pipe ended before the last record.
    #[error("the peer broke the transfer off")]
    BrokenOff,
    /// The pipe was closed before it delivered bytes that the sender no longer has.
    #[error("the TCP connection was closed, and bytes that it had acknowledged were lost")]
    Closed,
    /// What came is not what the peer sent.
    #[error("its pipe: {0}")]
    Record(#[from] RecordError),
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

/// The marker after which a diverted stream carries its plaintext from `offset` on.
pub(super) fn resumption_at(offset: u64) -> [u8; RESUMPTION_BYTES] {
    let mut bytes = [b'R'; RESUMPTION_BYTES];
    bytes[1..].copy_from_slice(&offset.to_le_bytes());
    bytes
}

/// The offset in a resumption; `None` if `bytes` are not one.
pub(super) fn resumed_at(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.strip_prefix(b"R")?.try_into().ok()?))
}
