//! One field of a stored value, apart from the others: it can be replaced without writing anew what
//! this release may not know.

use super::encoded::{Named, fields};
use super::format::{Format, payload_of};

/// A field of a stored value, and all that stands around it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Field<'a> {
    /// What stands before the field's value, the format number included.
    pub before: &'a [u8],
    /// The field's value, encoded.
    pub value: &'a [u8],
    /// What follows it.
    pub after: &'a [u8],
}

impl<'a> Field<'a> {
    /// The field `name` of a stored `T`; `None` if that has none, or is in another format than this
    /// release writes.
    #[must_use]
    pub fn of<T: Format>(stored: &'a [u8], name: &str) -> Option<Self> {
        let mut whole = fields(payload_of::<T>(stored)?).flatten();
        let Named { value, after, .. } = whole.find(|field| field.name == name.as_bytes())?;
        Some(Self { before: &stored[..stored.len() - value.len() - after.len()], value, after })
    }

    /// The stored value with this one in the field's place.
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
    fn a_field_is_replaced_and_all_else_stays() {
        let stored = encode_format(&sample("here")).unwrap();
        let there = sample("there, which is longer");

        let field = Field::of::<Sample>(&stored, "place").unwrap();
        let replaced = field.with(&encode_message(&there.place).unwrap());

        assert_eq!(field.with(field.value), stored);
        assert_eq!(decode_format::<Sample>(&replaced).unwrap(), there);
    }

    #[test]
    fn a_field_is_found_among_very_many() {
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
    fn what_has_no_such_field_has_none() {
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
