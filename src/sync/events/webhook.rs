//! The publisher for webhooks, which posts each message in its own request.
//!
//! Only a 2xx status acknowledges a message. A redirect is a failure, because the operator did not
//! choose its address. The response body is never interpreted or reported.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Request, header};

use quorate_base::env::{Clock, deadline_in, timeout_at};
use quorate_macros::boxed;
use quorate_network::client::outbound::{Connector, Outbound, full_body, read_body};
use quorate_registry::Target;

use super::publisher::{EventMessage, PublishError, Publisher};
use crate::target_clients::http_client;

/// The header that carries the ID of the event.
const EVENT_ID_HEADER: &str = "x-quorate-event-id";

/// The size and the time up to which a response body is read, so that its connection can be reused.
const RESPONSE_BYTES_MAX: usize = 64 << 10;
const RESPONSE_BODY_TIMEOUT: Duration = Duration::from_millis(250);

/// The client of one webhook.
pub(super) struct Webhook {
    outbound: Arc<dyn Outbound>,
    clock: Arc<dyn Clock>,
    url: String,
    authorization: Option<HeaderValue>,
}

impl Webhook {
    pub(super) fn new(
        target: &Target,
        connector: &dyn Connector,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, PublishError> {
        let outbound = http_client(target, connector);
        let outbound = outbound.map_err(|error| PublishError::Rejected(error.to_string()))?;
        let mut authorization = authorization(target).and_then(|it| HeaderValue::try_from(it).ok());
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        Ok(Self { outbound, clock, url: target.url.without_credentials(), authorization })
    }
}

/// Returns the value of the `Authorization` header. As in MinIO, a token that contains a space
/// already includes its scheme.
fn authorization(target: &Target) -> Option<String> {
    match (&target.auth_token, target.url.user()) {
        (Some(token), _) if token.0.contains(' ') => Some(token.0.clone()),
        (Some(token), _) => Some(format!("Bearer {}", token.0)),
        (None, Some(user)) => {
            let login = format!("{user}:{}", target.url.password().unwrap_or_default());
            Some(format!("Basic {}", STANDARD.encode(login)))
        }
        (None, None) => None,
    }
}

#[boxed]
impl Publisher for Webhook {
    async fn publish(&self, message: &EventMessage) -> Result<(), PublishError> {
        let mut request = Request::post(self.url.as_str())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::CONTENT_LENGTH, message.body.len())
            .header(header::USER_AGENT, concat!("Quorate/", env!("CARGO_PKG_VERSION")))
            .header(EVENT_ID_HEADER, message.id.as_str());
        if let Some(value) = &self.authorization {
            request = request.header(header::AUTHORIZATION, value.clone());
        }
        let request = request.body(full_body(message.body.clone()));
        let request = request.map_err(|error| PublishError::Rejected(error.to_string()))?;
        let response = self.outbound.send(request).await;
        let response = response.map_err(|error| PublishError::Rejected(error.to_string()))?;
        let (status, deadline) =
            (response.status(), deadline_in(&*self.clock, RESPONSE_BODY_TIMEOUT));
        let body = read_body(response.into_body(), RESPONSE_BYTES_MAX);
        drop(timeout_at(&*self.clock, deadline, body).await);
        if status.is_success() {
            return Ok(());
        }
        let note = if status.is_redirection() { ", and redirects are not followed" } else { "" };
        Err(PublishError::Rejected(format!("the webhook responded with {status}{note}")))
    }
}
