//! The peer protocol for extents.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use quorate_base::codec::Crc32c;
use quorate_base::types::{ExtentId, NodeId};
use quorate_network::net::ServiceId;

use super::availability::LocalState;

/// The service id of extent requests.
pub const BLOB_SERVICE: ServiceId = ServiceId(4);

/// How long one replica may stall a write before its lane is abandoned.
pub const STALL_MAX: Duration = Duration::from_secs(5);

/// Maximum number of extents in one probe request.
pub(super) const PROBE_EXTENTS_MAX: usize = 512;

/// A unary request, or the first message of a bulk stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BlobRequest {
    /// Writes an extent. Its chunks and then its seal follow on the stream.
    Put { extent: ExtentId },
    /// Behaves like `Put`, for a stream that passes its chunks in memory. Only a node in the same
    /// process receives this request.
    PutInMemory { extent: ExtentId },
    /// Reads chunks `first` to `last` (inclusive) of an extent with the routing key `routing`. The
    /// server may send the chunks numbered below `room` immediately, and must wait for a
    /// [`ChunkCredit`] message before it sends the others.
    Get { extent: ExtentId, first: u32, last: u32, room: u32, routing: Bytes },
    /// Writes a small extent. The data is the message's attachment, and `checksums` has one entry
    /// per chunk.
    PutWhole { extent: ExtentId, checksums: Vec<Crc32c>, record: Bytes },
    /// Queries whether the node stores its complete part of this extent.
    Holds { extent: ExtentId },
    /// Queries which fragment the node stores. If `rival` has the same fragment, one of the two
    /// nodes must switch to another fragment.
    Which { extent: ExtentId, rival: Option<FragmentClaim> },
    /// Reads the node's fragment for a half-open range of stripes. The stripes from `credit` on
    /// must wait for a [`ChunkCredit`] message.
    Fragment {
        extent: ExtentId,
        stripes: (u32, u32),
        #[serde(default, skip_serializing_if = "Option::is_none")]
        credit: Option<u32>,
    },
    /// Queries the state of each of these extents on the node.
    Probe { extents: Vec<ExtentId> },
    /// Decodes a fragment from the other fragments. The response consists of its chunks.
    Decode(DecodeRequest),
}

/// The fragment that a peer is asked to decode.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DecodeRequest {
    pub(crate) extent: ExtentId,
    pub(crate) fragment: u8,
    /// The first stripe to decode.
    pub(crate) first: u32,
    /// The nodes that have reported a fragment, which the peer reads first.
    pub(crate) holders: Vec<FragmentClaim>,
}

/// A replica and the fragment that it stores.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct FragmentClaim {
    pub(crate) node: NodeId,
    pub(crate) fragment: u8,
}

/// The header that precedes the chunks of a fragment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FragmentHeader {
    /// The fragment number, or 0 if the node has no fragment.
    pub(crate) fragment: u8,
    /// The checksums of all data chunks in the requested stripes, in order.
    pub(crate) checksums: Vec<Crc32c>,
}

/// The response to a write or query.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BlobReply {
    /// The extent is on stable storage.
    Sealed,
    /// The extent was not stored because the node has no free space.
    Full { reason: String },
    /// The write failed.
    Failed { reason: String },
    /// The node stores its complete part of the extent and knows of no corruption.
    Held,
    /// The node's part of the extent is missing or incomplete.
    NotHeld,
    /// The node stores this fragment.
    Keeps { fragment: u8 },
    /// The state of each probed extent, in the order of the request.
    Probed { states: Vec<LocalState> },
}

/// A flow control message from a reader, which grants credit for all chunks below this number. To
/// grant all remaining chunks, the reader closes its side of the stream instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ChunkCredit(pub(crate) u32);

impl ChunkCredit {
    pub(crate) fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_le_bytes())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self(u32::from_le_bytes(bytes.try_into().ok()?)))
    }
}

/// The header that precedes each payload on a bulk stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PieceHeader {
    /// A chunk's payload follows.
    Chunk { number: u32, crc: Crc32c },
    /// The extent record follows and is the last payload.
    Seal { chunks: u32 },
    /// The node does not store the extent.
    Missing,
    /// The node's copy of the next chunk is corrupt.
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
    use quorate_base::codec::Crc32c;

    #[test]
    fn piece_headers_round_trip() {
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
