//! Extent types: the reference in an object record, and the record that each replica stores.

use bytes::{Buf, Bytes};
use serde::{Deserialize, Serialize};

use quorate_base::causality::HybridTime;
use quorate_base::codec::{Crc32c, Format};
use quorate_base::types::wide_extent;
use quorate_base::types::{Code, ExtentId, Medium, NodeId};
use quorate_cluster::tables::{Level, RowKey, TableId};

/// Chunk size in bytes. A chunk is the unit of checksums, disk records and transfer buffers.
pub const CHUNK_BYTES: usize = 256 * 1024;

/// Maximum extent size in bytes.
pub const EXTENT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Maximum number of chunks read from disk in one call on a blocking thread.
pub(super) const READ_BATCH_CHUNKS: u32 = 4;

/// The fragment number in the segment log's key. It is the same for this node's part of every
/// extent. The extent record states whether that part is a full replica or a fragment.
pub(super) const LOCAL_SLOT: u8 = 0;

/// A reference to an extent, as stored in an object record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRef {
    /// The extent id.
    #[serde(rename = "i")]
    pub id: ExtentId,
    /// Length in bytes.
    #[serde(rename = "l")]
    pub length: u64,
    /// The erasure code, or `None` if the extent is replicated.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
}

impl ExtentRef {
    /// Returns the number of nodes that store the extent, given its object's replication factor
    /// `n`.
    #[must_use]
    pub fn owners(&self, n: usize) -> usize {
        let replicas = || n.max(wide_extent::replicas(self.id.as_bytes()).into());
        self.code.map_or_else(replicas, Code::fragments)
    }
}

/// The row key of the object that an extent belongs to. A part of a multipart upload belongs to the
/// object that the upload will create.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectName {
    /// The routing key, which is hashed to find the object's replicas. It begins with the bucket
    /// id.
    #[serde(rename = "r")]
    pub routing: Bytes,
    /// The sort key, which is the object's key.
    #[serde(rename = "s")]
    pub sort: Bytes,
}

impl ObjectName {
    /// The byte that separates the first and the last key in the name of a pack, which is an extent
    /// that belongs to many objects. Object keys are UTF-8, so they never contain this byte.
    pub const PACK_SEPARATOR: u8 = 0xff;

    /// Returns whether this is the name of a pack.
    #[must_use]
    pub fn is_pack(&self) -> bool {
        self.sort.contains(&Self::PACK_SEPARATOR)
    }
}

/// Returns the format number of the records of an extent that belongs to `object`.
pub(super) fn format_number(object: Option<&ObjectName>) -> u16 {
    if object.is_some_and(ObjectName::is_pack) { 2 } else { 1 }
}

/// The writer of an extent and the object that it was written for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// The gateway that wrote the extent.
    #[serde(rename = "w")]
    pub writer: NodeId,
    /// The object that the extent belongs to.
    #[serde(rename = "o")]
    pub object: ObjectName,
}

/// The record that a replica stores in the seal of an extent, which is the extent's commit record
/// in the segment log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtentRecord {
    /// Length of the whole extent in bytes.
    #[serde(rename = "l")]
    pub length: u64,
    /// The routing key, which is hashed to find the extent's replicas. It is normally the extent
    /// id. An attached body, which is stored on the replicas of its object record, uses the
    /// object's routing key.
    #[serde(rename = "r", with = "serde_bytes")]
    pub routing: Vec<u8>,
    /// The replication factor of the object's rows, and of the extent unless it is erasure-coded.
    #[serde(rename = "n")]
    pub n: u8,
    /// The time at which the write started, before any byte was stored. It distinguishes an
    /// abandoned extent from one that is still being written.
    #[serde(rename = "b")]
    pub begun: HybridTime,
    /// The extent's origin, or `None` for extents written by the first release.
    #[serde(rename = "o", default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Origin>,
    /// On a fallback node, the replica for which this copy is stored.
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    pub hinted_for: Option<NodeId>,
    /// The coding parameters, or `None` if the extent is replicated.
    #[serde(rename = "c", default, skip_serializing_if = "Option::is_none")]
    pub coded: Option<ErasureCoding>,
    /// The number of the fragment on this node, or 0 for a full replica.
    #[serde(rename = "f", default, skip_serializing_if = "is_full_replica")]
    pub fragment: u8,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes the field by reference")]
const fn is_full_replica(fragment: &u8) -> bool {
    *fragment == 0
}

impl ExtentRecord {
    /// Returns the number of nodes that store the extent.
    #[must_use]
    pub fn owners(&self) -> u8 {
        owners(self.n.max(wide_extent::replicas(&self.routing)), self.coded.as_ref())
    }
}

/// Returns the number of nodes that store an extent, given its object's replication factor `n`.
pub(super) fn owners(n: u8, coded: Option<&ErasureCoding>) -> u8 {
    coded.map_or(n, |coded| u8::try_from(coded.code.fragments()).unwrap_or(u8::MAX))
}

impl Format for ExtentRecord {
    const NAME: &'static str = "extent record";
    const NUMBER: u16 = 1;
    const NEWEST: u16 = 2;

    fn number(&self) -> u16 {
        format_number(self.origin.as_ref().map(|origin| &origin.object))
    }
}

/// The parameters of a blob write: its object, redundancy and consistency level.
#[derive(Clone, Debug)]
pub struct BlobWriteParams {
    /// The object that the data belongs to.
    pub object: ObjectName,
    /// The time at which the object's write started, before any byte was stored.
    pub begun: HybridTime,
    /// The replication factor.
    pub n: usize,
    /// The consistency level, which sets the write quorum and whether fallback nodes may be used.
    pub level: Level,
    /// The erasure code to use instead of replication. A body that does not fill one stripe is
    /// still replicated.
    pub code: Option<Code>,
    /// The kind of disk that the replicas should use.
    pub medium: Medium,
    /// The number of disks whose loss the data must survive from its acknowledgement on. It is zero
    /// unless the cluster consists of servers.
    pub disks_survived: usize,
}

impl BlobWriteParams {
    /// Returns the number of replicas of an extent that is not erasure-coded.
    pub(super) fn replicas(&self) -> usize {
        self.n.max(self.disks_survived + 1)
    }

    /// Returns whether the acknowledgement waits for [`Self::disks_survived`]. A level that asks for
    /// only one replica does not.
    pub(super) fn awaits_protection(&self) -> bool {
        self.disks_survived > 0 && self.level.writes(self.n) > 1
    }

    /// Returns whether the copies on fallback nodes must not all share a failure domain. A sloppy level
    /// prefers availability.
    pub(super) fn needs_two_domains(&self) -> bool {
        self.awaits_protection() && !self.level.is_sloppy()
    }
}

/// Returns the row key of an extent with the routing key `routing`.
#[must_use]
pub fn extent_row(routing: Bytes, extent: ExtentId) -> RowKey {
    let sort = Bytes::copy_from_slice(extent.as_bytes());
    RowKey { table: TableId::Extents, routing, sort }
}

/// Returns the extent id in a row key of [`TableId::Extents`].
#[must_use]
pub fn extent_of(row: &RowKey) -> Option<ExtentId> {
    let bytes: [u8; 16] = row.sort.as_ref().try_into().ok()?;
    Some(ExtentId::from_bytes(bytes))
}

/// Returns the number of chunks in an extent of `length` bytes.
#[must_use]
pub(super) fn chunk_count(length: u64) -> u32 {
    u32::try_from(length.div_ceil(CHUNK_BYTES as u64)).unwrap_or(u32::MAX)
}

/// Returns the number of the chunk that contains byte offset `offset`.
#[must_use]
pub(super) fn chunk_at(offset: u64) -> u32 {
    u32::try_from(offset / CHUNK_BYTES as u64).unwrap_or(u32::MAX)
}

/// The erasure coding parameters of an extent, which all its fragments share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureCoding {
    /// The erasure code.
    #[serde(rename = "c")]
    pub code: Code,
    /// The checksums (CRC-32C, little-endian) of all data chunks, in order.
    #[serde(rename = "s")]
    pub checksums: Bytes,
}

impl ErasureCoding {
    pub(super) fn new(code: Code, checksums: &[Crc32c]) -> Self {
        let checksums = checksums.iter().flat_map(|crc| crc.0.to_le_bytes()).collect();
        Self { code, checksums }
    }

    /// Returns the checksum of a data chunk.
    pub(super) fn checksum(&self, chunk: u32) -> Option<Crc32c> {
        let offset = usize::try_from(chunk).ok()?.checked_mul(4)?;
        let mut bytes = self.checksums.get(offset..offset.checked_add(4)?)?;
        Some(Crc32c(bytes.get_u32_le()))
    }
}
