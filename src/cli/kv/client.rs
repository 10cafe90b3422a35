//! Client for the key-value API. It signs requests and returns responses with their headers.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use bytes::Bytes;
use clap::Args;
use http::{Method, StatusCode};
use serde::Deserialize;

use crate::client::{transport_error, unknown_outcome_note};
use crate::endpoints::EndpointPool;
use crate::signing::SigningArgs;
use crate::{Environment, value_parsers};
use quorate_network::client::{Client, ClientRequest, HttpResponse, KvPrecondition, target};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Endpoint and credential flags for the key-value API.
#[derive(Args, Debug)]
pub(crate) struct ClientArgs {
    /// URL of the key-value API of any node
    #[arg(
        long,
        env = "QUORATE_KV_URL",
        value_parser = value_parsers::text,
        default_value = "http://127.0.0.1:9004",
        value_name = "URL"
    )]
    pub(crate) endpoint: String,
    #[command(flatten)]
    pub(crate) signing: SigningArgs,
}

/// Error response from the key-value API.
#[derive(Debug, Deserialize, thiserror::Error)]
#[error("{message} ({code}, request {request_id}){outcome_note}")]
pub(super) struct KvApiError {
    /// Stable error code.
    pub(super) code: String,
    message: String,
    request_id: String,
    /// Causal context of the key's tombstones, if any.
    #[serde(skip)]
    pub(super) context: Option<String>,
    /// Text that warns the user that the request may still take effect. The text is empty if the
    /// outcome is known.
    #[serde(skip)]
    outcome_note: String,
}

impl KvApiError {
    /// Parses the response to a `method` request as an API error. Returns `None` if the body has
    /// another format.
    fn from_response(response: &HttpResponse, method: &Method) -> Option<Self> {
        let api_error = serde_json::from_slice::<Self>(&response.body).ok()?;
        let outcome_note = match response.header("x-quorate-outcome").as_deref() {
            Some("unknown") => unknown_outcome_note(method).to_owned(),
            _ => String::new(),
        };
        Some(Self { context: response.header("x-quorate-context"), outcome_note, ..api_error })
    }
}

/// Request to the key-value API.
pub(super) struct KvRequest<'a> {
    pub(super) method: Method,
    pub(super) bucket: &'a str,
    /// Key name, which is empty for a listing.
    pub(super) key: &'a str,
    pub(super) query: Vec<(&'static str, String)>,
    /// Causal context or precondition of a write.
    pub(super) precondition: KvPrecondition<'a>,
    /// Request body.
    pub(super) value: Bytes,
}

/// Client for the key-value API of one node.
pub(super) struct KvClient {
    endpoints: EndpointPool,
    client: Client,
    pub(super) environment: Environment,
}

impl KvClient {
    /// Creates a client from the command-line flags.
    pub(super) fn new(args: &ClientArgs) -> anyhow::Result<Self> {
        Self::waiting(args, Duration::ZERO)
    }

    /// Creates a client for requests that may wait for a change during `wait`.
    pub(super) fn waiting(args: &ClientArgs, wait: Duration) -> anyhow::Result<Self> {
        let timeout = REQUEST_TIMEOUT.saturating_add(wait);
        let endpoints = EndpointPool::parse(std::slice::from_ref(&args.endpoint))?;
        let trust = endpoints.trust(&args.signing);
        let environment = args.signing.environment.clone();
        let clock = Arc::clone(&environment.clock);
        let client = Client::new(args.signing.authorization(), &trust, clock, timeout)?;
        Ok(Self { endpoints, client, environment })
    }

    /// Sends a request and returns the response if its status is 2xx or 300 (siblings).
    pub(super) async fn send(&self, request: KvRequest<'_>) -> anyhow::Result<HttpResponse> {
        self.send_with(request, Vec::new()).await
    }

    /// Works like [`Self::send`] with additional headers, and also returns a 304 response.
    pub(super) async fn send_with(
        &self,
        request: KvRequest<'_>,
        mut headers: Vec<(&'static str, String)>,
    ) -> anyhow::Result<HttpResponse> {
        let (endpoint, method) = (self.endpoints.get(0), &request.method);
        let query: Vec<(&str, &str)> =
            request.query.iter().map(|(name, value)| (*name, value.as_str())).collect();
        headers.push(("accept", "application/json".to_owned()));
        headers.extend(request.precondition.header());
        let http_request = ClientRequest {
            method: method.clone(),
            target: target(&format!("/kv/v1/{}/{}", request.bucket, request.key), &query),
            headers,
            body: request.value.into(),
        };
        let response =
            self.environment.ask(&self.client, endpoint, http_request).await.map_err(|error| {
                let next = "select a running node with --endpoint or QUORATE_KV_URL";
                transport_error(&error, (endpoint, method), ("the key-value API", next))
            })?;
        if response.status.is_success()
            || matches!(response.status, StatusCode::MULTIPLE_CHOICES | StatusCode::NOT_MODIFIED)
        {
            return Ok(response);
        }
        match KvApiError::from_response(&response, method) {
            Some(api_error) => Err(api_error.into()),
            None => bail!(
                "{endpoint} returned {}; check that this URL points to the key-value API",
                response.status
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};

    use super::{HttpResponse, KvApiError};

    #[test]
    fn write_with_unknown_outcome_is_reported_as_such() {
        let message_for = |outcome: &'static str| {
            let name = HeaderName::from_static("x-quorate-outcome");
            let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(outcome))]);
            let body = br#"{"code": "unavailable", "message": "too few", "request_id": "1"}"#;
            let response = HttpResponse {
                status: StatusCode::SERVICE_UNAVAILABLE,
                headers,
                body: body.as_slice().into(),
            };
            KvApiError::from_response(&response, &Method::PUT).unwrap().to_string()
        };

        assert!(message_for("unknown").contains("may still take effect"));
        assert!(!message_for("none").contains("may still take effect"));
    }
}
