//! The checksum algorithms of the S3 API and their streaming computation (S3 user guide, "Checking
//! object integrity"). This module performs no I/O.

use std::hash::Hasher as _;

use crc_fast::{CrcAlgorithm, Digest as Crc};
use ring::digest;
use serde::{Deserialize, Serialize};
use twox_hash::{XxHash3_64, XxHash3_128, XxHash64};

use super::Md5;

/// A checksum algorithm of the S3 API (`x-amz-checksum-*`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ChecksumAlgorithm {
    /// CRC-32 (ISO HDLC).
    #[serde(rename = "CRC32")]
    Crc32,
    /// CRC-32C (iSCSI).
    #[serde(rename = "CRC32C")]
    Crc32c,
    /// CRC-64/NVME.
    #[serde(rename = "CRC64NVME")]
    Crc64Nvme,
    /// SHA-1.
    #[serde(rename = "SHA1")]
    Sha1,
    /// SHA-256.
    #[serde(rename = "SHA256")]
    Sha256,
    /// SHA-512.
    #[serde(rename = "SHA512")]
    Sha512,
    /// XXH64 with seed 0.
    #[serde(rename = "XXHASH64")]
    XxHash64,
    /// 64-bit XXH3 with seed 0.
    #[serde(rename = "XXHASH3")]
    XxHash3,
    /// 128-bit XXH3 with seed 0.
    #[serde(rename = "XXHASH128")]
    XxHash128,
    /// MD5.
    #[serde(rename = "MD5")]
    Md5,
}

impl ChecksumAlgorithm {
    /// All supported algorithms.
    pub const ALL: [Self; 10] = [
        Self::Crc32,
        Self::Crc32c,
        Self::Crc64Nvme,
        Self::Sha1,
        Self::Sha256,
        Self::Sha512,
        Self::XxHash64,
        Self::XxHash3,
        Self::XxHash128,
        Self::Md5,
    ];

    /// Returns the length of a raw checksum, in bytes.
    #[must_use]
    pub const fn width(self) -> usize {
        match self {
            Self::Crc32 | Self::Crc32c => 4,
            Self::Crc64Nvme | Self::XxHash64 | Self::XxHash3 => 8,
            Self::XxHash128 | Self::Md5 => 16,
            Self::Sha1 => 20,
            Self::Sha256 => 32,
            Self::Sha512 => 64,
        }
    }

    /// Returns the CRC variant, or `None` if the algorithm is not a CRC.
    #[must_use]
    pub const fn crc(self) -> Option<CrcAlgorithm> {
        match self {
            Self::Crc32 => Some(CrcAlgorithm::Crc32IsoHdlc),
            Self::Crc32c => Some(CrcAlgorithm::Crc32Iscsi),
            Self::Crc64Nvme => Some(CrcAlgorithm::Crc64Nvme),
            _ => None,
        }
    }

    /// Returns whether a multipart object can have a checksum of this algorithm and type. Only CRCs
    /// can be combined into a full-object checksum, and CRC-64 has no composite form.
    #[must_use]
    pub fn allows(self, kind: ChecksumKind) -> bool {
        match kind {
            ChecksumKind::FullObject => self.crc().is_some(),
            ChecksumKind::Composite => self != Self::Crc64Nvme,
        }
    }

    /// Returns whether this is one of the five original algorithms, which older releases can
    /// decode.
    #[must_use]
    pub const fn is_original(self) -> bool {
        matches!(self, Self::Crc32 | Self::Crc32c | Self::Crc64Nvme | Self::Sha1 | Self::Sha256)
    }
}

/// The checksum type of a multipart object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChecksumKind {
    /// A checksum of all bytes of the object.
    #[serde(rename = "FULL_OBJECT")]
    FullObject,
    /// A checksum of the parts' checksums, followed by `-<parts>`.
    #[serde(rename = "COMPOSITE")]
    Composite,
}

/// A checksum stored with an object or a part.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum {
    /// The algorithm.
    pub algorithm: ChecksumAlgorithm,
    /// The checksum type: full-object or composite.
    pub kind: ChecksumKind,
    /// The Base64 value, as it appears in headers.
    pub value: String,
}

/// Splits checksums into the five original algorithms and the newer ones, which records store in
/// separate fields.
///
/// An older release treats a record as corrupt if a checksum list contains an unknown algorithm,
/// but it ignores unknown fields.
#[must_use]
pub fn split_by_compatibility(checksums: Vec<Checksum>) -> (Vec<Checksum>, Vec<Checksum>) {
    checksums.into_iter().partition(|sum| sum.algorithm.is_original())
}

/// A streaming checksum computation.
pub struct ChecksumHasher(HasherState);

enum HasherState {
    Crc(Crc, usize),
    Sha(digest::Context),
    XxHash64(XxHash64),
    XxHash3(Box<XxHash3_64>),
    XxHash128(Box<XxHash3_128>),
    Md5(Md5),
}

impl ChecksumHasher {
    /// Starts a new computation.
    #[must_use]
    pub fn new(algorithm: ChecksumAlgorithm) -> Self {
        let crc = |variant| HasherState::Crc(Crc::new(variant), algorithm.width());
        let sha = |variant| HasherState::Sha(digest::Context::new(variant));
        Self(match algorithm {
            ChecksumAlgorithm::Crc32 => crc(CrcAlgorithm::Crc32IsoHdlc),
            ChecksumAlgorithm::Crc32c => crc(CrcAlgorithm::Crc32Iscsi),
            ChecksumAlgorithm::Crc64Nvme => crc(CrcAlgorithm::Crc64Nvme),
            ChecksumAlgorithm::Sha1 => sha(&digest::SHA1_FOR_LEGACY_USE_ONLY),
            ChecksumAlgorithm::Sha256 => sha(&digest::SHA256),
            ChecksumAlgorithm::Sha512 => sha(&digest::SHA512),
            ChecksumAlgorithm::XxHash64 => HasherState::XxHash64(XxHash64::with_seed(0)),
            ChecksumAlgorithm::XxHash3 => HasherState::XxHash3(Box::default()),
            ChecksumAlgorithm::XxHash128 => HasherState::XxHash128(Box::default()),
            ChecksumAlgorithm::Md5 => HasherState::Md5(Md5::default()),
        })
    }

    /// Returns the raw checksum of `bytes`.
    #[must_use]
    pub fn of(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Vec<u8> {
        let mut sum = Self::new(algorithm);
        sum.update(bytes);
        sum.finish()
    }

    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        match &mut self.0 {
            HasherState::Crc(crc, _) => crc.update(bytes),
            HasherState::Sha(sha) => sha.update(bytes),
            HasherState::XxHash64(hash) => hash.write(bytes),
            HasherState::XxHash3(hash) => hash.write(bytes),
            HasherState::XxHash128(hash) => hash.write(bytes),
            HasherState::Md5(md5) => md5.update(bytes),
        }
    }

    /// Returns the raw checksum. Integer checksums are big-endian, as the API encodes them.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        match self.0 {
            HasherState::Crc(crc, width) => crc.finalize().to_be_bytes()[8 - width..].to_vec(),
            HasherState::Sha(sha) => sha.finish().as_ref().to_vec(),
            HasherState::XxHash64(hash) => hash.finish().to_be_bytes().to_vec(),
            HasherState::XxHash3(hash) => hash.finish().to_be_bytes().to_vec(),
            HasherState::XxHash128(hash) => hash.finish_128().to_be_bytes().to_vec(),
            HasherState::Md5(md5) => md5.finish().to_vec(),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{ChecksumAlgorithm, ChecksumHasher, ChecksumKind};

    /// The vectors are the check values of the CRC catalogue, the examples of FIPS 180 and RFC
    /// 1321, and the xxHash test vectors for empty input.
    #[test]
    fn checksums_match_published_test_vectors() {
        use ChecksumAlgorithm::{
            Crc32, Crc32c, Crc64Nvme, Md5, Sha1, Sha256, Sha512, XxHash3, XxHash64, XxHash128,
        };
        let published = [
            (Crc32, "123456789", "cbf43926"),
            (Crc32c, "123456789", "e3069283"),
            (Crc64Nvme, "123456789", "ae8b14860a799888"),
            (Sha1, "abc", "a9993e364706816aba3e25717850c26c9cd0d89d"),
            (Sha256, "abc", "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"),
            (
                Sha512,
                "abc",
                "ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a\
                 2192992a274fc1a836ba3c23a3feebbd454d4423643ce80e2a9ac94fa54ca49f",
            ),
            (XxHash64, "", "ef46db3751d8e999"),
            (XxHash3, "", "2d06800538d394c2"),
            (XxHash128, "", "99aa06d3014798d86001c324468d497f"),
            (Md5, "message digest", "f96b697d7cb7938d525a2f31aaf161d0"),
        ];

        for (algorithm, input, sum) in published {
            assert_eq!(
                hex::encode(ChecksumHasher::of(algorithm, input.as_bytes())),
                sum,
                "{algorithm:?}"
            );
        }
        assert_eq!(published.map(|(algorithm, ..)| algorithm), ChecksumAlgorithm::ALL);
    }

    #[test]
    fn only_crcs_allow_full_object_checksums() {
        let count_allowed = |kind| {
            let all = ChecksumAlgorithm::ALL.into_iter();
            all.filter(|algorithm| algorithm.allows(kind)).count()
        };

        assert_eq!(
            (count_allowed(ChecksumKind::FullObject), count_allowed(ChecksumKind::Composite)),
            (3, 9)
        );
    }

    proptest! {
        #[test]
        fn checksum_is_independent_of_input_splits(
            bytes: Vec<u8>, cut in any::<proptest::sample::Index>(),
        ) {
            let (one, other) = bytes.split_at(cut.index(bytes.len() + 1));
            for algorithm in ChecksumAlgorithm::ALL {
                let mut sum = ChecksumHasher::new(algorithm);
                sum.update(one);
                sum.update(other);
                let sum = sum.finish();

                prop_assert_eq!(sum.len(), algorithm.width());
                prop_assert_eq!(sum, ChecksumHasher::of(algorithm, &bytes));
            }
        }
    }
}
