//! The spelling of a notification rule's key filter.
//!
//! A stored filter is always literal, so every release evaluates it alike. Its spelling lets a client
//! read the filter as it was written. `NotificationRule` is exported and cannot gain a field, so the
//! spelling occupies bits 7 to 13 of `position`, which affects only the order of a rendered
//! configuration. A bucket has at most 100 rules.

use super::notification::NotificationRule;

const SHIFT: u16 = 7;
const MASK: u16 = 0x7f << SHIFT;
const ENCODED: u8 = 1 << 6;

/// The way in which a client wrote a key filter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FilterSpelling {
    /// The filter needed no decoding, or a release that did not decode filters stored it.
    Plain,
    /// The filter looks URL-encoded, but its client means it literally.
    Verbatim,
    /// The filter was URL-encoded, in a style below [`Self::STYLES`].
    Encoded(u8),
}

impl FilterSpelling {
    /// The number of styles of URL encoding that a rule can record.
    pub const STYLES: u8 = ENCODED;

    /// Returns the spelling of a stored rule.
    #[must_use]
    pub fn of(rule: &NotificationRule) -> Self {
        match ((rule.position & MASK) >> SHIFT).to_le_bytes()[0] {
            0 => Self::Plain,
            bits if bits < ENCODED => Self::Verbatim,
            bits => Self::Encoded(bits - ENCODED),
        }
    }

    /// Returns `position` with this spelling.
    #[must_use]
    pub fn record_in(self, position: u16) -> u16 {
        let bits = match self {
            Self::Plain => 0,
            Self::Verbatim => 1,
            Self::Encoded(style) => ENCODED | (style % Self::STYLES),
        };
        (position & !MASK) | (u16::from(bits) << SHIFT)
    }

    /// Returns whether Amazon S3 would decode the stored filter, and its client may expect that.
    #[must_use]
    pub fn is_undecoded(rule: &NotificationRule) -> bool {
        let is_escape = |it: &[u8]| it[0] == b'%' && it[1..].iter().all(u8::is_ascii_hexdigit);
        let looks_encoded =
            |text: &str| text.contains('+') || text.as_bytes().windows(3).any(is_escape);
        Self::of(rule) == Self::Plain
            && !rule.arn.starts_with("arn:minio:")
            && (looks_encoded(&rule.prefix) || looks_encoded(&rule.suffix))
    }
}
