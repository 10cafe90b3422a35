//! The parts of a request that a signature covers: method, path, query, headers and host. They are
//! parsed once per request.

use http::{HeaderMap, Method, header, request::Parts};
use rustls::ProtocolVersion as TlsVersion;

use super::address::Address;
use super::error::AuthError;
use super::percent;
use crate::headers::HeaderLookup as _;

/// The decoded query parameters, in the order in which the client sent them.
#[derive(Debug, Default)]
pub struct Query {
    /// Names and values. The value is `None` if the parameter has no `=`.
    pub pairs: Vec<(String, Option<String>)>,
}

impl Query {
    fn parse(raw: &str) -> Result<Self, AuthError> {
        let pair = |text: &str| match text.split_once('=') {
            Some((name, value)) => {
                Ok((percent::decode_query(name)?, Some(percent::decode_query(value)?)))
            }
            None => Ok((percent::decode_query(text)?, None)),
        };
        let pairs = raw.split('&').filter(|text| !text.is_empty()).map(pair);
        Ok(Self { pairs: pairs.collect::<Result<_, AuthError>>()? })
    }

    /// Returns the first value of the parameter `name`. A parameter without `=` has an empty value.
    pub fn get(&self, name: &str) -> Option<&str> {
        let (_, value) = self.pairs.iter().find(|(other, _)| other == name)?;
        Some(value.as_deref().unwrap_or_default())
    }

    /// Returns whether the parameter `name` is present.
    pub fn has(&self, name: &str) -> bool {
        self.pairs.iter().any(|(other, _)| other == name)
    }
}

/// The parsed request line and headers of a request.
#[derive(Debug)]
pub struct RequestParts {
    /// The HTTP method.
    pub method: Method,
    /// The percent-decoded path, used in signatures and error bodies.
    pub path: String,
    /// The path as the client encoded it, if the `Authorization` header has a Version 2 signature.
    pub header_v2_path: Option<Box<str>>,
    /// The query parameters.
    pub query: Query,
    /// The request headers.
    pub headers: HeaderMap,
    /// The host as the client sent it, including any port.
    pub host: String,
    /// The bucket in the host name, if the frontend supports virtual-hosted-style requests.
    /// Signature Version 2 signs it as a prefix of the path.
    pub host_bucket: Option<String>,
    /// The TLS version of the client's connection, if it is known.
    pub tls_version: Option<TlsVersion>,
}

impl RequestParts {
    /// Parses `parts`. `bucket_of_host` extracts the bucket from a host name.
    ///
    /// # Errors
    /// Returns `InvalidURI` if the host, path or query cannot be decoded.
    pub fn parse(
        parts: Parts,
        bucket_of_host: impl FnOnce(&str) -> Option<String>,
    ) -> Result<Self, AuthError> {
        Self::at(Address::parse(&parts.uri, &parts.headers, bucket_of_host)?, parts)
    }

    /// Works like [`Self::parse`], but takes the [`Address`] that is attached to `parts`, if any.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::parse`].
    pub fn resume(
        mut parts: Parts,
        bucket_of_host: impl FnOnce(&str) -> Option<String>,
    ) -> Result<Self, AuthError> {
        match Address::detach(&mut parts) {
            Some(address) => Self::at(address, parts),
            None => Self::parse(parts, bucket_of_host),
        }
    }

    fn at(address: Address, parts: Parts) -> Result<Self, AuthError> {
        let Address { host, path, host_bucket, .. } = address;
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let tls_version = parts.extensions.get::<TlsVersion>().copied();
        let authorization = parts.headers.get(header::AUTHORIZATION);
        let is_version_2 = authorization.is_some_and(|it| it.as_bytes().starts_with(b"AWS "));
        Ok(Self {
            method: parts.method,
            path,
            header_v2_path: is_version_2.then(|| parts.uri.path().into()),
            query,
            headers: parts.headers,
            host,
            host_bucket,
            tls_version,
        })
    }

    /// Returns whether the header is present with a non-empty value.
    pub(crate) fn has_nonempty_header(&self, name: &str) -> bool {
        self.headers.get_all(name).iter().any(|value| !value.is_empty())
    }

    /// Returns the value of a header. A value that is not visible ASCII is treated as absent.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.first(name)?.to_str().ok()
    }
}
