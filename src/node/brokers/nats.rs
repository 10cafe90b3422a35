//! The NATS producer. If a JetStream stream stores the subject, a message counts as delivered once
//! the stream has acknowledged it. Otherwise it counts as delivered once the server has received it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::{Client, ConnectOptions, Event, HeaderMap, Request, RequestErrorKind};
use async_trait::async_trait;
use serde_json::{Value, json};

use quorate_base::env::Clock;
use quorate_registry::Target;
use quorate_sync::events::{EventMessage, PublishError, Publisher};

use super::{CLIENT_NAME, failure, tls_of};

/// The time within which the server must respond to a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The time that the client's event task gets to report that the server denied a publish.
const DENIAL_DELAY: Duration = Duration::from_millis(200);

/// JetStream's error code for an account without JetStream.
const JETSTREAM_DISABLED: u64 = 10039;

/// The producer for one subject.
pub(super) struct Producer {
    client: Client,
    clock: Arc<dyn Clock>,
    subject: String,
    has_stream: bool,
    /// The first error that the server sent, such as a permissions violation.
    server_error: Arc<OnceLock<String>>,
    /// Whether the server has accepted a message without JetStream on this connection.
    is_permitted: AtomicBool,
}

fn options_of(target: &Target) -> Result<ConnectOptions, PublishError> {
    let url = &target.url;
    // A server must not direct the node to addresses that the operator did not choose.
    let options = ConnectOptions::new()
        .name(CLIENT_NAME)
        .ignore_discovered_servers()
        .max_reconnects(url.servers().len())
        .request_timeout(Some(REQUEST_TIMEOUT));
    let options = match (url.user(), url.password(), &target.auth_token) {
        (Some(user), Some(password), _) => options.user_and_password(user.into(), password.into()),
        (Some(token), None, _) => options.token(token.to_owned()),
        (None, _, Some(token)) => options.token(token.0.clone()),
        (None, _, None) => options,
    };
    Ok(match tls_of(target)? {
        Some(tls) => options.require_tls(true).tls_client_config(tls),
        None => options,
    })
}

impl Producer {
    pub(super) async fn connect(
        target: &Target,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, PublishError> {
        let server_error = Arc::new(OnceLock::new());
        let recorded = Arc::clone(&server_error);
        let options = options_of(target)?.event_callback(move |event| {
            if let Event::ServerError(error) = event {
                recorded.get_or_init(|| error.to_string());
            }
            std::future::ready(())
        });
        let servers =
            target.url.servers().iter().map(|(host, port)| format!("nats://{host}:{port}"));
        let client = Box::pin(options.connect(servers.collect::<Vec<String>>())).await;
        let client = client.map_err(|error| failure("cannot connect to NATS", &error))?;
        let subject = target.url.resource();
        let has_stream = match target.url.parameter("jetstream").as_deref() {
            Some("on") => true,
            Some("off") => false,
            _ => client.server_info().jetstream && find_stream(&client, &subject).await?,
        };
        let is_permitted = AtomicBool::new(false);
        Ok(Self { client, clock, subject, has_stream, server_error, is_permitted })
    }

    async fn store(&self, headers: HeaderMap, message: &EventMessage) -> Result<(), PublishError> {
        let request =
            self.client.request_with_headers(self.subject.clone(), headers, message.body.clone());
        let response = request.await.map_err(|error| match error.kind() {
            // Reconnecting could silently switch to publishing without acknowledgements.
            RequestErrorKind::NoResponders => PublishError::Rejected(format!(
                "no JetStream stream is available for the subject '{}'",
                self.subject
            )),
            _ => failure("JetStream did not acknowledge", self.cause(&error)),
        })?;
        let response: Value = serde_json::from_slice(&response.payload).unwrap_or_default();
        if response["error"].is_null() && response["seq"].is_u64() {
            return Ok(());
        }
        let cause = response["error"]["description"].as_str().unwrap_or("invalid acknowledgement");
        Err(PublishError::Rejected(format!("JetStream rejected the message: {cause}")))
    }

    /// Publishes without JetStream. The client's `flush` only empties its own buffer, so this sends a
    /// second message to the client itself. The server handles a connection's messages in order.
    async fn forward(
        &self,
        headers: HeaderMap,
        message: &EventMessage,
    ) -> Result<(), PublishError> {
        let connects = || self.client.statistics().connects.load(Ordering::SeqCst);
        let (before, inbox) = (connects(), self.client.new_inbox());
        let failed = |error: &dyn std::fmt::Display| failure("cannot publish to NATS", error);
        let body = message.body.clone();
        let published = self.client.publish_with_headers(self.subject.clone(), headers, body).await;
        published.map_err(|error| failed(&error))?;
        let echo = self.client.send_request(inbox.clone(), Request::new().inbox(inbox)).await;
        echo.map_err(|error| failed(self.cause(&error)))?;
        if !self.is_permitted.load(Ordering::Relaxed) {
            self.clock.sleep(DENIAL_DELAY).await;
        }
        match self.server_error.get() {
            Some(error) => Err(failed(error)),
            None if connects() != before => Err(failed(&"the connection was interrupted")),
            None => {
                self.is_permitted.store(true, Ordering::Relaxed);
                Ok(())
            }
        }
    }

    /// Returns the server's own error if there is one, because it explains a timeout.
    fn cause<'a>(&'a self, error: &'a dyn std::fmt::Display) -> &'a dyn std::fmt::Display {
        match self.server_error.get() {
            Some(text) => text,
            None => error,
        }
    }
}

/// Returns whether a JetStream stream stores `subject`.
async fn find_stream(client: &Client, subject: &str) -> Result<bool, PublishError> {
    let failed = |cause: &dyn std::fmt::Display| {
        failure("cannot look up the stream (set ?jetstream=on or off to skip this)", cause)
    };
    let query = json!({ "subject": subject }).to_string();
    let response = match client.request("$JS.API.STREAM.NAMES", query.into()).await {
        Ok(response) => serde_json::from_slice::<Value>(&response.payload).unwrap_or_default(),
        Err(error) => return Err(failed(&error)),
    };
    match &response["error"] {
        Value::Null => Ok(response["streams"].as_array().is_some_and(|names| !names.is_empty())),
        error if error["err_code"] == JETSTREAM_DISABLED => Ok(false),
        error => Err(failed(&error["description"])),
    }
}

#[async_trait]
impl Publisher for Producer {
    async fn publish(&self, message: &EventMessage) -> Result<(), PublishError> {
        if self.client.connection_state() != State::Connected {
            return Err(PublishError::Disconnected("the connection to NATS was lost".to_owned()));
        }
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Msg-Id", message.id.as_str());
        match self.has_stream {
            true => self.store(headers, message).await,
            false => self.forward(headers, message).await,
        }
    }
}
