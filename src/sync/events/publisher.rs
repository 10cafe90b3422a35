//! The interface between the notifier and the protocols of targets.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use quorate_base::env::UnixMillis;
use quorate_registry::Target;

/// One message for a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventMessage {
    /// The ID of the event, which is the same in each repeated delivery.
    pub id: String,
    /// The bucket and key as `BUCKET/KEY`, by which a broker partitions messages.
    pub key: String,
    /// The time of the event.
    pub time: UnixMillis,
    /// The JSON document.
    pub body: Bytes,
}

/// The reason that a target did not acknowledge a message. The text must not contain a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// The message failed, and the connection can still be used.
    #[error("{0}")]
    Rejected(String),
    /// The connection must be replaced.
    #[error("{0}")]
    Disconnected(String),
}

/// A connection to one target, which many tasks use concurrently.
#[async_trait]
pub trait Publisher: Send + Sync + 'static {
    /// Sends a message, and waits for the target's acknowledgement. The caller sets the timeout.
    ///
    /// # Errors
    /// Returns an error if the target has not acknowledged the message.
    async fn publish(&self, message: &EventMessage) -> Result<(), PublishError>;

    /// Returns whether the broker is alive, but has announced that it does not read this connection.
    fn is_blocked(&self) -> bool {
        false
    }
}

/// The source of connections to Kafka, NATS and AMQP brokers.
#[async_trait]
pub trait BrokerConnector: Send + Sync + 'static {
    /// Connects to the broker of `target`. The caller sets the timeout.
    ///
    /// # Errors
    /// Returns an error if the broker is unreachable, or rejects the credentials or the destination.
    async fn connect(&self, target: &Target) -> Result<Arc<dyn Publisher>, PublishError>;
}
