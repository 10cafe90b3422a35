//! The production clients of Kafka, NATS and AMQP brokers.
//!
//! # Invariants
//! 1. A publish succeeds only after the broker has confirmed the message.
//! 2. A client does not retry for long, because the dispatcher retries with its own backoff.
//! 3. Credentials are passed separately from addresses, so no error or log line can contain them.

mod amqp;
mod kafka;
mod known_streams;
mod nats;

use std::sync::Arc;

use quorate_base::env::Clock;
use quorate_catalog::Catalog;
use quorate_macros::boxed;
use quorate_network::client::outbound::tls_config;
use quorate_registry::{Protocol, Target};
use quorate_sync::events::{BrokerConnector, PublishError, Publisher};

/// The name by which a node identifies itself to brokers.
const CLIENT_NAME: &str = "quorate";

/// The connector that opens real connections.
pub(super) struct Brokers {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) catalog: Catalog,
}

#[boxed]
impl BrokerConnector for Brokers {
    async fn connect(&self, target: &Target) -> Result<Arc<dyn Publisher>, PublishError> {
        match target.url.protocol() {
            Protocol::Kafka => {
                let clock = Arc::clone(&self.clock);
                Ok(Arc::new(Box::pin(kafka::Producer::connect(target, clock)).await?))
            }
            Protocol::Nats => {
                let clock = Arc::clone(&self.clock);
                let known = known_streams::KnownStream::of(&self.catalog, target);
                Ok(Arc::new(Box::pin(nats::Producer::connect(target, known, clock)).await?))
            }
            Protocol::Amqp => Ok(Arc::new(Box::pin(amqp::Producer::connect(target)).await?)),
            Protocol::Http => Err(PublishError::Rejected("the target is not a broker".to_owned())),
        }
    }
}

/// Returns the TLS configuration of a target, or `None` if its scheme does not use TLS.
fn tls_of(target: &Target) -> Result<Option<rustls::ClientConfig>, PublishError> {
    let config = target.url.is_encrypted().then(|| tls_config(target.ca_pem.as_deref()));
    config.transpose().map_err(|error| failure("cannot set up TLS", &error))
}

/// Returns the error for a failure after which the connection must be replaced.
fn failure(operation: &str, cause: &dyn std::fmt::Display) -> PublishError {
    PublishError::Disconnected(format!("{operation}: {cause}"))
}
