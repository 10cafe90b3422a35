//! The syntax of entity tags, conditions, TTLs, content types and `Accept`. Batches use the same
//! syntax in their JSON fields. This module performs no I/O.

use std::time::Duration;

use http::{HeaderMap, header};

use quorate_catalog::KvTag;
use quorate_network::signature::RequestParts;
use quorate_values::{KvConditions, KvTags};

use super::error::KvError;
use quorate_network::headers::HeaderLookup as _;

/// The request header that sets a TTL, and the response header with the remaining seconds.
pub(super) const TTL: &str = "x-quorate-ttl";
/// The request header that selects a consistency level, and the response header that reports it.
pub(super) const LEVEL: &str = "x-quorate-level";
/// The longest TTL, in seconds.
pub(super) const TTL_SECONDS_MAX: u64 = 10 * 365 * 86_400;
/// The content type of a value that was written without one.
pub(super) const DEFAULT_CONTENT_TYPE: &str = "application/octet-stream";
/// The maximum length of a content type, in bytes.
const CONTENT_TYPE_BYTES_MAX: usize = 256;
/// The maximum number of entity tags in one condition, and of ranges that are read from `Accept`.
const LIST_ITEMS_MAX: usize = 32;

/// Returns the value of a header that may occur only once.
///
/// # Errors
/// Returns an error if the header is repeated or is not ASCII.
pub(super) fn single<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, KvError> {
    let mut values = headers.every(name);
    let Some(value) = values.next() else { return Ok(None) };
    match (value.to_str(), values.next()) {
        (Ok(text), None) => Ok(Some(text.trim())),
        (Ok(_), Some(_)) => Err(KvError::invalid(format!("the header {name} is repeated"))),
        (Err(_), _) => Err(KvError::invalid(format!("the header {name} is not valid ASCII"))),
    }
}

/// Formats an entity tag, including its quotes.
pub(super) fn format_tag(tag: KvTag) -> String {
    format!("\"{:032x}\"", tag.0)
}

/// Parses the entity tags of the header `name`. A tag that this API never issues matches nothing.
fn parse_tags(name: &str, text: &str) -> Result<KvTags, KvError> {
    if text.trim() == "*" {
        return Ok(KvTags::Any);
    }
    let invalid = || {
        KvError::invalid(format!(
            "{name} must be '*' or a list of 1 to {LIST_ITEMS_MAX} entity tags; send the ETag of an \
             earlier response, including its quotes"
        ))
    };
    let (mut tags, mut count) = (Vec::new(), 0);
    for item in text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let (is_weak, item) = item.strip_prefix("W/").map_or((false, item), |rest| (true, rest));
        let quoted = item.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        let digits = quoted.unwrap_or(item);
        let is_own = digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
        // Shells remove quotes, so a bare tag is accepted if it has the form of this API's tags.
        if quoted.is_none() && !is_own {
            return Err(invalid());
        }
        count += 1;
        // If-Match uses the strong comparison of RFC 9110 §8.8.3.2.
        if is_own && !(is_weak && name == header::IF_MATCH.as_str()) {
            tags.extend(u128::from_str_radix(digits, 16).ok().map(KvTag));
        }
    }
    (1..=LIST_ITEMS_MAX).contains(&count).then_some(KvTags::Listed(tags)).ok_or_else(invalid)
}

/// Parses the texts of `If-Match` and `If-None-Match`.
///
/// # Errors
/// Returns an error if a text is not a list of entity tags.
pub(super) fn parse_conditions(
    if_match: Option<&str>,
    if_none_match: Option<&str>,
) -> Result<KvConditions, KvError> {
    Ok(KvConditions {
        if_match: if_match.map(|text| parse_tags("if-match", text)).transpose()?,
        if_none_match: if_none_match.map(|text| parse_tags("if-none-match", text)).transpose()?,
    })
}

/// Returns the conditions of a request.
///
/// # Errors
/// Returns an error if a condition is malformed.
pub(super) fn conditions(headers: &HeaderMap) -> Result<KvConditions, KvError> {
    let joined = |name| {
        let lines = headers.get_all(name).into_iter();
        let lines: Vec<_> = lines.map(|line| String::from_utf8_lossy(line.as_bytes())).collect();
        (!lines.is_empty()).then(|| lines.join(","))
    };
    let (if_match, if_none_match) = (joined(header::IF_MATCH), joined(header::IF_NONE_MATCH));
    parse_conditions(if_match.as_deref(), if_none_match.as_deref())
}

/// Validates a TTL. `None` stands for a text that is not a whole number.
///
/// # Errors
/// Returns an error if the TTL is out of range.
pub(super) fn check_ttl(seconds: Option<u64>) -> Result<Duration, KvError> {
    let seconds = seconds.filter(|seconds| (1..=TTL_SECONDS_MAX).contains(seconds));
    seconds.map(Duration::from_secs).ok_or_else(|| {
        KvError::invalid(format!(
            "the TTL must be a whole number of seconds from 1 to {TTL_SECONDS_MAX}"
        ))
    })
}

/// Returns the TTL of a request.
///
/// # Errors
/// Returns an error if the header is invalid.
pub(super) fn ttl(headers: &HeaderMap) -> Result<Option<Duration>, KvError> {
    single(headers, TTL)?.map(|text| check_ttl(text.parse().ok())).transpose()
}

/// Returns the content type to store, which is `None` for the default type.
///
/// # Errors
/// Returns an error if the text is too long or cannot be sent in a header.
pub(super) fn content_type(text: Option<&str>) -> Result<Option<String>, KvError> {
    let text = text.map(str::trim).filter(|text| !text.is_empty() && *text != DEFAULT_CONTENT_TYPE);
    let Some(text) = text else { return Ok(None) };
    let is_printable = |byte: u8| byte.is_ascii_graphic() || byte == b' ' || byte == b'\t';
    if text.len() > CONTENT_TYPE_BYTES_MAX || !text.bytes().all(is_printable) {
        return Err(KvError::invalid(format!(
            "the content type must have at most {CONTENT_TYPE_BYTES_MAX} printable ASCII characters"
        )));
    }
    Ok(Some(text.to_owned()))
}

/// Returns the content type to store for a PUT. A header that cannot be stored selects the default
/// type, because the write of an existing client must not fail for a header that only describes it.
pub(super) fn request_content_type(headers: &HeaderMap) -> Option<String> {
    single(headers, "content-type").and_then(content_type).unwrap_or_default()
}

/// The response formats that a client accepts for the values of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Accepted {
    /// Whether several values are sent as `multipart/mixed` instead of JSON.
    pub(super) multipart: bool,
    /// Whether a single value is sent as the JSON document instead of as raw bytes.
    pub(super) document: bool,
    /// Whether only the latest value is sent.
    pub(super) latest: bool,
}

/// Returns whether a request resolves conflicts by last-write-wins.
///
/// # Errors
/// Returns an error if the parameter `resolve` is invalid.
pub(super) fn is_last_write_wins(parts: &RequestParts) -> Result<bool, KvError> {
    match parts.query.get("resolve") {
        None | Some("siblings") => Ok(false),
        Some("lww") => Ok(true),
        Some(other) => {
            Err(KvError::invalid(format!("resolve must be siblings or lww, not '{other}'")))
        }
    }
}

impl Accepted {
    /// Parses the `Accept` header and the parameters `format` and `resolve`.
    ///
    /// # Errors
    /// Returns an error if a parameter is invalid.
    pub(super) fn of(parts: &RequestParts) -> Result<Self, KvError> {
        let latest = is_last_write_wins(parts)?;
        match parts.query.get("format") {
            None => Ok(Self { latest, ..Self::of_headers(&parts.headers) }),
            Some("raw") => Ok(Self { latest, ..Self::default() }),
            Some("json") => Ok(Self { multipart: false, document: true, latest }),
            Some(other) => {
                Err(KvError::invalid(format!("format must be raw or json, not '{other}'")))
            }
        }
    }

    fn of_headers(headers: &HeaderMap) -> Self {
        let ranges = || {
            let lines =
                headers.get_all(header::ACCEPT).into_iter().filter_map(|it| it.to_str().ok());
            lines.flat_map(|line| line.split(',')).take(LIST_ITEMS_MAX).map(parse_range)
        };
        let weight = |wanted: &str| {
            let mut ranges = ranges().filter(|(_, weight)| *weight > 0.0);
            ranges.find(|(range, _)| range.eq_ignore_ascii_case(wanted)).map(|(_, weight)| weight)
        };
        let json = weight("application/json");
        let multipart = weight("multipart/mixed").is_some_and(|it| it >= json.unwrap_or(0.0));
        // Libraries such as axios list JSON beside `*/*` by default, which states no preference.
        let prefers_json = json.is_some_and(|json| json > weight("*/*").unwrap_or(0.0));
        Self { multipart, document: prefers_json && !multipart, latest: false }
    }
}

/// Returns a media range without its parameters, and its weight.
fn parse_range(text: &str) -> (&str, f32) {
    let mut fields = text.split(';').map(str::trim);
    let range = fields.next().unwrap_or_default();
    let weight = fields.find_map(|it| it.strip_prefix("q=").or_else(|| it.strip_prefix("Q=")));
    (range, weight.and_then(|weight| weight.parse().ok()).unwrap_or(1.0))
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue, header};
    use proptest::prelude::*;

    use super::{Accepted, content_type, format_tag, parse_tags, request_content_type};
    use quorate_catalog::KvTag;
    use quorate_values::KvTags;

    fn accepting(value: &str) -> Accepted {
        let value = HeaderValue::from_str(value).unwrap();
        Accepted::of_headers(&HeaderMap::from_iter([(header::ACCEPT, value)]))
    }

    #[test]
    fn document_is_sent_only_if_json_is_preferred_to_the_wildcard() {
        for (accept, is_document) in [
            ("*/*", false),
            ("application/json, text/plain, */*", false),
            ("application/json;q=0", false),
            ("multipart/mixed, application/json", false),
            ("Application/JSON;q=1", true),
            ("application/json, */*;q=0.5", true),
            ("application/json, text/plain", true),
            ("application/json, application/octet-stream", true),
        ] {
            assert_eq!(accepting(accept).document, is_document, "{accept}");
        }
        assert!(accepting("multipart/mixed, application/json").multipart);
        assert!(!accepting("multipart/mixed;q=0.1, application/json").multipart);
    }

    #[test]
    fn content_type_that_cannot_be_stored_selects_the_default() {
        let of = |values: &[&str]| {
            let line = |it: &&str| (header::CONTENT_TYPE, HeaderValue::from_str(it).unwrap());
            request_content_type(&values.iter().map(line).collect())
        };

        assert_eq!(of(&["text/plain"]).as_deref(), Some("text/plain"));
        assert_eq!(of(&["x".repeat(300).as_str()]), None);
        assert_eq!(of(&["text/plain; name=grüße"]), None);
        assert_eq!(of(&["text/plain", "text/html"]), None);
    }

    #[test]
    fn weak_tag_matches_only_in_if_none_match() {
        let weak = format!("\"other\", W/{}", format_tag(KvTag(7)));

        assert_eq!(parse_tags("if-match", &weak).unwrap(), KvTags::Listed(Vec::new()));
        assert_eq!(parse_tags("if-none-match", &weak).unwrap(), KvTags::Listed(vec![KvTag(7)]));
        for invalid in ["", "x", "*, \"a\"", "\"a", &"\"a\",".repeat(33)] {
            assert!(parse_tags("if-match", invalid).is_err(), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn tags_round_trip(number: u128) {
            let parsed = parse_tags("if-match", &format_tag(KvTag(number))).unwrap();
            prop_assert_eq!(parsed, KvTags::Listed(vec![KvTag(number)]));
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in "[ -~]{0,60}", other: String) {
            drop(parse_tags("if-match", &other));
            accepting(&text);
            if let Ok(Some(stored)) = content_type(Some(&other)) {
                prop_assert!(HeaderValue::from_str(&stored).is_ok());
            }
        }
    }
}
