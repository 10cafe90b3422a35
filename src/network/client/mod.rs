//! HTTP client for Quorate nodes and other S3 endpoints. Requests can be signed, carry a bearer
//! token, or be anonymous.
//!
//! The command-line tools and the network partition tests use this client. Callers interpret the
//! responses themselves. A node sends all its requests through [`outbound`] instead.
//!
//! # Invariants
//! 1. A request is sent only once. If the connection fails, the error shows whether the request may
//!    have reached the server.
//! 2. A response counts as received only when its entire body has arrived.

mod buffered;
mod condition;
mod connection;
mod endpoint;
pub mod outbound;
mod pinning;
mod proxy;
mod response;
pub mod s3;
mod trust;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, header};
use http_body::Body;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client as Connections;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use crate::signature::percent;
use quorate_base::env::{Clock, timeout_at};

pub use crate::signature::{Credentials, Signer};
pub use buffered::BufferedOutbound;
pub use condition::{Condition, KvPrecondition};
pub use endpoint::Endpoint;
pub use proxy::HttpProxy;
pub use response::{HttpResponse, TransportError, elements};
pub use trust::{Trust, TrustError};

/// Idle time after which a connection is no longer reused. It is short because the client may never
/// learn that a killed node has closed the connection.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Authentication method for requests.
pub enum Authorization {
    /// Requests are anonymous.
    Nobody,
    /// Requests carry a bearer token.
    Token(String),
    /// Requests are signed with AWS Signature Version 4.
    Signature(Signer),
}

/// HTTP request to send to an endpoint.
#[derive(Clone, Debug, Default)]
pub struct ClientRequest<B = Full<Bytes>> {
    /// HTTP method.
    pub method: Method,
    /// Percent-encoded path and query, as they appear in the request line. See [`target`].
    pub target: String,
    /// Request headers, in addition to those that the client adds to every request.
    pub headers: Vec<(&'static str, String)>,
    /// Request body.
    pub body: B,
}

impl<B> ClientRequest<B> {
    /// Builds the request with the absolute URI and the `Host` header of `endpoint`.
    fn into_http(self, endpoint: &Endpoint) -> Result<Request<B>, TransportError> {
        let mut request = Request::builder()
            .method(self.method)
            .uri(format!("{endpoint}{}", self.target))
            .header(header::HOST, endpoint.host());
        for (name, value) in self.headers {
            request = request.header(name, value);
        }
        request.body(self.body).map_err(|error| TransportError::Odd(error.to_string()))
    }
}

/// Percent-encodes `text` for use as one path segment or query component.
#[must_use]
pub fn encode_component(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    percent::encode_component(&mut out, text);
    out
}

/// Builds a percent-encoded request target from an unencoded path and query.
#[must_use]
pub fn target(path: &str, query: &[(&str, &str)]) -> String {
    let mut target = percent::encode_path(path);
    for (index, (name, value)) in query.iter().enumerate() {
        target.push(if index == 0 { '?' } else { '&' });
        percent::encode_component(&mut target, name);
        target.push('=');
        percent::encode_component(&mut target, value);
    }
    target
}

/// HTTP client with a connection pool.
pub struct Client<B = Full<Bytes>> {
    connections: Connections<HttpsConnector<proxy::Dialer>, B>,
    authorization: Authorization,
    clock: Arc<dyn Clock>,
    timeout: Duration,
}

impl<B> Client<B>
where
    B: Body + Send + Unpin + 'static,
    B::Data: Send,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    /// Creates a client that waits at most `timeout` for each response.
    ///
    /// # Errors
    /// Returns an error if the trusted certificates cannot be loaded.
    pub fn new(
        authorization: Authorization,
        trust: &Trust,
        clock: Arc<dyn Clock>,
        timeout: Duration,
    ) -> Result<Self, TrustError> {
        let connections = Connections::builder(TokioExecutor::new())
            .retry_canceled_requests(false)
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .http1_max_headers(crate::headers::HEADER_COUNT_MAX)
            .build(connection::connector(HttpConnector::new(), trust.tls_config()?, None));
        Ok(Self { connections, authorization, clock, timeout })
    }

    /// Returns this client with a different response timeout.
    #[must_use]
    pub fn patient(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sends a request and waits for the complete response, up to the client's timeout.
    ///
    /// # Errors
    /// Returns [`TransportError`] if no complete response arrives. A response with an error status
    /// is returned as `Ok`.
    pub async fn ask(
        &self,
        endpoint: &Endpoint,
        call: ClientRequest<B>,
    ) -> Result<HttpResponse, TransportError> {
        let exchange = async { HttpResponse::of(self.send(endpoint, call).await?).await };
        let deadline = self.clock.monotonic() + self.timeout;
        let response = timeout_at(&*self.clock, deadline, exchange).await;
        response.unwrap_or(Err(TransportError::TooLate(self.timeout)))
    }

    /// Sends a request and waits for the response headers, without a timeout.
    ///
    /// # Errors
    /// Returns [`TransportError`] if the request is invalid or the connection fails before the
    /// headers arrive.
    pub async fn send(
        &self,
        endpoint: &Endpoint,
        call: ClientRequest<B>,
    ) -> Result<Response<Incoming>, TransportError> {
        let request = self.request(endpoint, call)?;
        self.connections.request(request).await.map_err(connection::transport_error)
    }

    /// Works like [`Self::ask`], but sends the request through `outbound`.
    ///
    /// # Errors
    /// Returns an error if no complete response arrives.
    pub async fn ask_through(
        &self,
        outbound: &dyn outbound::Outbound,
        endpoint: &Endpoint,
        call: ClientRequest<B>,
    ) -> Result<HttpResponse, TransportError>
    where
        B: Body<Data = Bytes>,
    {
        let request = self.request(endpoint, call)?.map(outbound::boxed_body);
        let (parts, body) = outbound.send(request).await?.into_parts();
        let body = outbound::read_body(body, response::MAX_BODY_BYTES).await?;
        Ok(HttpResponse { status: parts.status, headers: parts.headers, body })
    }

    fn request(
        &self,
        endpoint: &Endpoint,
        mut call: ClientRequest<B>,
    ) -> Result<Request<B>, TransportError> {
        if let Authorization::Token(token) = &self.authorization {
            call.headers.push(("authorization", format!("Bearer {token}")));
        }
        let request = call.into_http(endpoint)?;
        match &self.authorization {
            Authorization::Signature(signer) => signer
                .sign(request, self.clock.wall())
                .map_err(|error| TransportError::Odd(error.to_string())),
            Authorization::Nobody | Authorization::Token(_) => Ok(request),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::target;

    #[test]
    fn slashes_stay_in_paths_and_are_escaped_in_queries() {
        assert_eq!(target("/b/a b/c", &[]), "/b/a%20b/c");
        let query = [("uploadId", "a/b"), ("versions", "")];
        assert_eq!(target("/b", &query), "/b?uploadId=a%2Fb&versions=");
    }
}
