//! Frame header codec. Every frame between nodes starts with this fixed-size header. The module
//! performs no I/O.
//!
//! ```text
//! magic u8 | format u8 | kind u8 | service u8 | id u64 | deadline millis u32
//! layout version u64 | hybrid time u64 | body length u32 | attachment length u32
//! ```
//! All integers are little-endian. The header is followed by the body and then the attachment.

use std::time::Duration;

use super::transport::ServiceId;

/// Size of an encoded header, in bytes.
pub(super) const HEADER_BYTES: usize = 40;

/// Maximum combined size of a frame's body and attachment, in bytes. A peer that declares more is
/// disconnected.
pub(super) const FRAME_BYTES_MAX: usize = 4 << 20;

const MAGIC: u8 = b'Q';
const FORMAT: u8 = 1;

/// Frame type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FrameKind {
    /// A request on a lane, which is a long-lived stream that many callers share. Its response may
    /// arrive on any stream.
    Request,
    /// A request on a dedicated stream. Its response arrives on the same stream. Its id is the
    /// number of repeats that follow it.
    StreamRequest,
    /// A successful response.
    Response,
    /// The request was rejected and had no effect. The body contains the reason.
    Rejected,
    /// The request failed and may have had an effect. The body contains the reason.
    Failed,
    /// The header of a bulk transfer. The pieces follow on the same stream.
    Bulk,
    /// A gossip message.
    Gossip,
    /// A further request on a lane or a dedicated stream, whose attachment is the last one there.
    Repeat,
}

impl FrameKind {
    const ALL: [Self; 8] = [
        Self::Request,
        Self::StreamRequest,
        Self::Response,
        Self::Rejected,
        Self::Failed,
        Self::Bulk,
        Self::Gossip,
        Self::Repeat,
    ];

    const fn number(self) -> u8 {
        match self {
            Self::Request => 1,
            Self::StreamRequest => 2,
            Self::Response => 3,
            Self::Rejected => 4,
            Self::Failed => 5,
            Self::Bulk => 6,
            Self::Gossip => 7,
            Self::Repeat => 8,
        }
    }

    fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.number() == number)
    }
}

/// Error from decoding a frame header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    /// The sender does not speak this protocol.
    #[error("invalid frame magic byte {found:#04x}, expected {MAGIC:#04x}")]
    Magic {
        /// The first byte of the frame.
        found: u8,
    },
    /// The sender uses an unsupported format version.
    #[error(
        "unsupported frame format {found}: this release supports format {FORMAT}; upgrade the \
         older node"
    )]
    Format {
        /// The format version in the frame.
        found: u8,
    },
    /// The frame type is unknown to this release.
    #[error("unknown frame type {found}")]
    FrameKind {
        /// The type code in the frame.
        found: u8,
    },
    /// The payload exceeds the frame size limit.
    #[error("frame of {length} bytes exceeds the limit of {FRAME_BYTES_MAX} bytes")]
    TooLong {
        /// Combined size of the body and attachment, in bytes.
        length: u64,
    },
    /// A repeat is missing or too large, or follows no attachment.
    #[error("invalid repeat of an attachment")]
    Repeat,
}

/// A decoded frame header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) kind: FrameKind,
    pub(super) service: ServiceId,
    /// Request id, unique within the connection. The response carries the same id.
    pub(super) id: u64,
    /// Time until the sender's deadline. It is relative because the clocks of nodes differ.
    pub(super) timeout: Duration,
    pub(super) layout_version: u64,
    pub(super) hybrid_time: u64,
    pub(super) body_length: u32,
    pub(super) attachment_length: u32,
}

impl Header {
    /// Encodes the header.
    pub(super) fn encode(&self) -> [u8; HEADER_BYTES] {
        let millis = u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX);
        let mut bytes = [0; HEADER_BYTES];
        bytes[0] = MAGIC;
        bytes[1] = FORMAT;
        bytes[2] = self.kind.number();
        bytes[3] = self.service.0;
        bytes[4..12].copy_from_slice(&self.id.to_le_bytes());
        bytes[12..16].copy_from_slice(&millis.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.layout_version.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.hybrid_time.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.body_length.to_le_bytes());
        bytes[36..40].copy_from_slice(&self.attachment_length.to_le_bytes());
        bytes
    }

    /// Decodes a header. Invalid and oversized frames are rejected before any allocation.
    pub(super) fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<Self, FrameError> {
        if bytes[0] != MAGIC {
            return Err(FrameError::Magic { found: bytes[0] });
        }
        if bytes[1] != FORMAT {
            return Err(FrameError::Format { found: bytes[1] });
        }
        let kind =
            FrameKind::from_number(bytes[2]).ok_or(FrameError::FrameKind { found: bytes[2] })?;
        let header = Self {
            kind,
            service: ServiceId(bytes[3]),
            id: read_u64(bytes, 4),
            timeout: Duration::from_millis(u64::from(read_u32(bytes, 12))),
            layout_version: read_u64(bytes, 16),
            hybrid_time: read_u64(bytes, 24),
            body_length: read_u32(bytes, 32),
            attachment_length: read_u32(bytes, 36),
        };
        let length = u64::from(header.body_length) + u64::from(header.attachment_length);
        if length > FRAME_BYTES_MAX as u64 {
            return Err(FrameError::TooLong { length });
        }
        Ok(header)
    }

    /// Returns the combined size of the body and attachment, in bytes.
    pub(super) const fn payload_length(&self) -> usize {
        // The sum cannot overflow, because `decode` and the callers of `encode` limit it to
        // FRAME_BYTES_MAX.
        self.body_length as usize + self.attachment_length as usize
    }
}

fn read_u32(bytes: &[u8; HEADER_BYTES], offset: usize) -> u32 {
    let mut number = [0; 4];
    number.copy_from_slice(&bytes[offset..offset + 4]);
    u32::from_le_bytes(number)
}

fn read_u64(bytes: &[u8; HEADER_BYTES], offset: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[offset..offset + 8]);
    u64::from_le_bytes(number)
}

#[cfg(test)]
mod tests {
    use super::{FRAME_BYTES_MAX, FrameError, FrameKind, HEADER_BYTES, Header};
    use crate::net::ServiceId;
    use proptest::prelude::{Strategy, any, proptest};
    use std::time::Duration;

    fn headers() -> impl Strategy<Value = Header> {
        let fields = (any::<u64>(), any::<u32>(), any::<u64>(), any::<u64>());
        let lengths = (0..=FRAME_BYTES_MAX as u32, 0..=FRAME_BYTES_MAX as u32);
        (0..FrameKind::ALL.len(), any::<u8>(), fields, lengths).prop_map(
            |(kind, service, (id, millis, layout_version, hybrid_time), (body, attachment))| {
                Header {
                    kind: FrameKind::ALL[kind],
                    service: ServiceId(service),
                    id,
                    timeout: Duration::from_millis(u64::from(millis)),
                    layout_version,
                    hybrid_time,
                    body_length: body,
                    attachment_length: attachment.min(FRAME_BYTES_MAX as u32 - body),
                }
            },
        )
    }

    proptest! {
        #[test]
        fn header_round_trips(header in headers()) {
            assert_eq!(Header::decode(&header.encode()), Ok(header));
        }

        #[test]
        fn arbitrary_header_is_rejected_or_within_limit(bytes in any::<[u8; HEADER_BYTES]>()) {
            if let Ok(header) = Header::decode(&bytes) {
                assert!(header.payload_length() <= FRAME_BYTES_MAX);
            }
        }

        #[test]
        fn oversized_length_is_rejected(
            header in headers(), body in any::<u32>(), attachment in any::<u32>(),
        ) {
            let hostile = Header { body_length: body, attachment_length: attachment, ..header };
            let length = u64::from(body) + u64::from(attachment);

            let decoded = Header::decode(&hostile.encode());

            if length > FRAME_BYTES_MAX as u64 {
                assert_eq!(decoded, Err(FrameError::TooLong { length }));
            } else {
                assert_eq!(decoded, Ok(hostile));
            }
        }
    }

    #[test]
    fn frame_type_codes_are_unique() {
        for kind in FrameKind::ALL {
            assert_eq!(FrameKind::from_number(kind.number()), Some(kind));
        }
        assert_eq!(FrameKind::from_number(0), None);
        assert_eq!(FrameKind::from_number(9), None);
    }
}
