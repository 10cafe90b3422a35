//! The rules that divide bodies into packs. This module performs no I/O.

use quorate_base::types::{ByteCount, Code, invariant};
use quorate_blob::EXTENT_BYTES_MAX;
use quorate_catalog::index::{is_efficient, stripe_bytes};

use super::index::ENTRY_OVERHEAD;
use super::members::PackMember;

/// The maximum number of members of a pack. It bounds the reads of one review.
const MEMBERS_MAX: usize = 4_096;

/// Returns the largest number of leading `members` that form an efficient pack, which may be zero.
pub(super) fn efficient_prefix<'a>(
    code: Code,
    members: impl Iterator<Item = &'a PackMember>,
) -> usize {
    let (mut bodies, mut index, mut best) = (0, ENTRY_OVERHEAD, 0);
    for (position, member) in members.enumerate() {
        bodies += member.length();
        index += member.key.as_bytes().len() as u64 + ENTRY_OVERHEAD;
        if bodies + index > EXTENT_BYTES_MAX {
            break;
        }
        if bodies >= stripe_bytes(code) && is_efficient(code, bodies) {
            best = position + 1;
        }
    }
    best
}

/// The bodies of one scan range that a scan has collected for the next pack.
#[derive(Default)]
pub(super) struct Batch {
    members: Vec<PackMember>,
    bytes: u64,
}

impl Batch {
    /// Adds a body. Returns the members of a pack once the batch has reached `size`.
    pub(super) fn push(
        &mut self,
        member: PackMember,
        code: Code,
        size: ByteCount,
    ) -> Option<Vec<PackMember>> {
        self.bytes += member.length();
        self.members.push(member);
        let is_at_limit = self.members.len() >= MEMBERS_MAX;
        if self.bytes < size.0 && !is_at_limit {
            return None;
        }
        let pack = self.take_pack(code);
        if pack.is_none() && is_at_limit {
            // These bodies are too small to fill a stripe within the limit.
            *self = Self::default();
        }
        pack
    }

    /// Removes and returns the members of the longest efficient pack, if there is one.
    pub(super) fn take_pack(&mut self, code: Code) -> Option<Vec<PackMember>> {
        let count = efficient_prefix(code, self.members.iter());
        let pack: Vec<PackMember> = self.members.drain(..count).collect();
        self.bytes -= pack.iter().map(PackMember::length).sum::<u64>();
        invariant!(count <= MEMBERS_MAX, "a pack has {count} members");
        invariant!(!self.members.is_empty() || self.bytes == 0, "an empty batch counts bytes");
        (count > 0).then_some(pack)
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, PackMember};
    use quorate_base::types::{ByteCount, ExtentId, Key};
    use quorate_blob::{EXTENT_BYTES_MAX, ExtentRef};
    use quorate_catalog::VersionId;
    use quorate_catalog::stored::BodyLocation;
    use quorate_registry::settings::StorageClass;

    /// Returns the length in KiB of each 4+2 pack that `count` bodies of `kib` KiB produce.
    fn packs(count: usize, kib: u64, size: ByteCount) -> Vec<u64> {
        let code = "4+2".parse().unwrap();
        let extent = ExtentRef { id: ExtentId::from_bytes([1; 16]), length: kib << 10, code: None };
        let member = PackMember {
            key: Key::new("key".to_owned()).unwrap(),
            version: VersionId::Null,
            class: StorageClass::StandardIa,
            body: BodyLocation::Extents(vec![extent]),
        };
        let mut batch = Batch::default();
        let mut packs: Vec<_> =
            (0..count).filter_map(|_| batch.push(member.clone(), code, size)).collect();
        packs.extend(batch.take_pack(code));
        packs.iter().map(|pack| pack.len() as u64 * kib).collect()
    }

    #[test]
    fn less_than_a_stripe_is_not_packed() {
        assert_eq!(packs(15, 64, ByteCount::mib(4)), [0_u64; 0]);
    }

    #[test]
    fn bodies_that_would_start_a_wasteful_stripe_wait() {
        assert_eq!(packs(20, 64, ByteCount::mib(4)), [1_024 + 64]);
        assert_eq!(packs(84, 64, ByteCount::mib(8)), [84 * 64]);
    }

    #[test]
    fn packs_end_at_the_configured_size_and_fit_one_extent() {
        assert_eq!(packs(10, 1_024, ByteCount::mib(4)), [4_096, 4_096, 2_048]);
        assert_eq!(packs(65, 1_024, ByteCount(EXTENT_BYTES_MAX)), [63 * 1_024, 2_048]);
    }
}
