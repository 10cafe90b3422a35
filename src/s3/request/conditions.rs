//! Conditional headers of reads, copy sources and writes (RFC 9110 §13, as S3 applies it). This
//! module does no I/O.

use http::HeaderMap;

use crate::catalog::{ExpectedAttributes, ObjectRecord, WriteCondition};
use crate::s3::dates;
use crate::s3::error::{Code, S3Error};

/// The result of evaluating the conditional headers against an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// All conditions are satisfied.
    Holds,
    /// A read must return 304 Not Modified.
    NotModified,
    /// The request must fail with 412 Precondition Failed.
    Failed,
}

/// The header names of one set of conditions.
struct Names {
    matches: &'static str,
    none_match: &'static str,
    modified: &'static str,
    unmodified: &'static str,
}

const READ: Names = Names {
    matches: "if-match",
    none_match: "if-none-match",
    modified: "if-modified-since",
    unmodified: "if-unmodified-since",
};
const COPY_SOURCE: Names = Names {
    matches: "x-amz-copy-source-if-match",
    none_match: "x-amz-copy-source-if-none-match",
    modified: "x-amz-copy-source-if-modified-since",
    unmodified: "x-amz-copy-source-if-unmodified-since",
};

/// Evaluates the conditions of a GET or HEAD request.
pub(crate) fn of_read(headers: &HeaderMap, head: &ObjectRecord) -> Verdict {
    judge(headers, head, &READ)
}

/// Evaluates the conditions on the source of a copy. A result that would be a 304 for a read is a
/// failure here.
pub(crate) fn of_copy_source(headers: &HeaderMap, head: &ObjectRecord) -> Verdict {
    match judge(headers, head, &COPY_SOURCE) {
        Verdict::Holds => Verdict::Holds,
        Verdict::NotModified | Verdict::Failed => Verdict::Failed,
    }
}

/// Returns whether a copy has any condition on its source.
pub(crate) fn has_copy_source(headers: &HeaderMap) -> bool {
    let Names { matches, none_match, modified, unmodified } = COPY_SOURCE;
    [matches, none_match, modified, unmodified].iter().any(|name| headers.contains_key(*name))
}

/// Returns whether the `Range` header applies, given `If-Range`.
pub(crate) fn range_applies(headers: &HeaderMap, head: &ObjectRecord) -> bool {
    let Some(value) = headers.get("if-range").and_then(|value| value.to_str().ok()) else {
        return true;
    };
    match dates::parse_http(value) {
        // The date must match `Last-Modified` exactly (RFC 9110 §13.1.5).
        Some(date) => dates::seconds(head.modified) == date,
        None => names_etag(value, &head.etag),
    }
}

fn judge(headers: &HeaderMap, head: &ObjectRecord, names: &Names) -> Verdict {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    // An invalid date is ignored (RFC 9110 §13.1.3).
    let date = |name: &str| text(name).and_then(dates::parse_http);
    let modified = dates::seconds(head.modified);
    let unchanged = match text(names.matches) {
        Some(tags) => names_etag(tags, &head.etag),
        None => date(names.unmodified).is_none_or(|date| modified <= date),
    };
    if !unchanged {
        return Verdict::Failed;
    }
    let news = match text(names.none_match) {
        Some(tags) => !names_etag(tags, &head.etag),
        None => date(names.modified).is_none_or(|date| modified > date),
    };
    if news { Verdict::Holds } else { Verdict::NotModified }
}

/// Parses the condition that a write places on the object that it overwrites.
///
/// # Errors
/// Returns `NotImplemented` for a date condition, which writes cannot enforce, or for a combination
/// of conditions.
pub(crate) fn of_write(headers: &HeaderMap) -> Result<WriteCondition, S3Error> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    for name in ["if-modified-since", "if-unmodified-since"] {
        if headers.contains_key(name) {
            return Err(S3Error::conditional_write(name));
        }
    }
    match (text("if-match"), text("if-none-match")) {
        (None, None) => Ok(WriteCondition::Always),
        (Some(tags), None) => Ok(WriteCondition::Matches(tags_of(tags))),
        (None, Some(tags)) if tags.trim() == "*" => Ok(WriteCondition::Absent),
        (None, Some(tags)) => Ok(WriteCondition::Differs(tags_of(tags))),
        (Some(_), Some(_)) => {
            Err(S3Error::conditional_write("If-None-Match together with If-Match"))
        }
    }
}

/// Parses the condition of a delete, which may test the ETag, size and modification time.
///
/// # Errors
/// Returns the same errors as [`of_write`], or `InvalidArgument` for an invalid size or date.
pub(crate) fn of_delete(headers: &HeaderMap) -> Result<WriteCondition, S3Error> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    let (size, modified) = (text("x-amz-if-match-size"), text("x-amz-if-match-last-modified-time"));
    if size.is_some() || modified.is_some() {
        return likeness(text("if-match"), size, modified);
    }
    match of_write(headers)? {
        // Treat a single ETag as DeleteObjects does.
        WriteCondition::Matches(tags) if tags.len() == 1 => likeness(text("if-match"), None, None),
        other => Ok(other),
    }
}

/// Builds the condition that an object has the given ETag, size and modification time.
///
/// # Errors
/// Returns `InvalidArgument` for an invalid size or date.
pub(crate) fn likeness(
    etag: Option<&str>,
    size: Option<&str>,
    modified: Option<&str>,
) -> Result<WriteCondition, S3Error> {
    let invalid = |text: &str| {
        S3Error::with(
            Code::InvalidArgument,
            format!("'{text}' is not a valid size or date for a condition"),
        )
    };
    let size = size.map(|text| text.trim().parse::<u64>().map_err(|_| invalid(text)));
    let modified = modified.map(|text| {
        let date = dates::parse_http(text.trim()).or_else(|| dates::parse_iso(text.trim()));
        date.ok_or_else(|| invalid(text))
    });
    let etag = etag.and_then(|tag| tags_of(tag).into_iter().next());
    if etag.is_none() && size.is_none() && modified.is_none() {
        return Ok(WriteCondition::Always);
    }
    let (size, modified) = (size.transpose()?, modified.transpose()?);
    Ok(WriteCondition::Like(ExpectedAttributes { etag, size, modified }))
}

/// Returns whether the outcome of `condition` reveals more about an object than its existence.
pub(crate) fn tells(condition: &WriteCondition) -> bool {
    let named = |tag: &String| tag != "*";
    match condition {
        WriteCondition::Matches(tags) | WriteCondition::Differs(tags) => tags.iter().any(named),
        WriteCondition::Like(ExpectedAttributes { etag, size, modified }) => {
            etag.as_ref().is_some_and(named) || size.is_some() || modified.is_some()
        }
        WriteCondition::Always | WriteCondition::Absent | WriteCondition::Same(_) => false,
    }
}

/// Parses a list of entity tags, which may be quoted or unquoted.
fn tags_of(list: &str) -> Vec<String> {
    let plain = |tag: &str| tag.trim().trim_start_matches("W/").trim_matches('"').to_owned();
    list.split(',').map(plain).collect()
}

/// Returns whether a list of entity tags matches `etag`.
fn names_etag(list: &str, etag: &str) -> bool {
    list.trim() == "*" || tags_of(list).iter().any(|tag| tag == etag)
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue};

    use super::{Verdict, of_copy_source, of_delete, of_read, range_applies, tells};
    use crate::catalog::{ObjectLock, ObjectRecord, ObjectSettings};
    use crate::env::UnixMillis;
    use crate::types::Key;

    const BEFORE: &str = "Wed, 21 Oct 2015 07:27:59 GMT";
    const SAME: &str = "Wed, 21 Oct 2015 07:28:00 GMT";

    fn head() -> ObjectRecord {
        ObjectRecord {
            key: Key::new("k").unwrap(),
            version: None,
            size: 1,
            modified: UnixMillis(1_445_412_480_500),
            etag: "abc".into(),
            headers: vec![],
            checksums: vec![],
            parts: vec![],
            lock: ObjectLock::default(),
            settings: ObjectSettings::default(),
            class: crate::registry::settings::StorageClass::Standard,
            encryption: None,
        }
    }

    fn judged(pairs: &[(&'static str, &'static str)]) -> Verdict {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        of_read(&headers, &head())
    }

    #[test]
    fn each_condition_alone() {
        for (name, value, expected) in [
            ("if-match", "\"abc\"", Verdict::Holds),
            ("if-match", "abc", Verdict::Holds),
            ("if-match", "\"x\", \"abc\"", Verdict::Holds),
            ("if-match", "*", Verdict::Holds),
            ("if-match", "\"x\"", Verdict::Failed),
            ("if-none-match", "\"abc\"", Verdict::NotModified),
            ("if-none-match", "\"x\"", Verdict::Holds),
            ("if-modified-since", SAME, Verdict::NotModified),
            ("if-modified-since", BEFORE, Verdict::Holds),
            ("if-modified-since", "Wednesday, 21-Oct-15 07:28:00 GMT", Verdict::NotModified),
            ("if-modified-since", "Wed Oct 21 07:28:00 2015", Verdict::NotModified),
            ("if-modified-since", "nonsense", Verdict::Holds),
            ("if-unmodified-since", "Wednesday, 21-Oct-15 07:27:59 GMT", Verdict::Failed),
            ("if-unmodified-since", "Wed Oct 21 07:27:59 2015", Verdict::Failed),
            ("if-unmodified-since", SAME, Verdict::Holds),
            ("if-unmodified-since", BEFORE, Verdict::Failed),
        ] {
            assert_eq!(judged(&[(name, value)]), expected, "{name}: {value}");
        }
    }

    #[test]
    fn a_range_applies_to_the_very_object_that_was_seen() {
        let applies = |value| {
            let header = (HeaderName::from_static("if-range"), HeaderValue::from_static(value));
            range_applies(&HeaderMap::from_iter([header]), &head())
        };

        assert!(applies(SAME) && applies("Wed Oct 21 07:28:00 2015") && applies("\"abc\""));
        assert!(!applies(BEFORE) && !applies("Wed, 21 Oct 2015 07:28:01 GMT") && !applies("\"x\""));
    }

    #[test]
    fn tags_overrule_dates() {
        let matched = judged(&[("if-match", "\"abc\""), ("if-unmodified-since", BEFORE)]);
        let news = judged(&[("if-none-match", "\"x\""), ("if-modified-since", SAME)]);

        assert_eq!((matched, news), (Verdict::Holds, Verdict::Holds));
    }

    #[test]
    fn conditions_of_deletions_tell_of_contents_unless_anything_will_do() {
        for (name, value, expected) in [
            ("if-match", "\"abc\"", true),
            ("if-match", "*", false),
            ("if-none-match", "\"abc\"", true),
            ("if-none-match", "*", false),
            ("x-amz-if-match-size", "3", true),
        ] {
            let headers = HeaderMap::from_iter([(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )]);
            assert_eq!(tells(&of_delete(&headers).unwrap()), expected, "{name}: {value}");
        }
        assert!(!tells(&of_delete(&HeaderMap::new()).unwrap()));
    }

    #[test]
    fn a_copy_source_that_was_not_modified_fails_the_copy() {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-copy-source-if-none-match", HeaderValue::from_static("\"abc\""));

        assert_eq!(of_copy_source(&headers, &head()), Verdict::Failed);
        for (name, date) in [
            ("x-amz-copy-source-if-modified-since", "Wednesday, 21-Oct-15 07:28:00 GMT"),
            ("x-amz-copy-source-if-unmodified-since", "Wed Oct 21 07:27:59 2015"),
        ] {
            let header = (HeaderName::from_static(name), HeaderValue::from_static(date));
            let headers = HeaderMap::from_iter([header]);
            assert_eq!(of_copy_source(&headers, &head()), Verdict::Failed, "{name}");
        }
    }
}
