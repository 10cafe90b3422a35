//! Parsing of byte ranges (RFC 9110 §14, as S3 applies it). This module does no I/O.

use std::ops::Range;

/// The result of applying a `Range` header to an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RequestedRange {
    /// The whole object. As in S3, multiple ranges and malformed ranges are ignored.
    Whole,
    /// This byte range of the object.
    Part(Range<u64>),
    /// The range selects no bytes of the object, which results in a 416 response.
    Unsatisfiable,
}

/// Applies the `Range` header value `header` to an object of `size` bytes.
pub(crate) fn parse(header: &str, size: u64) -> RequestedRange {
    let Some((first, last)) = header
        .trim()
        .strip_prefix("bytes=")
        .filter(|ranges| !ranges.contains(','))
        .and_then(|range| range.trim().split_once('-'))
    else {
        return RequestedRange::Whole;
    };
    match (number(first), number(last)) {
        (None, None) => RequestedRange::Whole,
        (None, Some(_)) if !first.is_empty() => RequestedRange::Whole,
        (None, Some(suffix)) => within(size.saturating_sub(suffix)..size),
        (Some(_), None) if !last.is_empty() => RequestedRange::Whole,
        (Some(first), None) => within(first..size),
        (Some(first), Some(last)) if first > last => RequestedRange::Whole,
        (Some(first), Some(last)) => within(first..size.min(last.saturating_add(1))),
    }
}

/// Parses `x-amz-copy-source-range`, which must specify both ends. Returns `None` if it is
/// malformed.
pub(crate) fn parse_exact(header: &str) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let (first, last) = (number(first)?, number(last)?);
    (first <= last).then(|| first..last.saturating_add(1))
}

fn within(range: Range<u64>) -> RequestedRange {
    if range.is_empty() { RequestedRange::Unsatisfiable } else { RequestedRange::Part(range) }
}

fn number(text: &str) -> Option<u64> {
    let plain = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    // A number that overflows 64 bits saturates.
    plain.then(|| text.parse().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, proptest};

    use super::{RequestedRange, parse, parse_exact};

    #[test]
    fn ranges_are_parsed_as_in_s3() {
        for (header, expected) in [
            ("bytes=0-0", RequestedRange::Part(0..1)),
            ("bytes=4-7", RequestedRange::Part(4..8)),
            ("bytes=4-", RequestedRange::Part(4..10)),
            ("bytes=4-99999999999999999999999", RequestedRange::Part(4..10)),
            ("bytes=-3", RequestedRange::Part(7..10)),
            ("bytes=-99", RequestedRange::Part(0..10)),
            ("bytes=-0", RequestedRange::Unsatisfiable),
            ("bytes=10-", RequestedRange::Unsatisfiable),
            ("bytes=40-50", RequestedRange::Unsatisfiable),
            ("bytes=5-4", RequestedRange::Whole),
            ("bytes=0-1,3-4", RequestedRange::Whole),
            ("bytes=-", RequestedRange::Whole),
            ("bytes=a-b", RequestedRange::Whole),
            ("items=0-1", RequestedRange::Whole),
        ] {
            assert_eq!(parse(header, 10), expected, "{header}");
        }
        assert_eq!(parse("bytes=0-", 0), RequestedRange::Unsatisfiable);
        assert_eq!(parse("bytes=-1", 0), RequestedRange::Unsatisfiable);
        assert_eq!(parse_exact("bytes=0-9"), Some(0..10));
        assert_eq!(parse_exact("bytes=5-"), None);
        assert_eq!(parse_exact("bytes=5-4"), None);
    }

    proptest! {
        #[test]
        fn a_parsed_range_is_within_the_object(header: String, size: u64) {
            for header in [header.clone(), format!("bytes={header}")] {
                if let RequestedRange::Part(range) = parse(&header, size) {
                    prop_assert!(range.start < range.end && range.end <= size);
                }
            }
        }
    }
}
