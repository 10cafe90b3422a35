//! What gateways and owners say to each other about extents.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::codec::Crc32c;
use crate::net::ServiceId;
use crate::types::{ExtentId, NodeId};

use super::availability::LocalState;

/// Requests about extents.
pub const BLOB_SERVICE: ServiceId = ServiceId(4);

/// How long one owner may hold back the others before its lane is given up.
pub const STALL_MAX: Duration = Duration::from_secs(5);

/// The most extents in one probe request.
pub(super) const PROBE_EXTENTS_MAX: usize = 512;

/// The first message of a bulk stream, or a call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BlobRequest {
    /// Chunks follow, then a seal.
    Put { extent: ExtentId },
    /// Wanted: these chunks, `first` to `last` inclusive, of an extent that is placed by
    /// `routing`. There is room for those below `room`; for the others [`RoomUpTo`] is awaited.
    Get {
        extent: ExtentId,
        first: u32,
        last: u32,
        #[serde(default = "for_all")]
        room: u32,
        #[serde(default)]
        routing: Bytes,
    },
    /// A whole small extent rides as the attachment, in chunks of these checksums.
    PutWhole { extent: ExtentId, checksums: Vec<Crc32c>, record: Bytes },
    /// Is all of this extent there?
    Holds { extent: ExtentId },
    /// Which fragment of it is there? If it is the rival's, one of the two is to give way.
    Which { extent: ExtentId, rival: Option<Rival> },
    /// Wanted: the chunks of these stripes in the fragment that is there, the end not included.
    Fragment { extent: ExtentId, stripes: (u32, u32) },
    /// Reports what the node stores of each of these extents.
    Probe { extents: Vec<ExtentId> },
}

/// An owner, and the fragment that it has.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Rival {
    pub(crate) node: NodeId,
    pub(crate) fragment: u8,
}

/// What comes before the chunks of a fragment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FragmentHeader {
    /// Which one it is; 0 if there is none.
    pub(crate) fragment: u8,
    /// The checksums of all chunks of data in the stripes that were asked for, in order.
    pub(crate) checksums: Vec<Crc32c>,
}

/// The answer to a put.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BlobReply {
    /// The extent is on stable storage.
    Sealed,
    /// No room; the extent is not there.
    Full { reason: String },
    /// It is not there.
    Failed { reason: String },
    /// All of it is there, as far as is known.
    Held,
    /// It is not there, or not all of it.
    NotHeld,
    /// This fragment is there.
    Keeps { fragment: u8 },
    /// The state of each probed extent, in the order of the request.
    Probed { states: Vec<LocalState> },
}

/// Room for all chunks.
const fn for_all() -> u32 {
    u32::MAX
}

/// What a reader sends to the node that serves it: it has room for the chunks below this one. When
/// it has room for all that it wants, it ends its side instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RoomUpTo(pub(crate) u32);

impl RoomUpTo {
    pub(crate) fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_le_bytes())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self(u32::from_le_bytes(bytes.try_into().ok()?)))
    }
}

/// The piece that goes before each payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PieceHeader {
    /// A chunk's payload follows.
    Chunk { number: u32, crc: Crc32c },
    /// The extent record follows, and is the last piece.
    Seal { chunks: u32 },
    /// The extent is not here.
    Missing,
    /// The next chunk is damaged here.
    Damaged,
}

impl PieceHeader {
    pub(crate) fn encode(self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(9);
        let (kind, first, second) = match self {
            Self::Chunk { number, crc } => (0, number, crc.0),
            Self::Seal { chunks } => (1, chunks, 0),
            Self::Missing => (2, 0, 0),
            Self::Damaged => (3, 0, 0),
        };
        bytes.put_u8(kind);
        bytes.put_u32_le(first);
        bytes.put_u32_le(second);
        bytes.freeze()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        if bytes.len() != 9 {
            return None;
        }
        let (kind, first, second) = (bytes.get_u8(), bytes.get_u32_le(), bytes.get_u32_le());
        match kind {
            0 => Some(Self::Chunk { number: first, crc: Crc32c(second) }),
            1 => Some(Self::Seal { chunks: first }),
            2 => Some(Self::Missing),
            3 => Some(Self::Damaged),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PieceHeader;
    use crate::codec::Crc32c;

    #[test]
    fn piece_headers_survive_the_way() {
        for header in [
            PieceHeader::Chunk { number: 7, crc: Crc32c(99) },
            PieceHeader::Seal { chunks: 256 },
            PieceHeader::Missing,
            PieceHeader::Damaged,
        ] {
            assert_eq!(PieceHeader::decode(&header.encode()), Some(header));
        }
        assert_eq!(PieceHeader::decode(b"123456789"), None);
        assert_eq!(PieceHeader::decode(b""), None);
    }
}
