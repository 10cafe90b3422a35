//! The two dialects of the key filters of notification rules and listeners.
//!
//! Amazon S3 expects a URL-encoded filter without wildcards, whereas MinIO decodes nothing and reads
//! `in/*` and `*.jpg` as patterns. Both are stored as the equivalent literal filter.
//!
//! # Invariants
//! 1. A stored rule keeps its meaning, whichever client writes the configuration back.
//! 2. A client reads a filter as it was written, because `mc event rm` and Terraform compare it.

use std::fmt::Write as _;

use crate::s3::error::S3Error;
use crate::s3::percent;
use quorate_registry::settings::{EncodingStyle, FilterEncoding, FilterSpelling, NotificationRule};

/// Encodes a literal filter. Every style decodes to `literal`.
fn encode(literal: &str, style: EncodingStyle) -> String {
    let mut text = String::with_capacity(literal.len());
    for character in literal.chars() {
        let is_escaped = match character {
            '-' | '_' | '.' | '~' | '0'..='9' | 'A'..='Z' | 'a'..='z' => false,
            '%' | '+' => true,
            ' ' => style.space,
            '/' => style.slash,
            '!' | '*' | '\'' | '(' | ')' => style.marks,
            _ if character.is_control() => true,
            _ if character.is_ascii() => style.punctuation,
            _ => style.non_ascii,
        };
        if !is_escaped {
            text.push(if character == ' ' { '+' } else { character });
            continue;
        }
        for byte in character.encode_utf8(&mut [0; 4]).bytes() {
            let _ = match style.lowercase {
                false => write!(text, "%{byte:02X}"),
                true => write!(text, "%{byte:02x}"),
            };
        }
    }
    text
}

/// Returns the stored form of a rule in the dialect of Amazon S3. A value that is not valid URL
/// encoding, such as `100%/`, stands for itself.
fn decoded(rule: NotificationRule) -> NotificationRule {
    let decode = |text: &String| percent::decode_query(text).unwrap_or_else(|_| text.clone());
    let (prefix, suffix) = (decode(&rule.prefix), decode(&rule.suffix));
    if prefix == rule.prefix && suffix == rule.suffix {
        return rule.taken_literally();
    }
    let reproduces = |style: &EncodingStyle| {
        encode(&prefix, *style) == rule.prefix && encode(&suffix, *style) == rule.suffix
    };
    let usual = EncodingStyle { punctuation: true, non_ascii: true, ..EncodingStyle::default() };
    let encoding = FilterEncoding::Encoded(EncodingStyle::all().find(reproduces).unwrap_or(usual));
    let spelling = FilterSpelling { encoding, ..FilterSpelling::default() };
    NotificationRule { prefix, suffix, spelling, ..rule }
}

/// Returns the literal prefix and suffix that select the same keys as MinIO's patterns.
///
/// # Errors
/// Returns `InvalidArgument` if an asterisk has no literal equivalent.
fn literal_filter(prefix: &str, suffix: &str) -> Result<(String, String), S3Error> {
    let literal = |pattern: &str, rest: Option<&str>| match rest.unwrap_or(pattern) {
        rest if rest.contains('*') => Err(unsupported_pattern(pattern)),
        rest => Ok(rest.to_owned()),
    };
    Ok((literal(prefix, prefix.strip_suffix('*'))?, literal(suffix, suffix.strip_prefix('*'))?))
}

/// Returns whether `key` has the prefix and the suffix, in which each `*` stands for any characters.
/// A listener stores nothing, so its filter needs no literal equivalent.
pub(crate) fn matches_patterns(key: &str, prefix: &str, suffix: &str) -> bool {
    let (mut starts, mut ends) = (prefix.split('*'), suffix.rsplit('*'));
    let mut after = key.strip_prefix(starts.next().unwrap_or_default());
    for part in starts {
        after = after.and_then(|rest| rest.split_once(part)).map(|(_, rest)| rest);
    }
    let mut before = key.strip_suffix(ends.next().unwrap_or_default());
    for part in ends {
        before = before.and_then(|rest| rest.rsplit_once(part)).map(|(rest, _)| rest);
    }
    after.is_some() && before.is_some()
}

fn unsupported_pattern(pattern: &str) -> S3Error {
    let message = format!(
        "The filter value '{pattern}' has an unsupported wildcard. Use one * at the end of the \
         prefix or at the start of the suffix, and filter further in the receiver."
    );
    S3Error::argument("FilterRule.Value", pattern, message)
}

/// Returns a stored rule as its client wrote it. A filter that mixes styles of URL encoding is
/// returned in one style.
pub(crate) fn as_written(stored: &NotificationRule) -> NotificationRule {
    let FilterSpelling { encoding, prefix_wildcard, suffix_wildcard } = stored.spelling;
    let asterisk = |is_present: bool| if is_present { "*" } else { "" };
    let spelled = |literal: &String| match encoding {
        FilterEncoding::Encoded(style) => encode(literal, style),
        FilterEncoding::Plain | FilterEncoding::Verbatim => literal.clone(),
    };
    NotificationRule {
        prefix: format!("{}{}", spelled(&stored.prefix), asterisk(prefix_wildcard)),
        suffix: format!("{}{}", asterisk(suffix_wildcard), spelled(&stored.suffix)),
        spelling: FilterSpelling::default(),
        ..stored.clone()
    }
}

/// Returns the stored form of `rule`. A filter that is not among the `current` rules is in MinIO's
/// dialect if the ARN or the user agent is MinIO's.
///
/// # Errors
/// Returns `InvalidArgument` if a pattern has no literal equivalent.
pub(crate) fn to_stored(
    rule: NotificationRule,
    current: &[NotificationRule],
    user_agent: &str,
) -> Result<NotificationRule, S3Error> {
    let unchanged = current.iter().filter(|it| it.id == rule.id).find(|it| {
        let written = as_written(it);
        written.prefix == rule.prefix && written.suffix == rule.suffix
    });
    if let Some(stored) = unchanged {
        let (prefix, suffix) = (stored.prefix.clone(), stored.suffix.clone());
        return Ok(NotificationRule { prefix, suffix, spelling: stored.spelling, ..rule });
    }
    if !rule.arn.starts_with("arn:minio:") && !user_agent.starts_with("MinIO ") {
        return Ok(decoded(rule));
    }
    if let Some(pattern) = [&rule.prefix, &rule.suffix].into_iter().find(|it| it.contains('?')) {
        return Err(unsupported_pattern(pattern));
    }
    let (prefix, suffix) = literal_filter(&rule.prefix, &rule.suffix)?;
    let spelling = FilterSpelling {
        encoding: FilterEncoding::Plain,
        prefix_wildcard: prefix != rule.prefix,
        suffix_wildcard: suffix != rule.suffix,
    };
    Ok(NotificationRule { prefix, suffix, spelling, ..rule }.taken_literally())
}

#[cfg(test)]
mod tests {
    use super::{EncodingStyle, NotificationRule, as_written, encode, percent, to_stored};

    const MC: &str = "MinIO (linux; amd64) minio-go/v7";

    fn with_prefix(prefix: &str) -> NotificationRule {
        NotificationRule { prefix: prefix.to_owned(), position: 99, ..<_>::default() }
    }

    #[test]
    fn an_encoded_filter_is_stored_literally_and_read_as_written() {
        for (written, literal) in [
            ("day%3D2/", "day=2/"),
            ("day%3d2%2f", "day=2/"),
            ("day=2/new+scans", "day=2/new scans"),
            ("a%20%28%C3%A9%29", "a (é)"),
            ("é+c%2B%2B", "é c++"),
            ("100%/+", "100%/+"),
        ] {
            let stored = [to_stored(with_prefix(written), &[], "Boto3").unwrap()];

            assert_eq!(stored[0].prefix, literal);
            assert_eq!(as_written(&stored[0]), with_prefix(written));
            assert_eq!(to_stored(with_prefix(written), &stored, MC).unwrap(), stored[0]);
            assert!(!stored[0].is_undecoded(), "{written}");
        }
    }

    #[test]
    fn every_style_decodes_to_the_literal() {
        let literal: String = ('\0'..='\u{100}').chain("%41".chars()).collect();
        for style in EncodingStyle::all() {
            assert_eq!(percent::decode_query(&encode(&literal, style)).unwrap(), literal);
        }
    }

    #[test]
    fn a_filter_of_an_earlier_release_stays_literal_and_is_reported() {
        let stored = [with_prefix("day%3D2/")];

        assert_eq!(to_stored(as_written(&stored[0]), &stored, "Boto3").unwrap(), stored[0]);
        assert!(stored[0].is_undecoded());
        assert!(!to_stored(with_prefix("c++/"), &[], MC).unwrap().is_undecoded());
    }

    #[test]
    fn a_stored_filter_keeps_its_meaning_for_every_client() {
        let (prefix, suffix) = ("in/*".to_owned(), "*.jpg".to_owned());
        let rule = NotificationRule { prefix, suffix, position: 7, ..<_>::default() };
        for (first, second, is_pattern) in [(MC, "Boto3", true), ("Boto3", MC, false)] {
            let stored = [to_stored(rule.clone(), &[], first).unwrap()];

            assert_eq!(stored[0].matches_key("in/a.jpg"), is_pattern, "{first}");
            assert_eq!(as_written(&stored[0]), rule);
            assert_eq!(to_stored(rule.clone(), &stored, second).unwrap(), stored[0]);
        }
    }
}
