//! Serialization of a layout for storage and transfer. Decoding validates the layout and its
//! digest.
//!
//! A layout has the members, a digest and one preference list for each partition. Nodes are stored
//! as `u16` indexes into the member list, and `0xffff` means none. Every layout after the first has
//! the rebalance state (`rebalance.rs`) in its field `course`. The optional field `absences` lists
//! sole holders and members that are written off.
//!
//! The limit of 63 MiB follows from the largest peer message. With 65,536 partitions, the
//! preference lists take 2.6 MB, and 32,768 ranges take about 11.5 MB. A plan doubles both. A
//! reassigned partition adds 32 bytes for each replica, or 64 while one is joining. Each Paxos
//! phase transfers the whole layout to the voters within a twelfth of the request deadline.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_bytes::{ByteArray, ByteBuf, Bytes};

use super::absences::Absences;
use super::error::LayoutError;
use super::layout::{Layout, LayoutVersion, Lists};
use super::member::Member;
use super::rebalance::Rebalance;
use super::token::PartitionCount;
use crate::codec::Format;
use crate::types::ClusterId;

/// The serialized form. `lists` holds the concatenated preference lists as little-endian indexes
/// into `members`.
#[derive(Serialize)]
struct EncodedLayout<'a> {
    cluster: ClusterId,
    version: LayoutVersion,
    partitions: PartitionCount,
    members: &'a [Member],
    lists: &'a Bytes,
    #[serde(skip_serializing_if = "Option::is_none")]
    course: Option<&'a Rebalance>,
    #[serde(skip_serializing_if = "Absences::is_empty")]
    absences: &'a Absences,
    digest: &'a Bytes,
}

/// The deserialized form, before validation.
#[derive(Deserialize)]
struct UncheckedLayout {
    cluster: ClusterId,
    version: LayoutVersion,
    partitions: PartitionCount,
    members: Vec<Member>,
    lists: ByteBuf,
    /// This field is absent in a first layout.
    #[serde(default)]
    course: Option<Rebalance>,
    #[serde(default)]
    absences: Absences,
    digest: ByteArray<16>,
}

impl Serialize for Layout {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let lists: Vec<u8> = self.lists().iter().flat_map(|index| index.to_le_bytes()).collect();
        let digest = self.digest();
        let encoded = EncodedLayout {
            cluster: self.cluster(),
            version: self.version(),
            partitions: self.partitions(),
            members: self.members(),
            lists: Bytes::new(&lists),
            course: Some(self.rebalance()).filter(|course| !course.is_blank()),
            absences: self.absences(),
            digest: Bytes::new(&digest),
        };
        encoded.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Layout {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let read = UncheckedLayout::deserialize(deserializer)?;
        Self::try_from(read).map_err(serde::de::Error::custom)
    }
}

impl TryFrom<UncheckedLayout> for Layout {
    type Error = LayoutError;

    fn try_from(read: UncheckedLayout) -> Result<Self, LayoutError> {
        let (pairs, rest) = read.lists.as_chunks::<2>();
        if !rest.is_empty() {
            return Err(LayoutError::Unsound("its preference lists end in the middle of an entry"));
        }
        if !read.members.is_sorted_by(|a, b| a.node < b.node) {
            // The lists refer to members by index, so reordering the members would change the
            // layout.
            return Err(LayoutError::Unsound("its members are not sorted by node ID"));
        }
        let cells = pairs.iter().map(|pair| u16::from_le_bytes(*pair)).collect();
        let rebalance = Rebalance { absences: read.absences, ..read.course.unwrap_or_default() };
        let lists = Lists { cells, rebalance };
        let (cluster, version, partitions) = (read.cluster, read.version, read.partitions);
        let layout = Self::from_parts(cluster, version, partitions, read.members, lists)?;
        if layout.digest() != *read.digest {
            return Err(LayoutError::Unsound("its checksum does not match its contents"));
        }
        Ok(layout)
    }
}

impl Format for Layout {
    const NAME: &'static str = "layout";
    const NUMBER: u16 = 1;
}

#[cfg(test)]
mod tests {
    use super::{Layout, UncheckedLayout};
    use crate::codec::{decode_format, encode_format};
    use crate::ring::property_tests::{cluster_id, members};
    use crate::ring::{LayoutError, PartitionCount};
    use proptest::prelude::{any, proptest};
    use serde_bytes::{ByteArray, ByteBuf};

    fn layout() -> Layout {
        let mut members = members(5, 2);
        members[4].tags = vec!["nvme".to_owned(), "rack 7".to_owned()];
        Layout::first(cluster_id(), PartitionCount::new(32).unwrap(), members).unwrap()
    }

    fn read(layout: &Layout) -> UncheckedLayout {
        UncheckedLayout {
            absences: layout.absences().clone(),
            cluster: layout.cluster(),
            version: layout.version(),
            partitions: layout.partitions(),
            members: layout.members().to_vec(),
            lists: ByteBuf::from(
                layout.lists().iter().flat_map(|index| index.to_le_bytes()).collect::<Vec<u8>>(),
            ),
            course: None,
            digest: ByteArray::new(layout.digest()),
        }
    }

    #[test]
    fn layout_round_trips_through_the_stored_format() {
        let layout = layout();

        let bytes = encode_format(&layout).unwrap();

        assert_eq!(&bytes[..2], &[1, 0]);
        assert_eq!(decode_format::<Layout>(&bytes).unwrap(), layout);
    }

    #[test]
    fn absences_are_encoded_beside_the_rebalance_state() {
        let (first, mut draft) = (layout(), layout().successor());
        draft.rebalance.absences.written_off.insert(first.members()[0].node);
        let second = first.succeeded(draft).unwrap();
        let third = second.succeeded(second.successor()).unwrap();

        let json = serde_json::to_value(&third).unwrap();

        assert_eq!(json["absences"]["w"].as_array().unwrap().len(), 1);
        assert_eq!(json["course"].get("absences"), None);
        assert_eq!(decode_format::<Layout>(&encode_format(&third).unwrap()).unwrap(), third);
    }

    #[test]
    fn layout_round_trips_through_json() {
        let layout = layout();

        let json = serde_json::to_string(&layout).unwrap();

        assert_eq!(serde_json::from_str::<Layout>(&json).unwrap(), layout);
    }

    #[test]
    fn truncated_layout_is_rejected() {
        let bytes = encode_format(&layout()).unwrap();

        for length in 0..bytes.len() {
            assert!(decode_format::<Layout>(&bytes[..length]).is_err());
        }
    }

    #[test]
    fn every_invariant_violation_is_rejected() {
        fn check(corrupt: impl FnOnce(&mut UncheckedLayout), expected: &str) {
            let mut read = read(&layout());
            corrupt(&mut read);
            let error = Layout::try_from(read).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
        check(|read| read.version.0 = 0, "start at 1");
        check(|read| read.members.swap(0, 1), "not sorted by node ID");
        check(|read| read.members[1] = read.members[0].clone(), "not sorted by node ID");
        check(|read| read.members.truncate(4), "wrong length");
        check(|read| read.members.clear(), "no member has capacity");
        check(|read| read.members[0].capacity.0 = 0, "wrong length");
        check(|read| read.lists.truncate(7), "in the middle");
        check(|read| read.lists.truncate(8), "wrong length");
        check(|read| read.lists[1] = 9, "not a member");
        check(|read| read.lists.copy_within(0..2, 2), "a node twice");
        check(|read| read.members[0].capacity.0 += 1, "checksum");
        check(|read| read.partitions = PartitionCount::DEFAULT, "wrong length");
    }

    #[test]
    fn list_with_a_gateway_is_rejected() {
        let mut members = members(22, 3);
        members.sort_by_key(|member| member.node);
        members[21].capacity.0 = 0;
        let partitions = PartitionCount::new(4).unwrap();
        let layout = Layout::first(cluster_id(), partitions, members).unwrap();
        let mut read = read(&layout);
        read.lists[0] = 21;

        let error = Layout::try_from(read).unwrap_err();

        assert_eq!(error, LayoutError::Unsound("a preference list contains a gateway"));
    }

    proptest! {
        #[test]
        fn bit_flip_never_yields_a_different_layout(at in any::<usize>(), bit in 0..8_u8) {
            let mut bytes = encode_format(&layout()).unwrap();
            let at = at % bytes.len();
            bytes[at] ^= 1 << bit;

            // The layout can stay valid if the flipped bit is in a field's name, because a missing
            // field may have a default.
            if let Ok(read) = decode_format::<Layout>(&bytes) {
                assert_eq!(read, layout());
            }
        }

        #[test]
        fn arbitrary_bytes_are_rejected(payload in proptest::collection::vec(any::<u8>(), 0..512)) {
            let mut bytes = vec![1, 0];
            bytes.extend_from_slice(&payload);
            assert!(decode_format::<Layout>(&bytes).is_err());
        }
    }
}
