//! The stored layout and the name of a pack. This module performs no I/O.
//!
//! A pack consists of the length of its index (four bytes, little-endian), the index, and the bodies
//! of its members in index order.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use quorate_base::codec::{EncodeError, Format, decode_format, encode_format};
use quorate_base::ring::{Layout, Partition, ScanRange};
use quorate_base::types::Key;
use quorate_blob::ObjectName;
use quorate_catalog::{VersionId, VersionName};

/// An upper bound on the size of an index entry without its key, in bytes.
pub(super) const ENTRY_OVERHEAD: u64 = 64;
/// The number of bytes of each key that the name of a pack retains.
const BOUND_BYTES_MAX: usize = 128;

/// An object version for which a pack was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexEntry {
    /// The object's key.
    #[serde(rename = "k")]
    pub key: Bytes,
    /// The name of the version, or `None` for the `null` version.
    #[serde(rename = "v", default, skip_serializing_if = "Option::is_none")]
    name: Option<VersionName>,
    /// The stored length of the body, in bytes.
    #[serde(rename = "l")]
    pub length: u64,
}

impl IndexEntry {
    pub(super) fn new(key: &Key, version: VersionId, length: u64) -> Self {
        let name = match version {
            VersionId::Null => None,
            VersionId::Named(name) => Some(name.with_tail(None)),
        };
        Self { key: key.to_bytes(), name, length }
    }

    pub(super) fn version(&self) -> VersionId {
        self.name.map_or(VersionId::Null, VersionId::Named)
    }
}

/// The list of a pack's members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackIndex {
    /// The members of the pack.
    #[serde(rename = "m")]
    pub entries: Vec<IndexEntry>,
}

impl Format for PackIndex {
    const NAME: &'static str = "pack index";
    const NUMBER: u16 = 1;
}

impl PackIndex {
    /// Returns the bytes that precede the first body.
    pub(super) fn header(&self) -> Result<Bytes, EncodeError> {
        let index = encode_format(self)?;
        let length = u32::try_from(index.len()).unwrap_or(u32::MAX);
        Ok([&length.to_le_bytes()[..], &index].concat().into())
    }

    /// Returns the length of the header of a pack that begins with `start`.
    pub fn header_length(start: &[u8]) -> Option<u64> {
        Some(4 + u64::from(u32::from_le_bytes(*start.first_chunk()?)))
    }

    /// Decodes the index of a pack that begins with `start`.
    pub fn parse(start: &[u8]) -> Option<Self> {
        let end = usize::try_from(Self::header_length(start)?).ok()?;
        decode_format(start.get(4..end)?).ok()
    }

    /// Returns the total length of the bodies, in bytes.
    pub(crate) fn body_bytes(&self) -> u64 {
        self.entries.iter().map(|entry| entry.length).fold(0, u64::saturating_add)
    }

    /// Returns the name under which the pack is stored. The name sorts next to the first member.
    pub(super) fn name(&self, shard: &Bytes) -> ObjectName {
        let keys = || self.entries.iter().map(|entry| bound_of(&entry.key));
        let (first, last) = (keys().min().unwrap_or_default(), keys().max().unwrap_or_default());
        let sort = [first, &[ObjectName::PACK_SEPARATOR], last].concat().into();
        ObjectName { routing: shard.clone(), sort }
    }
}

fn bound_of(key: &[u8]) -> &[u8] {
    &key[..key.len().min(BOUND_BYTES_MAX)]
}

/// Returns the prefixes of the first and the last key of the pack with this name.
pub(super) fn key_bounds(name: &ObjectName) -> [Bytes; 2] {
    match name.sort.iter().position(|byte| *byte == ObjectName::PACK_SEPARATOR) {
        Some(at) => [name.sort.slice(..at), name.sort.slice(at + 1..)],
        None => [name.sort.clone(), name.sort.clone()],
    }
}

/// Returns whether `key` sorts after every member of a pack whose upper bound is `last`.
pub(super) fn is_beyond(key: &[u8], last: &[u8]) -> bool {
    bound_of(key) > last
}

/// Returns the partitions that store the members of the pack with this name. Without the index, any
/// key between the bounds in the name may be a member.
pub(crate) fn member_partitions(
    layout: &Layout,
    name: &ObjectName,
    index: Option<&PackIndex>,
) -> BTreeSet<Partition> {
    if let Some(index) = index {
        let partition_of = |entry: &IndexEntry| layout.partition_of_key(&name.routing, &entry.key);
        return index.entries.iter().map(partition_of).collect();
    }
    let [first, last] = key_bounds(name);
    let overlaps = |scan_range: &ScanRange| {
        scan_range.end.as_ref().is_none_or(|end| first < *end)
            && !is_beyond(&scan_range.start, &last)
    };
    let scan_ranges = layout.scan_ranges_of_shard(&name.routing).into_iter();
    scan_ranges.filter(overlaps).map(|scan_range| scan_range.partition).collect()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{ENTRY_OVERHEAD, IndexEntry, PackIndex, is_beyond, key_bounds, member_partitions};
    use quorate_base::reconfiguration::SplitBuilder;
    use quorate_base::ring::{Capacity, Layout, Member, PartitionCount};
    use quorate_base::types::{ClusterId, Key, NodeId, Zone};
    use quorate_catalog::{VersionId, VersionName};

    fn index_of(keys: &[String]) -> PackIndex {
        let version =
            VersionId::Named(VersionName::new(u64::MAX, u64::MAX).with_tail(Some(u64::MAX)));
        let entry =
            |key: &String| IndexEntry::new(&Key::new(key.clone()).unwrap(), version, 1 << 24);
        PackIndex { entries: keys.iter().map(entry).collect() }
    }

    #[test]
    fn index_is_read_back_and_a_truncated_index_is_rejected() {
        let index = index_of(&["k".repeat(1_000)]);
        let header = index.header().unwrap();
        assert!(header.len() as u64 <= 1_000 + ENTRY_OVERHEAD);
        assert_eq!(PackIndex::parse(&[&header[..], b"body"].concat()), Some(index));
        assert!((0..header.len()).all(|end| PackIndex::parse(&header[..end]).is_none()));
    }

    #[test]
    fn name_bounds_all_members_even_if_their_keys_are_truncated() {
        let keys = ["m".repeat(300), "c".repeat(300), "é".repeat(300)];
        let name = index_of(&keys).name(&Bytes::from_static(b"shard"));
        let [first, last] = key_bounds(&name);
        assert!(name.is_pack() && name.sort.len() < 300);
        for key in keys.iter().map(String::as_bytes) {
            assert!(key >= &first[..] && !is_beyond(key, &last));
        }
        assert!(is_beyond("ü".as_bytes(), &last));
    }

    #[test]
    fn pack_without_an_index_may_have_members_in_every_range_between_its_bounds() {
        let (node, cluster) = (NodeId::from_bytes([1; 16]), ClusterId::from_bytes([7; 16]));
        let member = Member { node, zone: Zone::new("a"), capacity: Capacity(1), tags: Vec::new() };
        let ring = Layout::first(cluster, PartitionCount::new(16).unwrap(), vec![member]).unwrap();
        let (shard, long) = (Bytes::from_static(&[1; 18]), "m".repeat(200));
        let starts = ["b", "d", "f", &format!("{long}5"), "n"].map(|it| Bytes::from(it.to_owned()));
        let mut builder = SplitBuilder::new(&ring, 1).unwrap();
        builder.split(&shard, 1, &starts).unwrap();
        let layout = ring.succeeded(builder.finish().unwrap()).unwrap();
        let ranges = layout.partitions_of_shard(&shard);
        let index = index_of(&["b".to_owned(), "e".to_owned(), format!("{long}7")]);

        let with_index = member_partitions(&layout, &index.name(&shard), Some(&index));
        let without_index = member_partitions(&layout, &index.name(&shard), None);

        assert_eq!(with_index, [ranges[1], ranges[2], ranges[4]].into());
        assert_eq!(without_index, [ranges[1], ranges[2], ranges[3], ranges[4]].into());
    }
}
