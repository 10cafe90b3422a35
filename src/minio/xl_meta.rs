//! The file `xl.meta`, in which one drive describes all versions of a key.
//!
//! The file has a header of eight bytes, a binary value with the versions, its checksum, and the
//! shards of small objects. Only the positions of those shards are read.

use std::io::{self, BufReader, Read, Seek};
use std::ops::Range;

use rmpv::ValueRef;
use twox_hash::XxHash64;

use quorate_base::types::SortedMap;

use crate::error::{DriveError, damaged, unsupported};
use crate::message_pack::{bytes, decode, elements, entries, field};

/// The name of the file.
pub(crate) const FILE_NAME: &str = "xl.meta";
/// The name of the copy that MinIO keeps while it replaces the file.
pub(crate) const BACKUP_NAME: &str = "xl.meta.bkp";
/// The maximum size of the versions of one key, in bytes.
const VERSIONS_BYTES_MAX: u64 = 64 << 20;
/// The maximum size of a stripe, in bytes. MinIO has used 1 and 10 MiB.
const BLOCK_BYTES_MAX: u64 = 16 << 20;
/// The maximum size of a part, in bytes. It is far above the limit of S3.
const PART_BYTES_MAX: u64 = 1 << 48;
const PARTS_MAX: usize = 10_000;
/// The maximum number of drives in an erasure set.
pub(crate) const SET_DRIVES_MAX: usize = 32;

/// One drive's record of a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    /// The version ID, which is zero for the `null` version.
    pub(crate) id: [u8; 16],
    /// The modification time, in nanoseconds since the Unix epoch.
    pub(crate) modified: u64,
    pub(crate) contents: Contents,
    /// The metadata of MinIO and of the client, by lower-case name.
    pub(crate) metadata: SortedMap<String, Vec<u8>>,
    /// The zero-based number of this drive's shard.
    pub(crate) shard: usize,
    /// The position of that shard in this file, if it is there.
    pub(crate) inline: Option<Range<u64>>,
}

/// The properties of a version on which all drives agree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Contents {
    DeleteMarker,
    Object(Layout),
    /// An object in the format from before June 2020.
    Legacy,
}

/// The erasure code and the parts of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    /// The name of the directory with the parts.
    pub(crate) directory: [u8; 16],
    pub(crate) data_shards: usize,
    pub(crate) parity_shards: usize,
    pub(crate) block_size: u64,
    pub(crate) parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) number: u32,
    /// The size after compression and encryption.
    pub(crate) stored_size: u64,
    /// The size that the client uploaded, if it is recorded.
    pub(crate) size: Option<u64>,
}

/// Formats a UUID.
pub(crate) fn uuid(id: [u8; 16]) -> String {
    uuid::Uuid::from_bytes(id).to_string()
}

pub(crate) fn is_uuid(name: &str) -> bool {
    name.parse::<uuid::fmt::Hyphenated>().is_ok()
}

impl Record {
    /// Returns the number of copies that a read needs in a set of this many `drives`.
    pub(crate) const fn needed(&self, drives: usize) -> usize {
        match &self.contents {
            Contents::Object(layout) => layout.data_shards,
            Contents::DeleteMarker | Contents::Legacy => drives.div_ceil(2),
        }
    }

    /// Returns the version ID that clients use.
    pub(crate) fn version_id(&self) -> String {
        if self.id == [0; 16] { "null".to_owned() } else { uuid(self.id) }
    }

    pub(crate) fn value(&self, name: &str) -> Option<&[u8]> {
        self.metadata.get(name).map(Vec::as_slice)
    }

    /// Returns whether clients cannot see the version, although it is still stored.
    pub(crate) fn is_hidden(&self) -> bool {
        let is_purged = |name| self.value(name).is_some_and(|it| !it.is_empty());
        self.value("x-minio-internal-tier-free-marker").is_some()
            || is_purged("x-minio-internal-purgestatus")
            || is_purged("purgestatus")
    }
}

fn malformed() -> DriveError {
    damaged("xl.meta is malformed")
}

fn layout_of(object: &ValueRef<'_>) -> Option<Layout> {
    let count = |name| usize::try_from(field(object, name).as_u64()?).ok();
    let (data_shards, parity_shards) = (count("EcM")?, count("EcN")?);
    let block_size = field(object, "EcBSize").as_u64()?;
    let [numbers, stored, sizes] =
        ["PartNums", "PartSizes", "PartASizes"].map(|name| elements(field(object, name)));
    let size_at = |sizes: &[ValueRef<'_>], index: usize| {
        sizes.get(index)?.as_u64().filter(|size| *size <= PART_BYTES_MAX)
    };
    let part = |(index, number): (usize, &ValueRef<'_>)| {
        let number = u32::try_from(number.as_u64()?).ok()?;
        Some(Part { number, stored_size: size_at(stored, index)?, size: size_at(sizes, index) })
    };
    let is_valid = data_shards > 0
        && data_shards.saturating_add(parity_shards) <= SET_DRIVES_MAX
        && (1..=BLOCK_BYTES_MAX).contains(&block_size)
        && numbers.len() <= PARTS_MAX;
    let parts: Vec<Part> =
        is_valid.then(|| numbers.iter().enumerate().map(part).collect::<Option<_>>())??;
    let is_complete = !parts.is_empty() || field(object, "Size").as_u64() == Some(0);
    let directory = bytes(field(object, "DDir"))?.try_into().ok()?;
    is_complete.then_some(Layout { directory, data_shards, parity_shards, block_size, parts })
}

fn record_of(version: &ValueRef<'_>) -> Option<Record> {
    let (object, contents) = match field(version, "Type").as_u64()? {
        1 => (field(version, "V2Obj"), Contents::Object(layout_of(field(version, "V2Obj"))?)),
        2 => (field(version, "DelObj"), Contents::DeleteMarker),
        3 => return Some(legacy_record()),
        _ => return None,
    };
    let pairs = ["MetaUsr", "MetaSys"].into_iter().flat_map(|name| entries(field(object, name)));
    let pair = |(name, value): &(ValueRef<'_>, ValueRef<'_>)| {
        let name = String::from_utf8_lossy(bytes(name)?).to_ascii_lowercase();
        Some((name, bytes(value).unwrap_or_default().to_vec()))
    };
    let index = field(object, "EcIndex").as_u64().and_then(|it| usize::try_from(it).ok());
    Some(Record {
        id: bytes(field(object, "ID"))?.try_into().ok()?,
        modified: field(object, "MTime").as_u64().unwrap_or_default(),
        contents,
        metadata: pairs.map(pair).collect::<Option<_>>()?,
        shard: index.unwrap_or_default().wrapping_sub(1),
        inline: None,
    })
}

/// Returns a placeholder record for an object in an unsupported format.
pub(crate) fn legacy_record() -> Record {
    let (contents, metadata) = (Contents::Legacy, SortedMap::new());
    Record { id: [0; 16], modified: 0, contents, metadata, shard: 0, inline: None }
}

/// Parses the versions of format 1.3, each of which has a header and a body.
fn indexed_records(mut input: &[u8]) -> Result<Vec<Record>, DriveError> {
    let mut number = || decode(&mut input).and_then(|it| it.as_u64()).ok_or_else(malformed);
    let (header_version, body_version, count) = (number()?, number()?, number()?);
    if header_version > 3 || body_version > 3 {
        return Err(unsupported("xl.meta has an unknown format"));
    }
    let mut next = || {
        let (_header, body) = (decode(&mut input)?, decode(&mut input)?);
        record_of(&decode(&mut bytes(&body)?)?)
    };
    (0..count).map(|_| next().ok_or_else(malformed)).collect()
}

/// Parses the versions of the formats 1.0 to 1.2.
fn listed_records(mut input: &[u8]) -> Option<Vec<Record>> {
    let root = decode(&mut input)?;
    let ValueRef::Array(versions) = field(&root, "Versions") else { return None };
    versions.iter().map(record_of).collect()
}

/// A reader that decodes the few MessagePack headers which frame the sections of the file.
struct Sections<R> {
    file: BufReader<R>,
    position: u64,
}

impl<R: Read + Seek> Sections<R> {
    fn take(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.position += self.file.by_ref().take(length).read_to_end(&mut bytes)? as u64;
        Ok(bytes)
    }

    /// Reads a big-endian number of `width` bytes.
    fn number(&mut self, width: u64) -> io::Result<u64> {
        let bytes = self.take(width)?;
        let number = bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        let is_complete = bytes.len() as u64 == width;
        is_complete.then_some(number).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }

    /// Reads the length of a string, a binary value or a map.
    fn length(&mut self) -> io::Result<u64> {
        match self.number(1)? {
            marker @ 0x80..=0x8f => Ok(marker & 0x0f),
            marker @ 0xa0..=0xbf => Ok(marker & 0x1f),
            0xc4 | 0xd9 => self.number(1),
            0xc5 | 0xda | 0xde => self.number(2),
            0xc6 | 0xdb | 0xdf => self.number(4),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    /// Notes the positions of the inline shards. Those before any damage remain usable.
    fn locate_inline(&mut self, records: &mut [Record]) -> io::Result<()> {
        if self.number(1)? != 1 {
            return Ok(());
        }
        let indexes: SortedMap<String, usize> =
            records.iter().enumerate().map(|(index, it)| (it.version_id(), index)).collect();
        for _ in 0..self.length()? {
            let length = self.length()?.min(u8::MAX.into());
            let (name, length) = (self.take(length)?, self.length()?);
            let index = indexes.get(String::from_utf8_lossy(&name).as_ref());
            if let Some(record) = index.and_then(|index| records.get_mut(*index)) {
                record.inline = Some(self.position..self.position + length);
            }
            self.file.seek_relative(length.cast_signed())?;
            self.position += length;
        }
        Ok(())
    }
}

/// Reads the records of one file.
pub(crate) fn read(file: impl Read + Seek) -> Result<Vec<Record>, DriveError> {
    let unreadable =
        |error: io::Error| DriveError::Damaged(format!("cannot read xl.meta: {error}"));
    let mut sections = Sections { file: BufReader::with_capacity(4 << 10, file), position: 0 };
    let minor = match sections.take(8).map_err(unreadable)?[..] {
        [b'X', b'L', b'2', b' ', b'1', b' ', b' ', b' '] => {
            let versions = sections.take(VERSIONS_BYTES_MAX).map_err(unreadable)?;
            return listed_records(&versions).ok_or_else(malformed);
        }
        [b'X', b'L', b'2', b' ', 1, 0, minor @ 1..=3, 0] => minor,
        _ => return Err(damaged("xl.meta has an unknown header")),
    };
    let length = sections.length().map_err(unreadable)?;
    if length > VERSIONS_BYTES_MAX {
        return Err(unsupported("xl.meta has more than 64 MiB of versions"));
    }
    let versions = sections.take(length).map_err(unreadable)?;
    // The checksum is a marker and the lower half of the hash.
    let expected = 0xce << 32 | XxHash64::oneshot(0, &versions) & 0xffff_ffff;
    if minor >= 2 && sections.number(5).map_err(unreadable)? != expected {
        return Err(damaged("xl.meta does not match its checksum"));
    }
    let mut records = match minor {
        3 => indexed_records(&versions)?,
        _ => listed_records(&versions).ok_or_else(malformed)?,
    };
    drop(sections.locate_inline(&mut records));
    Ok(records)
}
