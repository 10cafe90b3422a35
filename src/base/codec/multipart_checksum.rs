//! ETags and checksums of multipart objects, computed from the values of their parts (S3 user
//! guide, "Checking object integrity"). This module performs no I/O.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crc_fast::{checksum, checksum_combine};
use serde::{Deserialize, Serialize};

use super::Md5;
use super::object_checksum::{
    Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind, split_by_compatibility,
};

/// A part of a completed multipart object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartMetadata {
    /// The part number, from 1 to 10,000.
    #[serde(rename = "n")]
    pub number: u16,
    /// The size, in bytes.
    #[serde(rename = "s")]
    pub size: u64,
    #[serde(rename = "c", default, skip_serializing_if = "Vec::is_empty")]
    checksums: Vec<Checksum>,
    #[serde(rename = "d", default, skip_serializing_if = "Vec::is_empty")]
    later_checksums: Vec<Checksum>,
}

impl PartMetadata {
    /// Creates the record of a part.
    #[must_use]
    pub fn new(number: u16, size: u64, checksums: Vec<Checksum>) -> Self {
        let (checksums, later_checksums) = split_by_compatibility(checksums);
        Self { number, size, checksums, later_checksums }
    }

    /// Returns the part's checksums. They are not stored for objects with more than 64 parts.
    pub fn checksums(&self) -> impl Iterator<Item = &Checksum> {
        self.checksums.iter().chain(&self.later_checksums)
    }
}

/// An error in combining the ETags or checksums of parts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompositeError {
    /// A part's ETag is not a hexadecimal MD5 digest.
    #[error("part ETag '{etag}' is not a hexadecimal MD5 digest")]
    InvalidEtag {
        /// The invalid ETag.
        etag: String,
    },
    /// A part has no checksum of the algorithm, or its checksum has the wrong length.
    #[error("the part at index {index} has no valid {algorithm:?} checksum")]
    NoChecksum {
        /// The zero-based position of the part.
        index: usize,
        /// The requested algorithm.
        algorithm: ChecksumAlgorithm,
    },
    /// The algorithm is not a CRC, so a full-object checksum cannot be computed from part
    /// checksums.
    #[error("a full-object {algorithm:?} checksum cannot be computed from part checksums")]
    NotLinear {
        /// The requested algorithm.
        algorithm: ChecksumAlgorithm,
    },
}

/// Computes the ETag of a multipart object: the MD5 of the parts' raw MD5 digests, followed by
/// `-<parts>`. `etags` are the parts' unquoted hexadecimal ETags, in order.
///
/// # Errors
/// Returns [`CompositeError::InvalidEtag`] if an ETag is invalid.
pub fn multipart_etag<'a>(
    etags: impl IntoIterator<Item = &'a str>,
) -> Result<String, CompositeError> {
    let mut md5 = Md5::default();
    let mut parts = 0usize;
    for etag in etags {
        let mut raw = [0; 16];
        hex::decode_to_slice(etag, &mut raw)
            .map_err(|_| CompositeError::InvalidEtag { etag: etag.to_owned() })?;
        md5.update(&raw);
        parts += 1;
    }
    Ok(format!("{}-{parts}", hex::encode(md5.finish())))
}

/// Computes the checksum of an object that consists of `parts`, in order.
///
/// A composite checksum is the checksum of the parts' raw checksums, followed by `-<parts>`. A
/// full-object checksum covers all bytes and is available only for CRCs.
///
/// # Errors
/// Returns [`CompositeError::NoChecksum`] or [`CompositeError::NotLinear`].
pub fn combined_checksum(
    algorithm: ChecksumAlgorithm,
    kind: ChecksumKind,
    parts: &[PartMetadata],
) -> Result<Checksum, CompositeError> {
    let raw = |(index, part): (usize, &PartMetadata)| {
        raw_sum(algorithm, part).ok_or(CompositeError::NoChecksum { index, algorithm })
    };
    let sums = parts.iter().enumerate().map(raw).collect::<Result<Vec<_>, _>>()?;
    let value = match kind {
        ChecksumKind::Composite => {
            let sum = ChecksumHasher::of(algorithm, &sums.concat());
            format!("{}-{}", STANDARD.encode(sum), parts.len())
        }
        ChecksumKind::FullObject => {
            let crc = algorithm.crc().ok_or(CompositeError::NotLinear { algorithm })?;
            let combined =
                parts.iter().zip(&sums).fold(checksum(crc, b""), |before, (part, sum)| {
                    checksum_combine(crc, before, number(sum), part.size)
                });
            STANDARD.encode(&combined.to_be_bytes()[8 - algorithm.width()..])
        }
    };
    Ok(Checksum { algorithm, kind, value })
}

/// Returns whether a client's expected value matches `found`. Like S3, it accepts a composite
/// checksum with or without the `-<parts>` suffix.
pub fn matches_expected(found: &Checksum, expected: &str) -> bool {
    let short = found.value.rsplit_once('-').filter(|_| found.kind == ChecksumKind::Composite);
    found.value == expected || short.is_some_and(|(sum, _)| sum == expected)
}

fn raw_sum(algorithm: ChecksumAlgorithm, part: &PartMetadata) -> Option<Vec<u8>> {
    let sum = part.checksums().find(|sum| sum.algorithm == algorithm)?;
    STANDARD.decode(&sum.value).ok().filter(|raw| raw.len() == algorithm.width())
}

/// Converts the big-endian bytes of a CRC to an integer.
fn number(raw: &[u8]) -> u64 {
    raw.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{
        Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind, CompositeError, PartMetadata,
        combined_checksum, matches_expected, multipart_etag,
    };

    const CRCS: [ChecksumAlgorithm; 3] =
        [ChecksumAlgorithm::Crc32, ChecksumAlgorithm::Crc32c, ChecksumAlgorithm::Crc64Nvme];

    fn sum(algorithm: ChecksumAlgorithm, bytes: &[u8]) -> Checksum {
        let value = STANDARD.encode(ChecksumHasher::of(algorithm, bytes));
        Checksum { algorithm, kind: ChecksumKind::FullObject, value }
    }

    /// Returns one part for each body, with its checksum.
    fn parts<'a>(
        algorithm: ChecksumAlgorithm,
        bodies: impl IntoIterator<Item = &'a [u8]>,
    ) -> Vec<PartMetadata> {
        let part = |(number, bytes): (u16, &[u8])| {
            PartMetadata::new(number, bytes.len() as u64, vec![sum(algorithm, bytes)])
        };
        (1..).zip(bodies).map(part).collect()
    }

    #[test]
    fn the_etag_is_the_md5_of_the_parts_md5s() {
        // The inputs are md5("a") and md5("b"). The result was computed with Python's hashlib.
        let etag = multipart_etag([
            "0cc175b9c0f1b6a831c399e269772661",
            "92eb5ffee6ae2fec3ad71c777531578f",
        ]);

        assert_eq!(etag.as_deref(), Ok("96e024ba2074fe77e8e965ba43a704be-2"));
        assert!(matches!(multipart_etag(["x"]), Err(CompositeError::InvalidEtag { .. })));
    }

    #[test]
    fn composite_checksum_covers_the_part_checksums() {
        let combine = |algorithm| {
            let parts = parts(algorithm, [&b"a"[..], b"b"]);
            combined_checksum(algorithm, ChecksumKind::Composite, &parts).unwrap()
        };
        let combined = combine(ChecksumAlgorithm::Sha256);

        assert_eq!(combined.value, "5aAf7hTg7VxIcU8iGA8lrYNltT+XefedxKPX6Tlj+Uo=-2");
        assert!(matches_expected(&combined, "5aAf7hTg7VxIcU8iGA8lrYNltT+XefedxKPX6Tlj+Uo=-2"));
        assert!(matches_expected(&combined, "5aAf7hTg7VxIcU8iGA8lrYNltT+XefedxKPX6Tlj+Uo="));
        assert!(!matches_expected(&combined, "5aAf7hTg7VxIcU8iGA8lrYNltT+XefedxKPX6Tlj+Uo=-3"));
        // Computed with Python's hashlib and AWS's awscrt.
        assert_eq!(combine(ChecksumAlgorithm::Md5).value, "luAkuiB0/nfo6WW6Q6cEvg==-2");
        assert_eq!(combine(ChecksumAlgorithm::XxHash128).value, "O/6EKdp3RKrIWxqRlv46xg==-2");
    }

    #[test]
    fn combining_fails_for_full_object_hashes_and_missing_checksums() {
        for algorithm in ChecksumAlgorithm::ALL {
            let parts = parts(algorithm, [&b"a"[..]]);
            let combined = combined_checksum(algorithm, ChecksumKind::FullObject, &parts);

            assert_eq!(
                combined.is_ok(),
                algorithm.allows(ChecksumKind::FullObject),
                "{algorithm:?}"
            );
        }
        let parts = parts(ChecksumAlgorithm::Sha1, [&b"a"[..]]);
        let other = combined_checksum(ChecksumAlgorithm::Crc32, ChecksumKind::Composite, &parts);
        assert!(matches!(other, Err(CompositeError::NoChecksum { index: 0, .. })));
    }

    proptest! {
        #[test]
        fn part_crcs_combine_to_the_full_object_crc(bodies: Vec<Vec<u8>>) {
            for algorithm in CRCS {
                let parts = parts(algorithm, bodies.iter().map(Vec::as_slice));

                let combined = combined_checksum(algorithm, ChecksumKind::FullObject, &parts).unwrap();

                prop_assert_eq!(&combined.value, &sum(algorithm, &bodies.concat()).value);
            }
        }
    }
}
