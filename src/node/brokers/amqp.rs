//! The AMQP 0-9-1 producer. Messages are persistent and mandatory, and a message counts as delivered
//! once the broker has confirmed it without returning it as unroutable.
//!
//! A channel carries one message at a time, because a returned message does not name the publish
//! that it belongs to.
//!
//! A publish outlives a caller that stops waiting, as callers do during a broker's resource alarm. The
//! next attempt for the same event waits for that publish instead of sending a duplicate.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, QueueDeclareOptions};
use lapin::tcp::{AMQPUriTcpExt, OwnedTLSConfig, RustlsConnector};
use lapin::types::FieldTable;
use lapin::uri::{AMQPScheme, AMQPUri};
use lapin::{BasicProperties, Channel, Confirmation, Connection, ConnectionProperties};
use parking_lot::Mutex;

use quorate_macros::boxed;
use quorate_registry::{Target, TargetUrl};
use quorate_sync::events::{EventMessage, PublishError, Publisher};

use super::{CLIENT_NAME, failure, tls_of};

/// The time limit for establishing a TCP connection, in milliseconds.
const CONNECT_TIMEOUT_MILLIS: u64 = 5_000;

/// The delivery mode of a message that the broker writes to disk.
const PERSISTENT: u8 = 2;

/// The maximum number of unfinished publishes. Each holds a channel, and some are never retried.
const UNFINISHED_MAX: usize = 512;

type Publish = Shared<BoxFuture<'static, Result<(), PublishError>>>;

/// The producer for one exchange and routing key.
pub(super) struct Producer {
    session: Arc<Session>,
    /// The publishes whose result no caller has received, by the ID of their event.
    unfinished: Mutex<BTreeMap<String, Publish>>,
}

/// A connection and its channels.
struct Session {
    connection: Connection,
    exchange: String,
    routing_key: String,
    /// The channels without a message in flight.
    idle: Mutex<Vec<Channel>>,
}

fn uri_of(url: &TargetUrl) -> AMQPUri {
    let scheme = if url.is_encrypted() { AMQPScheme::AMQPS } else { AMQPScheme::AMQP };
    let vhost = Some(url.resource()).filter(|vhost| !vhost.is_empty());
    let mut uri = AMQPUri { scheme, vhost: vhost.unwrap_or_else(|| "/".into()), ..<_>::default() };
    uri.query.connection_timeout = Some(CONNECT_TIMEOUT_MILLIS);
    if let Some((host, port)) = url.servers().first() {
        (uri.authority.host, uri.authority.port) = (host.trim_matches(['[', ']']).into(), *port);
    }
    if let Some(user) = url.user() {
        uri.authority.userinfo.username = user.to_owned();
        uri.authority.userinfo.password = url.password().unwrap_or_default().to_owned();
    }
    uri
}

/// Connects with the TLS configuration of the other targets, which accepts a self-signed certificate.
async fn connect_pinned(url: &TargetUrl, tls: rustls::ClientConfig) -> lapin::Result<Connection> {
    let (connector, runtime) = (RustlsConnector::from(tls), lapin::runtime::default_runtime()?);
    let properties = ConnectionProperties::default().with_connection_name(CLIENT_NAME.into());
    let uri = AMQPUri { scheme: AMQPScheme::AMQP, ..uri_of(url) };
    Connection::connector(
        uri,
        runtime,
        async move |uri, runtime| {
            let plain = AMQPUriTcpExt::connect_async(&uri, &runtime).await?;
            Ok(plain.into_rustls(&connector, &uri.authority.host).await?)
        },
        properties,
    )
    .await
}

impl Producer {
    pub(super) async fn connect(target: &Target) -> Result<Self, PublishError> {
        let failed = |error: lapin::Error| failure("cannot connect to the AMQP broker", &error);
        let (url, runtime) = (&target.url, lapin::runtime::default_runtime().map_err(failed)?);
        let properties = ConnectionProperties::default().with_connection_name(CLIENT_NAME.into());
        let tls = OwnedTLSConfig { cert_chain: target.ca_pem.clone(), ..<_>::default() };
        let connecting = Connection::connect_uri_with_config(uri_of(url), properties, tls, runtime);
        let mut connection = Box::pin(connecting).await;
        // lapin's own configuration comes first, because it also trusts the system's roots.
        let is_untrusted =
            connection.as_ref().is_err_and(|it| it.to_string().contains("certificate"));
        if is_untrusted
            && target.ca_pem.is_some()
            && let Some(tls) = tls_of(target)?
        {
            connection = Box::pin(connect_pinned(url, tls)).await;
        }
        let queue = url.parameter("queue");
        let session = Session {
            connection: connection.map_err(failed)?,
            exchange: url.parameter("exchange").unwrap_or_default(),
            routing_key: queue.clone().or_else(|| url.parameter("routing_key")).unwrap_or_default(),
            idle: Mutex::default(),
        };
        if let Some(queue) = queue {
            // An existing queue is not declared again, because its arguments may differ.
            let passive = QueueDeclareOptions { passive: true, ..<_>::default() };
            if session.declare(&queue, passive).await.is_err() {
                let durable = QueueDeclareOptions { durable: true, ..<_>::default() };
                let declared = session.declare(&queue, durable).await;
                declared.map_err(|error| failure("cannot declare the AMQP queue", &error))?;
            }
        }
        Ok(Self { session: Arc::new(session), unfinished: Mutex::default() })
    }

    fn start_or_resume(&self, message: &EventMessage) -> Publish {
        let mut unfinished = self.unfinished.lock();
        if unfinished.len() >= UNFINISHED_MAX && !unfinished.contains_key(&message.id) {
            unfinished.pop_first();
        }
        let start = || Arc::clone(&self.session).publish(message.clone()).boxed().shared();
        unfinished.entry(message.id.clone()).or_insert_with(start).clone()
    }
}

#[boxed]
impl Publisher for Producer {
    async fn publish(&self, message: &EventMessage) -> Result<(), PublishError> {
        let result = self.start_or_resume(message).await;
        self.unfinished.lock().remove(&message.id);
        result
    }

    fn is_blocked(&self) -> bool {
        let status = self.session.connection.status();
        status.connected() && status.blocked()
    }
}

impl Session {
    async fn declare(&self, queue: &str, options: QueueDeclareOptions) -> lapin::Result<()> {
        let channel = self.connection.create_channel().await?;
        channel.queue_declare(queue.into(), options, FieldTable::default()).await.map(drop)
    }

    async fn channel(&self) -> lapin::Result<Channel> {
        let idle = self.idle.lock().pop();
        if let Some(channel) = idle.filter(|channel| channel.status().connected()) {
            return Ok(channel);
        }
        let channel = self.connection.create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        Ok(channel)
    }

    async fn confirm(&self, message: &EventMessage) -> lapin::Result<Confirmation> {
        let channel = self.channel().await?;
        let options = BasicPublishOptions { mandatory: true, ..<_>::default() };
        let properties = BasicProperties::default()
            .with_content_type("application/json".into())
            .with_delivery_mode(PERSISTENT)
            .with_message_id(message.id.as_str().into())
            .with_timestamp(message.time.0 / 1000);
        let (exchange, key) = (self.exchange.as_str().into(), self.routing_key.as_str().into());
        let sent = channel.basic_publish(exchange, key, options, &message.body, properties).await?;
        let confirmation = sent.await?;
        self.idle.lock().push(channel);
        Ok(confirmation)
    }

    async fn publish(self: Arc<Self>, message: EventMessage) -> Result<(), PublishError> {
        let confirmation = Box::pin(self.confirm(&message)).await;
        match confirmation.map_err(|error| failure("cannot publish to the AMQP broker", &error))? {
            Confirmation::Ack(None) => Ok(()),
            Confirmation::Ack(Some(_)) => Err(PublishError::Rejected(format!(
                "the message is unroutable: no queue is bound to the exchange '{}' with the routing \
                 key '{}'",
                self.exchange, self.routing_key
            ))),
            Confirmation::Nack(_) | Confirmation::NotRequested => Err(PublishError::Rejected(
                "the AMQP broker did not accept the message; its queue may be full".to_owned(),
            )),
        }
    }
}
