//! The checksum of a completed multipart object. This module computes the stored checksum and
//! compares it with the client's expected value (S3 user guide, "Checking object integrity"). It
//! performs no I/O.
//!
//! A checksum in a completion request is always verified or rejected, and never ignored.

use crate::catalog::checksum::{Checksum, ChecksumAlgorithm, ChecksumKind};
use crate::catalog::error::CatalogError;
use crate::catalog::records::PartFacts;

use super::composite::{CompositeError, combined_checksum, is_meant};

/// The checksum that a client expects when it completes an upload. A field that is `None` is not
/// checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WholeChecksum {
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
pub(in crate::catalog) fn whole_checksum(
    begun_with: Option<(ChecksumAlgorithm, ChecksumKind)>,
    demanded: Option<&WholeChecksum>,
    parts: &[PartFacts],
) -> Result<Option<Checksum>, CatalogError> {
    let given = demanded.and_then(|demanded| demanded.sum.as_ref());
    let named = demanded.and_then(|demanded| demanded.kind);
    let Some((algorithm, kind)) = begun_with else {
        return match given {
            Some((algorithm, value)) => given_at_the_end(*algorithm, value, named, parts).map(Some),
            None => check_kind(None, named).map(|()| None),
        };
    };
    check_kind(Some(kind), named)?;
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
        Some((other, value)) if *other != algorithm || !is_meant(&found, value) => {
            Err(CatalogError::ChecksumMismatch { algorithm })
        }
        _ => Ok(Some(found)),
    }
}

/// Checks that the checksums of an already completed object match those that a retry expects.
///
/// # Errors
/// Returns the same errors as [`whole_checksum`].
pub(super) fn same_checksum(
    made_with: &[Checksum],
    demanded: Option<&WholeChecksum>,
) -> Result<(), CatalogError> {
    let Some(demanded) = demanded else { return Ok(()) };
    check_kind(made_with.first().map(|sum| sum.kind), demanded.kind)?;
    match &demanded.sum {
        Some((algorithm, value))
            if !made_with.iter().any(|sum| sum.algorithm == *algorithm && is_meant(sum, value)) =>
        {
            Err(CatalogError::ChecksumMismatch { algorithm: *algorithm })
        }
        _ => Ok(()),
    }
}

/// Verifies an expected checksum against the parts' checksums, for an upload that was created
/// without an algorithm.
fn given_at_the_end(
    algorithm: ChecksumAlgorithm,
    value: &str,
    named: Option<ChecksumKind>,
    parts: &[PartFacts],
) -> Result<Checksum, CatalogError> {
    // If the client specifies no type, either type may match.
    let is_possible =
        |kind: &ChecksumKind| named.is_none_or(|named| named == *kind) && algorithm.allows(*kind);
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
    let meant = found.into_iter().find(|sum| is_meant(sum, value));
    meant.ok_or(CatalogError::ChecksumMismatch { algorithm })
}

/// Rejects a checksum type that differs from the upload's type. The message copies AWS's wording.
fn check_kind(
    begun_with: Option<ChecksumKind>,
    named: Option<ChecksumKind>,
) -> Result<(), CatalogError> {
    if named.is_none() || named == begun_with {
        return Ok(());
    }
    let mode = match begun_with {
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
    use super::{WholeChecksum, same_checksum, whole_checksum};
    use crate::catalog::checksum::{Checksum, ChecksumAlgorithm, ChecksumKind};
    use crate::catalog::error::CatalogError;
    use crate::catalog::records::PartFacts;

    const CRC32: ChecksumAlgorithm = ChecksumAlgorithm::Crc32;
    const SHA256: ChecksumAlgorithm = ChecksumAlgorithm::Sha256;
    const FULL: ChecksumKind = ChecksumKind::FullObject;
    const COMPOSITE: ChecksumKind = ChecksumKind::Composite;

    /// The full-object CRC-32 of "123456789" and the composite CRC-32 of "12345" and "6789",
    /// computed with Python's zlib.
    const WHOLE: &str = "y/Q5Jg==";
    const OF_SUMS: &str = "4zspdQ==-2";

    /// Returns the parts "12345" and "6789" with their CRC-32 checksums.
    fn parts() -> Vec<PartFacts> {
        let part = |(number, size, value): (u16, u64, &str)| {
            let sum = Checksum { algorithm: CRC32, kind: FULL, value: value.to_owned() };
            PartFacts::new(number, size, vec![sum])
        };
        [(1, 5, "y/U6HA=="), (2, 4, "nbq/hw==")].map(part).into()
    }

    fn demanded(algorithm: ChecksumAlgorithm, value: &str) -> WholeChecksum {
        WholeChecksum { sum: Some((algorithm, value.to_owned())), kind: None }
    }

    fn verdict(made: Result<Option<Checksum>, CatalogError>) -> String {
        match made {
            Ok(None) => "no checksum".to_owned(),
            Ok(Some(sum)) => sum.value,
            Err(CatalogError::ChecksumMismatch { .. }) => "mismatch".to_owned(),
            Err(CatalogError::Refused { reason }) => reason,
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn a_checksum_that_is_given_at_the_end_is_verified_with_those_of_the_parts() {
        let of = |demanded: &WholeChecksum| verdict(whole_checksum(None, Some(demanded), &parts()));
        let as_kind = |kind, value| WholeChecksum { kind: Some(kind), ..demanded(CRC32, value) };

        assert_eq!(verdict(whole_checksum(None, None, &parts())), "no checksum");
        assert_eq!(of(&demanded(CRC32, WHOLE)), WHOLE);
        assert_eq!(of(&demanded(CRC32, OF_SUMS)), OF_SUMS);
        assert_eq!(of(&demanded(CRC32, "AAAAAA==")), "mismatch");
        assert_eq!(of(&as_kind(FULL, WHOLE)), WHOLE);
        assert_eq!(of(&as_kind(COMPOSITE, WHOLE)), "mismatch");
        let unknown = of(&demanded(SHA256, "AAAA"));
        assert!(unknown.contains("Sha256 checksum of the object cannot be computed"), "{unknown}");
        let kind_alone = of(&WholeChecksum { sum: None, kind: Some(FULL) });
        assert!(kind_alone.contains("using the null checksum mode"), "{kind_alone}");
    }

    #[test]
    fn another_checksum_than_the_upload_was_begun_with_is_refused() {
        let of = |demanded: &WholeChecksum| {
            verdict(whole_checksum(Some((CRC32, FULL)), Some(demanded), &parts()))
        };

        assert_eq!(of(&WholeChecksum::default()), WHOLE);
        assert_eq!(of(&demanded(CRC32, WHOLE)), WHOLE);
        assert_eq!(of(&demanded(CRC32, OF_SUMS)), "mismatch");
        assert_eq!(of(&demanded(SHA256, "AAAA")), "mismatch");
        let other_kind = of(&WholeChecksum { kind: Some(COMPOSITE), ..demanded(CRC32, WHOLE) });
        assert!(other_kind.contains("using the FULL_OBJECT checksum mode"), "{other_kind}");
    }

    #[test]
    fn a_repeated_completion_is_held_to_the_checksum_that_it_demands() {
        let made_with = [Checksum { algorithm: CRC32, kind: FULL, value: WHOLE.to_owned() }];
        let is_same = |demanded: &WholeChecksum| same_checksum(&made_with, Some(demanded)).is_ok();

        assert!(same_checksum(&made_with, None).is_ok());
        assert!(is_same(&demanded(CRC32, WHOLE)));
        assert!(!is_same(&demanded(CRC32, "AAAAAA==")));
        assert!(!is_same(&demanded(SHA256, WHOLE)));
        assert!(!is_same(&WholeChecksum { sum: None, kind: Some(COMPOSITE) }));
    }
}
