//! Tags of buckets and objects.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde::{Serialize, Serializer};

/// Maximum length of a tag key, in characters.
const MAX_KEY_CHARS: usize = 128;
/// Maximum length of a tag value, in characters.
const MAX_VALUE_CHARS: usize = 256;

/// Set of key-value tags. Insertion order is preserved, because clients expect to read back what
/// they set. Equality ignores the order.
#[derive(Clone, Debug, Default, Eq)]
pub struct Tags(Vec<(String, String)>);

/// Error for tags that S3 does not allow (S3 user guide, "Tag naming and usage conventions").
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTag {
    /// There are too many tags.
    #[error("There can be no more than {most} tags.")]
    TooMany {
        /// Maximum number of tags.
        most: usize,
    },
    /// A key appears twice.
    #[error("Cannot provide multiple Tags with the same key")]
    Repeated,
    /// A key is empty, is too long or contains an invalid character.
    #[error("The TagKey you have provided is invalid")]
    Key,
    /// A value is too long or contains an invalid character.
    #[error("The TagValue you have provided is invalid")]
    Value,
    /// A key has the reserved prefix `aws:`.
    #[error("System tags cannot be added/updated by requester")]
    Reserved,
}

/// The rules that a set of tags must satisfy.
#[derive(Clone, Copy)]
enum Rules {
    NewWrite,
    SizesOnly,
}

impl Tags {
    /// The maximum number of tags that a request may give an object or a rule, as in Amazon S3.
    pub const OBJECT_MAX: usize = 10;
    /// The maximum number of tags on a bucket, as in Amazon S3.
    pub const BUCKET_MAX: usize = 50;

    /// The maximum number of tags that a stored object can have. An S3 request can set only ten, but
    /// an import keeps all tags of an object from a store that allows more.
    pub const STORED_MAX: usize = 50;

    /// Validates `pairs` and builds a set of at most `most` tags.
    ///
    /// # Errors
    /// Returns [`InvalidTag`] for the first rule that is violated.
    pub fn new(
        pairs: impl IntoIterator<Item = (String, String)>,
        most: usize,
    ) -> Result<Self, InvalidTag> {
        Self::build(&mut pairs.into_iter(), most, Rules::NewWrite)
    }

    /// Builds a set from the tags that another store has accepted. Only their sizes are limited, so
    /// they may have any character and the prefix `aws:`.
    ///
    /// # Errors
    /// Returns [`InvalidTag`] for an empty or repeated key, and for tags that exceed a limit.
    pub fn imported(pairs: impl IntoIterator<Item = (String, String)>) -> Result<Self, InvalidTag> {
        Self::build(&mut pairs.into_iter(), Self::STORED_MAX, Rules::SizesOnly)
    }

    fn build(
        pairs: &mut dyn Iterator<Item = (String, String)>,
        most: usize,
        rules: Rules,
    ) -> Result<Self, InvalidTag> {
        let is_new = matches!(rules, Rules::NewWrite);
        let is_valid = |text: &str, max_chars: usize| {
            text.chars().count() <= max_chars && (!is_new || text.chars().all(is_tag_char))
        };
        let mut tags = Self::default();
        for (key, value) in pairs {
            if key.is_empty() || !is_valid(&key, MAX_KEY_CHARS) {
                return Err(InvalidTag::Key);
            }
            if !is_valid(&value, MAX_VALUE_CHARS) {
                return Err(InvalidTag::Value);
            }
            if is_new && key.to_ascii_lowercase().starts_with("aws:") {
                return Err(InvalidTag::Reserved);
            }
            if tags.get(&key).is_some() {
                return Err(InvalidTag::Repeated);
            }
            tags.0.push((key, value));
            if tags.len() > most {
                return Err(InvalidTag::TooMany { most });
            }
        }
        Ok(tags)
    }

    /// Returns whether there are no tags.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the number of tags.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the value of the tag with this key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&str> {
        self.iter().find(|(other, _)| *other == key).map(|(_, value)| value)
    }

    /// Iterates over the keys and values in insertion order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

impl PartialEq for Tags {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().all(|(key, value)| other.get(key) == Some(value))
    }
}

impl Serialize for Tags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Tags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(OrderedTagsVisitor)
    }
}

struct OrderedTagsVisitor;

impl<'de> Visitor<'de> for OrderedTagsVisitor {
    type Value = Tags;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map of tags")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Tags, A::Error> {
        let mut tags = Tags::default();
        while let Some(tag) = entries.next_entry()? {
            tags.0.push(tag);
        }
        Ok(tags)
    }
}

/// Returns whether `c` is a letter, a digit or a space of any script, or one of `_.:/=+-@`.
fn is_tag_char(c: char) -> bool {
    c.is_alphanumeric() || (c.is_whitespace() && !c.is_control()) || "_.:/=+-@".contains(c)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{InvalidTag, Tags};
    use quorate_base::codec::{decode_message, encode_message};

    fn owned((key, value): (&str, &str)) -> (String, String) {
        (key.into(), value.into())
    }

    fn tags(pairs: &[(&str, &str)]) -> Result<Tags, InvalidTag> {
        Tags::new(pairs.iter().map(|(key, value)| ((*key).into(), (*value).into())), 3)
    }

    #[test]
    fn tags_keep_their_order_but_compare_unordered() {
        let input = [("b", "2"), ("a", "")];
        let tags = tags(&input).unwrap();

        let read: Tags = decode_message(&encode_message(&tags).unwrap()).unwrap();

        assert_eq!(read.iter().collect::<Vec<_>>(), input);
        assert_eq!(read, Tags::new([("a", ""), ("b", "2")].map(owned), 3).unwrap());
        assert_ne!(read, Tags::new([("a", ""), ("b", "3")].map(owned), 3).unwrap());
    }

    #[test]
    fn tags_are_stored_as_a_map() {
        let tags = tags(&[("a", "1"), ("b", "2")]).unwrap();
        let map = BTreeMap::from([("a", "1"), ("b", "2")]);

        assert_eq!(encode_message(&tags).unwrap(), encode_message(&map).unwrap());
    }

    #[test]
    fn imported_tags_are_limited_only_in_size() {
        let odd = [("aws:cloudformation:stack-id", "a,b"), ("<é&>", "50%\t")];

        assert_eq!(Tags::imported(odd.map(owned)).unwrap().iter().collect::<Vec<_>>(), odd);
        assert_eq!(Tags::imported([owned(("k", &"v".repeat(257)))]), Err(InvalidTag::Value));
    }

    #[test]
    fn each_rule_has_its_own_error() {
        let (long, longer) = ("k".repeat(129), "v".repeat(257));
        for (pairs, expected) in [
            (&[("a", "1"), ("a", "2")][..], InvalidTag::Repeated),
            (&[("a", ""), ("b", ""), ("c", ""), ("d", "")], InvalidTag::TooMany { most: 3 }),
            (&[("", "1")], InvalidTag::Key),
            (&[("a<b", "1")], InvalidTag::Key),
            (&[(&long, "1")], InvalidTag::Key),
            (&[("a", &longer)], InvalidTag::Value),
            (&[("a", "\n")], InvalidTag::Value),
            (&[("AWS:x", "1")], InvalidTag::Reserved),
        ] {
            assert_eq!(tags(pairs), Err(expected), "{pairs:?}");
        }
        assert!(tags(&[("größe ü/+-=._:@", "naïve 1")]).is_ok());
    }
}
