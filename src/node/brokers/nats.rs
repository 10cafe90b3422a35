//! The NATS producer. A message counts as delivered once a JetStream stream has acknowledged it. With
//! `jetstream=auto`, a subscriber suffices if there is no stream, and with `off`, the server does.
//!
//! A leaf node need not list the streams of its hub, so the producer also recognizes a stream by its
//! acknowledgement. A target that has had a stream never falls back to subscribers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::{
    Client, ConnectOptions, Event, HeaderMap, RequestErrorKind, StatusCode, Subscriber,
};
use futures_util::StreamExt as _;
use serde_json::{Value, json};

use quorate_base::env::{Clock, deadline_in, timeout_at};
use quorate_macros::boxed;
use quorate_registry::Target;
use quorate_sync::events::{EventMessage, PublishError, Publisher};

use super::known_streams::KnownStream;
use super::{CLIENT_NAME, failure, tls_of};

/// The time within which the server must respond to a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which the first messages of a connection wait for an unlisted stream. The client's
/// event task also needs some time to report that the server denied a publish.
const DISCOVERY_DELAY: Duration = Duration::from_secs(2);

/// The payload of the message that the client sends to itself.
const ECHO: &str = "quorate-echo";

/// JetStream's error code for an account without JetStream.
const JETSTREAM_DISABLED: u64 = 10039;

/// A message in the inbox of a publish.
enum Reply {
    /// The server has no subscriber and no stream for the subject.
    NoResponders,
    /// A stream has stored or rejected the message.
    Stream(Value),
    /// The server has handled the message.
    Echo,
}

/// Returns the next reply, and skips the responses of subscribers.
async fn next_reply(inbox: &mut Subscriber) -> Option<Reply> {
    loop {
        let message = inbox.next().await?;
        if message.status == Some(StatusCode::NO_RESPONDERS) {
            return Some(Reply::NoResponders);
        }
        if message.payload == ECHO.as_bytes() {
            return Some(Reply::Echo);
        }
        let response: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
        if response["stream"].is_string() {
            return Some(Reply::Stream(response));
        }
    }
}

/// The producer for one subject.
pub(super) struct Producer {
    client: Client,
    clock: Arc<dyn Clock>,
    subject: String,
    /// Whether the URL or the server's list names a stream.
    has_stream: bool,
    /// Whether a stream has responded on this connection.
    has_met_stream: AtomicBool,
    /// The record of earlier streams, unless the URL says whether there is one.
    known: Option<KnownStream>,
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
        known: KnownStream,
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
        let (has_stream, known) = match target.url.parameter("jetstream").as_deref() {
            Some("off") => (false, None),
            Some("auto") => (
                client.server_info().jetstream && find_stream(&client, &subject).await?,
                Some(known),
            ),
            _ => (true, None),
        };
        let (has_met_stream, is_permitted) = Default::default();
        Ok(Self {
            client,
            clock,
            subject,
            has_stream,
            has_met_stream,
            known,
            server_error,
            is_permitted,
        })
    }

    async fn store(&self, headers: HeaderMap, message: &EventMessage) -> Result<(), PublishError> {
        let request =
            self.client.request_with_headers(self.subject.clone(), headers, message.body.clone());
        let response = request.await.map_err(|error| match error.kind() {
            // Reconnecting could silently switch to publishing without acknowledgements.
            RequestErrorKind::NoResponders => PublishError::Rejected(format!(
                "no JetStream stream is available for the subject '{}'; create the stream, or set \
                 ?jetstream=auto to accept that a subscriber can miss events",
                self.subject
            )),
            _ => failure(
                "JetStream did not acknowledge (a subscriber suffices only with ?jetstream=auto)",
                self.cause(&error),
            ),
        })?;
        self.conclude(serde_json::from_slice(&response.payload).unwrap_or_default()).await
    }

    /// Interprets the response of a stream, and remembers that there is one.
    async fn conclude(&self, response: Value) -> Result<(), PublishError> {
        if let Some(known) = &self.known {
            self.has_met_stream.store(true, Ordering::Relaxed);
            known.record().await;
        }
        if response["error"].is_null() && response["seq"].is_u64() {
            return Ok(());
        }
        let cause = response["error"]["description"].as_str().unwrap_or("invalid acknowledgement");
        Err(PublishError::Rejected(format!("JetStream rejected the message: {cause}")))
    }

    /// Publishes a message, and returns the inbox for its replies. The client's `flush` only empties its
    /// own buffer, so an echo follows. The server handles a connection's messages in order.
    async fn publish_with_echo(
        &self,
        headers: HeaderMap,
        message: &EventMessage,
    ) -> Result<Subscriber, async_nats::Error> {
        let (client, address) = (&self.client, self.client.new_inbox());
        let (subject, body) = (self.subject.clone(), message.body.clone());
        let inbox = client.subscribe(address.clone()).await?;
        if self.known.is_some() {
            client.publish_with_reply_and_headers(subject, address.clone(), headers, body).await?;
        } else {
            client.publish_with_headers(subject, headers, body).await?;
        }
        client.publish(address, ECHO.into()).await?;
        Ok(inbox)
    }

    /// Publishes to a subject for which no stream is known.
    async fn forward(
        &self,
        headers: HeaderMap,
        message: &EventMessage,
    ) -> Result<(), PublishError> {
        let connects = || self.client.statistics().connects.load(Ordering::SeqCst);
        let (before, clock) = (connects(), &*self.clock);
        let failed = |error: &dyn std::fmt::Display| failure("cannot publish to NATS", error);
        let published = Box::pin(self.publish_with_echo(headers, message)).await;
        let mut inbox = published.map_err(|error| failed(&error))?;
        let deadline = deadline_in(clock, REQUEST_TIMEOUT);
        let mut reply = timeout_at(clock, deadline, next_reply(&mut inbox)).await.flatten();
        if matches!(reply, Some(Reply::Echo)) && !self.is_permitted.load(Ordering::Relaxed) {
            let deadline = deadline_in(clock, DISCOVERY_DELAY);
            reply = timeout_at(clock, deadline, next_reply(&mut inbox)).await.unwrap_or(reply);
        }
        match reply {
            None => return Err(failed(self.cause(&"the server did not respond"))),
            Some(Reply::Stream(response)) => return self.conclude(response).await,
            Some(Reply::NoResponders) => {
                // The next receiver may be a stream.
                self.is_permitted.store(false, Ordering::Relaxed);
                return Err(PublishError::Rejected(format!(
                    "no stream or subscriber receives the subject '{}'; start one, or set \
                     ?jetstream=off to discard such events",
                    self.subject
                )));
            }
            Some(Reply::Echo) if self.needs_stream() => {
                return Err(PublishError::Rejected("JetStream did not acknowledge".to_owned()));
            }
            Some(Reply::Echo) => {}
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

    fn needs_stream(&self) -> bool {
        self.has_stream
            || self.has_met_stream.load(Ordering::Relaxed)
            || self.known.as_ref().is_some_and(KnownStream::exists)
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

#[boxed]
impl Publisher for Producer {
    async fn publish(&self, message: &EventMessage) -> Result<(), PublishError> {
        if self.client.connection_state() != State::Connected {
            return Err(PublishError::Disconnected("the connection to NATS was lost".to_owned()));
        }
        let mut headers = HeaderMap::new();
        headers.insert("Nats-Msg-Id", message.id.as_str());
        match self.needs_stream() {
            true => self.store(headers, message).await,
            false => self.forward(headers, message).await,
        }
    }
}
