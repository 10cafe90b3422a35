//! The sink that posts the audit log to an HTTP endpoint. Its errors never repeat the path of the
//! URL or the response body, because either may contain a token.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::{Method, StatusCode};
use http_body_util::Full;

use quorate_macros::boxed;

use crate::config::Audit;
use quorate_access::audit::{Sink, SinkError};
use quorate_base::env::Clock;
use quorate_network::client::{BufferedOutbound, ClientRequest, Endpoint, Trust};

/// Timeout for one request.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The statuses with which a receiver rejects the content of a batch. A retry would fail again and
/// would block all later lines.
const REJECTIONS: [StatusCode; 3] =
    [StatusCode::BAD_REQUEST, StatusCode::PAYLOAD_TOO_LARGE, StatusCode::UNPROCESSABLE_ENTITY];

/// The sink for `audit.webhook_url`.
pub(super) struct WebhookSink {
    client: BufferedOutbound,
    endpoint: Endpoint,
    /// The path and query of the URL.
    target: String,
    headers: Vec<(&'static str, String)>,
    batch_lines_max: usize,
}

impl WebhookSink {
    /// Creates the configured sink, or returns `None` if `audit.webhook_url` is not set.
    ///
    /// # Errors
    /// Returns an error if the trusted certificates cannot be loaded.
    pub(super) fn new(audit: &Audit, clock: Arc<dyn Clock>) -> anyhow::Result<Option<Self>> {
        let Some((endpoint, target)) = audit.webhook() else { return Ok(None) };
        let trust = match &audit.webhook_ca_file {
            Some(file) => Trust::File(file.clone()),
            None if endpoint.is_encrypted() => Trust::System,
            None => Trust::Nobody,
        };
        let client = BufferedOutbound::new(&trust, clock, TIMEOUT).context(
            "cannot load the certificates for the audit webhook; check audit.webhook_ca_file",
        )?;
        let content_type = match audit.webhook_batch_size {
            1 => "application/json",
            _ => "application/x-ndjson",
        };
        let mut headers = vec![("content-type", content_type.to_owned())];
        if let Some(value) = &audit.webhook_authorization {
            headers.push(("authorization", value.reveal().to_owned()));
        }
        let batch_lines_max = usize::try_from(audit.webhook_batch_size).unwrap_or(usize::MAX);
        Ok(Some(Self { client, endpoint, target, headers, batch_lines_max }))
    }
}

#[boxed]
impl Sink for WebhookSink {
    fn label(&self) -> &'static str {
        "webhook"
    }

    fn batch_lines_max(&self) -> usize {
        self.batch_lines_max
    }

    async fn write(&self, batch: Bytes) -> Result<(), SinkError> {
        let request = ClientRequest {
            method: Method::POST,
            target: self.target.clone(),
            headers: self.headers.clone(),
            body: Full::new(batch),
        };
        let endpoint = &self.endpoint;
        let status = match self.client.send(endpoint, request).await {
            Ok(response) if response.status.is_success() => return Ok(()),
            Ok(response) => response.status,
            Err(error) => return Err(SinkError::Unavailable(format!("{endpoint}: {error}"))),
        };
        let message = format!("{endpoint} responded with {status}");
        Err(match REJECTIONS.contains(&status) {
            true => SinkError::Rejected(message),
            false => SinkError::Unavailable(message),
        })
    }
}
