//! Self-identifying object bodies. Each body is a pseudo-random stream derived from the number of
//! its write.

use bytes::Bytes;

/// An attempted write, which determines a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteSpec {
    /// The write number, which is unique within a run.
    pub number: u64,
    /// The body length in bytes.
    pub length: usize,
}

impl WriteSpec {
    /// Generates the body of this write. Bodies are unique unless they are very short.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.length + 8);
        let mut word = self.number;
        while bytes.len() < self.length {
            bytes.extend_from_slice(&word.to_be_bytes());
            word = mix(word.wrapping_add(self.number));
        }
        bytes.truncate(self.length);
        bytes.into()
    }
}

/// Length of every multipart part except the last. This is the minimum that S3 allows.
pub const PART_BYTES: usize = 5 << 20;

/// A distribution of body lengths. The length is derived from the write number, so a truncated body
/// can be detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodySizes {
    /// Up to 8 KiB, for values of the key-value API.
    Small,
    /// Lengths for objects that are written once and retained. Each storage path gets exactly one
    /// length.
    Kept,
    /// Lengths that cover each storage path: inline, attached and extents.
    Mixed,
    /// Lengths for multipart uploads. The largest needs two parts.
    Parts,
}

impl BodySizes {
    const fn lengths(self) -> &'static [usize] {
        match self {
            Self::Small => &[16, 100, 700, 2_000, 8 * 1024],
            Self::Kept => &[100, 300 * 1024, 1_300 * 1024],
            Self::Parts => &[1_000, 60 * 1024, 300 * 1024, PART_BYTES + 100 * 1024],
            Self::Mixed => &[64, 1_000, 12 * 1024, 60 * 1024, 300 * 1024, 1_300 * 1024],
        }
    }

    /// Returns the write with this number.
    #[must_use]
    pub fn of(self, number: u64) -> WriteSpec {
        let lengths = self.lengths();
        // Large bodies are rare because they are the most expensive.
        let random = mix(number ^ 0x51ce) % (1 << lengths.len());
        let index = (random | 1 << (lengths.len() - 1)).trailing_zeros() as usize;
        WriteSpec { number, length: lengths.get(index).copied().unwrap_or_default() }
    }

    /// Returns the number of the write that produced `bytes`.
    ///
    /// # Errors
    /// Returns a description of the mismatch if no write produces these bytes.
    pub fn recognise(self, bytes: &[u8]) -> Result<u64, String> {
        let first = bytes.first_chunk::<8>().map(|first| u64::from_be_bytes(*first));
        let number = first.ok_or_else(|| {
            format!("a body that is too short to identify (length {})", bytes.len())
        })?;
        let written = self.of(number);
        if bytes.len() != written.length {
            let (found, length) = (bytes.len(), written.length);
            return Err(format!(
                "{found} bytes with the header of write {number}, which has {length} bytes"
            ));
        }
        if written.bytes() != *bytes {
            return Err(format!("a corrupt body of write {number}"));
        }
        Ok(number)
    }
}

/// Applies the SplitMix64 finalizer.
#[must_use]
pub const fn mix(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::{BodySizes, WriteSpec};

    #[test]
    fn only_an_intact_body_identifies_its_write() {
        for number in 1..200 {
            let bytes = BodySizes::Mixed.of(number).bytes();

            assert_eq!(BodySizes::Mixed.recognise(&bytes), Ok(number));
            assert!(BodySizes::Mixed.recognise(&bytes[..bytes.len() - 1]).is_err());
            let mut changed = bytes.to_vec();
            *changed.last_mut().unwrap() ^= 1;
            assert!(BodySizes::Mixed.recognise(&changed).is_err());
        }
        assert!(BodySizes::Small.recognise(b"short").is_err());
    }

    #[test]
    fn every_length_occurs_and_large_ones_are_rare() {
        let lengths = |length| {
            (1..=6_400).filter(|number| BodySizes::Mixed.of(*number).length == length).count()
        };

        assert!((3_000..3_400).contains(&lengths(64)));
        assert!((100..350).contains(&lengths(1_300 * 1024)));
    }

    #[test]
    fn bodies_are_deterministic_and_unique() {
        let one = WriteSpec { number: 1, length: 1_000 };
        let other = WriteSpec { number: 2, length: 1_000 };

        assert_eq!(one.bytes(), one.bytes());
        assert_eq!(one.bytes().len(), 1_000);
        assert_ne!(one.bytes(), other.bytes());
    }
}
