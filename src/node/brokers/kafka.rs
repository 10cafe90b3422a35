//! The Kafka producer. The events of one object go to one partition, which preserves their order,
//! and a message counts as delivered once all in-sync replicas have it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::Error;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use tokio::sync::OnceCell;
use twox_hash::XxHash64;

use quorate_registry::{Target, TargetUrl};
use quorate_sync::events::{EventMessage, PublishError, Publisher};

use super::{CLIENT_NAME, failure, tls_of};

/// The maximum size of a broker's response, in bytes.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// The retries of the client, which cover a leader election or the creation of a topic.
const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(100),
    max_backoff: Duration::from_millis(500),
    base: 2.0,
    deadline: Some(Duration::from_secs(3)),
};

/// The producer for one topic.
pub(super) struct Producer {
    client: Client,
    topic: String,
    /// The partitions, which are not empty. Each one connects to its leader on first use.
    partitions: Vec<(i32, OnceCell<PartitionClient>)>,
}

fn sasl_of(url: &TargetUrl) -> Option<SaslConfig> {
    let credentials = Credentials::new(url.user()?.to_owned(), url.password()?.to_owned());
    Some(match url.parameter("sasl").as_deref() {
        Some("scram-sha-256") => SaslConfig::ScramSha256(credentials),
        Some("scram-sha-512") => SaslConfig::ScramSha512(credentials),
        _ => SaslConfig::Plain(credentials),
    })
}

impl Producer {
    pub(super) async fn connect(target: &Target) -> Result<Self, PublishError> {
        let servers = target.url.servers().iter().map(|(host, port)| format!("{host}:{port}"));
        let mut builder = ClientBuilder::new(servers.collect())
            .client_id(CLIENT_NAME)
            .max_message_size(RESPONSE_BYTES_MAX)
            .backoff_config(BACKOFF);
        if let Some(tls) = tls_of(target)? {
            builder = builder.tls_config(Arc::new(tls));
        }
        if let Some(sasl) = sasl_of(&target.url) {
            builder = builder.sasl_config(sasl);
        }
        let client = Box::pin(builder.build()).await;
        let client = client.map_err(|error| failure("cannot connect to Kafka", &error))?;
        let mut producer = Self { client, topic: target.url.resource(), partitions: Vec::new() };
        producer.find_partitions().await?;
        if producer.partitions.is_empty() {
            // A request for the topic's metadata creates the topic, if the brokers allow that.
            drop(producer.open_partition(0).await);
            producer.find_partitions().await?;
        }
        if producer.partitions.is_empty() {
            return Err(PublishError::Disconnected(format!(
                "the Kafka topic '{}' does not exist, or the user may not describe it",
                producer.topic
            )));
        }
        Ok(producer)
    }

    async fn find_partitions(&mut self) -> Result<(), PublishError> {
        let topics = Box::pin(self.client.list_topics()).await;
        let topics = topics.map_err(|error| failure("cannot list the Kafka topics", &error))?;
        let found = topics.into_iter().filter(|topic| topic.name == self.topic);
        let numbers = found.flat_map(|topic| topic.partitions);
        self.partitions = numbers.map(|number| (number, OnceCell::new())).collect();
        Ok(())
    }

    async fn open_partition(&self, number: i32) -> Result<PartitionClient, Error> {
        let topic = self.topic.clone();
        Box::pin(self.client.partition_client(topic, number, UnknownTopicHandling::Retry)).await
    }
}

#[async_trait]
impl Publisher for Producer {
    async fn publish(&self, message: &EventMessage) -> Result<(), PublishError> {
        let hash = XxHash64::oneshot(0, message.key.as_bytes());
        let index = usize::try_from(hash % self.partitions.len() as u64).unwrap_or_default();
        let (number, cell) = &self.partitions[index];
        // The client reconnects by itself, and a partition without a leader must not stop the others.
        let rejected = |error: Error| {
            PublishError::Rejected(format!("cannot write to Kafka partition {number}: {error}"))
        };
        let partition =
            cell.get_or_try_init(|| self.open_partition(*number)).await.map_err(rejected)?;
        let millis = i64::try_from(message.time.0).unwrap_or_default();
        let record = Record {
            key: Some(message.key.clone().into_bytes()),
            value: Some(message.body.to_vec()),
            headers: BTreeMap::from([("event-id".to_owned(), message.id.clone().into_bytes())]),
            timestamp: DateTime::from_timestamp_millis(millis).unwrap_or_default(),
        };
        let produced = Box::pin(partition.produce(vec![record], Compression::NoCompression));
        produced.await.map(drop).map_err(rejected)
    }
}
