//! End-to-end data checksum, which accompanies data from the gateway to the disk and back.

use serde::{Deserialize, Serialize};

/// A CRC-32C checksum (Castagnoli, the iSCSI polynomial).
///
/// The gateway computes it once for each inline body and each chunk. It is stored with the data and
/// verified at every hop after the data is read from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Crc32c(pub u32);

impl Crc32c {
    /// Computes the checksum of `bytes`.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        // The library returns the 32-bit checksum in a u64 whose upper half is zero.
        let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes);
        Self((sum & 0xffff_ffff) as u32)
    }

    /// Returns whether `bytes` has this checksum.
    #[must_use]
    pub fn matches(self, bytes: &[u8]) -> bool {
        self == Self::of(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::Crc32c;

    #[test]
    fn matches_standard_check_value() {
        assert_eq!(Crc32c::of(b"123456789"), Crc32c(0xe306_9283));
    }

    #[test]
    fn detects_changed_byte() {
        let sum = Crc32c::of(b"quorate");

        assert!(sum.matches(b"quorate"));
        assert!(!sum.matches(b"quorbte"));
    }
}
