//! Parsing and routing of S3 requests. [`Request`] holds the bucket, key, query and headers, and
//! [`router`] selects the operation.

pub(super) mod addressing;
pub(super) mod conditions;
pub(super) mod headers;
pub(super) mod ignored_headers;
pub(super) mod range;
pub(super) mod router;

use std::ops::Deref;

use http::{HeaderName, HeaderValue};

use quorate_base::types::{InvalidKey, Key};
use quorate_network::signature::RequestParts;
#[cfg(test)]
use quorate_network::signature::bucket_of_host;

use crate::s3::error::{Code, S3Error};

/// Query parameters that belong to a Version 4 signature and must not be converted to headers.
const SIGNATURE_PARAMETERS: [&str; 8] = [
    "x-amz-algorithm",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
];

/// The signature attributes of a browser form.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FormSignature {
    /// Whether the form uses Signature Version 2 instead of Version 4.
    pub(crate) is_version_2: bool,
    /// The signing time in the form's `x-amz-date` field. Version 2 has none.
    pub(crate) date: Option<String>,
}

/// A parsed S3 request, without its body.
#[derive(Debug)]
pub(crate) struct Request {
    /// The method, path, query, headers and host.
    pub(crate) base: RequestParts,
    /// The bucket from the path or the virtual host.
    pub(crate) bucket: Option<String>,
    /// The object key, not yet validated.
    pub(crate) key: Option<String>,
    /// The signature attributes, if the request was converted from a browser form.
    pub(crate) form: Option<FormSignature>,
    /// The version IDs that the request may name.
    pub(crate) version_syntax: VersionSyntax,
}

/// The texts that count as version IDs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum VersionSyntax {
    /// The IDs that responses can show: Quorate's own, and the UUIDs of migrated versions.
    #[default]
    Shown,
    /// Any text, because the cluster has migrated versions from a store whose syntax is unknown.
    Any,
}

impl Request {
    /// Parses `parts`, treating only subdomains of `root_domains` as buckets.
    #[cfg(test)]
    pub(crate) fn parse(
        parts: http::request::Parts,
        root_domains: &[String],
    ) -> Result<Self, S3Error> {
        let host_bucket = |host: &str| bucket_of_host(host, root_domains, |_| false);
        Ok(Self::new(RequestParts::parse(parts, host_bucket)?))
    }

    /// Takes the bucket and the key from the host and the path of `base`.
    pub(crate) fn new(base: RequestParts) -> Self {
        let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let (bucket, key) = bucket_and_key(base.host_bucket.as_deref(), &base.path);
        let (bucket, key) = (non_empty(bucket), non_empty(key));
        Self { base, bucket, key, form: None, version_syntax: VersionSyntax::Shown }
    }

    /// Copies the `x-amz-*` query parameters of a presigned URL into the headers. SDKs move headers
    /// such as `x-amz-acl` and `x-amz-meta-*` to the query, where the signature covers them.
    /// Checksums are not copied, because the JavaScript SDK signs the checksum of an empty body
    /// into every URL.
    pub(crate) fn adopt_presigned_headers(&mut self) {
        let RequestParts { query, headers, .. } = &mut self.base;
        for (name, value) in &query.pairs {
            let name = name.to_ascii_lowercase();
            let adopted = name.starts_with("x-amz-")
                && !SIGNATURE_PARAMETERS.contains(&name.as_str())
                && !name.contains("checksum")
                && !headers.contains_key(&name);
            let value = value.as_deref().unwrap_or_default();
            if let (true, Ok(name), Ok(value)) =
                (adopted, HeaderName::try_from(name), HeaderValue::from_bytes(value.as_bytes()))
            {
                headers.insert(name, value);
            }
        }
    }

    /// Returns the bucket name.
    ///
    /// # Errors
    /// Returns `InvalidBucketName` if the request has no bucket.
    pub(crate) fn bucket(&self) -> Result<&str, S3Error> {
        self.bucket.as_deref().ok_or_else(|| Code::InvalidBucketName.into())
    }

    /// Returns the validated object key.
    ///
    /// # Errors
    /// Returns `KeyTooLongError`, or `InvalidURI` if the key is empty.
    pub(crate) fn key(&self) -> Result<Key, S3Error> {
        to_key(self.key.as_deref().unwrap_or_default())
    }

    /// Parses the numeric query parameter `name`, if present.
    ///
    /// # Errors
    /// Returns `InvalidArgument` unless the value is between 0 and 2,147,483,647.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u32>, S3Error> {
        let Some(text) = self.query.get(name).filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let number = text.parse::<i32>().ok().and_then(|number| u32::try_from(number).ok());
        number.map(Some).ok_or_else(|| {
            S3Error::argument(
                name,
                text,
                format!("Argument {name} must be an integer between 0 and 2147483647"),
            )
        })
    }
}

impl Deref for Request {
    type Target = RequestParts;

    fn deref(&self) -> &RequestParts {
        &self.base
    }
}

/// Returns the bucket and the key of a decoded path. Either one is empty if the request names none.
pub(super) fn bucket_and_key<'a>(
    host_bucket: Option<&'a str>,
    path: &'a str,
) -> (&'a str, &'a str) {
    let rest = path.strip_prefix('/').unwrap_or(path);
    match host_bucket {
        Some(bucket) => (bucket, rest),
        None => rest.split_once('/').unwrap_or((rest, "")),
    }
}

/// Validates `text` as an object key.
///
/// # Errors
/// Returns `KeyTooLongError`, or `InvalidURI` if `text` is empty.
pub(crate) fn to_key(text: &str) -> Result<Key, S3Error> {
    Key::new(text.to_owned()).map_err(|error| match error {
        InvalidKey::TooLong { length } => S3Error::new(Code::KeyTooLong)
            .detail("Size", length.to_string())
            .detail("MaxSizeAllowed", "1024"),
        InvalidKey::Empty | InvalidKey::NotUtf8 => Code::InvalidUri.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::Request;

    fn request(uri: &str, host: &str) -> Request {
        let (parts, ()) =
            http::Request::builder().uri(uri).header("host", host).body(()).unwrap().into_parts();
        Request::parse(parts, &["s3.example.org".to_owned()]).unwrap()
    }

    #[test]
    fn path_and_virtual_host_name_the_same_object() {
        for (uri, host) in [
            ("/photos/a%20b//c", "127.0.0.1:9000"),
            ("/photos/a%20b//c", "s3.example.org"),
            ("/a%20b//c", "photos.S3.example.org:9000"),
        ] {
            let request = request(uri, host);
            assert_eq!(request.bucket.as_deref(), Some("photos"), "{uri} {host}");
            assert_eq!(request.key.as_deref(), Some("a b//c"), "{uri} {host}");
        }
    }

    #[test]
    fn a_bucket_with_or_without_slash_has_no_key() {
        assert_eq!(request("/photos", "h").key, None);
        assert_eq!(request("/photos/", "h").key, None);
        assert_eq!(request("/photos//", "h").key.as_deref(), Some("/"));
        assert_eq!(request("/", "b.s3.example.org").bucket.as_deref(), Some("b"));
        assert_eq!(request("/", "h").bucket, None);
    }

    #[test]
    fn plus_is_a_space_in_the_query_and_itself_in_the_path() {
        let request = request("/b/a+b?prefix=a+b&delimiter=%2B&uploads", "h");

        assert_eq!(request.key.as_deref(), Some("a+b"));
        assert_eq!(request.query.get("prefix"), Some("a b"));
        assert_eq!(request.query.get("delimiter"), Some("+"));
        assert_eq!(request.query.get("uploads"), Some(""));
    }
}
