//! The segment file format: a file header followed by records, each with a header and a payload.
//!
//! All integers are little-endian. Any change to a format requires a new format number.

use bytes::{BufMut, Bytes, BytesMut};

use super::{FragmentKey, SegmentNumber};
use quorate_base::codec::Crc32c;
use quorate_base::types::{DiskId, ExtentId};

/// Size in bytes of a record header, and also of the file header.
pub(super) const HEADER_BYTES: usize = 40;
/// `HEADER_BYTES` as a file offset.
pub(super) const HEADER_LENGTH: u64 = 40;
/// Maximum payload size in bytes. A header with a larger length is invalid.
pub(super) const PAYLOAD_BYTES_MAX: usize = 16 << 20;
/// The first bytes of every record.
pub(super) const RECORD_MAGIC: [u8; 4] = *b"QREC";

const FILE_MAGIC: [u8; 8] = *b"QUORSEG\0";
const FILE_FORMAT: u16 = 1;
const RECORD_FORMAT: u16 = 1;
const CHECKSUM_OFFSET: usize = HEADER_BYTES - 4;

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    /// One chunk.
    Chunk,
    /// The commit record of an extent, which holds its chunk locations and its extent record.
    Seal,
    /// A new seal for an existing extent after compaction has copied some of its chunks.
    Moved,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub(super) kind: RecordKind,
    pub(super) key: FragmentKey,
    /// The chunk number or, in a seal, the number of chunks in the extent.
    pub(super) chunk: u32,
    pub(super) length: u32,
    pub(super) payload: Crc32c,
}

/// The address of a record. A header's checksum is valid only at its own address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordAddress {
    pub(super) segment: SegmentNumber,
    pub(super) offset: u64,
}

impl RecordHeader {
    pub(super) fn encode(&self, disk: DiskId, address: RecordAddress) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..4].copy_from_slice(&RECORD_MAGIC);
        bytes[4] = match self.kind {
            RecordKind::Chunk => 1,
            RecordKind::Seal => 2,
            RecordKind::Moved => 3,
        };
        bytes[5] = self.key.fragment;
        bytes[6..8].copy_from_slice(&RECORD_FORMAT.to_le_bytes());
        bytes[8..24].copy_from_slice(self.key.extent.as_bytes());
        bytes[24..28].copy_from_slice(&self.chunk.to_le_bytes());
        bytes[28..32].copy_from_slice(&self.length.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.payload.0.to_le_bytes());
        let checksum = header_checksum(disk, address, &bytes[..CHECKSUM_OFFSET]);
        bytes[CHECKSUM_OFFSET..].copy_from_slice(&checksum.0.to_le_bytes());
        bytes
    }

    /// Decodes the header at the start of `bytes`. Returns `None` unless it is valid for `disk` and
    /// `address`.
    pub(super) fn decode(bytes: &[u8], disk: DiskId, address: RecordAddress) -> Option<Self> {
        let bytes: &[u8; HEADER_BYTES] = bytes.first_chunk()?;
        if bytes[..4] != RECORD_MAGIC || bytes[6..8] != RECORD_FORMAT.to_le_bytes() {
            return None;
        }
        if header_checksum(disk, address, &bytes[..CHECKSUM_OFFSET]).0
            != read_u32(bytes, CHECKSUM_OFFSET)
        {
            return None;
        }
        let kind = match bytes[4] {
            1 => RecordKind::Chunk,
            2 => RecordKind::Seal,
            3 => RecordKind::Moved,
            _ => return None,
        };
        let mut extent = [0; 16];
        extent.copy_from_slice(&bytes[8..24]);
        let key = FragmentKey { extent: ExtentId::from_bytes(extent), fragment: bytes[5] };
        let length = read_u32(bytes, 28);
        if usize::try_from(length).ok()? > PAYLOAD_BYTES_MAX {
            return None;
        }
        let (chunk, payload) = (read_u32(bytes, 24), Crc32c(read_u32(bytes, 32)));
        Some(Self { kind, key, chunk, length, payload })
    }

    /// Returns the size of the record in bytes, including the header.
    pub(super) fn record_length(&self) -> u64 {
        HEADER_LENGTH + u64::from(self.length)
    }
}

/// Returns the payload of a seal with the index row `row` and the extent record `record`.
pub(super) fn seal_payload(row: &[u8], record: &[u8]) -> Bytes {
    let mut payload = BytesMut::with_capacity(4 + row.len() + record.len());
    payload.put_u32_le(u32::try_from(row.len()).unwrap_or(u32::MAX));
    payload.put_slice(row);
    payload.put_slice(record);
    payload.freeze()
}

/// The result of validating a segment's file header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileHeader {
    /// The header matches this disk and segment number.
    Valid,
    /// The header is intact, but has a different disk id, segment number or format.
    Foreign,
    /// The header is corrupt or incomplete.
    Corrupt,
}

/// Encodes the file header of a segment.
pub(super) fn encode_file_header(disk: DiskId, segment: SegmentNumber) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    bytes[..8].copy_from_slice(&FILE_MAGIC);
    bytes[8..10].copy_from_slice(&FILE_FORMAT.to_le_bytes());
    bytes[12..16].copy_from_slice(&segment.0.to_le_bytes());
    bytes[16..32].copy_from_slice(disk.as_bytes());
    let checksum = Crc32c::of(&bytes[..CHECKSUM_OFFSET]);
    bytes[CHECKSUM_OFFSET..].copy_from_slice(&checksum.0.to_le_bytes());
    bytes
}

/// Validates the file header at the start of `bytes`.
pub(super) fn decode_file_header(bytes: &[u8], disk: DiskId, segment: SegmentNumber) -> FileHeader {
    let Some(bytes) = bytes.first_chunk::<HEADER_BYTES>() else { return FileHeader::Corrupt };
    if bytes[..8] != FILE_MAGIC
        || Crc32c::of(&bytes[..CHECKSUM_OFFSET]).0 != read_u32(bytes, CHECKSUM_OFFSET)
    {
        return FileHeader::Corrupt;
    }
    if *bytes == encode_file_header(disk, segment) {
        FileHeader::Valid
    } else {
        FileHeader::Foreign
    }
}

/// Returns the disk id in a file header without validating the header.
pub(super) fn claimed_disk(bytes: &[u8]) -> Option<DiskId> {
    bytes.get(16..)?.first_chunk().copied().map(DiskId::from_bytes)
}

fn header_checksum(disk: DiskId, address: RecordAddress, header: &[u8]) -> Crc32c {
    let mut bytes = [0; 16 + 4 + 8 + CHECKSUM_OFFSET];
    bytes[..16].copy_from_slice(disk.as_bytes());
    bytes[16..20].copy_from_slice(&address.segment.0.to_le_bytes());
    bytes[20..28].copy_from_slice(&address.offset.to_le_bytes());
    bytes[28..].copy_from_slice(header);
    Crc32c::of(&bytes)
}

fn read_u32(bytes: &[u8; HEADER_BYTES], at: usize) -> u32 {
    let mut four = [0; 4];
    four.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(four)
}

#[cfg(test)]
mod tests {
    use super::{FragmentKey, RecordAddress, RecordHeader, RecordKind, SegmentNumber};
    use quorate_base::codec::Crc32c;
    use quorate_base::types::{DiskId, ExtentId};

    const DISK: DiskId = DiskId::from_bytes([7; 16]);
    const HERE: RecordAddress = RecordAddress { segment: SegmentNumber(3), offset: 4096 };

    fn header() -> RecordHeader {
        let key = FragmentKey { extent: ExtentId::from_bytes([9; 16]), fragment: 2 };
        RecordHeader {
            kind: RecordKind::Chunk,
            key,
            chunk: 5,
            length: 3,
            payload: Crc32c::of(b"abc"),
        }
    }

    #[test]
    fn header_is_valid_only_at_its_own_address() {
        let bytes = header().encode(DISK, HERE);

        assert_eq!(RecordHeader::decode(&bytes, DISK, HERE), Some(header()));
        let elsewhere = [
            (DISK, RecordAddress { offset: 4097, ..HERE }),
            (DISK, RecordAddress { segment: SegmentNumber(4), ..HERE }),
            (DiskId::from_bytes([8; 16]), HERE),
        ];
        for (disk, address) in elsewhere {
            assert_eq!(RecordHeader::decode(&bytes, disk, address), None);
        }
    }

    #[test]
    fn every_flipped_header_bit_is_detected() {
        let bytes = header().encode(DISK, HERE);

        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(RecordHeader::decode(&flipped, DISK, HERE), None, "bit {bit}");
        }
    }
}
