//! S3 client for one bucket on a remote endpoint. Replication, import and sites use it.
//!
//! [`S3Client`] signs path-style requests with Signature Version 4 and sends them through an
//! injected [`Outbound`]. Its methods cover the common operations. [`S3Client::send`] takes an
//! [`S3Request`] with any method, query and headers.
//!
//! # Invariants
//! 1. A failed request is not repeated. The caller decides about retries with
//!    [`RemoteError::is_retryable`].
//! 2. A key is sent as it is. Dot segments and repeated slashes are not normalised.
//! 3. The remote endpoint is not trusted: every buffered response has a size limit, and an
//!    incomplete or unexpected document is an error and never an empty result.
//! 4. A 2xx status alone confirms nothing, because a proxy can send it. Reads bypass HTTP caches.

mod archive;
mod archive_names;
mod error;
mod listing;
mod objects;
mod xml;

#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri, header};

use quorate_base::codec::Md5;
use quorate_base::env::Clock;
use quorate_macros::boxed;

use super::outbound::{Outbound, OutboundBody, StallTimeout, empty_body, full_body, read_body};
use super::{Credentials, Endpoint, Signer, TransportError, target};

use archive::ArchiveView;
pub use archive::{ArchiveArea, KMS_KEY_METADATA, ORIGIN_METADATA_PREFIX};
pub use error::RemoteError;
pub use listing::{
    BackedUpVersion, HistoryPage, ListQuery, ObjectPage, RemoteObject, RemoteVersion, VersionPage,
};
pub use objects::{RemoteHead, RemotePart, Written};
pub use xml::XmlElement;

/// Maximum size in bytes of a response document. A page of 1,000 percent-encoded keys of the
/// maximum length needs less than half of it.
const DOCUMENT_BYTES_MAX: usize = 8 << 20;

/// Maximum size in bytes of an error document.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Time limit for reading a document, so that an endless trickle cannot hold a caller forever.
/// CompleteMultipartUpload may send whitespace for several minutes.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Header that identifies a response of an S3 server. Garage does not send it.
const REQUEST_ID: &str = "x-amz-request-id";

/// Request to the remote bucket or to one of its objects.
pub struct S3Request {
    /// HTTP method.
    pub method: Method,
    /// Unencoded object key. It is empty in a request to the bucket.
    pub key: String,
    /// Unencoded query parameters.
    pub query: Vec<(String, String)>,
    /// Request headers.
    pub headers: HeaderMap,
    body: OutboundBody,
    stall_timeout: Option<Duration>,
    invalid_header: Option<String>,
}

impl S3Request {
    /// Creates a request for the object `key`, without a body.
    #[must_use]
    pub fn new(method: Method, key: &str) -> Self {
        Self {
            method,
            key: key.to_owned(),
            query: Vec::new(),
            headers: HeaderMap::new(),
            body: empty_body(),
            stall_timeout: None,
            invalid_header: None,
        }
    }

    /// Creates a request for the bucket, without a body.
    #[must_use]
    pub fn bucket(method: Method) -> Self {
        Self::new(method, "")
    }

    /// Adds a query parameter.
    #[must_use]
    pub fn query(mut self, name: &str, value: &str) -> Self {
        self.query.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Adds a query parameter if `value` is present.
    #[must_use]
    pub fn optional_query(self, name: &str, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// Sets a header. If the name or the value is invalid, sending the request fails.
    #[must_use]
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        match (HeaderName::try_from(name), HeaderValue::from_bytes(value.as_ref())) {
            (Ok(name), Ok(value)) => drop(self.headers.insert(name, value)),
            _ => self.invalid_header = Some(name.to_owned()),
        }
        self
    }

    /// Sets all of `headers`.
    #[must_use]
    pub fn headers(mut self, headers: HeaderMap) -> Self {
        self.headers.extend(headers);
        self
    }

    /// Sets a streaming body of exactly `length` bytes.
    #[must_use]
    pub fn body(mut self, body: OutboundBody, length: u64) -> Self {
        self.headers.insert(header::CONTENT_LENGTH, length.into());
        self.body = body;
        self
    }

    /// Sets a buffered body and its `Content-MD5` header.
    #[must_use]
    pub fn bytes(self, bytes: impl Into<Bytes>) -> Self {
        let bytes: Bytes = bytes.into();
        let (digest, length) = (Md5::of(&bytes), bytes.len() as u64);
        self.header("content-md5", content_md5(&digest)).body(full_body(bytes), length)
    }

    /// Sets the time without progress after which the request fails.
    #[must_use]
    pub fn stall_timeout(mut self, timeout: Duration) -> Self {
        self.stall_timeout = Some(timeout);
        self
    }
}

/// Returns the value of the `Content-MD5` header for `digest`.
#[must_use]
pub fn content_md5(digest: &[u8; 16]) -> String {
    base64::Engine::encode(&base64::engine::general_purpose::STANDARD, digest)
}

/// Source of credentials that can change while a client is in use.
#[async_trait]
pub trait SignerSource: Send + Sync + 'static {
    /// Returns the signer for the next request.
    ///
    /// # Errors
    /// Returns an error if no valid credentials are available.
    async fn signer(&self) -> Result<Arc<Signer>, TransportError>;
}

#[async_trait]
impl SignerSource for Arc<Signer> {
    async fn signer(&self) -> Result<Arc<Signer>, TransportError> {
        Ok(Arc::clone(self))
    }
}

/// Signing client for one remote bucket. Clones share the connections and the signing keys.
#[derive(Clone)]
pub struct S3Client {
    outbound: Arc<dyn Outbound>,
    clock: Arc<dyn Clock>,
    endpoint: Endpoint,
    bucket: String,
    signers: Arc<dyn SignerSource>,
    headers: HeaderMap,
    archive: Option<Arc<ArchiveView>>,
    /// The version that every request for an object names.
    version: Option<String>,
    /// The region for which requests are signed, unless it is that of the credentials.
    region: Option<String>,
}

impl S3Client {
    /// Creates a client for `bucket` at `endpoint`.
    #[must_use]
    pub fn new(
        outbound: Arc<dyn Outbound>,
        clock: Arc<dyn Clock>,
        endpoint: Endpoint,
        bucket: &str,
        credentials: Credentials,
    ) -> Self {
        let signer = Arc::new(Signer::new(credentials));
        Self::signed_by(outbound, clock, endpoint, bucket, Arc::new(signer))
    }

    /// Creates a client that obtains the credentials for each request from `signers`.
    #[must_use]
    pub fn signed_by(
        outbound: Arc<dyn Outbound>,
        clock: Arc<dyn Clock>,
        endpoint: Endpoint,
        bucket: &str,
        signers: Arc<dyn SignerSource>,
    ) -> Self {
        let agent = HeaderValue::from_static(concat!("Quorate/", env!("CARGO_PKG_VERSION")));
        let headers = HeaderMap::from_iter([(header::USER_AGENT, agent)]);
        Self {
            outbound,
            clock,
            endpoint,
            bucket: bucket.to_owned(),
            signers,
            headers,
            archive: None,
            version: None,
            region: None,
        }
    }

    /// Returns this client with `headers` added to every request that does not set them itself.
    #[must_use]
    pub fn with_headers(mut self, headers: HeaderMap) -> Self {
        self.headers.extend(headers);
        self
    }

    /// Returns a client whose requests for objects all name this version.
    #[must_use]
    pub fn at_version(&self, version: &str) -> Self {
        Self { version: Some(version.to_owned()), ..self.clone() }
    }

    /// Returns whether this client comes from [`S3Client::at_version`].
    #[must_use]
    pub const fn names_version(&self) -> bool {
        self.version.is_some()
    }

    /// Returns a client for another bucket at the same endpoint.
    #[must_use]
    pub fn for_bucket(&self, bucket: &str) -> Self {
        Self { bucket: bucket.to_owned(), ..self.clone() }
    }

    /// Returns a client for a bucket in another region. Only an endpoint of Amazon S3 changes.
    #[must_use]
    pub fn in_region(&self, region: &str) -> Self {
        let endpoint = self.endpoint.of_amazon_in(region).unwrap_or_else(|| self.endpoint.clone());
        Self { endpoint, region: Some(region.to_owned()), ..self.clone() }
    }

    /// Returns the name of the remote bucket.
    #[must_use]
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// Returns the remote endpoint.
    #[must_use]
    pub const fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    /// Returns whether requests are hidden from the network, because they use TLS or loopback.
    #[must_use]
    pub fn is_confidential(&self) -> bool {
        let url = self.endpoint.to_string().parse::<Uri>().unwrap_or_default();
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host.eq_ignore_ascii_case("localhost")
            || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        self.endpoint.is_encrypted() || (is_loopback && !self.outbound.is_proxied())
    }

    /// Returns whether requests pass through an HTTP proxy.
    #[must_use]
    pub fn is_proxied(&self) -> bool {
        self.outbound.is_proxied()
    }

    /// Signs and sends `request`, and returns the response whatever its status.
    ///
    /// # Errors
    /// Returns an error if the request is invalid or no response headers arrive.
    #[boxed]
    pub async fn send_unchecked(
        &self,
        request: S3Request,
    ) -> Result<Response<OutboundBody>, RemoteError> {
        let request = match self.archive.as_ref().filter(|_| !request.key.is_empty()) {
            Some(view) => self.locate(view, request).await?,
            None => request,
        };
        let version = self.version.as_deref().filter(|_| !request.key.is_empty());
        let request = request.optional_query("versionId", version);
        let signer = self.signers.signer().await?;
        let request = self.sign(&signer, request)?;
        let is_read = request.method().is_safe();
        let mut response = self.outbound.send(request).await?;
        self.archive.iter().for_each(|view| view.clean(response.headers_mut()));
        // Some proxies send an age of zero with every response that they forward.
        if is_read && response.headers().get(header::AGE).is_some_and(|age| age != "0") {
            return Err(RemoteError::malformed(
                "it comes from a cache that ignores 'Cache-Control: no-cache'; bypass that cache",
            ));
        }
        Ok(response)
    }

    /// Signs and sends `request`, and returns the response if its status is 2xx.
    ///
    /// # Errors
    /// Returns [`RemoteError::Rejected`] for any other status.
    #[boxed]
    pub async fn send(&self, request: S3Request) -> Result<Response<OutboundBody>, RemoteError> {
        let response = self.send_unchecked(request).await?;
        match response.status().is_success() {
            true => Ok(response),
            false => Err(self.rejection(response).await),
        }
    }

    /// Sends `request`, discards the response body and returns the response headers.
    ///
    /// # Errors
    /// Returns an error unless the status is 2xx, or if a PUT or DELETE returns a body that is not an
    /// S3 result.
    pub async fn execute(&self, request: S3Request) -> Result<HeaderMap, RemoteError> {
        Ok(self.exchange(request).await?.headers)
    }

    #[boxed]
    async fn exchange(&self, request: S3Request) -> Result<Parts, RemoteError> {
        let is_write = matches!(request.method, Method::PUT | Method::DELETE);
        let (parts, body) = self.send(request).await?.into_parts();
        // Reading the body to its end lets the pool reuse the connection.
        let body = self.read(body, ERROR_BYTES_MAX).await?;
        if !is_write || body.trim_ascii().is_empty() {
            return Ok(parts);
        }
        match XmlElement::parse(&body) {
            Ok(root) if root.name == "Error" => Err(RemoteError::rejected(500, Some(&root))),
            Ok(root) if root.name.ends_with("Result") => Ok(parts),
            _ if parts.headers.contains_key(REQUEST_ID) => Ok(parts),
            _ => Err(RemoteError::foreign()),
        }
    }

    /// Sends `request` and parses the response, whose root element must be named `root`.
    ///
    /// # Errors
    /// Returns an error unless the status is 2xx and the body is such a document. An error document
    /// in a 200 response, which S3 uses for late failures, counts as status 500.
    #[boxed]
    pub async fn document(
        &self,
        request: S3Request,
        root: &str,
    ) -> Result<(HeaderMap, XmlElement), RemoteError> {
        let (parts, body) = self.send(request).await?.into_parts();
        let document = XmlElement::parse(&self.read(body, DOCUMENT_BYTES_MAX).await?)?;
        match document.name.as_str() {
            name if name == root => Ok((parts.headers, document)),
            "Error" => Err(RemoteError::rejected(500, Some(&document))),
            _ => Err(RemoteError::malformed(&format!("the document is not a {root}"))),
        }
    }

    /// Converts a response with an error status into an error.
    pub async fn rejection(&self, response: Response<OutboundBody>) -> RemoteError {
        let status = response.status().as_u16();
        let body = self.read(response.into_body(), ERROR_BYTES_MAX).await.unwrap_or_default();
        RemoteError::rejected(status, XmlElement::parse(&body).ok().as_ref())
    }

    #[boxed]
    async fn read(&self, body: OutboundBody, limit: usize) -> Result<Bytes, TransportError> {
        let deadline = self.clock.monotonic() + DOCUMENT_TIMEOUT;
        let bytes =
            quorate_base::env::timeout_at(&*self.clock, deadline, read_body(body, limit)).await;
        bytes.unwrap_or(Err(TransportError::TooLate(DOCUMENT_TIMEOUT)))
    }

    fn sign(
        &self,
        signer: &Signer,
        request: S3Request,
    ) -> Result<Request<OutboundBody>, TransportError> {
        if let Some(name) = request.invalid_header {
            return Err(TransportError::Odd(format!("the header {name:?} is not valid in HTTP")));
        }
        let path = match request.key.as_str() {
            "" => format!("/{}", self.bucket),
            key => format!("/{}/{key}", self.bucket),
        };
        let query: Vec<(&str, &str)> =
            request.query.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let mut headers = self.headers.clone();
        headers.extend(request.headers);
        if matches!(request.method, Method::PUT | Method::POST) {
            headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
        if request.method.is_safe() {
            let fresh = HeaderValue::from_static("no-cache, no-store");
            headers.entry(header::CACHE_CONTROL).or_insert(fresh);
        }
        // Caches rewrite or remove this header, which would invalidate a signature that covers it.
        let may_change = self.is_proxied() || request.method.is_safe();
        let unsigned = if may_change { headers.remove(header::CACHE_CONTROL) } else { None };
        let mut builder = Request::builder().method(request.method).uri(format!(
            "{}{}",
            self.endpoint,
            target(&path, &query)
        ));
        if let Some(all) = builder.headers_mut() {
            *all = headers;
        }
        if let Some(timeout) = request.stall_timeout {
            builder = builder.extension(StallTimeout(timeout));
        }
        let built = builder.header(header::HOST, self.endpoint.host()).body(request.body);
        let built = built.map_err(|error| TransportError::Odd(error.to_string()))?;
        // Malformed credentials are no reason to give up on the object.
        let signed = signer.sign_in(self.region.as_deref(), built, self.clock.wall());
        let mut signed = signed.map_err(|error| {
            TransportError::Unreached(format!("cannot sign the request: {error}"))
        })?;
        signed.headers_mut().extend(unsigned.map(|value| (header::CACHE_CONTROL, value)));
        Ok(signed)
    }
}
