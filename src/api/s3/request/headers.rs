//! Validation of request headers, and extraction of the headers that are stored with an object.

use http::{HeaderMap, HeaderValue};

use crate::s3::error::{Code, S3Error};
use crate::s3::features::encryption;
use crate::s3::request::{Request, SIGNATURE_PARAMETERS};
use quorate_catalog::{METADATA_PREFIXES, NewObject};
use quorate_cluster::tables::{Level, ParseLevelError};
use quorate_network::headers::HeaderLookup as _;
use quorate_registry::MAX_REPLICATION_FACTOR;
use quorate_registry::settings::StorageClass;

/// Standard headers that are stored with an object and returned when it is read.
const STORED_HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];
/// Maximum total size of the `x-amz-meta-*` names and values.
const METADATA_BYTES_MAX: usize = 2048;

/// The accepted `x-amz-*` headers, in sorted order. Each is either read by an operation or has no
/// effect.
const KNOWN_HEADERS: [&str; 72] = [
    "x-amz-acl",
    "x-amz-api-version",
    "x-amz-bucket-object-lock-enabled",
    "x-amz-bypass-governance-retention",
    "x-amz-cf-id",
    "x-amz-checksum-algorithm",
    "x-amz-checksum-crc32",
    "x-amz-checksum-crc32c",
    "x-amz-checksum-crc64nvme",
    "x-amz-checksum-md5",
    "x-amz-checksum-mode",
    "x-amz-checksum-sha1",
    "x-amz-checksum-sha256",
    "x-amz-checksum-sha512",
    "x-amz-checksum-type",
    "x-amz-checksum-xxhash128",
    "x-amz-checksum-xxhash3",
    "x-amz-checksum-xxhash64",
    "x-amz-confirm-remove-self-bucket-access",
    "x-amz-content-sha256",
    "x-amz-copy-source",
    "x-amz-copy-source-if-match",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-none-match",
    "x-amz-copy-source-if-unmodified-since",
    "x-amz-copy-source-range",
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
    "x-amz-date",
    "x-amz-decoded-content-length",
    "x-amz-expected-bucket-owner",
    "x-amz-expiration",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-if-match-last-modified-time",
    "x-amz-if-match-size",
    "x-amz-max-parts",
    "x-amz-metadata-directive",
    "x-amz-mp-object-size",
    "x-amz-mp-parts-count",
    "x-amz-object-attributes",
    "x-amz-object-lock-legal-hold",
    "x-amz-object-lock-mode",
    "x-amz-object-lock-retain-until-date",
    "x-amz-object-ownership",
    "x-amz-optional-object-attributes",
    "x-amz-part-number-marker",
    "x-amz-request-payer",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-security-token",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-bucket-key-enabled",
    "x-amz-server-side-encryption-context",
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-server-side-encryption-customer-key-md5",
    "x-amz-skip-destination-validation",
    "x-amz-source-expected-bucket-owner",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-tagging-count",
    "x-amz-tagging-directive",
    "x-amz-te",
    "x-amz-trailer",
    "x-amz-transition-default-minimum-object-size",
    REDIRECT_LOCATION_HEADER,
    WRITE_OFFSET_HEADER,
];
/// Headers that are accepted only with the listed values, which have no effect.
const RESTRICTED_VALUES: [(&str, &[&str]); 5] = [
    ("x-amz-api-version", &["2006-03-01"]),
    // All buckets share one namespace.
    ("x-amz-bucket-namespace", &["global"]),
    // No object has annotations, so copying them and excluding them have the same result.
    ("x-amz-object-annotation-directive", &["COPY", "EXCLUDE"]),
    // The restore status applies only to archived objects, and Quorate has none.
    ("x-amz-optional-object-attributes", &["RestoreStatus"]),
    // This header only advertises a client capability, which the server is free to ignore.
    ("x-amz-te", &["append-md5"]),
];

/// Unsupported headers on whose effect a client relies.
const REJECTED_HEADERS: [&str; 4] =
    ["x-amz-client-token", "x-amz-create-session-mode", "x-amz-mfa", "x-amz-rename-source"];
/// Name fragments that mark an unsupported header as a restriction, even if the header is newer than
/// this release.
const RESTRICTION_MARKERS: [&str; 7] = [
    "-checksum-",
    "-copy-source-",
    "-encryption",
    "-expected-",
    "-grant-",
    "-if-",
    "-object-lock-",
];

/// Returns whether the lowercase `x-amz-*` header `name` is accepted with at least one value.
pub(super) fn is_handled(name: &str) -> bool {
    KNOWN_HEADERS.binary_search(&name).is_ok()
        || RESTRICTED_VALUES.iter().any(|(other, _)| *other == name)
        || name.starts_with("x-amz-meta-")
        || name == "x-amz-user-agent"
}

/// Returns whether the unsupported header `name` is rejected deliberately, and not merely unknown.
pub(super) fn is_rejected(name: &str) -> bool {
    REJECTED_HEADERS.contains(&name)
        || RESTRICTION_MARKERS.into_iter().any(|marker| name.contains(marker))
}

/// Returns the 501 error for an `x-amz-*` header that is not handled.
fn unhandled_error(name: &str) -> S3Error {
    if is_rejected(name) || SIGNATURE_PARAMETERS.contains(&name) {
        return S3Error::unsupported_header(name);
    }
    let message = format!(
        "The header {name} implies functionality that is not implemented. If the header is safe to \
         ignore, add it to s3.ignored_headers on every node."
    );
    S3Error::with(Code::NotImplemented, message).detail("Header", name)
}

/// Headers that are treated as absent when empty, because applications send them for unset
/// configuration options. Checksums, conditions, locks, customer-provided keys and copy sources are
/// not in this list, because an empty value in those headers is a mistake that must be reported.
const EMPTY_IS_ABSENT: [&str; 23] = [
    "x-amz-acl",
    "x-amz-checksum-algorithm",
    "x-amz-checksum-mode",
    "x-amz-grant-full-control",
    "x-amz-grant-read",
    "x-amz-grant-read-acp",
    "x-amz-grant-write",
    "x-amz-grant-write-acp",
    "x-amz-metadata-directive",
    "x-amz-mfa",
    "x-amz-object-annotation-directive",
    "x-amz-object-ownership",
    "x-amz-request-payer",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-security-token",
    "x-amz-server-side-encryption",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-server-side-encryption-bucket-key-enabled",
    "x-amz-server-side-encryption-context",
    "x-amz-storage-class",
    "x-amz-tagging",
    "x-amz-tagging-directive",
    "x-amz-website-redirect-location",
];

/// Removes the headers in [`EMPTY_IS_ABSENT`] that are empty. Call this only after verifying the
/// signature, which covers them.
pub(crate) fn remove_empty(headers: &mut HeaderMap) {
    let is_empty = |value: &HeaderValue| value.as_bytes().trim_ascii().is_empty();
    if !headers.values().any(is_empty) {
        return;
    }
    for name in EMPTY_IS_ABSENT {
        if headers.get_all(name).iter().all(is_empty) {
            headers.remove(name);
        }
    }
}

/// Rejects unsupported `x-amz-*` and `x-quorate-*` headers, and repeated `x-amz-*` headers. With a
/// repeated header, a policy could check one value while the other takes effect.
///
/// # Errors
/// Returns `NotImplemented` or `InvalidArgument` with the name of the header.
pub(crate) fn reject_unsupported(request: &Request) -> Result<(), S3Error> {
    let has_repeats = request.headers.len() > request.headers.keys_len();
    for (name, value) in &request.headers {
        let name = name.as_str();
        if name.starts_with("x-quorate-")
            && ![LEVEL_HEADER, REPLICATION_FACTOR_HEADER, KV_MODE_HEADER, PARTIAL_HEADER]
                .contains(&name)
        {
            return Err(S3Error::unsupported_header(name));
        }
        if !name.starts_with("x-amz-") || name.starts_with("x-amz-meta-") {
            continue;
        }
        let value = value.to_str().unwrap_or_default();
        let may_repeat = name.starts_with("x-amz-checksum-") || name == "x-amz-object-attributes";
        if has_repeats && !may_repeat && request.headers.get_all(name).iter().nth(1).is_some() {
            let message = format!("The header {name} must not appear more than once.");
            let value = if encryption::is_secret(name) { "" } else { value };
            return Err(S3Error::argument(name, value, message));
        }
        if let Some((_, allowed)) = RESTRICTED_VALUES.iter().find(|(other, _)| *other == name) {
            let harmless = allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(value));
            if harmless {
                continue;
            }
            return Err(S3Error::unsupported_header(name).detail("Value", value));
        }
        if !is_handled(name) {
            return Err(unhandled_error(name));
        }
    }
    Ok(())
}

/// The header that sets the consistency level of a new bucket or of one request.
pub(crate) const LEVEL_HEADER: &str = "x-quorate-level";
/// The header with which a client allows a partial listing, and with which a response reports one.
pub(crate) const PARTIAL_HEADER: &str = "x-quorate-partial";
/// The header that sets the key-value mode of a new bucket.
pub(crate) const KV_MODE_HEADER: &str = "x-quorate-kv";
/// The header that sets the replication factor of a new bucket.
pub(crate) const REPLICATION_FACTOR_HEADER: &str = "x-quorate-n";

/// Parses the consistency level in `headers`, if present.
///
/// # Errors
/// Returns `InvalidArgument` if the value is not a valid level.
pub(crate) fn level(headers: &HeaderMap) -> Result<Option<Level>, S3Error> {
    let Some(value) = headers.first(LEVEL_HEADER) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let invalid = |error: ParseLevelError| S3Error::argument(LEVEL_HEADER, text, error.to_string());
    text.parse().map(Some).map_err(invalid)
}

/// Parses the replication factor in `headers`, if present.
///
/// # Errors
/// Returns `InvalidArgument` unless the value is between 1 and [`MAX_REPLICATION_FACTOR`].
pub(crate) fn replication_factor(headers: &HeaderMap) -> Result<Option<u8>, S3Error> {
    let Some(value) = headers.first(REPLICATION_FACTOR_HEADER) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    match text.parse::<u8>() {
        Ok(n) if (1..=MAX_REPLICATION_FACTOR).contains(&n) => Ok(Some(n)),
        _ => {
            let message = format!(
                "{REPLICATION_FACTOR_HEADER} must be a number from 1 to {MAX_REPLICATION_FACTOR}"
            );
            Err(S3Error::argument(REPLICATION_FACTOR_HEADER, text, message))
        }
    }
}

/// The standard conditional headers.
const CONDITIONS: [&str; 4] =
    ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since"];

/// Rejects conditional headers, for operations that do not support them.
///
/// # Errors
/// Returns `NotImplemented` with the name of the header.
pub(crate) fn reject_conditions(request: &Request) -> Result<(), S3Error> {
    match CONDITIONS.iter().find(|name| request.headers.has(name)) {
        Some(name) => Err(S3Error::unsupported_condition(name)),
        None => Ok(()),
    }
}

/// The header that carries the storage class of an object.
pub(crate) const CLASS_HEADER: &str = "x-amz-storage-class";

/// Parses the storage class in `headers`, if present.
///
/// # Errors
/// Returns `InvalidStorageClass` if the class is unknown.
pub(crate) fn class(headers: &HeaderMap) -> Result<Option<StorageClass>, S3Error> {
    let Some(value) = headers.first(CLASS_HEADER) else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let invalid = |_| S3Error::new(Code::InvalidStorageClass).detail("StorageClassRequested", text);
    text.parse().map(Some).map_err(invalid)
}

/// The header that turns a PutObject request into an append.
pub(crate) const WRITE_OFFSET_HEADER: &str = "x-amz-write-offset-bytes";

/// The header that makes the website endpoint redirect requests for an object.
pub(crate) const REDIRECT_LOCATION_HEADER: &str = "x-amz-website-redirect-location";

/// Maximum length of a website redirect location, in bytes.
const REDIRECT_LOCATION_BYTES_MAX: usize = 2048;

/// Parses the website redirect location in `headers`, if present, and returns it as a stored header.
///
/// # Errors
/// Returns `InvalidRedirectLocation` if the value is too long, or is neither a path nor an HTTP URL.
pub(crate) fn redirect_location(headers: &HeaderMap) -> Result<Option<(String, String)>, S3Error> {
    let Some(value) = headers.first(REDIRECT_LOCATION_HEADER) else { return Ok(None) };
    if value.len() > REDIRECT_LOCATION_BYTES_MAX {
        let message = format!(
            "The length of website redirect location cannot exceed {REDIRECT_LOCATION_BYTES_MAX} \
             bytes."
        );
        return Err(S3Error::with(Code::InvalidRedirectLocation, message));
    }
    let location = text(value);
    match ["/", "http://", "https://"].iter().any(|prefix| location.starts_with(prefix)) {
        true => Ok(Some((REDIRECT_LOCATION_HEADER.to_owned(), location))),
        false => Err(Code::InvalidRedirectLocation.into()),
    }
}

/// Extracts the stored headers and the storage class of a new object. `aws-chunked` is removed from
/// `Content-Encoding`, because it describes only the transfer.
///
/// # Errors
/// Returns `MetadataTooLarge`, `InvalidRedirectLocation` or `InvalidStorageClass`.
pub(crate) fn new_object(headers: &HeaderMap) -> Result<NewObject, S3Error> {
    let mut stored: Vec<(String, String)> = Vec::new();
    let mut metadata_bytes = 0;
    for name in headers.keys().map(http::HeaderName::as_str) {
        let metadata = METADATA_PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix));
        if metadata.is_none() && !STORED_HEADERS.contains(&name) {
            continue;
        }
        let values: Vec<String> = headers.get_all(name).iter().map(text).collect();
        let mut value = values.join(",");
        if name == "content-encoding" {
            value = without_aws_chunked(&value);
        }
        if let Some(metadata) = metadata {
            // Each character represents one received byte.
            metadata_bytes += metadata.len() + value.chars().count();
        }
        if !value.is_empty() || metadata.is_some() {
            stored.push((name.to_owned(), value));
        }
    }
    if metadata_bytes > METADATA_BYTES_MAX {
        return Err(S3Error::new(Code::MetadataTooLarge)
            .detail("Size", metadata_bytes.to_string())
            .detail("MaxSizeAllowed", METADATA_BYTES_MAX.to_string()));
    }
    stored.extend(redirect_location(headers)?);
    stored.sort_unstable();
    Ok(NewObject { headers: stored, class: class(headers)?, ..NewObject::default() })
}

/// Decodes a header value as Latin-1 (RFC 9110 §5.5), one character per byte, so that [`value`] can
/// restore the client's exact bytes.
fn text(value: &HeaderValue) -> String {
    value.as_bytes().iter().map(|byte| char::from(*byte)).collect()
}

/// Converts a value stored by [`new_object`] back to a header value. Returns `None` if it is not a
/// valid header value.
pub(crate) fn value(text: &str) -> Option<HeaderValue> {
    if text.is_ascii() {
        return HeaderValue::from_str(text).ok();
    }
    let bytes = text.chars().map(|c| u8::try_from(u32::from(c)).ok()).collect::<Option<Vec<u8>>>();
    HeaderValue::from_bytes(&bytes.unwrap_or_else(|| text.as_bytes().to_vec())).ok()
}

fn without_aws_chunked(value: &str) -> String {
    let framing = |coding: &&str| coding.eq_ignore_ascii_case("aws-chunked");
    let codings = || value.split(',').map(str::trim);
    match codings().any(|coding| framing(&coding)) {
        true => codings().filter(|coding| !framing(coding)).collect::<Vec<_>>().join(", "),
        false => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue, Request as HttpRequest};

    use super::{
        KNOWN_HEADERS, level, new_object, reject_unsupported, remove_empty, replication_factor,
        value,
    };
    use crate::s3::request::Request;

    fn with(name: &str, value: &str) -> Request {
        let request = HttpRequest::builder().uri("/b/k").header(name, value).body(()).unwrap();
        Request::parse(request.into_parts().0, &[]).unwrap()
    }

    #[test]
    fn the_list_of_known_headers_is_sorted() {
        assert!(KNOWN_HEADERS.is_sorted());
    }

    #[test]
    fn unsupported_headers_are_rejected_and_harmless_ones_accepted() {
        for (name, value) in [
            ("x-amz-api-version", "2030-01-01"),
            ("x-amz-checksum-sha384", "AAAA"),
            ("x-amz-never-heard-of", "1"),
            ("x-amz-object-annotation-directive", "REPLACE"),
            ("x-amz-bucket-namespace", "account-regional"),
        ] {
            assert!(reject_unsupported(&with(name, value)).is_err(), "{name}");
        }
        for (name, value) in [
            ("x-amz-acl", "private"),
            ("x-amz-storage-class", "GLACIER"),
            // The AWS C++ SDK, and therefore pyarrow, sends this with every request.
            ("x-amz-api-version", "2006-03-01"),
            // The AWS SDK for Java sends this with every read.
            ("x-amz-te", "append-md5"),
            // Terraform sends this with lifecycle rules.
            ("x-amz-transition-default-minimum-object-size", "all_storage_classes_128K"),
            // Thanos sends the empty context with every SSE-KMS write.
            ("x-amz-server-side-encryption-context", "e30="),
            // Version 2 of the AWS CLI sends this with CopyObject.
            ("x-amz-object-annotation-directive", "EXCLUDE"),
            ("x-amz-object-annotation-directive", "COPY"),
            ("x-amz-bucket-namespace", "global"),
            ("x-amz-meta-a", "b"),
            ("x-amzn-trace-id", "t"),
            // CloudFront sends this with every request.
            ("x-amz-cf-id", "c"),
        ] {
            assert!(reject_unsupported(&with(name, value)).is_ok(), "{name}");
        }
    }

    #[test]
    fn the_error_names_the_setting_only_if_the_header_can_be_ignored() {
        let names_setting = |name: &str| {
            reject_unsupported(&with(name, "1")).unwrap_err().message.contains("s3.ignored_headers")
        };

        assert!(names_setting("x-amz-never-heard-of"));
        assert!(!names_setting("x-amz-mfa") && !names_setting("x-amz-te"));
    }

    #[test]
    fn an_empty_optional_header_is_removed() {
        let is_retained = |name: &str, value: &str| {
            let mut headers = with(name, value).base.headers;
            remove_empty(&mut headers);
            headers.contains_key(name)
        };

        for name in super::EMPTY_IS_ABSENT {
            assert!(!is_retained(name, "") && is_retained(name, "x"), "{name}");
        }
        for name in ["x-amz-meta-a", "x-amz-copy-source", "if-match", "x-amz-object-lock-mode"] {
            assert!(is_retained(name, ""), "{name}");
        }
    }

    #[test]
    fn headers_used_by_policies_must_not_repeat() {
        let twice = |name: &str| {
            let request = HttpRequest::builder().uri("/b/k").header(name, "a").header(name, "b");
            let request = Request::parse(request.body(()).unwrap().into_parts().0, &[]).unwrap();
            reject_unsupported(&request).is_err()
        };

        assert!(twice("x-amz-acl") && twice("x-amz-grant-read") && twice("x-amz-tagging"));
        assert!(!twice("x-amz-meta-a") && !twice("x-amz-object-attributes"));
    }

    #[test]
    fn invalid_levels_and_replication_factors_are_rejected() {
        let headers_with = |name: &str, value: &str| with(name, value).headers.clone();

        assert_eq!(
            level(&headers_with("x-quorate-level", "r=1,w=2")).unwrap().unwrap().to_string(),
            "r=1,w=2"
        );
        assert_eq!(level(&headers_with("x-other", "1")).unwrap(), None);
        assert!(level(&headers_with("x-quorate-level", "most")).is_err());
        assert_eq!(replication_factor(&headers_with("x-quorate-n", "5")).unwrap(), Some(5));
        for invalid in ["0", "17", "-1", "three"] {
            assert!(
                replication_factor(&headers_with("x-quorate-n", invalid)).is_err(),
                "{invalid}"
            );
        }
        assert!(reject_unsupported(&with("x-quorate-w", "1")).is_err());
        assert!(reject_unsupported(&with("x-quorate-level", "all")).is_ok());
    }

    #[test]
    fn metadata_round_trips_byte_for_byte() {
        for bytes in [&b"caf\xe9"[..], "café".as_bytes(), b"plain"] {
            let mut headers = HeaderMap::new();
            headers.insert("x-amz-meta-a", HeaderValue::from_bytes(bytes).unwrap());

            let object = new_object(&headers).unwrap();

            assert_eq!(value(&object.headers[0].1).unwrap().as_bytes(), bytes);
        }
    }

    #[test]
    fn aws_chunked_is_not_stored_as_a_content_encoding() {
        for (given, stored) in [("aws-chunked", None), ("aws-chunked, gzip", Some("gzip"))] {
            let mut headers = HeaderMap::new();
            headers.insert("content-encoding", HeaderValue::from_static(given));

            let object = new_object(&headers).unwrap();

            assert_eq!(object.headers.first().map(|(_, value)| value.as_str()), stored);
        }
    }
}
