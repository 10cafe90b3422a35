//! LDAP search filters (RFC 4515) with placeholders: `%s` for the user name, and `%d` for the
//! user's distinguished name.
//!
//! The operator's filter is parsed before any placeholder is replaced, and a replacement becomes
//! part of an encoded value. A user name therefore cannot change the structure of a filter or act
//! as a wildcard.

use super::ber::{OCTET_STRING, SEQUENCE, constructed, element, string};

/// Maximum nesting of `&`, `|` and `!`.
const DEPTH_MAX: usize = 16;

const AND: u8 = 0xa0;
const OR: u8 = 0xa1;
const NOT: u8 = 0xa2;
const EQUAL: u8 = 0xa3;
const SUBSTRINGS: u8 = 0xa4;
const GREATER_OR_EQUAL: u8 = 0xa5;
const LESS_OR_EQUAL: u8 = 0xa6;
const PRESENT: u8 = 0x87;
const APPROXIMATE: u8 = 0xa8;
const EXTENSIBLE: u8 = 0xa9;

/// The error for text that is not a search filter.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid LDAP filter: expected a value such as (&(objectClass=person)(uid=%s))")]
pub struct InvalidFilter;

/// The values that replace the placeholders.
#[derive(Clone, Copy)]
pub(super) struct Placeholders<'a> {
    pub(super) username: &'a str,
    pub(super) dn: &'a str,
}

/// Checks the syntax of a filter.
pub fn check_filter(filter: &str) -> Result<(), InvalidFilter> {
    encode(filter, Placeholders { username: "name", dn: "cn=name" }).map(drop)
}

/// Encodes a filter for a search request.
pub(super) fn encode(filter: &str, values: Placeholders<'_>) -> Result<Vec<u8>, InvalidFilter> {
    match values.filter(filter.trim(), 0) {
        Some((encoded, "")) => Ok(encoded),
        _ => Err(InvalidFilter),
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-.;_".contains(c))
}

impl Placeholders<'_> {
    /// Encodes the filter at the start of `text`, and returns it with the remaining text.
    fn filter(self, text: &str, depth: usize) -> Option<(Vec<u8>, &str)> {
        let text = text.strip_prefix('(').filter(|_| depth < DEPTH_MAX)?;
        let tag = match text.chars().next()? {
            '&' => AND,
            '|' => OR,
            '!' => NOT,
            _ => {
                let (item, rest) = text.split_once(')')?;
                return Some((self.comparison(item)?, rest));
            }
        };
        let (mut parts, mut rest) = (Vec::new(), &text[1..]);
        while rest.starts_with('(') {
            let (part, after) = self.filter(rest, depth + 1)?;
            parts.push(part);
            rest = after;
        }
        let is_complete = if tag == NOT { parts.len() == 1 } else { !parts.is_empty() };
        Some((constructed(tag, &parts), rest.strip_prefix(')').filter(|_| is_complete)?))
    }

    fn comparison(self, item: &str) -> Option<Vec<u8>> {
        let (left, value) = item.split_once('=')?;
        if let Some(left) = left.strip_suffix(':') {
            return self.extensible(left, value);
        }
        let operators = [('>', GREATER_OR_EQUAL), ('<', LESS_OR_EQUAL), ('~', APPROXIMATE)];
        let (attribute, tag) = operators
            .into_iter()
            .find_map(|(sign, tag)| Some((left.strip_suffix(sign)?, tag)))
            .unwrap_or((left, EQUAL));
        if !is_name(attribute) {
            return None;
        }
        Some(match (tag, value) {
            (EQUAL, "*") => element(PRESENT, attribute.as_bytes()),
            (EQUAL, _) if value.contains('*') => {
                constructed(SUBSTRINGS, &[string(attribute), self.substrings(value)?])
            }
            _ => constructed(tag, &[string(attribute), element(OCTET_STRING, &self.value(value)?)]),
        })
    }

    fn substrings(self, pattern: &str) -> Option<Vec<u8>> {
        let last = pattern.matches('*').count();
        let mut parts = Vec::new();
        for (index, piece) in pattern.split('*').enumerate().filter(|(_, it)| !it.is_empty()) {
            let position = match index {
                0 => 0x80,
                _ if index == last => 0x82,
                _ => 0x81,
            };
            parts.push(element(position, &self.value(piece)?));
        }
        (!parts.is_empty()).then(|| constructed(SEQUENCE, &parts))
    }

    /// Encodes `attribute:dn:rule:=value`, in which each part before the value is optional. Active
    /// Directory resolves nested groups with such a rule.
    fn extensible(self, left: &str, value: &str) -> Option<Vec<u8>> {
        let names: Vec<&str> = left.split(':').collect();
        let (attribute, matches_dn, rule) = match names[..] {
            [attribute] => (attribute, false, ""),
            [attribute, "dn"] => (attribute, true, ""),
            [attribute, rule] => (attribute, false, rule),
            [attribute, "dn", rule] => (attribute, true, rule),
            _ => return None,
        };
        let mut parts = Vec::new();
        for (tag, name) in [(0x81, rule), (0x82, attribute)] {
            if !name.is_empty() {
                parts.push(is_name(name).then(|| element(tag, name.as_bytes()))?);
            }
        }
        if parts.is_empty() {
            return None;
        }
        parts.push(element(0x83, &self.value(value)?));
        parts.extend(matches_dn.then(|| element(0x84, &[0xff])));
        Some(constructed(EXTENSIBLE, &parts))
    }

    /// Decodes the escapes in a value, and replaces its placeholders.
    pub(super) fn value(self, text: &str) -> Option<Vec<u8>> {
        let (mut value, mut rest) = (Vec::new(), text.as_bytes());
        loop {
            rest = match rest {
                [] => return Some(value),
                [b'%', b's', after @ ..] => {
                    value.extend_from_slice(self.username.as_bytes());
                    after
                }
                [b'%', b'd', after @ ..] => {
                    value.extend_from_slice(self.dn.as_bytes());
                    after
                }
                [b'\\', high, low, after @ ..] => {
                    value.extend(hex::decode([*high, *low]).ok()?);
                    after
                }
                [b'\\' | b'(' | b'*' | 0, ..] => return None,
                [byte, after @ ..] => {
                    value.push(*byte);
                    after
                }
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Placeholders, check_filter, encode};

    fn encoded(filter: &str, username: &str) -> Vec<u8> {
        encode(filter, Placeholders { username, dn: "o=x" }).unwrap()
    }

    #[test]
    fn every_kind_of_filter_is_encoded() {
        let cases: [(&str, &[u8]); 6] = [
            ("(cn=%s)", b"\xa3\x08\x04\x02cn\x04\x02al"),
            ("(!(cn=*))", b"\xa2\x04\x87\x02cn"),
            ("(&(a>=1)(b=\\2a))", b"\xa0\x10\xa5\x06\x04\x01a\x04\x011\xa3\x06\x04\x01b\x04\x01*"),
            ("(a=x*y*z)", b"\xa4\x0e\x04\x01a\x30\x09\x80\x01x\x81\x01y\x82\x01z"),
            ("(m:1.2:=%d)", b"\xa9\x0d\x81\x031.2\x82\x01m\x83\x03o=x"),
            ("(ou:dn:=a)", b"\xa9\x0a\x82\x02ou\x83\x01a\x84\x01\xff"),
        ];
        for (filter, expected) in cases {
            assert_eq!(encoded(filter, "al"), expected, "{filter}");
        }
    }

    #[test]
    fn user_name_is_always_a_literal_value() {
        assert_eq!(encoded("(cn=%s)", "*"), encoded("(cn=\\2a)", ""));
        assert_eq!(encoded("(cn=%s)", "a)(b=%d"), encoded("(cn=a\\29\\28b=\\25d)", ""));
    }

    #[test]
    fn malformed_filters_are_rejected() {
        let deep = format!("{}(a=b){}", "(!".repeat(40), ")".repeat(40));
        let filters = ["", "a=b", "(a=b", "(a=b))", "(=b)", "(&)", "(!(a=b)(c=d))", "(a=\\2)"];
        for filter in filters.into_iter().chain(["(a>=*)", "(:=a)", "(a=**)", &deep]) {
            assert!(check_filter(filter).is_err(), "{filter}");
        }
    }
}
