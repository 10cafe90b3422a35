//! Detection of virtual-hosted-style requests whose domain is missing from `s3.root_domains`. This
//! module does no I/O.
//!
//! Such a request is parsed as path-style, which can be dangerous: `DELETE /photos` deletes the
//! bucket `photos`, although the client may mean the object `photos` in the bucket named by the
//! host. Likewise, `GET /docs/a` would be answered from the bucket `docs`. A request is therefore
//! rejected in two cases:
//! 1. It has no key, but a parameter or header that applies only to objects, or it lists objects
//!    without naming a bucket.
//! 2. It is valid in both styles, and its host starts with the name of another bucket that the client
//!    may have meant ([`may_mean`]).

use http::Method;

use crate::s3::error::{Code, S3Error};
use crate::s3::request::Request;
use quorate_network::signature;
use quorate_registry::settings::Right;
use quorate_registry::{OwnerId, Registry};

use super::router::SUB_RESOURCES;

/// The object operations, as SDKs name them in the `x-id` parameter.
const OBJECT_OPERATIONS: [&str; 26] = [
    "AbortMultipartUpload",
    "CompleteMultipartUpload",
    "CopyObject",
    "CreateMultipartUpload",
    "DeleteObject",
    "DeleteObjectTagging",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAttributes",
    "GetObjectLegalHold",
    "GetObjectRetention",
    "GetObjectTagging",
    "GetObjectTorrent",
    "HeadObject",
    "ListObjectAnnotations",
    "ListParts",
    "PutObject",
    "PutObjectAcl",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutObjectTagging",
    "RenameObject",
    "RestoreObject",
    "SelectObjectContent",
    "UploadPart",
    "UploadPartCopy",
];

/// Query parameters that indicate an object request when they have a value. Parameters that start
/// with `response-` are treated in the same way.
const OBJECT_PARAMETERS: [&str; 3] = ["partNumber", "uploadId", "versionId"];

/// Sub-resources that apply only to objects.
const OBJECT_RESOURCES: [&str; 8] = [
    "annotation",
    "attributes",
    "legal-hold",
    "renameObject",
    "restore",
    "retention",
    "select",
    "torrent",
];

/// Header name prefixes that indicate an object if the request has no body. With a body they are
/// ambiguous, because bucket configuration documents also have checksums.
const CHECKSUM_HEADERS: [&str; 3] =
    ["x-amz-checksum-", "x-amz-sdk-checksum-algorithm", "x-amz-trailer"];

/// Parameters that apply to object listings but not to ListBuckets.
const LISTING_PARAMETERS: [&str; 7] =
    ["delimiter", "encoding-type", "fetch-owner", "list-type", "marker", "max-keys", "start-after"];

/// Returns whether a client of `account` may have meant the bucket `name`, with which the host of
/// `request` starts.
///
/// Any account can create a bucket that is named like the endpoint. To keep it from blocking the
/// path-style requests of others, a stranger's bucket counts only for buckets that came after it, and
/// never for the clients that have a grant on those.
pub(crate) fn may_mean(
    registry: &Registry,
    (request, account): (&Request, Option<&OwnerId>),
    name: &str,
) -> bool {
    let Some(in_host) = registry.bucket(name) else { return false };
    let has_right = |right| account.is_some_and(|account| in_host.allows(account, right));
    let admits_others = in_host.settings.policy.is_some() || in_host.settings.acl.is_some();
    let in_path = request.bucket.as_deref().and_then(|name| registry.bucket(name));
    has_right(Right::Read)
        || has_right(Right::Write)
        || in_path.is_some_and(|it| {
            let is_own = account.is_some_and(|account| {
                it.allows(account, Right::Read) || it.allows(account, Right::Write)
            });
            it.owner == in_host.owner || (admits_others && !is_own && in_host.created <= it.created)
        })
}

/// Returns whether a prefix of `host` may be the name of a bucket. It allocates nothing.
fn may_start_with_bucket(host: &str, is_bucket: impl Fn(&str) -> bool) -> bool {
    let has = |test: fn(&u8) -> bool| host.as_bytes().iter().any(test);
    has(u8::is_ascii_uppercase)
        || (has(u8::is_ascii_lowercase)
            && host.match_indices('.').any(|(at, _)| is_bucket(&host[..at])))
}

/// Rejects `request` if it appears to be intended for the bucket in its host. `is_caller_bucket`
/// returns whether the caller may have meant the bucket with the given name.
///
/// # Errors
/// Returns `InvalidRequest`, or `MethodNotAllowed` for a method that needs a bucket. The message
/// explains what to configure.
pub(crate) fn check(
    request: &Request,
    is_caller_bucket: impl Fn(&str) -> bool,
) -> Result<(), S3Error> {
    if request.host_bucket.is_some() {
        return Ok(());
    }
    let Some(bucket) = &request.bucket else { return check_account(request) };
    if let Some(evidence) = request.key.is_none().then(|| object_evidence(request)).flatten() {
        let message = format!(
            "This request was parsed as a path-style request for the bucket '{bucket}', but it \
             has a parameter or header that applies only to objects ({evidence}). Nothing was \
             changed. {}",
            advice(request)
        );
        return Err(S3Error::with(Code::InvalidRequest, message));
    }
    if !may_start_with_bucket(&request.host, &is_caller_bucket) {
        return Ok(());
    }
    let hosts = signature::bucket_domain_splits(&request.host).into_iter();
    let mut hosts = hosts.filter(|(name, _)| name != bucket && is_caller_bucket(name));
    match hosts.next().filter(|_| is_ambiguous(request)) {
        None => Ok(()),
        Some((name, domain)) => {
            let message = format!(
                "This request is ambiguous: it could address the bucket '{bucket}', or an object \
                 in the bucket '{name}', because the host starts with that name. Nothing was \
                 changed. If the host includes the bucket name, add '{domain}' to \
                 s3.root_domains on every node. If the host is the endpoint itself, add \
                 '{name}.{domain}'."
            );
            Err(S3Error::with(Code::InvalidRequest, message))
        }
    }
}

/// Adds a configuration hint to a `NoSuchBucket` error if the host starts with the name of one of
/// the caller's buckets.
pub(crate) fn explain(
    mut error: S3Error,
    request: &Request,
    is_caller_bucket: impl Fn(&str) -> bool,
) -> S3Error {
    if error.code != Code::NoSuchBucket || request.host_bucket.is_some() {
        return error;
    }
    let mut hosts = signature::bucket_domain_splits(&request.host).into_iter();
    if let Some((name, domain)) = hosts.find(|(name, _)| is_caller_bucket(name)) {
        error.message = format!(
            "{} The host starts with the name of your bucket '{name}'. To address that bucket, \
             add '{domain}' to s3.root_domains on every node.",
            error.message
        )
        .into();
    }
    error
}

/// Checks a request without a bucket. ListBuckets is the only valid operation.
fn check_account(request: &Request) -> Result<(), S3Error> {
    let query = request.query.pairs.iter();
    let mut candidates =
        query.filter_map(|(name, value)| match (name.as_str(), value.as_deref()) {
            ("x-id", Some(value)) => (!matches!(value, "ListBuckets" | "ListDirectoryBuckets"))
                .then(|| format!("x-id={value}")),
            (name, _) => (LISTING_PARAMETERS.contains(&name) || SUB_RESOURCES.contains(&name))
                .then(|| name.to_owned()),
        });
    let (code, evidence) = match (&request.method, candidates.next()) {
        (&Method::GET, None) => return Ok(()),
        (&Method::GET, Some(evidence)) => (Code::InvalidRequest, evidence),
        (method, _) => (Code::MethodNotAllowed, method.to_string()),
    };
    let message = format!(
        "This request requires a bucket ({evidence}) but does not specify one. {}",
        advice(request)
    );
    Err(S3Error::with(code, message).for_request(request))
}

/// Returns the remedy to include in an error message.
fn advice(request: &Request) -> String {
    match signature::bucket_domain_splits(&request.host).into_iter().next() {
        Some((_, domain)) => format!(
            "If the host '{}' includes the bucket name, add '{domain}' to s3.root_domains on \
             every node. Otherwise, configure the client to use path-style requests.",
            request.host
        ),
        None => {
            "Configure the client to use path-style requests. Virtual-hosted-style requests work \
             only for subdomains of s3.root_domains."
                .into()
        }
    }
}

/// Returns a parameter or header of `request` that applies only to objects. The request has a
/// single path segment, which could name either a bucket or an object.
fn object_evidence(request: &Request) -> Option<String> {
    let from_query = request.query.pairs.iter().find_map(|(name, value)| {
        let value = value.as_deref().unwrap_or_default();
        let has_value = !value.is_empty()
            && (OBJECT_PARAMETERS.contains(&name.as_str()) || name.starts_with("response-"));
        let is_upload = name == "uploads" && request.method == Method::POST;
        match name.as_str() {
            "x-id" => OBJECT_OPERATIONS.contains(&value).then(|| format!("x-id={value}")),
            name if has_value || is_upload || OBJECT_RESOURCES.contains(&name) => {
                Some(name.to_owned())
            }
            _ => None,
        }
    });
    from_query.or_else(|| {
        // Requests for bucket settings also use some of these headers.
        let is_plain = !request.query.pairs.iter().any(|(name, _)| is_resource(name));
        let object_prefixes = if is_plain { object_headers(&request.method) } else { &[] };
        let checksum_prefixes: &[&str] = match request.method {
            Method::PUT if is_plain && !has_body(request) => &CHECKSUM_HEADERS,
            _ => &[],
        };
        let begins = |name: &str| {
            object_prefixes.iter().chain(checksum_prefixes).any(|it| name.starts_with(it))
        };
        let mut names = request.headers.keys().map(http::HeaderName::as_str);
        names.find(|name| begins(name)).map(str::to_owned)
    })
}

/// Returns the header name prefixes that only object requests use with `method`.
fn object_headers(method: &Method) -> &'static [&'static str] {
    match *method {
        Method::GET | Method::HEAD => &["range", "x-amz-checksum-mode"],
        Method::DELETE => &["x-amz-bypass-governance-retention"],
        Method::PUT => &[
            "x-amz-copy-source",
            "x-amz-meta-",
            "x-amz-object-lock-",
            "x-amz-storage-class",
            "x-amz-tagging",
        ],
        _ => &[],
    }
}

/// Returns whether the request is also valid for an object in the bucket of its host.
fn is_ambiguous(request: &Request) -> bool {
    let mut names = request.query.pairs.iter().map(|(name, _)| name.as_str());
    let bucket_headers = [
        "x-amz-bucket-object-lock-enabled",
        "x-amz-object-ownership",
        "x-quorate-n",
        "x-quorate-kv",
    ];
    let creates = bucket_headers.iter().any(|name| request.headers.contains_key(*name));
    match request.method {
        _ if request.key.is_some() => true,
        Method::GET | Method::HEAD => {
            names.all(|name| is_signature_parameter(name) || matches!(name, "acl" | "tagging"))
        }
        Method::DELETE => names.all(|name| is_signature_parameter(name) || name == "tagging"),
        Method::PUT if names.clone().any(|name| matches!(name, "acl" | "tagging")) => true,
        Method::PUT => names.all(is_signature_parameter) && !creates && !has_body(request),
        _ => false,
    }
}

fn is_resource(name: &str) -> bool {
    SUB_RESOURCES.contains(&name)
}

/// Returns whether `name` is a parameter of a Version 2 or Version 4 signature.
fn is_signature_parameter(name: &str) -> bool {
    name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
        || matches!(name, "AWSAccessKeyId" | "Expires" | "Signature")
}

/// Returns whether the request has a body, or may have one.
fn has_body(request: &Request) -> bool {
    let length =
        request.header("x-amz-decoded-content-length").or(request.header("content-length"));
    match length {
        Some(length) => length.trim() != "0",
        None => request.headers.contains_key("transfer-encoding"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, S3Error, check, explain};
    use crate::s3::request::Request;

    fn request(line: &str, host: &str, header: Option<&str>) -> Request {
        let (method, uri) = line.split_once(' ').unwrap();
        let mut request = http::Request::builder().method(method).uri(uri).header("host", host);
        if let Some((name, value)) = header.and_then(|header| header.split_once(": ")) {
            request = request.header(name, value);
        }
        let parts = request.body(()).unwrap().into_parts().0;
        Request::parse(parts, &["s3.known.org".to_owned()]).unwrap()
    }

    /// Checks a request from a caller that has the buckets `mybucket` and `storage`.
    fn rejection(line: &str, host: &str, header: Option<&str>) -> Option<S3Error> {
        check(&request(line, host, header), |name| ["mybucket", "storage"].contains(&name)).err()
    }

    #[test]
    fn object_only_parameters_are_detected_for_any_host() {
        for (line, header) in [
            ("DELETE /photos?x-id=DeleteObject", None),
            ("PUT /photos?x-id=PutObject", None),
            ("GET /photos?x-id=GetObject", None),
            ("DELETE /photos?versionId=null", None),
            ("GET /photos?response-content-type=text%2Fplain", None),
            ("POST /photos?uploads", None),
            ("PUT /photos?partNumber=1&uploadId=u", None),
            ("PUT /photos?retention", None),
            ("PUT /photos", Some("x-amz-copy-source: /a/b")),
            ("PUT /photos", Some("x-amz-meta-a: b")),
            ("PUT /photos", Some("x-amz-checksum-crc32: AAAAAA==")),
            ("GET /photos", Some("x-amz-checksum-mode: ENABLED")),
            ("HEAD /photos", Some("range: bytes=0-1")),
            ("GET /?list-type=2&prefix=a", None),
            ("GET /?delimiter=%2F", None),
            ("GET /?x-id=ListObjects", None),
            ("GET /?location", None),
            ("PUT /", None),
            ("DELETE /", None),
            ("POST /?delete", None),
        ] {
            for host in ["127.0.0.1:9000", "store", "other.s3.example.org"] {
                let error =
                    rejection(line, host, header).unwrap_or_else(|| panic!("{host} {line}"));
                assert!(error.message.contains("s3.root_domains"), "{line}: {error}");
            }
            let known = request(line, "photos.s3.known.org", header);
            assert!(check(&known, |_| true).is_ok(), "{line}");
        }
    }

    #[test]
    fn an_ambiguous_request_is_rejected_if_the_host_starts_with_a_bucket() {
        for (line, header, is_rejected) in [
            ("DELETE /photos", None, true),
            ("DELETE /photos?tagging", None, true),
            ("PUT /photos", None, true),
            ("PUT /photos", Some("content-length: 0"), true),
            ("PUT /photos?acl", None, true),
            ("GET /photos", None, true),
            ("GET /photos?X-Amz-Signature=0", None, true),
            ("HEAD /photos", None, true),
            ("GET /photos?acl", None, true),
            ("PUT /photos/a", None, true),
            ("DELETE /photos/a", None, true),
            ("GET /photos/a?x-id=GetObject", None, true),
            // These requests are clearly path-style, or stay in one bucket.
            ("GET /storage/a", None, false),
            ("GET /photos?list-type=2", None, false),
            ("GET /photos?location", None, false),
            ("GET /photos?prefix=a", None, false),
            ("DELETE /photos?policy", None, false),
            ("PUT /photos?versioning", Some("x-amz-checksum-crc32: AAAAAA=="), false),
            ("PUT /photos", Some("content-length: 150"), false),
            ("PUT /photos", Some("x-amz-object-ownership: ObjectWriter"), false),
            ("PUT /storage", None, false),
            ("GET /", None, false),
            ("GET /?x-id=ListBuckets", None, false),
            ("GET /?prefix=a&max-buckets=5", None, false),
        ] {
            let error = rejection(line, "storage.example.org:9000", header);
            assert_eq!(error.is_some(), is_rejected, "{line} {header:?}");
            let both = ["'example.org'", "'storage.example.org'", "s3.root_domains"];
            let has_hint = |error: S3Error| both.iter().all(|word| error.message.contains(word));
            assert!(error.is_none_or(has_hint), "{line}");
            for host in ["s3.example.org", "storage", "127.0.0.1:9000", "storage.s3.known.org"] {
                assert!(rejection(line, host, header).is_none(), "{host} {line}");
            }
        }
    }

    #[test]
    fn no_such_bucket_includes_a_hint_about_root_domains() {
        let explained = |host: &str| {
            let request = request("PUT /photos/a", host, None);
            explain(Code::NoSuchBucket.into(), &request, |name| name == "mybucket").message
        };

        assert!(
            explained("mybucket.s3.example.org").contains("'s3.example.org' to s3.root_domains")
        );
        assert!(!explained("other.s3.example.org").contains("root_domains"));
    }
}
