//! The ETag and the checksums of an object after an append. They are computed from the stored values
//! and the new data, without reading the existing data.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use crc_fast::{CrcAlgorithm, checksum, checksum_combine};

use crate::body::{BodyError, BodySource, VerifiedBody};
use crate::error::CatalogError;
use crate::model::records::PartMetadata;
use crate::rows::StoredObject;
use quorate_base::codec::Md5;
use quorate_base::codec::object_checksum::{
    Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind,
};
use quorate_macros::boxed;

/// Returns the number of parts of an object, which is the suffix of its ETag. An empty object has no
/// parts, because an append replaces its body.
pub(super) fn part_count(object: &StoredObject) -> u16 {
    let suffix = object.etag.rsplit_once('-').and_then(|(_, count)| count.parse().ok());
    if object.size == 0 { 0 } else { suffix.unwrap_or(1) }
}

/// Returns the ETag of an object that had the ETag `before` and now has `parts` parts. The ETag has
/// the form of a multipart ETag, so that clients do not take it for the MD5 of the data.
pub(super) fn chained_etag(before: &str, appended: &str, parts: u16) -> String {
    let digest = Md5::of(format!("{before} {appended}").as_bytes());
    format!("{}-{parts}", hex::encode(digest))
}

/// The CRC of all bytes of an object.
#[derive(Clone, Copy, Debug)]
pub(super) struct ObjectCrc {
    algorithm: ChecksumAlgorithm,
    variant: CrcAlgorithm,
    value: u64,
}

/// Returns the CRC for each stored checksum of `object`.
///
/// # Errors
/// Returns [`CatalogError::Refused`] if the object has a checksum that cannot be extended.
pub(super) fn extensible_crcs(object: &StoredObject) -> Result<Vec<ObjectCrc>, CatalogError> {
    if object.size == 0 {
        return Ok(Vec::new());
    }
    let crc = |sum: &Checksum| {
        object_crc(sum, &object.parts).ok_or_else(|| {
            let kind = if sum.kind == ChecksumKind::Composite { "composite " } else { "" };
            let name = format!("{:?}", sum.algorithm).to_uppercase();
            let reason = format!(
                "Cannot append, because the object's {kind}{name} checksum cannot be extended. \
                 Write or copy the object with a full-object CRC32, CRC32C or CRC64NVME checksum."
            );
            CatalogError::Refused { reason }
        })
    };
    object.all_checksums().iter().map(crc).collect()
}

/// Converts a checksum to a CRC of the whole object. A composite checksum can be converted only if
/// the checksums of all parts are stored.
fn object_crc(sum: &Checksum, parts: &[PartMetadata]) -> Option<ObjectCrc> {
    let (algorithm, variant) = (sum.algorithm, sum.algorithm.crc()?);
    let decode = |sum: &Checksum| {
        let raw = STANDARD.decode(&sum.value).ok()?;
        (raw.len() == algorithm.width()).then(|| big_endian(&raw))
    };
    let add_part = |before, part: &PartMetadata| {
        let own = part.checksums().find(|sum| sum.algorithm == algorithm).and_then(decode)?;
        Some(checksum_combine(variant, before, own, part.size))
    };
    let value = match sum.kind {
        ChecksumKind::FullObject => decode(sum)?,
        ChecksumKind::Composite if parts.is_empty() => return None,
        ChecksumKind::Composite => parts.iter().try_fold(checksum(variant, b""), add_part)?,
    };
    Some(ObjectCrc { algorithm, variant, value })
}

fn big_endian(raw: &[u8]) -> u64 {
    raw.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// A request body that also computes the CRCs of the object to which it is appended. The request
/// may therefore use any checksum algorithm, or none.
pub(super) struct ChecksummedBody<'a> {
    body: &'a mut dyn BodySource,
    hashers: Vec<(ObjectCrc, ChecksumHasher)>,
}

impl<'a> ChecksummedBody<'a> {
    pub(super) fn new(body: &'a mut dyn BodySource, crcs: &[ObjectCrc]) -> Self {
        let hashers = crcs.iter().map(|crc| (*crc, ChecksumHasher::new(crc.algorithm))).collect();
        Self { body, hashers }
    }

    /// Returns the checksums of the object followed by this body, which had `length` bytes.
    pub(super) fn extended(self, length: u64) -> Vec<Checksum> {
        self.hashers.into_iter().map(|(crc, hasher)| extend(crc, hasher, length)).collect()
    }
}

fn extend(before: ObjectCrc, appended: ChecksumHasher, length: u64) -> Checksum {
    let ObjectCrc { algorithm, variant, value } = before;
    let combined = checksum_combine(variant, value, big_endian(&appended.finish()), length);
    let value = STANDARD.encode(&combined.to_be_bytes()[8 - algorithm.width()..]);
    Checksum { algorithm, kind: ChecksumKind::FullObject, value }
}

#[boxed]
impl BodySource for ChecksummedBody<'_> {
    fn length(&self) -> Option<u64> {
        self.body.length()
    }

    async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let piece = self.body.next().await?;
        if let Some(piece) = &piece {
            self.hashers.iter_mut().for_each(|(_, hasher)| hasher.update(piece));
        }
        Ok(piece)
    }

    fn verify(&mut self) -> Result<VerifiedBody, BodyError> {
        self.body.verify()
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::{chained_etag, extend, object_crc};
    use crate::model::records::PartMetadata;
    use quorate_base::codec::object_checksum::{
        Checksum, ChecksumAlgorithm, ChecksumHasher, ChecksumKind,
    };

    fn sum_of(algorithm: ChecksumAlgorithm, data: &[u8]) -> Checksum {
        let value = STANDARD.encode(ChecksumHasher::of(algorithm, data));
        Checksum { algorithm, kind: ChecksumKind::FullObject, value }
    }

    fn appended(sum: &Checksum, parts: &[PartMetadata], data: &[u8]) -> Option<Checksum> {
        let mut hasher = ChecksumHasher::new(sum.algorithm);
        hasher.update(data);
        Some(extend(object_crc(sum, parts)?, hasher, data.len() as u64))
    }

    #[test]
    fn only_crcs_are_extended() {
        for algorithm in ChecksumAlgorithm::ALL {
            let expected = algorithm.crc().map(|_| sum_of(algorithm, b"first, second"));

            assert_eq!(appended(&sum_of(algorithm, b"first, "), &[], b"second"), expected);
        }
    }

    #[test]
    fn a_composite_crc_needs_the_checksums_of_all_parts() {
        let crc32 = ChecksumAlgorithm::Crc32;
        let composite = Checksum { kind: ChecksumKind::Composite, ..sum_of(crc32, b"unused") };
        let part = |number, data: &[u8]| {
            PartMetadata::new(number, data.len() as u64, vec![sum_of(crc32, data)])
        };
        let complete = [part(1, b"one "), part(2, b"two ")];
        let incomplete = [part(1, b"one "), PartMetadata::new(2, 4, Vec::new())];

        assert_eq!(appended(&composite, &complete, b"3"), Some(sum_of(crc32, b"one two 3")));
        assert_eq!(appended(&composite, &incomplete, b"3"), None);
    }

    #[test]
    fn the_etag_depends_on_the_old_and_the_new_data() {
        let etag = chained_etag("a", "b", 2);

        assert!(etag.ends_with("-2") && etag.len() == 34);
        assert_ne!(etag, chained_etag("c", "b", 2));
        assert_ne!(etag, chained_etag("a", "c", 2));
    }
}
