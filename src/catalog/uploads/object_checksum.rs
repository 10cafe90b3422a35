//! The checksum of a completed multipart object. This module computes the stored checksum and
//! compares it with the client's expected value (S3 user guide, "Checking object integrity"). It
//! performs no I/O.
//!
//! A checksum in a completion request is always verified or rejected, and never ignored.

use crate::error::CatalogError;
use crate::model::records::PartMetadata;
use quorate_base::codec::object_checksum::{Checksum, ChecksumAlgorithm, ChecksumKind};

use quorate_base::codec::multipart_checksum::{
    CompositeError, combined_checksum, matches_expected,
};

/// The checksum that a client expects when it completes an upload. A field that is `None` is not
/// checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedChecksum {
    /// The algorithm and the Base64 value. A composite value may end with `-<parts>`.
    pub sum: Option<(ChecksumAlgorithm, String)>,
    /// The checksum type: full-object or composite.
    pub kind: Option<ChecksumKind>,
}

/// Returns the checksum to store with an object. It uses the algorithm that the upload was created
/// with, or otherwise the algorithm in the completion request.
///
/// # Errors
/// - [`CatalogError::ChecksumMismatch`] if the client expects a different value.
/// - [`CatalogError::Refused`] if the client expects a different type, or a checksum that cannot be
///   computed from the parts.
/// - [`CatalogError::InvalidPart`] if a part has no checksum.
pub(crate) fn object_checksum(
    created_with: Option<(ChecksumAlgorithm, ChecksumKind)>,
    expected: Option<&ExpectedChecksum>,
    parts: &[PartMetadata],
) -> Result<Option<Checksum>, CatalogError> {
    let given = expected.and_then(|expected| expected.sum.as_ref());
    let requested_kind = expected.and_then(|expected| expected.kind);
    let Some((algorithm, kind)) = created_with else {
        return match given {
            Some((algorithm, value)) => {
                verify_late_checksum(*algorithm, value, requested_kind, parts).map(Some)
            }
            None => check_kind(None, requested_kind).map(|()| None),
        };
    };
    check_kind(Some(kind), requested_kind)?;
    let found = combined_checksum(algorithm, kind, parts).map_err(|error| {
        let part = match error {
            CompositeError::NoChecksum { index, .. } => parts.get(index),
            _ => None,
        };
        CatalogError::InvalidPart { part: part.map_or(0, |part| part.number) }
    })?;
    match given {
        // Parts only have checksums of the upload's algorithm, so a value of another algorithm
        // cannot match.
        Some((other, value)) if *other != algorithm || !matches_expected(&found, value) => {
            Err(CatalogError::ChecksumMismatch { algorithm })
        }
        _ => Ok(Some(found)),
    }
}

/// Checks that the checksums of an already completed object match those that a retry expects.
///
/// # Errors
/// Returns the same errors as [`object_checksum`].
pub(super) fn check_same_checksum(
    stored: &[Checksum],
    expected: Option<&ExpectedChecksum>,
) -> Result<(), CatalogError> {
    let Some(expected) = expected else { return Ok(()) };
    check_kind(stored.first().map(|sum| sum.kind), expected.kind)?;
    match &expected.sum {
        Some((algorithm, value))
            if !stored
                .iter()
                .any(|sum| sum.algorithm == *algorithm && matches_expected(sum, value)) =>
        {
            Err(CatalogError::ChecksumMismatch { algorithm: *algorithm })
        }
        _ => Ok(()),
    }
}

/// Verifies an expected checksum against the parts' checksums, for an upload that was created
/// without an algorithm.
fn verify_late_checksum(
    algorithm: ChecksumAlgorithm,
    value: &str,
    requested_kind: Option<ChecksumKind>,
    parts: &[PartMetadata],
) -> Result<Checksum, CatalogError> {
    // If the client specifies no type, either type may match.
    let is_possible = |kind: &ChecksumKind| {
        requested_kind.is_none_or(|requested_kind| requested_kind == *kind)
            && algorithm.allows(*kind)
    };
    let found: Vec<Checksum> = [ChecksumKind::FullObject, ChecksumKind::Composite]
        .into_iter()
        .filter(is_possible)
        .filter_map(|kind| combined_checksum(algorithm, kind, parts).ok())
        .collect();
    if found.is_empty() {
        let reason = format!(
            "The upload was created without a checksum algorithm, and the {algorithm:?} checksum \
             of the object cannot be computed from its parts. Specify the algorithm when you \
             create the upload."
        );
        return Err(CatalogError::Refused { reason });
    }
    let matching = found.into_iter().find(|sum| matches_expected(sum, value));
    matching.ok_or(CatalogError::ChecksumMismatch { algorithm })
}

/// Rejects a checksum type that differs from the upload's type. The message copies AWS's wording.
fn check_kind(
    created_with: Option<ChecksumKind>,
    requested_kind: Option<ChecksumKind>,
) -> Result<(), CatalogError> {
    if requested_kind.is_none() || requested_kind == created_with {
        return Ok(());
    }
    let mode = match created_with {
        None => "null",
        Some(ChecksumKind::FullObject) => "FULL_OBJECT",
        Some(ChecksumKind::Composite) => "COMPOSITE",
    };
    let reason = format!(
        "The upload was created using the {mode} checksum mode. The complete request must use the same \
         checksum mode."
    );
    Err(CatalogError::Refused { reason })
}

#[cfg(test)]
mod tests {
    use super::{ExpectedChecksum, check_same_checksum, object_checksum};
    use crate::error::CatalogError;
    use crate::model::records::PartMetadata;
    use quorate_base::codec::object_checksum::{Checksum, ChecksumAlgorithm, ChecksumKind};

    const CRC32: ChecksumAlgorithm = ChecksumAlgorithm::Crc32;
    const SHA256: ChecksumAlgorithm = ChecksumAlgorithm::Sha256;
    const FULL: ChecksumKind = ChecksumKind::FullObject;
    const COMPOSITE: ChecksumKind = ChecksumKind::Composite;

    /// The full-object CRC-32 of "123456789" and the composite CRC-32 of "12345" and "6789",
    /// computed with Python's zlib.
    const FULL_VALUE: &str = "y/Q5Jg==";
    const COMPOSITE_VALUE: &str = "4zspdQ==-2";

    /// Returns the parts "12345" and "6789" with their CRC-32 checksums.
    fn parts() -> Vec<PartMetadata> {
        let part = |(number, size, value): (u16, u64, &str)| {
            let sum = Checksum { algorithm: CRC32, kind: FULL, value: value.to_owned() };
            PartMetadata::new(number, size, vec![sum])
        };
        [(1, 5, "y/U6HA=="), (2, 4, "nbq/hw==")].map(part).into()
    }

    fn expected(algorithm: ChecksumAlgorithm, value: &str) -> ExpectedChecksum {
        ExpectedChecksum { sum: Some((algorithm, value.to_owned())), kind: None }
    }

    fn describe(result: Result<Option<Checksum>, CatalogError>) -> String {
        match result {
            Ok(None) => "no checksum".to_owned(),
            Ok(Some(sum)) => sum.value,
            Err(CatalogError::ChecksumMismatch { .. }) => "mismatch".to_owned(),
            Err(CatalogError::Refused { reason }) => reason,
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn checksum_first_given_at_completion_is_verified_against_the_parts() {
        let of =
            |expected: &ExpectedChecksum| describe(object_checksum(None, Some(expected), &parts()));
        let as_kind = |kind, value| ExpectedChecksum { kind: Some(kind), ..expected(CRC32, value) };

        assert_eq!(describe(object_checksum(None, None, &parts())), "no checksum");
        assert_eq!(of(&expected(CRC32, FULL_VALUE)), FULL_VALUE);
        assert_eq!(of(&expected(CRC32, COMPOSITE_VALUE)), COMPOSITE_VALUE);
        assert_eq!(of(&expected(CRC32, "AAAAAA==")), "mismatch");
        assert_eq!(of(&as_kind(FULL, FULL_VALUE)), FULL_VALUE);
        assert_eq!(of(&as_kind(COMPOSITE, FULL_VALUE)), "mismatch");
        let unknown = of(&expected(SHA256, "AAAA"));
        assert!(unknown.contains("Sha256 checksum of the object cannot be computed"), "{unknown}");
        let kind_alone = of(&ExpectedChecksum { sum: None, kind: Some(FULL) });
        assert!(kind_alone.contains("using the null checksum mode"), "{kind_alone}");
    }

    #[test]
    fn different_algorithm_or_type_is_rejected() {
        let of = |expected: &ExpectedChecksum| {
            describe(object_checksum(Some((CRC32, FULL)), Some(expected), &parts()))
        };

        assert_eq!(of(&ExpectedChecksum::default()), FULL_VALUE);
        assert_eq!(of(&expected(CRC32, FULL_VALUE)), FULL_VALUE);
        assert_eq!(of(&expected(CRC32, COMPOSITE_VALUE)), "mismatch");
        assert_eq!(of(&expected(SHA256, "AAAA")), "mismatch");
        let other_kind =
            of(&ExpectedChecksum { kind: Some(COMPOSITE), ..expected(CRC32, FULL_VALUE) });
        assert!(other_kind.contains("using the FULL_OBJECT checksum mode"), "{other_kind}");
    }

    #[test]
    fn retried_completion_verifies_its_expected_checksum() {
        let stored = [Checksum { algorithm: CRC32, kind: FULL, value: FULL_VALUE.to_owned() }];
        let is_same =
            |expected: &ExpectedChecksum| check_same_checksum(&stored, Some(expected)).is_ok();

        assert!(check_same_checksum(&stored, None).is_ok());
        assert!(is_same(&expected(CRC32, FULL_VALUE)));
        assert!(!is_same(&expected(CRC32, "AAAAAA==")));
        assert!(!is_same(&expected(SHA256, FULL_VALUE)));
        assert!(!is_same(&ExpectedChecksum { sum: None, kind: Some(COMPOSITE) }));
    }
}
