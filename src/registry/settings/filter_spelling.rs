//! The spelling of a notification rule's key filter, and the stored form of a rule.
//!
//! A rule's filter is always literal. Its spelling lets a client read the filter as it was written.

use serde::{Deserialize, Serialize};

use super::notification::{DestinationKind, NotificationRule};

/// The way in which a client wrote a key filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FilterSpelling {
    /// The URL encoding of the prefix and the suffix.
    pub encoding: FilterEncoding,
    /// Whether the prefix ended with MinIO's `*`.
    pub prefix_wildcard: bool,
    /// Whether the suffix started with MinIO's `*`.
    pub suffix_wildcard: bool,
}

/// The URL encoding of a key filter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FilterEncoding {
    /// The filter needed no decoding, or a release that did not decode filters stored it.
    #[default]
    Plain,
    /// The filter looks URL-encoded, but its client means it literally.
    Verbatim,
    /// The filter was URL-encoded.
    Encoded(EncodingStyle),
}

/// The choices in which common URL encoders differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EncodingStyle {
    /// Whether the ASCII punctuation that no other field covers is escaped.
    pub punctuation: bool,
    /// Whether characters outside ASCII are escaped.
    pub non_ascii: bool,
    /// Whether `!*'()` are escaped.
    pub marks: bool,
    /// Whether `/` is escaped.
    pub slash: bool,
    /// Whether a space becomes `%20` instead of `+`.
    pub space: bool,
    /// Whether hexadecimal digits are in lowercase.
    pub lowercase: bool,
}

impl EncodingStyle {
    /// Returns every style, starting with those that escape the least.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..ENCODED).map(Self::from_bits)
    }

    fn from_bits(bits: u16) -> Self {
        let [punctuation, non_ascii, marks, slash, space, lowercase] =
            std::array::from_fn(|index| bits & (1 << index) != 0);
        Self { punctuation, non_ascii, marks, slash, space, lowercase }
    }

    fn bits(self) -> u16 {
        let Self { punctuation, non_ascii, marks, slash, space, lowercase } = self;
        let flags = [punctuation, non_ascii, marks, slash, space, lowercase].into_iter();
        flags.enumerate().map(|(index, flag)| u16::from(flag) << index).sum()
    }
}

impl NotificationRule {
    /// Returns whether Amazon S3 would decode the filter, and its client may expect that.
    #[must_use]
    pub fn is_undecoded(&self) -> bool {
        let is_escape = |it: &[u8]| it[0] == b'%' && it[1..].iter().all(u8::is_ascii_hexdigit);
        let looks_encoded =
            |text: &str| text.contains('+') || text.as_bytes().windows(3).any(is_escape);
        self.spelling.encoding == FilterEncoding::Plain
            && !self.arn.starts_with("arn:minio:")
            && (looks_encoded(&self.prefix) || looks_encoded(&self.suffix))
    }

    /// Marks a new filter that only looks URL-encoded, so that no health check reports it.
    #[must_use]
    pub fn taken_literally(mut self) -> Self {
        if self.is_undecoded() {
            self.spelling.encoding = FilterEncoding::Verbatim;
        }
        self
    }
}

/// A [`NotificationRule`] on disk and in peer messages.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct StoredRule {
    id: String,
    arn: String,
    events: Vec<String>,
    prefix: String,
    suffix: String,
    kind: DestinationKind,
    /// From the lowest bit: seven bits of position, seven of encoding, and the two wildcards.
    position: u16,
}

const SEVEN_BITS: u16 = 0x7f;
const ENCODING_SHIFT: u16 = 7;
/// The bit of the encoding that marks the six bits below it as an [`EncodingStyle`].
const ENCODED: u16 = 1 << 6;
const SUFFIX_WILDCARD: u16 = 1 << 14;
const PREFIX_WILDCARD: u16 = 1 << 15;

impl From<StoredRule> for NotificationRule {
    fn from(stored: StoredRule) -> Self {
        let StoredRule { id, arn, events, prefix, suffix, kind, position: bits } = stored;
        let spelling = FilterSpelling {
            encoding: match (bits >> ENCODING_SHIFT) & SEVEN_BITS {
                0 => FilterEncoding::Plain,
                1..ENCODED => FilterEncoding::Verbatim,
                style => FilterEncoding::Encoded(EncodingStyle::from_bits(style)),
            },
            prefix_wildcard: bits & PREFIX_WILDCARD != 0,
            suffix_wildcard: bits & SUFFIX_WILDCARD != 0,
        };
        Self { id, arn, events, prefix, suffix, kind, position: bits & SEVEN_BITS, spelling }
    }
}

impl From<NotificationRule> for StoredRule {
    fn from(rule: NotificationRule) -> Self {
        let NotificationRule { id, arn, events, prefix, suffix, kind, position, spelling } = rule;
        let encoding = match spelling.encoding {
            FilterEncoding::Plain => 0,
            FilterEncoding::Verbatim => 1,
            FilterEncoding::Encoded(style) => ENCODED | style.bits(),
        };
        let position = position.min(SEVEN_BITS)
            | (encoding << ENCODING_SHIFT)
            | (u16::from(spelling.prefix_wildcard) * PREFIX_WILDCARD)
            | (u16::from(spelling.suffix_wildcard) * SUFFIX_WILDCARD);
        Self { id, arn, events, prefix, suffix, kind, position }
    }
}

#[cfg(test)]
mod tests {
    use super::FilterEncoding::{Encoded, Plain, Verbatim};
    use super::{EncodingStyle, FilterSpelling, NotificationRule};
    use quorate_base::codec::{decode_message, encode_message};

    const BEFORE_POSITION: &[u8] = b"\x87\xa2id\xa1i\xa3arn\xa1a\xa6events\x91\xa1e\xa6prefix\xa1p\
        \xa6suffix\xa1s\xa4kind\xa5Queue\xa8position";

    #[test]
    fn the_stored_bytes_of_a_rule_are_fixed() {
        let none = EncodingStyle::default();
        let encoded = |style| FilterSpelling { encoding: Encoded(style), ..<_>::default() };
        let literal = |encoding, [prefix_wildcard, suffix_wildcard]: [bool; 2]| FilterSpelling {
            encoding,
            prefix_wildcard,
            suffix_wildcard,
        };
        for (spelling, position) in [
            (literal(Plain, [false, false]), &b"\x63"[..]),
            (literal(Verbatim, [false, false]), b"\xcc\xe3"),
            (literal(Plain, [true, false]), b"\xcd\x80\x63"),
            (literal(Verbatim, [false, true]), b"\xcd\x40\xe3"),
            (encoded(none), b"\xcd\x20\x63"),
            (encoded(EncodingStyle { punctuation: true, ..none }), b"\xcd\x20\xe3"),
            (encoded(EncodingStyle { non_ascii: true, ..none }), b"\xcd\x21\x63"),
            (encoded(EncodingStyle { marks: true, ..none }), b"\xcd\x22\x63"),
            (encoded(EncodingStyle { slash: true, ..none }), b"\xcd\x24\x63"),
            (encoded(EncodingStyle { space: true, ..none }), b"\xcd\x28\x63"),
            (encoded(EncodingStyle { lowercase: true, ..none }), b"\xcd\x30\x63"),
        ] {
            let [id, arn, event, prefix, suffix] = ["i", "a", "e", "p", "s"].map(str::to_owned);
            let (events, kind) = (vec![event], <_>::default());
            let rule =
                NotificationRule { id, arn, events, prefix, suffix, kind, position: 99, spelling };
            let bytes = [BEFORE_POSITION, position].concat();

            assert_eq!(encode_message(&rule).unwrap(), bytes, "{spelling:?}");
            assert_eq!(decode_message::<NotificationRule>(&bytes).unwrap(), rule);
        }
    }
}
