//! The router of the key-value API, which maps a method and path to an operation without performing
//! I/O. The OpenAPI document is generated from the same routes.

use http::Method;

use quorate_registry::settings::Right;

use super::error::{Kind, KvError};
use super::headers::{LEVEL, TTL};
use super::response::CONTEXT;

/// An operation of the key-value API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Reads the values of a key.
    Get,
    /// Reads a key and returns only the response headers.
    Head,
    /// Writes a value.
    Put,
    /// Deletes a key.
    Delete,
    /// Updates a counter or a set.
    Update,
    /// Lists one page of keys.
    Scan,
    /// Runs several operations.
    Batch,
    /// Deletes one page of the keys under a prefix.
    DeletePrefix,
    /// Creates a bucket.
    CreateBucket,
    /// Returns the OpenAPI document.
    Document,
}

/// The prefix of every path.
pub(super) const BASE: &str = "/kv/v1/";
/// The path of the OpenAPI document.
pub(super) const DOCUMENT: &str = "/kv/v1/openapi.json";

/// The method, OpenAPI path template and operation of every route.
#[cfg(test)]
pub(super) const ROUTES: [(&str, &str, Operation); 10] = [
    ("get", "/kv/v1/{bucket}/{key}", Operation::Get),
    ("head", "/kv/v1/{bucket}/{key}", Operation::Head),
    ("put", "/kv/v1/{bucket}/{key}", Operation::Put),
    ("delete", "/kv/v1/{bucket}/{key}", Operation::Delete),
    ("post", "/kv/v1/{bucket}/{key}", Operation::Update),
    ("get", "/kv/v1/{bucket}", Operation::Scan),
    ("post", "/kv/v1/{bucket}", Operation::Batch),
    ("delete", "/kv/v1/{bucket}", Operation::DeletePrefix),
    ("put", "/kv/v1/{bucket}", Operation::CreateBucket),
    ("get", DOCUMENT, Operation::Document),
];

impl Operation {
    /// Returns the name that is used as the metric label and the OpenAPI operation ID.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Head => "head",
            Self::Put => "put",
            Self::Delete => "delete",
            Self::Update => "update",
            Self::Scan => "scan",
            Self::Batch => "batch",
            Self::DeletePrefix => "delete_prefix",
            Self::CreateBucket => "create_bucket",
            Self::Document => "document",
        }
    }

    /// Returns the bucket permission that the operation requires.
    pub(super) const fn right(self) -> Right {
        match self {
            Self::Put | Self::Delete | Self::Update | Self::DeletePrefix | Self::CreateBucket => {
                Right::Write
            }
            Self::Get | Self::Head | Self::Scan | Self::Batch | Self::Document => Right::Read,
        }
    }

    /// Returns the action that an identity policy must allow. A request for several keys also needs
    /// the action of each key.
    pub(super) const fn action(self) -> &'static str {
        match self {
            Self::Get | Self::Head | Self::Batch | Self::Document => "kv:GetValue",
            Self::Put | Self::Update => "kv:PutValue",
            Self::Delete => "kv:DeleteValue",
            Self::Scan | Self::DeletePrefix => "kv:ListKeys",
            Self::CreateBucket => "s3:CreateBucket",
        }
    }

    /// Returns the query parameters that the operation accepts.
    pub(super) const fn parameters(self) -> &'static [&'static str] {
        match self {
            Self::Get | Self::Head => &["level", "r", "wait", "format", "resolve"],
            Self::Put => &["level", "w", "resolve"],
            // These operations can read a key before they write it.
            Self::Delete | Self::Update => &["level", "r", "w"],
            Self::Batch => &["level", "r", "w", "resolve"],
            Self::Scan => &[
                "level",
                "r",
                "prefix",
                "from",
                "after",
                "end",
                "reverse",
                "delimiter",
                "limit",
                "token",
                "values",
                "partial",
                "wait",
            ],
            Self::DeletePrefix => &["level", "r", "w", "prefix", "all", "limit", "token"],
            Self::CreateBucket => &["kv"],
            Self::Document => &[],
        }
    }

    /// Returns the conditions and `x-quorate-*` headers that the operation accepts.
    pub(super) const fn headers(self) -> &'static [&'static str] {
        match self {
            Self::Get | Self::Head | Self::Scan => &[LEVEL, "if-match", "if-none-match"],
            Self::Put | Self::Update => &[LEVEL, CONTEXT, TTL, "if-match", "if-none-match"],
            Self::Delete => &[LEVEL, CONTEXT, "if-match", "if-none-match"],
            Self::Batch | Self::DeletePrefix => &[LEVEL],
            Self::CreateBucket | Self::Document => &[],
        }
    }
}

/// The operation and target of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Route {
    /// The requested operation.
    pub(super) operation: Operation,
    /// The bucket name.
    pub(super) bucket: String,
    /// The key, which is the rest of the path after the bucket. It is empty for scans.
    pub(super) key: String,
}

/// Returns the bucket and the key of a percent-decoded path, if it has a bucket. The key may be empty.
pub(super) fn bucket_and_key(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix(BASE).filter(|rest| !rest.is_empty())?;
    Some(rest.split_once('/').unwrap_or((rest, "")))
}

/// Returns the route for a method and a percent-decoded `path`.
///
/// # Errors
/// Returns an error if the API does not support the path or the method.
pub(super) fn route(method: &Method, path: &str) -> Result<Route, KvError> {
    let (bucket, key) = bucket_and_key(path).ok_or_else(|| {
        let message = format!("unknown path {path}: expected {BASE}BUCKET or {BASE}BUCKET/KEY");
        KvError::new(Kind::NoSuchPath, message)
    })?;
    let operation = match (method.as_str(), key.is_empty()) {
        ("GET", true) if path == DOCUMENT => Operation::Document,
        ("GET", true) => Operation::Scan,
        ("GET", false) => Operation::Get,
        ("HEAD", false) => Operation::Head,
        ("PUT", false) => Operation::Put,
        ("DELETE", false) => Operation::Delete,
        ("POST", false) => Operation::Update,
        ("POST", true) => Operation::Batch,
        ("DELETE", true) => Operation::DeletePrefix,
        ("PUT", true) => Operation::CreateBucket,
        (method, is_bucket) => {
            let message = match is_bucket {
                true => {
                    format!("{method} is not supported on a bucket; use GET, PUT, POST or DELETE")
                }
                false => format!(
                    "{method} is not supported on a key; use GET, HEAD, PUT, POST or DELETE"
                ),
            };
            return Err(KvError::new(Kind::MethodNotAllowed, message));
        }
    };
    Ok(Route { operation, bucket: bucket.to_owned(), key: key.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::{Operation, Route, route};
    use crate::kv::error::Kind;
    use http::Method;

    fn check(method: &Method, path: &str, operation: Operation, bucket: &str, key: &str) {
        let expected = Route { operation, bucket: bucket.into(), key: key.into() };
        assert_eq!(route(method, path).unwrap(), expected, "{method} {path}");
    }

    #[test]
    fn everything_after_the_bucket_is_the_key() {
        check(&Method::GET, "/kv/v1/b/a/b//c", Operation::Get, "b", "a/b//c");
        check(&Method::PUT, "/kv/v1/b//", Operation::Put, "b", "/");
        check(&Method::GET, "/kv/v1/b", Operation::Scan, "b", "");
        check(&Method::GET, "/kv/v1/b/", Operation::Scan, "b", "");
        check(&Method::GET, "/kv/v1/openapi.json/", Operation::Scan, "openapi.json", "");
    }

    #[test]
    fn unknown_paths_and_methods_are_rejected() {
        for (method, path, kind) in [
            (Method::GET, "/", Kind::NoSuchPath),
            (Method::GET, "/kv/v1", Kind::NoSuchPath),
            (Method::GET, "/kv/v2/b/k", Kind::NoSuchPath),
            (Method::HEAD, "/kv/v1/b", Kind::MethodNotAllowed),
            (Method::PATCH, "/kv/v1/b/k", Kind::MethodNotAllowed),
        ] {
            assert_eq!(route(&method, path).unwrap_err().kind, kind, "{method} {path}");
        }
    }
}
