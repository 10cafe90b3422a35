//! Client for the key-value API. It signs requests and returns responses with their headers.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use clap::Args;
use http::{Method, StatusCode};
use serde::Deserialize;

use crate::cli::caller::Caller;
use crate::cli::client::{in_doubt, unheard};
use crate::cli::endpoints::Endpoints;
use crate::cli::given;
use crate::client::{Client, ClientRequest, HttpResponse, KvPrecondition, target};
use crate::env::OsClock;

const PATIENCE: Duration = Duration::from_secs(60);

/// Endpoint and credential flags for the key-value API.
#[derive(Args, Debug)]
pub(super) struct ClientArgs {
    /// URL of the key-value API of any node
    #[arg(
        long,
        env = "QUORATE_KV_URL",
        value_parser = given::text,
        default_value = "http://127.0.0.1:9004",
        value_name = "URL"
    )]
    endpoint: String,
    #[command(flatten)]
    caller: Caller,
}

/// Error response from the key-value API.
#[derive(Debug, Deserialize, thiserror::Error)]
#[error("{message} ({code}, request {request_id}){doubt}")]
pub(super) struct Refusal {
    /// Stable error code.
    pub(super) code: String,
    message: String,
    request_id: String,
    /// Causal context of the key's tombstones, if any.
    #[serde(skip)]
    pub(super) context: Option<String>,
    /// Note that the request may still take effect. It is empty if the outcome is known.
    #[serde(skip)]
    doubt: String,
}

impl Refusal {
    /// Parses the response to a `method` request as an API error. Returns `None` if the body has
    /// another format.
    fn read(answer: &HttpResponse, method: &Method) -> Option<Self> {
        let refusal = serde_json::from_slice::<Self>(&answer.body).ok()?;
        let doubt = match answer.header("x-quorate-outcome").as_deref() {
            Some("unknown") => in_doubt(method).to_owned(),
            _ => String::new(),
        };
        Some(Self { context: answer.header("x-quorate-context"), doubt, ..refusal })
    }
}

/// Request to the key-value API.
pub(super) struct Asked<'a> {
    /// HTTP method.
    pub(super) method: Method,
    /// Bucket name.
    pub(super) bucket: &'a str,
    /// Key name, which is empty for a listing.
    pub(super) key: &'a str,
    /// Query parameters.
    pub(super) query: Vec<(&'static str, String)>,
    /// Causal context or precondition of a write.
    pub(super) base: KvPrecondition<'a>,
    /// Request body.
    pub(super) value: Bytes,
}

/// Client for the key-value API of one node.
pub(super) struct KvClient {
    endpoints: Endpoints,
    client: Client,
}

impl KvClient {
    /// Creates a client from the command-line flags.
    pub(super) fn new(args: &ClientArgs) -> anyhow::Result<Self> {
        let endpoints = Endpoints::parse(std::slice::from_ref(&args.endpoint))?;
        let trust = endpoints.trust(&args.caller);
        let clock = Arc::new(OsClock::new());
        let client = Client::new(args.caller.authorization(), &trust, clock, PATIENCE)?;
        Ok(Self { endpoints, client })
    }

    /// Sends a request and returns the response if its status is 2xx or 300 (siblings).
    pub(super) async fn ask(&self, asked: Asked<'_>) -> anyhow::Result<HttpResponse> {
        let (endpoint, method) = (self.endpoints.get(0), &asked.method);
        let query: Vec<(&str, &str)> =
            asked.query.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let mut headers = vec![("accept", "application/json".to_owned())];
        headers.extend(asked.base.header());
        let call = ClientRequest {
            method: method.clone(),
            target: target(&format!("/kv/v1/{}/{}", asked.bucket, asked.key), &query),
            headers,
            body: asked.value.into(),
        };
        let answer = self.client.ask(endpoint, call).await.map_err(|silence| {
            let next = "select a running node with --endpoint or QUORATE_KV_URL";
            unheard(&silence, (endpoint, method), ("the key-value API", next))
        })?;
        if answer.status.is_success() || answer.status == StatusCode::MULTIPLE_CHOICES {
            return Ok(answer);
        }
        match Refusal::read(&answer, method) {
            Some(refusal) => Err(refusal.into()),
            None => bail!(
                "{endpoint} returned {}; check that this URL points to the key-value API",
                answer.status
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

    use super::{HttpResponse, Refusal};

    #[test]
    fn a_write_that_may_have_happened_is_not_just_said_to_have_failed() {
        let told = |outcome: &'static str| {
            let name = HeaderName::from_static("x-quorate-outcome");
            let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(outcome))]);
            let body = br#"{"code": "unavailable", "message": "too few", "request_id": "1"}"#;
            let answer = HttpResponse {
                status: StatusCode::SERVICE_UNAVAILABLE,
                headers,
                body: body.as_slice().into(),
            };
            Refusal::read(&answer, &Method::PUT).unwrap().to_string()
        };

        assert!(told("unknown").contains("may still take effect"));
        assert!(!told("none").contains("may still take effect"));
    }
}
