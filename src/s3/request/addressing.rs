//! Requests that were meant for the bucket in their host, where that host is not known as a bucket's (pure).
//!
//! Path style takes `DELETE /photos` for the end of a bucket, though the client may mean the object `photos`
//! of the bucket that its host names. Only what path style takes for a request about a bucket or about the
//! account can be another one: `/photos/a` is an object in both styles. Such a request is refused if
//! 1. it says what only requests for objects say, or asks for a list of objects without naming a bucket;
//! 2. it says nothing that tells the styles apart, would change something or pass a list for an object's
//!    bytes, and its host begins with the name of a bucket of the caller's.
//!
//! HEAD is not judged by its host: half of all programs begin with HeadBucket, and it does no harm.

use http::Method;

use crate::auth;
use crate::s3::error::{Code, S3Error};
use crate::s3::request::Request;

use super::router::SUB_RESOURCES;

/// Operations on objects, as SDKs name them in `x-id`.
const OBJECT_OPERATIONS: [&str; 25] = [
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

/// Query parameters with a value that only objects have; those that begin with `response-` are more.
const OBJECT_PARAMETERS: [&str; 3] = ["partNumber", "uploadId", "versionId"];

/// Sub-resources that only objects have.
const OBJECT_RESOURCES: [&str; 7] =
    ["attributes", "legal-hold", "renameObject", "restore", "retention", "select", "torrent"];

/// Headers, or how they begin, that only objects have if they come without a body: settings of buckets are
/// documents, which have checksums, too.
const CHECKSUM_HEADERS: [&str; 3] =
    ["x-amz-checksum-", "x-amz-sdk-checksum-algorithm", "x-amz-trailer"];

/// Parameters of lists of objects that lists of buckets do not take.
const LISTING: [&str; 7] =
    ["delimiter", "encoding-type", "fetch-owner", "list-type", "marker", "max-keys", "start-after"];

/// Refuses `request` if it gives itself away as one that was meant for the bucket in its host.
/// `is_callers` says whether the caller has a bucket of that name.
///
/// # Errors
/// InvalidRequest, or MethodNotAllowed for what nothing but a bucket takes; with what to configure.
pub(crate) fn check(request: &Request, is_callers: impl Fn(&str) -> bool) -> Result<(), S3Error> {
    if request.host_bucket.is_some() || request.key.is_some() {
        return Ok(());
    }
    let Some(bucket) = &request.bucket else { return check_account(request) };
    if let Some(sign) = sign_of_object(request) {
        let message = format!(
            "In path style this request is about the bucket '{bucket}', but it asks for an object \
             ({sign}): nothing was done. {}",
            advice(request)
        );
        return Err(S3Error::with(Code::InvalidRequest, message));
    }
    let hosts = auth::readings(&request.host).into_iter();
    let mut hosts = hosts.filter(|(name, _)| name != bucket && is_callers(name));
    match hosts.next().filter(|_| fits_both(request)) {
        None => Ok(()),
        Some((name, domain)) => {
            let message = format!(
                "This may be about the bucket '{bucket}', or about an object in your bucket \
                 '{name}', with whose name the host begins: nothing was done. If the host names the \
                 bucket, add '{domain}' to s3.root_domains on every node; if it names the store, \
                 add '{name}.{domain}'."
            );
            Err(S3Error::with(Code::InvalidRequest, message))
        }
    }
}

/// Says in a NoSuchBucket that the host may name the bucket, if it may.
pub(crate) fn explain(
    mut error: S3Error,
    request: &Request,
    is_callers: impl Fn(&str) -> bool,
) -> S3Error {
    if error.code != Code::NoSuchBucket || request.host_bucket.is_some() {
        return error;
    }
    let mut hosts = auth::readings(&request.host).into_iter();
    if let Some((name, domain)) = hosts.find(|(name, _)| is_callers(name)) {
        error.message = format!(
            "{} If you mean your bucket '{name}', with whose name the host begins, add '{domain}' to \
             s3.root_domains on every node.",
            error.message
        )
        .into();
    }
    error
}

/// Without a bucket there are lists of buckets, and nothing else.
fn check_account(request: &Request) -> Result<(), S3Error> {
    let query = request.query.pairs.iter();
    let mut signs = query.filter_map(|(name, value)| match (name.as_str(), value.as_deref()) {
        ("x-id", Some(value)) => (!matches!(value, "ListBuckets" | "ListDirectoryBuckets"))
            .then(|| format!("x-id={value}")),
        (name, _) => {
            (LISTING.contains(&name) || SUB_RESOURCES.contains(&name)).then(|| name.to_owned())
        }
    });
    let (code, sign) = match (&request.method, signs.next()) {
        (&Method::GET, None) => return Ok(()),
        (&Method::GET, Some(sign)) => (Code::InvalidRequest, sign),
        (method, _) => (Code::MethodNotAllowed, method.to_string()),
    };
    let message =
        format!("This request needs a bucket ({sign}), and names none. {}", advice(request));
    Err(S3Error::with(code, message))
}

/// What to do so that the bucket is found.
fn advice(request: &Request) -> String {
    match auth::readings(&request.host).into_iter().next() {
        Some((_, domain)) => format!(
            "If the host '{}' names the bucket, add '{domain}' to s3.root_domains on every node; else \
             let the client use path style.",
            request.host
        ),
        None => {
            "Let the client use path style: only hosts below s3.root_domains name buckets.".into()
        }
    }
}

/// What gives a request for an object away, though its path has one part only.
fn sign_of_object(request: &Request) -> Option<String> {
    let of_query = request.query.pairs.iter().find_map(|(name, value)| {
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
    of_query.or_else(|| {
        // Settings of buckets are sent with some of these headers.
        let is_plain = !request.query.pairs.iter().any(|(name, _)| is_resource(name));
        let of_objects = if is_plain { object_headers(&request.method) } else { &[] };
        let sums: &[&str] = match request.method {
            Method::PUT if is_plain && !brings_document(request) => &CHECKSUM_HEADERS,
            _ => &[],
        };
        let begins = |name: &str| of_objects.iter().chain(sums).any(|it| name.starts_with(it));
        let mut names = request.headers.keys().map(http::HeaderName::as_str);
        names.find(|name| begins(name)).map(str::to_owned)
    })
}

/// Headers, or how they begin, that only requests for objects have.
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

/// Whether buckets and objects both take such a request, and a mistake would do harm.
fn fits_both(request: &Request) -> bool {
    let mut names = request.query.pairs.iter().map(|(name, _)| name.as_str());
    let of_bucket = ["x-amz-bucket-object-lock-enabled", "x-amz-object-ownership", "x-quorate-n"];
    let creates = of_bucket.iter().any(|name| request.headers.contains_key(*name));
    match request.method {
        Method::GET => names.all(is_signing),
        Method::DELETE => names.all(|name| is_signing(name) || name == "tagging"),
        Method::PUT if names.clone().any(|name| matches!(name, "acl" | "tagging")) => true,
        Method::PUT => names.all(is_signing) && !creates && !brings_document(request),
        _ => false,
    }
}

fn is_resource(name: &str) -> bool {
    SUB_RESOURCES.contains(&name)
}

/// Parameters of signatures, of both versions.
fn is_signing(name: &str) -> bool {
    name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
        || matches!(name, "AWSAccessKeyId" | "Expires" | "Signature")
}

/// Whether a body follows, or may follow.
fn brings_document(request: &Request) -> bool {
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

    /// Of a caller who has the buckets `mybucket` and `storage`.
    fn refused(line: &str, host: &str, header: Option<&str>) -> Option<S3Error> {
        check(&request(line, host, header), |name| ["mybucket", "storage"].contains(&name)).err()
    }

    #[test]
    fn requests_for_objects_give_themselves_away_at_any_host() {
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
                let error = refused(line, host, header).unwrap_or_else(|| panic!("{host} {line}"));
                assert!(error.message.contains("s3.root_domains"), "{line}: {error}");
            }
            let known = request(line, "photos.s3.known.org", header);
            assert!(check(&known, |_| true).is_ok(), "{line}");
        }
    }

    #[test]
    fn a_host_that_begins_with_a_bucket_decides_what_nothing_else_does() {
        for (line, header, is_refused) in [
            ("DELETE /photos", None, true),
            ("DELETE /photos?tagging", None, true),
            ("PUT /photos", None, true),
            ("PUT /photos", Some("content-length: 0"), true),
            ("PUT /photos?acl", None, true),
            ("GET /photos", None, true),
            ("GET /photos?X-Amz-Signature=0", None, true),
            // Plainly path style.
            ("PUT /photos/a", None, false),
            ("DELETE /photos/a", None, false),
            ("GET /photos/a?x-id=GetObject", None, false),
            ("GET /photos?list-type=2", None, false),
            ("GET /photos?location", None, false),
            ("GET /photos?prefix=a", None, false),
            ("DELETE /photos?policy", None, false),
            ("PUT /photos?versioning", Some("x-amz-checksum-crc32: AAAAAA=="), false),
            ("PUT /photos", Some("content-length: 150"), false),
            ("PUT /photos", Some("x-amz-object-ownership: ObjectWriter"), false),
            ("PUT /storage", None, false),
            // These change nothing.
            ("HEAD /photos", None, false),
            ("GET /photos?acl", None, false),
            ("GET /", None, false),
            ("GET /?x-id=ListBuckets", None, false),
            ("GET /?prefix=a&max-buckets=5", None, false),
        ] {
            let error = refused(line, "storage.example.org:9000", header);
            assert_eq!(error.is_some(), is_refused, "{line} {header:?}");
            let both = ["'example.org'", "'storage.example.org'", "s3.root_domains"];
            let told = |error: S3Error| both.iter().all(|word| error.message.contains(word));
            assert!(error.is_none_or(told), "{line}");
            for host in ["s3.example.org", "storage", "127.0.0.1:9000", "storage.s3.known.org"] {
                assert!(refused(line, host, header).is_none(), "{host} {line}");
            }
        }
    }

    #[test]
    fn a_missing_bucket_may_be_the_first_part_of_a_key() {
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
