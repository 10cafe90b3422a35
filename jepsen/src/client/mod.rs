//! Minimal clients for the S3 and key-value APIs. They never retry, and they distinguish definite
//! failures from indeterminate outcomes.

mod admin;
pub mod kv;
pub mod s3;
pub mod versions;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;
use quorate_base::env::{Clock, OsClock};
use quorate_network::client::{
    Authorization, Client as HttpClient, ClientRequest, Credentials, Endpoint, HttpResponse,
    Signer, TransportError, Trust,
};

use crate::node_location::TOKEN;

/// The header that reports whether a failed operation may have taken effect.
const OUTCOME: &str = "x-quorate-outcome";

/// Timeout for unsigned GET requests.
const PLAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The outcome of an operation from the client's point of view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome<T> {
    /// The operation took effect, with this result.
    Ok(T),
    /// The operation definitely did not take effect.
    Fail(String),
    /// The outcome is indeterminate. The operation may still take effect.
    Info(String),
}

impl<T> Outcome<T> {
    /// Applies `change` to the result of a successful operation.
    pub fn map<U>(self, change: impl FnOnce(T) -> U) -> Outcome<U> {
        match self {
            Self::Ok(value) => Outcome::Ok(change(value)),
            Self::Fail(reason) => Outcome::Fail(reason),
            Self::Info(reason) => Outcome::Info(reason),
        }
    }
}

/// A client that can send requests to any node of a cluster.
#[derive(Clone)]
pub struct Client {
    http: Arc<HttpClient>,
    access_key_id: String,
    clock: Arc<dyn Clock>,
}

impl Client {
    /// Creates a client that signs its requests and uses `timeout` as the request timeout.
    ///
    /// # Errors
    /// Returns an error if the HTTP client cannot be created.
    pub fn new(
        credentials: Credentials,
        clock: Arc<OsClock>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        Self::with_clock(credentials, clock, timeout)
    }

    /// Creates a client that dates its signatures with any clock.
    pub(crate) fn with_clock(
        credentials: Credentials,
        clock: Arc<dyn Clock>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let access_key_id = credentials.access_key_id.clone();
        let authorization = Authorization::Signature(Signer::new(credentials));
        Self::of(authorization, access_key_id, clock, timeout)
    }

    /// Creates a client without credentials.
    ///
    /// # Errors
    /// Returns the same errors as [`Client::new`].
    pub fn nobody(clock: Arc<OsClock>, timeout: Duration) -> anyhow::Result<Self> {
        Self::of(Authorization::Nobody, String::new(), clock, timeout)
    }

    /// Creates a client that authenticates with the admin token.
    ///
    /// # Errors
    /// Returns the same errors as [`Client::new`].
    pub fn administrator(clock: Arc<OsClock>, timeout: Duration) -> anyhow::Result<Self> {
        Self::of(Authorization::Token(TOKEN.to_owned()), String::new(), clock, timeout)
    }

    fn of(
        authorization: Authorization,
        access_key_id: String,
        clock: Arc<dyn Clock>,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        let http = HttpClient::new(authorization, &Trust::Nobody, clock.clone(), timeout)?;
        Ok(Self { http: Arc::new(http), access_key_id, clock })
    }

    /// Returns the ID of the access key that signs the requests.
    #[must_use]
    pub fn access_key_id(&self) -> &str {
        &self.access_key_id
    }

    /// Returns whether an unsigned GET returns status 200.
    pub async fn probe(&self, address: SocketAddr, path: &str) -> bool {
        self.plain(address, path, None).await.is_some()
    }

    /// Sends a GET with an optional bearer token and returns the body if the status is 200.
    pub async fn plain(
        &self,
        address: SocketAddr,
        path: &str,
        token: Option<&str>,
    ) -> Option<Bytes> {
        let token = token.map(str::to_owned);
        let authorization = token.map_or(Authorization::Nobody, Authorization::Token);
        let clock = self.clock.clone();
        let http: HttpClient =
            HttpClient::new(authorization, &Trust::Nobody, clock, PLAIN_TIMEOUT).ok()?;
        let request = ClientRequest { target: path.to_owned(), ..ClientRequest::default() };
        let reply = http.ask(&Endpoint::from(address), request).await.ok()?;
        (reply.status == StatusCode::OK).then_some(reply.body)
    }

    pub(crate) async fn send(
        &self,
        node: SocketAddr,
        request: ClientRequest,
    ) -> Result<HttpResponse, TransportError> {
        self.http.ask(&Endpoint::from(node), request).await
    }
}

/// Classifies the response to a write as successful, failed or indeterminate.
pub(crate) fn classify_write(reply: Result<HttpResponse, TransportError>) -> Outcome<HttpResponse> {
    match reply {
        Ok(reply) if reply.status.is_success() => Outcome::Ok(reply),
        Ok(reply) if is_definite_failure(&reply) => Outcome::Fail(describe(&reply)),
        Ok(reply) => Outcome::Info(describe(&reply)),
        Err(error) if error.is_unsent() => Outcome::Fail(error.to_string()),
        Err(error) => Outcome::Info(error.to_string()),
    }
}

/// Classifies a response like [`classify_write`], and prefixes the reason of a failure with
/// `prefix`.
pub(crate) fn classify_write_with_prefix(
    prefix: &str,
    reply: Result<HttpResponse, TransportError>,
) -> Outcome<HttpResponse> {
    match classify_write(reply) {
        Outcome::Fail(reason) => Outcome::Fail(format!("{prefix}: {reason}")),
        other => other,
    }
}

fn is_definite_failure(reply: &HttpResponse) -> bool {
    reply.status.is_client_error()
        || reply.status == StatusCode::SERVICE_UNAVAILABLE
            && reply.header(OUTCOME).as_deref() == Some("none")
}

/// Formats an error response for the history.
pub(crate) fn describe(reply: &HttpResponse) -> String {
    let document: serde_json::Value = serde_json::from_slice(&reply.body).unwrap_or_default();
    // S3 errors use capitalized XML elements, and the other APIs use lowercase JSON fields.
    let lookup = |element: &str, field: &str| {
        let field = || Some(document.get(field)?.as_str()?.to_owned());
        reply.elements(element).pop().or_else(field)
    };
    let code = lookup("Code", "code").unwrap_or_else(|| "no code".to_owned());
    let outcome = reply.header(OUTCOME).unwrap_or_else(|| "not reported".to_owned());
    let status = reply.status.as_u16();
    match lookup("Message", "message") {
        Some(message) => format!("{status} {code}, outcome {outcome}: {message}"),
        None => format!("{status} {code}, outcome {outcome}"),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderMap, HeaderValue, StatusCode};

    use quorate_network::client::{HttpResponse, TransportError};

    use super::{Outcome, classify_write};

    pub(super) fn reply(
        status: u16,
        outcome: Option<&'static str>,
        body: &str,
    ) -> Result<HttpResponse, TransportError> {
        let mut headers = HeaderMap::new();
        if let Some(outcome) = outcome {
            headers.insert(super::OUTCOME, HeaderValue::from_static(outcome));
        }
        let status = StatusCode::from_u16(status).unwrap();
        Ok(HttpResponse { status, headers, body: Bytes::copy_from_slice(body.as_bytes()) })
    }

    #[test]
    fn write_is_indeterminate_unless_the_response_is_definite() {
        let kinds = [
            (reply(200, None, ""), "ok"),
            (reply(204, None, ""), "ok"),
            (reply(412, None, ""), "fail"),
            (reply(404, None, ""), "fail"),
            (reply(503, Some("none"), ""), "fail"),
            (reply(503, Some("unknown"), ""), "info"),
            (reply(503, None, ""), "info"),
            (reply(500, Some("none"), ""), "info"),
            (Err(TransportError::Unreached(String::new())), "fail"),
            (Err(TransportError::BrokenOff(String::new())), "info"),
        ];
        for (number, (reply, expected)) in kinds.into_iter().enumerate() {
            let kind = match classify_write(reply) {
                Outcome::Ok(_) => "ok",
                Outcome::Fail(_) => "fail",
                Outcome::Info(_) => "info",
            };
            assert_eq!(kind, expected, "case {number}");
        }
    }
}
