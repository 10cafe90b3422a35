//! Markers that redirect a QUIC stream to TCP and back, and the errors of a redirected stream.

use quinn::WriteError;

use super::handshake::TcpConnectionId;
use super::record::RecordError;

/// Size of a redirect marker: `T`, the TCP connection id, and the byte 255. The marker cannot be
/// confused with the start of a frame or the length prefix of a piece.
pub(in crate::net) const REDIRECT_MARKER_BYTES: usize = 4;

/// Size of a resume marker: `R`, followed by the plaintext offset since the redirect as a
/// little-endian u64.
pub(super) const RESUME_MARKER_BYTES: usize = 9;

/// Error on a redirected stream.
#[derive(Debug, thiserror::Error)]
pub(in crate::net) enum BulkTcpError {
    /// The peer stopped the QUIC stream, or the QUIC connection closed.
    #[error(transparent)]
    Stopped(#[from] WriteError),
    /// The stream or the TCP connection ended before the final record.
    #[error("the peer aborted the transfer")]
    Aborted,
    /// The TCP connection closed before it delivered bytes that the sender has already discarded.
    #[error("the bulk TCP connection closed, and acknowledged data was lost")]
    Closed,
    /// A record could not be encrypted, or failed validation.
    #[error("bulk TCP connection failed: {0}")]
    Record(#[from] RecordError),
}

/// Returns the TCP connection id if `bytes` starts with a redirect marker.
pub(in crate::net) fn decode_redirect(bytes: &[u8]) -> Option<TcpConnectionId> {
    match *bytes {
        [b'T', low, high, 255, ..] => Some(TcpConnectionId(u16::from_le_bytes([low, high]))),
        _ => None,
    }
}

/// Encodes a redirect marker for the given TCP connection.
pub(super) const fn encode_redirect(id: TcpConnectionId) -> [u8; REDIRECT_MARKER_BYTES] {
    let [low, high] = id.0.to_le_bytes();
    [b'T', low, high, 255]
}

/// Encodes a resume marker. The plaintext from `offset` follows it on the QUIC stream.
pub(super) fn encode_resume(offset: u64) -> [u8; RESUME_MARKER_BYTES] {
    let mut bytes = [b'R'; RESUME_MARKER_BYTES];
    bytes[1..].copy_from_slice(&offset.to_le_bytes());
    bytes
}

/// Decodes the offset in a resume marker. Returns `None` if `bytes` is not a valid marker.
pub(super) fn decode_resume(bytes: &[u8]) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.strip_prefix(b"R")?.try_into().ok()?))
}
