//! Access to a single field of a stored value. A field is replaced without decoding the whole
//! value, which preserves fields that are unknown to this release.

use super::format::{Format, payload_of};
use super::msgpack_scan::{MapField, map_fields};

/// A field of a stored value, with the bytes before and after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    /// The bytes before the field's value, including the format number.
    pub before: &'a [u8],
    /// The encoded value of the field.
    pub value: &'a [u8],
    /// The bytes after the field's value.
    pub after: &'a [u8],
}

impl<'a> Field<'a> {
    /// Finds the field `name` in a stored `T`. Returns `None` if the field is missing, or if the
    /// value is in a format that this release does not write.
    #[must_use]
    pub fn of<T: Format>(stored: &'a [u8], name: &str) -> Option<Self> {
        let mut valid_fields = map_fields(payload_of::<T>(stored)?).flatten();
        let MapField { value, after, .. } =
            valid_fields.find(|field| field.name == name.as_bytes())?;
        Some(Self { before: &stored[..stored.len() - value.len() - after.len()], value, after })
    }

    /// Returns the stored value with this field replaced by `value`.
    #[must_use]
    pub fn with(&self, value: &[u8]) -> Vec<u8> {
        [self.before, value, self.after].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::Field;
    use crate::codec::{Format, decode_format, encode_format, encode_message};
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        name: String,
        place: BTreeMap<String, Vec<u8>>,
        count: u64,
    }

    impl Format for Sample {
        const NAME: &'static str = "sample";
        const NUMBER: u16 = 3;
    }

    fn sample(place: &str) -> Sample {
        let place = BTreeMap::from([(place.to_owned(), vec![1, 2, 3])]);
        Sample { name: "n".to_owned(), place, count: 7 }
    }

    #[test]
    fn replacing_field_preserves_other_bytes() {
        let stored = encode_format(&sample("here")).unwrap();
        let there = sample("there, which is longer");

        let field = Field::of::<Sample>(&stored, "place").unwrap();
        let replaced = field.with(&encode_message(&there.place).unwrap());

        assert_eq!(field.with(field.value), stored);
        assert_eq!(decode_format::<Sample>(&replaced).unwrap(), there);
    }

    #[test]
    fn field_is_found_in_large_map() {
        let fields: BTreeMap<String, u32> =
            (0..70_000).map(|number| (format!("{number:05}"), number)).collect();
        for count in [15, 16, 70_000] {
            let some: BTreeMap<_, _> = fields.iter().take(count).collect();
            let stored = [&3_u16.to_le_bytes()[..], &encode_message(&some).unwrap()].concat();

            let field = Field::of::<Sample>(&stored, "00014").unwrap();

            assert_eq!(field.value, [14], "{count} fields");
        }
    }

    #[test]
    fn missing_field_returns_none() {
        let stored = encode_format(&sample("here")).unwrap();
        let mut older = stored.clone();
        older[0] = 2;

        assert_eq!(Field::of::<Sample>(&stored, "other"), None);
        assert_eq!(Field::of::<Sample>(&older, "place"), None);
        for length in 0..stored.len() {
            assert_eq!(Field::of::<Sample>(&stored[..length], "other"), None);
        }
    }
}
