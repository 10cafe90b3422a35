//! Tokens, which are positions on the ring, and partitions, which are equal-sized token ranges.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::error::LayoutError;
use super::splits::FIRST_RANGE_SERIAL;

/// A position on the ring: the murmur3 hash (x64, 128 bits, seed 0) of a routing key.
///
/// The hash is part of the on-disk format, because rows are stored under the partition of their
/// token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u128);

impl Token {
    /// Returns the token of a routing key.
    #[must_use]
    pub fn of(mut routing_key: &[u8]) -> Self {
        // Reading from memory cannot fail.
        Self(murmur3::murmur3_x64_128(&mut routing_key, 0).unwrap_or_default())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({:032x})", self.0)
    }
}

/// The unit of replication, Merkle trees, data transfer and verification. It is a token range of the
/// initial ring, or a part of one that a split created.
///
/// The low 16 bits of the number are the partition's home, and the high 16 bits are its serial
/// number within that home. The partitions of the initial ring have serial number 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Partition(pub u32);

impl Partition {
    /// Returns the partition number.
    #[must_use]
    pub const fn as_u32(self) -> u32 {
        self.0
    }

    /// Returns the partition with this serial number in `home`.
    #[must_use]
    pub const fn in_home(home: Self, serial: u16) -> Self {
        Self(((serial as u32) << 16) | home.home().0)
    }

    /// Returns the partition of the initial ring that contains this partition. Rows are stored under
    /// the number of their home.
    #[must_use]
    pub const fn home(self) -> Self {
        Self(self.0 & 0xffff)
    }

    /// Returns the partition's serial number within its home.
    #[must_use]
    pub const fn serial(self) -> u16 {
        (self.0 >> 16) as u16
    }

    /// Returns whether this is a range of an index shard, as opposed to a ring partition. The
    /// highest serial number is reserved.
    #[must_use]
    pub const fn is_range(self) -> bool {
        self.serial() >= FIRST_RANGE_SERIAL && self.serial() < u16::MAX
    }

    /// Encodes the partition number as a key prefix. Big-endian encoding makes byte order match
    /// numeric order.
    #[must_use]
    pub const fn to_be_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }

    /// Decodes a partition number from a key prefix.
    #[must_use]
    pub const fn from_be_bytes(bytes: [u8; 4]) -> Self {
        Self(u32::from_be_bytes(bytes))
    }

    /// Decodes the home under which a row is stored. Returns `None` for the number of any other
    /// partition, which only a corrupt key can contain.
    #[must_use]
    pub fn home_from_be_bytes(bytes: [u8; 4]) -> Option<Self> {
        Some(Self::from_be_bytes(bytes)).filter(|partition| *partition == partition.home())
    }
}

impl From<u32> for Partition {
    fn from(number: u32) -> Self {
        Self(number)
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

/// The number of partitions on a ring: a power of two from 1 to 65,536.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct PartitionCount(u32);

impl PartitionCount {
    /// The default count, which gives 64 partitions per node in a cluster of sixteen nodes.
    pub const DEFAULT: Self = Self(1_024);

    /// Validates a partition count.
    ///
    /// # Errors
    /// Returns [`LayoutError::PartitionCount`] unless `count` is a power of two from 1 to 65,536.
    pub const fn new(count: u32) -> Result<Self, LayoutError> {
        if count.is_power_of_two() && count <= 65_536 {
            Ok(Self(count))
        } else {
            Err(LayoutError::PartitionCount(count))
        }
    }

    /// Returns the number of partitions.
    #[must_use]
    pub const fn get(self) -> u32 {
        self.0
    }

    /// Returns the partition of a token, which is given by the token's top bits.
    #[must_use]
    pub fn partition_of(self, token: Token) -> Partition {
        let bits = self.0.trailing_zeros();
        // With a single partition, the shift is 128 bits and would overflow.
        Partition(token.0.checked_shr(128 - bits).map_or(0, |top| top as u32))
    }

    /// Returns the first token of a partition. Partition numbers past the last one wrap around.
    #[must_use]
    pub fn start_of(self, partition: Partition) -> Token {
        let bits = self.0.trailing_zeros();
        Token(u128::from(partition.0).checked_shl(128 - bits).unwrap_or(0))
    }

    /// Iterates over all partitions in ascending order.
    pub fn iter(self) -> impl Iterator<Item = Partition> + use<> {
        (0..self.0).map(Partition)
    }
}

impl TryFrom<u32> for PartitionCount {
    type Error = LayoutError;

    fn try_from(count: u32) -> Result<Self, LayoutError> {
        Self::new(count)
    }
}

impl From<PartitionCount> for u32 {
    fn from(count: PartitionCount) -> Self {
        count.0
    }
}

#[cfg(test)]
mod tests {
    use super::{Partition, PartitionCount, Token};

    #[test]
    fn token_hash_is_stable() {
        // h1 = cbd8a7b341bd9b02, h2 = 5b1e906a48ae1d19 in the reference implementation.
        assert_eq!(Token::of(b"hello"), Token(0x5b1e_906a_48ae_1d19_cbd8_a7b3_41bd_9b02));
        assert_eq!(Token::of(b""), Token(0));
    }

    #[test]
    fn a_partition_is_the_top_bits_of_its_tokens() {
        let count = PartitionCount::new(256).unwrap();

        assert_eq!(count.partition_of(Token(u128::MAX)), Partition(255));
        assert_eq!(count.partition_of(Token::of(b"hello")), Partition(0x5b));
        for partition in count.iter() {
            assert_eq!(count.partition_of(count.start_of(partition)), partition);
        }
    }

    #[test]
    fn a_ring_of_one_partition_has_every_token_in_it() {
        let count = PartitionCount::new(1).unwrap();

        assert_eq!(count.partition_of(Token(u128::MAX)), Partition(0));
        assert_eq!(count.start_of(Partition(0)), Token(0));
    }

    #[test]
    fn only_powers_of_two_up_to_65536_are_partition_counts() {
        for bad in [0, 3, 255, 65_537, 131_072, u32::MAX] {
            assert!(PartitionCount::new(bad).is_err(), "{bad}");
        }
        for bits in 0..=16 {
            assert!(PartitionCount::new(1 << bits).is_ok());
        }
    }

    #[test]
    fn key_prefix_order_matches_numeric_order() {
        let (low, high) = (Partition(255), Partition(256));

        assert!(low < high);
        assert!(low.to_be_bytes() < high.to_be_bytes());
        assert_eq!(Partition::from_be_bytes(high.to_be_bytes()), high);
    }
}
