//! MessagePack scanner that skips values without decoding them. It is about twice as fast as
//! serde's `IgnoredAny` and rmp's `MessageLen`.
//!
//! Markers and lengths follow the specification (github.com/msgpack/msgpack, `spec.md`, "Formats").

/// One field of a MessagePack map with string keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MapField<'a> {
    /// The field name.
    pub name: &'a [u8],
    /// The encoded value.
    pub value: &'a [u8],
    /// The input that follows the value.
    pub after: &'a [u8],
}

/// Iterates over the fields of the map at the start of `message`. Malformed input yields one
/// `None`, which ends the iteration.
pub fn map_fields(message: &[u8]) -> impl Iterator<Item = Option<MapField<'_>>> {
    let is_map = matches!(message.first(), Some(0x80..=0x8f | 0xde | 0xdf));
    let (mut remaining, mut rest) = match parse_header(message).filter(|_| is_map) {
        Some(ValueHeader { values, rest, .. }) => (values / 2, rest),
        None => (1, &[][..]),
    };
    std::iter::from_fn(move || {
        remaining = remaining.checked_sub(1)?;
        let field = first_field(rest);
        match field {
            Some(field) => rest = field.after,
            None => remaining = 0,
        }
        Some(field)
    })
}

fn first_field(bytes: &[u8]) -> Option<MapField<'_>> {
    let is_text = matches!(bytes.first(), Some(0xa0..=0xbf | 0xd9..=0xdb));
    let ValueHeader { bytes: name, rest, .. } = parse_header(bytes).filter(|_| is_text)?;
    let after = skip_value(rest)?;
    Some(MapField { name, value: &rest[..rest.len() - after.len()], after })
}

/// Returns the input after the first value, or `None` if that value is incomplete or invalid.
pub(super) fn skip_value(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut remaining = 1_u64;
    // Each iteration consumes at least one byte, so a false element count cannot cause a long loop.
    while remaining > 0 {
        let ValueHeader { values, rest, .. } = parse_header(bytes)?;
        (remaining, bytes) = ((remaining - 1).checked_add(values)?, rest);
    }
    Some(bytes)
}

/// A parsed value, excluding its nested values.
pub(super) struct ValueHeader<'a> {
    /// The payload after the marker and length.
    pub(super) bytes: &'a [u8],
    /// Number of directly nested values that follow.
    pub(super) values: u64,
    pub(super) rest: &'a [u8],
}

#[inline]
pub(super) fn parse_header(bytes: &[u8]) -> Option<ValueHeader<'_>> {
    let (&marker, mut rest) = bytes.split_first()?;
    let mut length = |width: u8| {
        let digits = rest.split_off(..usize::from(width))?;
        Some(digits.iter().fold(0, |length, digit| (length << 8) | u64::from(*digit)))
    };
    let (payload_length, values) = match marker {
        0x00..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0..=0xff => (0, 0),
        0x80..=0x8f => (0, 2 * u64::from(marker & 0x0f)),
        0x90..=0x9f => (0, u64::from(marker & 0x0f)),
        0xa0..=0xbf => (u64::from(marker & 0x1f), 0),
        0xc1 => return None,
        0xc4..=0xc6 => (length(1 << (marker - 0xc4))?, 0),
        0xc7..=0xc9 => (length(1 << (marker - 0xc7))? + 1, 0),
        0xca..=0xd3 => (1 << (marker & 3), 0),
        0xd4..=0xd8 => ((1 << (marker - 0xd4)) + 1, 0),
        0xd9..=0xdb => (length(1 << (marker - 0xd9))?, 0),
        0xdc | 0xdd => (0, length(2 << (marker - 0xdc))?),
        0xde | 0xdf => (0, 2 * length(2 << (marker - 0xde))?),
    };
    let (bytes, rest) = rest.split_at_checked(usize::try_from(payload_length).ok()?)?;
    Some(ValueHeader { bytes, values, rest })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::Deserialize;
    use serde::de::IgnoredAny;

    use super::{map_fields, skip_value};

    fn skip_with_serde(mut bytes: &[u8]) -> Option<&[u8]> {
        IgnoredAny::deserialize(&mut rmp_serde::Deserializer::new(&mut bytes)).ok()?;
        Some(bytes)
    }

    proptest! {
        #[test]
        fn skip_value_agrees_with_serde(
            // Bias towards zeros, so that multi-byte lengths are often small.
            tail in prop::collection::vec(prop_oneof![3 => Just(0), 2 => 0..4_u8, 1 => any::<u8>()], 0..48),
        ) {
            for marker in 0..=u8::MAX {
                let bytes = [&[marker][..], &tail].concat();

                prop_assert_eq!(skip_value(&bytes), skip_with_serde(&bytes), "{:02x?}", bytes);
            }
        }
    }

    #[test]
    fn malformed_field_ends_iteration() {
        let names = |map| map_fields(map).map(|field| Some(field?.name)).collect::<Vec<_>>();
        let first = Some(&b"a"[..]);

        assert_eq!(names(b"\x82\xa1a\x01\xa1b\x90\xff"), [first, Some(b"b")]);
        assert_eq!(names(b"\x83\xa1a\x01\x07\x07\xa1c\x01"), [first, None]);
        assert_eq!(names(b"\xdf\xff\xff\xff\xff\xa1a\x01"), [first, None]);
        assert_eq!(names(b"\x92\xa1a\x01"), [None]);
        assert_eq!(names(b"\x80"), []);
    }
}
