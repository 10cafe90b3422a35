//! Parsing and validation of query parameters and request headers: consistency levels, causal
//! contexts and unsupported features. This module performs no I/O.

use std::time::Duration;

use quorate_base::causality::CausalContext;
use quorate_base::types::Key;
use quorate_cluster::tables::Level;
use quorate_network::signature::RequestParts;
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketName, BucketRecord};
use quorate_values::{KvBase, kv_context_scope};

use super::error::{Kind, KvError};
use super::headers::{self, LEVEL};
use super::response::CONTEXT;
use super::route::Operation;
use super::waiting::WAIT_SECONDS_MAX;
use quorate_network::headers::HeaderLookup as _;

/// Request headers that select unsupported features.
const UNSUPPORTED_HEADERS: [&str; 6] = [
    "if-modified-since",
    "if-unmodified-since",
    "if-range",
    "range",
    "content-range",
    "content-md5",
];

/// The prefixes of the S3 headers that would protect an object or restrict its request.
const OBJECT_HEADERS: [&str; 3] =
    ["x-amz-server-side-encryption", "x-amz-object-lock-", "x-amz-expected-bucket-owner"];

/// Rejects a host that names a virtual-hosted S3 bucket. Without this check, a client could send a
/// presigned URL for an object in that bucket to this API. The API would read the object's path as
/// a different bucket and key, and grant access to that key.
///
/// # Errors
/// Returns an access error that names the bucket.
pub(super) fn check_host(parts: &RequestParts) -> Result<(), KvError> {
    let named = parts.host_bucket.as_deref().filter(|name| name.parse::<BucketName>().is_ok());
    let Some(bucket) = named else { return Ok(()) };
    let message = format!(
        "the host {} refers to the S3 bucket '{bucket}'; use another host name of the node for \
         the key-value API",
        parts.host
    );
    Err(KvError::new(Kind::AccessDenied, message))
}

/// Rejects parameters and headers that `operation` does not support.
///
/// # Errors
/// Returns an error that names the first such parameter or header.
pub(super) fn check(operation: Operation, parts: &RequestParts) -> Result<(), KvError> {
    check_bucket_operation(operation, parts)?;
    let known = operation.parameters();
    for (name, _) in &parts.query.pairs {
        if !known.contains(&name.as_str()) && !name.starts_with("X-Amz-") {
            let message = format!(
                "{} does not support the parameter '{name}'; supported parameters: {}",
                operation.name(),
                known.join(", ")
            );
            return Err(KvError::new(Kind::InvalidRequest, message));
        }
        if parts.query.pairs.iter().filter(|(other, _)| other == name).count() > 1 {
            let message = format!("the parameter '{name}' is specified more than once");
            return Err(KvError::new(Kind::InvalidRequest, message));
        }
    }
    // A request for an empty key has the path `BUCKET/`. Many HTTP libraries normalize a request
    // for the key `.` to the same path. Reject such a request, so that the client does not mistake
    // a listing for the value of that key.
    let is_scan_parameter =
        |name: &str| !matches!(name, "level" | "r" | "wait") && !name.starts_with("X-Amz-");
    let wants_list = || parts.query.pairs.iter().any(|(name, _)| is_scan_parameter(name));
    if operation == Operation::Scan && parts.path.ends_with('/') && !wants_list() {
        let message =
            "the key must not be empty; to list keys, omit the slash after the bucket name";
        return Err(KvError::new(Kind::InvalidKey, message));
    }
    let encoded = parts.header("content-encoding").is_some_and(|coding| coding != "identity");
    let unsupported = UNSUPPORTED_HEADERS.iter().find(|name| parts.headers.has(name));
    let mut names = parts.headers.keys().map(http::HeaderName::as_str);
    let of_object = names.find(|name| OBJECT_HEADERS.iter().any(|it| name.starts_with(it)));
    if let Some(name) = unsupported.copied().or(of_object).or(encoded.then_some("content-encoding"))
    {
        let message = format!("the header {name} is not supported");
        return Err(KvError::new(Kind::NotImplemented, message));
    }
    let is_checked = |name: &&str| {
        name.starts_with("x-quorate-") || matches!(*name, "if-match" | "if-none-match")
    };
    let mut names = parts.headers.keys().map(http::HeaderName::as_str).filter(is_checked);
    let Some(name) = names.find(|name| !operation.headers().contains(name)) else { return Ok(()) };
    Err(KvError::invalid(format!(
        "{} does not support the header {name}; supported headers: {}",
        operation.name(),
        operation.headers().join(", ")
    )))
}

/// Rejects a PUT or DELETE of a bucket that does not state its intent, because a request for an empty
/// key has the same path.
fn check_bucket_operation(operation: Operation, parts: &RequestParts) -> Result<(), KvError> {
    let has_prefix = || parts.query.get("prefix").is_some_and(|prefix| !prefix.is_empty());
    let message = match operation {
        Operation::CreateBucket if !parts.query.has("kv") => {
            "PUT requires a key; to create a bucket, add ?kv=auto, ?kv=siblings or ?kv=strong"
        }
        Operation::DeletePrefix => match (parts.query.get("all"), has_prefix()) {
            (None, true) | (Some("true"), false) => return Ok(()),
            (None, false) if !parts.query.has("prefix") => {
                "DELETE requires a key, ?prefix=PREFIX or ?all=true; to delete a bucket, use the S3 \
                 API or 'quorate bucket'"
            }
            _ => {
                return Err(KvError::invalid(
                    "specify either a prefix that is not empty or all=true",
                ));
            }
        },
        _ => return Ok(()),
    };
    Err(KvError::new(Kind::MethodNotAllowed, message))
}

/// Returns the time for which a read may wait.
///
/// # Errors
/// Returns an error if the parameter `wait` is invalid.
pub(super) fn wait(parts: &RequestParts) -> Result<Duration, KvError> {
    let seconds = parts.query.get("wait").and_then(|text| text.parse().ok());
    let seconds = seconds.filter(|seconds| *seconds <= WAIT_SECONDS_MAX).ok_or_else(|| {
        KvError::invalid(format!("wait must be a number of seconds from 0 to {WAIT_SECONDS_MAX}"))
    })?;
    Ok(Duration::from_secs(seconds))
}

/// Validates the key from the request path.
///
/// # Errors
/// Returns an error if `text` is not a valid key.
pub(super) fn key(text: &str) -> Result<Key, KvError> {
    Key::new(text.to_owned()).map_err(|error| KvError::new(Kind::InvalidKey, error.to_string()))
}

/// Returns the consistency level that the request specifies, or the bucket's level by default. If
/// the bucket retains siblings and its level is `strict` or `strong`, the default is `quorum`
/// instead. Such a bucket keeps concurrent values, so fallback nodes can safely accept writes.
///
/// # Errors
/// Returns an error if the level is invalid for the bucket, or if `r` or `w` exceeds the
/// replication factor.
pub(super) fn level(parts: &RequestParts, bucket: &BucketRecord) -> Result<Level, KvError> {
    let named = match (parts.query.get("level"), headers::single(&parts.headers, LEVEL)?) {
        (Some(parameter), Some(header)) if !parameter.eq_ignore_ascii_case(header) => {
            let message = format!("the parameter 'level' and the header {LEVEL} differ");
            return Err(KvError::new(Kind::InvalidLevel, message));
        }
        (parameter, header) => parameter.or(header),
    };
    if bucket.settings.kv == KvMode::Strong {
        return strong_level(parts, named);
    }
    let default_level = bucket.settings.kv.default_level(bucket.level);
    let number = |name: &str| parse_replica_count(parts, name, bucket.n);
    let (r, w) = (number("r")?, number("w")?);
    let Some(text) = named else {
        let replicas = usize::from(bucket.n);
        let default_level = r.map_or(default_level, |r| default_level.with_reads(r, replicas));
        return Ok(w.map_or(default_level, |w| default_level.with_writes(w, replicas)));
    };
    if r.is_some() || w.is_some() {
        let message = "a level cannot be combined with 'r' or 'w'";
        return Err(KvError::new(Kind::InvalidLevel, message));
    }
    let level: Level =
        text.parse().map_err(|error| KvError::new(Kind::InvalidLevel, format!("{error}")))?;
    match level {
        Level::Numbers { r, w } if r.max(w) > bucket.n => {
            Err(too_many_replicas(r.max(w), bucket.n))
        }
        Level::Strong => {
            let message = "the level strong is not available because the bucket stores siblings; create a \
                 strong bucket with 'quorate kv create-bucket NAME --kv strong'";
            Err(KvError::new(Kind::InvalidLevel, message))
        }
        level => Ok(level),
    }
}

/// Returns `Level::Strong`, the only level that a bucket in strong mode allows.
fn strong_level(parts: &RequestParts, named: Option<&str>) -> Result<Level, KvError> {
    let other = named.filter(|text| text.parse::<Level>() != Ok(Level::Strong));
    let numbers = ["r", "w"].into_iter().find_map(|name| Some((name, parts.query.get(name)?)));
    match other.map(|text| ("level", text)).or(numbers) {
        None => Ok(Level::Strong),
        Some((name, requested)) => {
            let message = format!(
                "{name}={requested} is not allowed: the bucket has strong registers, which support \
                 only level=strong; omit it, or use a bucket that was created with --kv siblings"
            );
            Err(KvError::new(Kind::InvalidLevel, message))
        }
    }
}

fn parse_replica_count(parts: &RequestParts, name: &str, n: u8) -> Result<Option<u8>, KvError> {
    let Some(text) = parts.query.get(name) else { return Ok(None) };
    let number = text.parse::<u8>().ok().filter(|number| *number > 0).ok_or_else(|| {
        KvError::new(
            Kind::InvalidLevel,
            format!("{name} must be a number from 1 to {n}, not '{text}'"),
        )
    })?;
    if number > n { Err(too_many_replicas(number, n)) } else { Ok(Some(number)) }
}

fn too_many_replicas(requested: u8, n: u8) -> KvError {
    let message = format!(
        "the request requires {requested} replicas, but the bucket's replication factor is {n}"
    );
    KvError::new(Kind::InvalidLevel, message)
}

/// Returns the causal context of a write.
///
/// # Errors
/// Returns an error if the context was not issued for this key.
pub(super) fn base(
    parts: &RequestParts,
    bucket: &BucketRecord,
    key: &Key,
) -> Result<KvBase, KvError> {
    let text = headers::single(&parts.headers, CONTEXT)
        .map_err(|error| KvError::new(Kind::InvalidContext, error.message))?;
    Ok(text.map(|text| decode_context(text, bucket, key)).transpose()?.into())
}

/// Decodes a causal context.
///
/// # Errors
/// Returns an error if the context was not issued for this key.
pub(super) fn decode_context(
    text: &str,
    bucket: &BucketRecord,
    key: &Key,
) -> Result<CausalContext, KvError> {
    CausalContext::decode(text, &kv_context_scope(bucket, key))
        .map_err(|error| KvError::new(Kind::InvalidContext, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::{base, check, check_host, key, level};
    use crate::kv::error::Kind;
    use crate::kv::route::Operation;
    use quorate_base::causality::{CausalContext, HybridTime};
    use quorate_cluster::tables::Level;
    use quorate_network::signature::{RequestParts, bucket_of_host};
    use quorate_registry::BucketRecord;
    use quorate_registry::settings::{BucketSettings, KvMode};
    use quorate_values::{KvBase, kv_context_scope};

    fn parts(uri: &str, headers: &[(&str, &str)]) -> RequestParts {
        let mut request = http::Request::get(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        RequestParts::parse(request.body(()).unwrap().into_parts().0, |_| None).unwrap()
    }

    #[test]
    fn virtual_host_of_an_s3_bucket_is_rejected() {
        let roots = ["example.org".to_owned(), "s3.example.org".to_owned()];
        let is_accepted = |host: &str| {
            let request = http::Request::get("/kv/v1/b/k").header("host", host).body(()).unwrap();
            let parts = RequestParts::parse(request.into_parts().0, |host| {
                bucket_of_host(host, &roots, |name| name == "photos")
            });
            check_host(&parts.unwrap()).is_ok()
        };

        assert!(!is_accepted("photos.s3.example.org:9004") && !is_accepted("photos.example.org"));
        assert!(!is_accepted("photos.s3.example.org.") && !is_accepted("photos.localhost:9004"));
        assert!(is_accepted("quorate.localhost:9004"));
        // These prefixes are too short to be bucket names.
        assert!(
            is_accepted("kv.example.org")
                && is_accepted("s3.example.org")
                && is_accepted("127.0.0.1:9004")
        );
    }

    #[test]
    fn default_level_is_the_bucket_level_with_quorum_for_strict() {
        let plain = parts("/kv/v1/b/k", &[]);

        assert_eq!(level(&plain, &BucketRecord::example(Level::Strict)).unwrap(), Level::Quorum);
        assert_eq!(level(&plain, &BucketRecord::example(Level::All)).unwrap(), Level::All);
        assert_eq!(
            level(&plain, &BucketRecord::example(Level::Eventual)).unwrap(),
            Level::Eventual
        );
    }

    fn strong() -> BucketRecord {
        let settings = BucketSettings { kv: KvMode::Strong, ..BucketSettings::default() };
        BucketRecord { settings: settings.into(), ..BucketRecord::example(Level::Quorum) }
    }

    #[test]
    fn strong_level_is_required_in_strong_mode_and_rejected_otherwise() {
        let of =
            |query: &str, bucket: &BucketRecord| level(&parts(&format!("/k?{query}"), &[]), bucket);

        let strong = strong();
        assert_eq!(of("", &strong).unwrap(), Level::Strong);
        assert_eq!(of("level=strong", &strong).unwrap(), Level::Strong);
        for query in ["level=quorum", "level=all", "r=1", "level=strong&w=3"] {
            assert_eq!(of(query, &strong).unwrap_err().kind, Kind::InvalidLevel, "{query}");
        }
        let siblings = BucketRecord::example(Level::Strong);
        assert_eq!(of("level=strong", &siblings).unwrap_err().kind, Kind::InvalidLevel);
    }

    #[test]
    fn level_header_works_like_the_parameter() {
        let of = |uri: &str, header: &str, bucket: &BucketRecord| {
            level(&parts(uri, &[("x-quorate-level", header)]), bucket).map_err(|error| error.kind)
        };
        let siblings = BucketRecord::example(Level::Quorum);

        assert_eq!(of("/k", "all", &siblings), Ok(Level::All));
        assert_eq!(of("/k?level=all", "all", &siblings), Ok(Level::All));
        for (uri, header) in [("/k?level=quorum", "all"), ("/k?r=1", "all"), ("/k", "most")] {
            assert_eq!(of(uri, header, &siblings), Err(Kind::InvalidLevel), "{uri} {header}");
        }
        assert_eq!(of("/k", "all", &strong()), Err(Kind::InvalidLevel));
    }

    #[test]
    fn request_specifies_either_a_level_or_r_and_w() {
        let of = |query: &str| {
            level(&parts(&format!("/k?{query}"), &[]), &BucketRecord::example(Level::Quorum))
        };

        assert_eq!(of("level=all").unwrap(), Level::All);
        assert_eq!(of("level=r%3D1,w%3D3").unwrap(), Level::Numbers { r: 1, w: 3 });
        assert_eq!(of("r=1").unwrap(), Level::Numbers { r: 1, w: 2 });
        assert_eq!(of("r=1&w=3").unwrap(), Level::Numbers { r: 1, w: 3 });
        for wrong in ["level=most", "r=0", "r=4", "w=x", "level=all&r=1", "level=r%3D1,w%3D9"] {
            assert_eq!(of(wrong).unwrap_err().kind, Kind::InvalidLevel, "{wrong}");
        }
    }

    #[test]
    fn unsupported_parameters_and_headers_are_rejected() {
        let of = |operation, uri: &str, headers: &[(&str, &str)]| {
            check(operation, &parts(uri, headers)).err().map(|error| error.kind)
        };

        assert_eq!(of(Operation::Get, "/k?r=1", &[]), None);
        assert_eq!(of(Operation::Get, "/k?X-Amz-Date=1", &[]), None);
        assert_eq!(of(Operation::Put, "/k", &[("x-quorate-context", "c")]), None);
        let invalid = Some(Kind::InvalidRequest);
        assert_eq!(of(Operation::Get, "/k?ttl=1", &[]), invalid);
        assert_eq!(of(Operation::Get, "/k?r=1&r=2", &[]), invalid);
        assert_eq!(of(Operation::Get, "/k", &[("x-quorate-context", "c")]), invalid);
        let unsupported = Some(Kind::NotImplemented);
        assert_eq!(of(Operation::Put, "/k", &[("x-quorate-contxt", "c")]), invalid);
        assert_eq!(of(Operation::Delete, "/k", &[("x-quorate-ttl", "1")]), invalid);
        assert_eq!(of(Operation::Get, "/k", &[("range", "bytes=0-1")]), unsupported);
        assert_eq!(of(Operation::Put, "/k", &[("content-encoding", "gzip")]), unsupported);
    }

    #[test]
    fn empty_key_is_not_treated_as_a_scan() {
        let of = |uri: &str| check(Operation::Scan, &parts(uri, &[])).err().map(|error| error.kind);

        assert_eq!(of("/kv/v1/b/"), Some(Kind::InvalidKey));
        assert_eq!(of("/kv/v1/b/?level=all&X-Amz-Date=1"), Some(Kind::InvalidKey));
        assert_eq!(of("/kv/v1/b"), None);
        assert_eq!(of("/kv/v1/b/?limit=1000"), None, "the CLI lists keys with this form");
    }

    #[test]
    fn context_of_another_key_or_malformed_context_is_rejected() {
        let (here, name) = (BucketRecord::example(Level::Quorum), key("k").unwrap());
        let given = CausalContext { time: HybridTime(7), ..CausalContext::default() };
        let text = given.encode(&kv_context_scope(&here, &name)).unwrap();
        let with = |text: &str| parts("/k", &[("x-quorate-context", text)]);

        assert_eq!(base(&with(&text), &here, &name).unwrap(), KvBase::Seen(given));
        assert_eq!(base(&parts("/k", &[]), &here, &name).unwrap(), KvBase::Anything);
        let other = key("other").unwrap();
        for result in [
            base(&with(&text), &here, &other),
            base(&with("nonsense"), &here, &name),
            base(&with(""), &here, &name),
        ] {
            assert_eq!(result.unwrap_err().kind, Kind::InvalidContext);
        }
    }
}
