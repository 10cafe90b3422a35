//! The connections to Kafka brokers, and the Metadata and Produce requests. No request is repeated
//! here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::select_ok;
use rskafka::client::{Credentials, SaslConfig};
use rskafka::messenger::Messenger;
use rskafka::protocol::error::Error as ErrorCode;
use rskafka::protocol::messages::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, ProduceRequest,
    ProduceRequestPartitionData, ProduceRequestTopicData,
};
use rskafka::protocol::primitives::{Int16, Int32, NullableString, Records, String_};
use rskafka::protocol::record::{
    ControlBatchOrRecords, Record, RecordBatch, RecordBatchCompression, RecordBatchTimestampType,
    RecordHeader,
};
use rustls::pki_types::ServerName;
use tokio::io::BufStream;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use quorate_registry::{Target, TargetUrl};
use quorate_sync::events::{EventMessage, PublishError};

use crate::brokers::{CLIENT_NAME, tls_of};

/// The maximum size of a broker's response, in bytes.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The value of `acks` that makes the leader wait for all in-sync replicas.
const ALL_REPLICAS: Int16 = Int16(-1);
/// The time for which the leader waits for those replicas, in milliseconds.
const REPLICATION_TIMEOUT_MILLIS: Int32 = Int32(30_000);

/// The host and the port of a broker.
pub(super) type Address = (String, u16);
/// An authenticated connection to a broker.
pub(super) type Connection = Messenger<BufStream<Either<TcpStream, Box<TlsStream<TcpStream>>>>>;

/// The reason that a request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum KafkaError {
    #[error("{0}")]
    Connection(String),
    #[error("authentication failed: {0}")]
    Authentication(String),
    #[error("the Kafka topic '{0}' does not exist, or the user may not describe it")]
    NoTopic(String),
    #[error("the broker responded with {0}")]
    Broker(ErrorCode),
    #[error("the broker is throttling the client '{CLIENT_NAME}'; raise its quota")]
    Throttled,
}

impl KafkaError {
    pub(super) fn connection(cause: impl std::fmt::Display) -> Self {
        Self::Connection(cause.to_string())
    }

    /// Returns whether a new connection to the current leader may succeed.
    pub(super) const fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Connection(_)
                | Self::NoTopic(_)
                | Self::Broker(
                    ErrorCode::LeaderNotAvailable
                        | ErrorCode::NotLeaderOrFollower
                        | ErrorCode::UnknownTopicOrPartition
                        | ErrorCode::KafkaStorageError
                )
        )
    }
}

/// The response to a Produce request.
pub(super) struct Produced {
    /// The reason that the broker did not acknowledge the records, if any.
    pub(super) error: Option<ErrorCode>,
    /// The time for which the broker reads no further request, because a quota was exceeded.
    pub(super) throttle: Duration,
}

/// A topic, and the settings for connecting to its brokers.
pub(super) struct Topic {
    name: String,
    bootstrap_servers: Vec<Address>,
    tls: Option<TlsConnector>,
    sasl: Option<SaslConfig>,
}

fn sasl_of(url: &TargetUrl) -> Option<SaslConfig> {
    let credentials = Credentials::new(url.user()?.to_owned(), url.password()?.to_owned());
    Some(match url.parameter("sasl").as_deref() {
        Some("scram-sha-256") => SaslConfig::ScramSha256(credentials),
        Some("scram-sha-512") => SaslConfig::ScramSha512(credentials),
        _ => SaslConfig::Plain(credentials),
    })
}

impl Topic {
    pub(super) fn of(target: &Target) -> Result<Self, PublishError> {
        Ok(Self {
            name: target.url.resource(),
            bootstrap_servers: target.url.servers().to_vec(),
            tls: tls_of(target)?.map(|config| TlsConnector::from(Arc::new(config))),
            sasl: sasl_of(&target.url),
        })
    }

    /// Connects to one broker.
    pub(super) async fn connect(&self, (host, port): &Address) -> Result<Connection, KafkaError> {
        let failed =
            |error: std::io::Error| KafkaError::Connection(format!("{host}:{port}: {error}"));
        let name = host.trim_matches(['[', ']']).to_owned();
        let tcp = TcpStream::connect((name.clone(), *port)).await.map_err(failed)?;
        tcp.set_nodelay(true).map_err(failed)?;
        let stream = match &self.tls {
            None => Either::Left(tcp),
            Some(tls) => {
                let name = ServerName::try_from(name).map_err(KafkaError::connection)?;
                Either::Right(Box::new(Box::pin(tls.connect(name, tcp)).await.map_err(failed)?))
            }
        };
        let mut connection =
            Connection::new(BufStream::new(stream), RESPONSE_BYTES_MAX, CLIENT_NAME.into());
        Box::pin(connection.sync_versions()).await.map_err(KafkaError::connection)?;
        if let Some(sasl) = self.sasl.clone() {
            let result = Box::pin(connection.do_sasl(sasl)).await;
            result.map_err(|error| KafkaError::Authentication(error.to_string()))?;
        }
        Ok(connection)
    }

    /// Returns at least one partition, each with its leader if it has one. The first bootstrap
    /// server that responds decides. The request creates the topic, if the brokers allow that.
    pub(super) async fn find_leaders(&self) -> Result<BTreeMap<i32, Option<Address>>, KafkaError> {
        let requests: Vec<_> =
            self.bootstrap_servers.iter().map(|server| self.metadata(server).boxed()).collect();
        if requests.is_empty() {
            return Err(KafkaError::connection("the URL names no server"));
        }
        let (metadata, _) = select_ok(requests).await?;
        let address_of = |id: Int32| {
            let broker = metadata.brokers.iter().find(|broker| broker.node_id == id)?;
            Some((broker.host.0.clone(), u16::try_from(broker.port.0).ok()?))
        };
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let leaders: BTreeMap<_, _> =
            partitions.map(|it| (it.partition_index.0, address_of(it.leader_id))).collect();
        if leaders.is_empty() { Err(KafkaError::NoTopic(self.name.clone())) } else { Ok(leaders) }
    }

    async fn metadata(&self, server: &Address) -> Result<MetadataResponse, KafkaError> {
        let topics = Some(vec![MetadataRequestTopic { name: String_(self.name.clone()) }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: None };
        let connection = self.connect(server).await?;
        connection.request(request).await.map_err(KafkaError::connection)
    }

    /// Appends `messages` to a partition whose leader is at the other end of `connection`.
    pub(super) async fn produce(
        &self,
        connection: &Connection,
        partition: i32,
        messages: &[EventMessage],
    ) -> Result<Produced, KafkaError> {
        let (index, records) = (Int32(partition), Records(vec![record_batch(messages)]));
        let request = ProduceRequest {
            transactional_id: NullableString(None),
            acks: ALL_REPLICAS,
            timeout_ms: REPLICATION_TIMEOUT_MILLIS,
            topic_data: vec![ProduceRequestTopicData {
                name: String_(self.name.clone()),
                partition_data: vec![ProduceRequestPartitionData { index, records }],
            }],
        };
        let response = connection.request(request).await.map_err(KafkaError::connection)?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let result = results.find(|result| result.index == index);
        let result = result.ok_or_else(|| KafkaError::connection("the response is incomplete"))?;
        let millis = response.throttle_time_ms.and_then(|millis| u64::try_from(millis.0).ok());
        Ok(Produced { error: result.error, throttle: Duration::from_millis(millis.unwrap_or(0)) })
    }
}

fn record_batch(messages: &[EventMessage]) -> RecordBatch {
    let time_of = |message: &EventMessage| i64::try_from(message.time.0).unwrap_or_default();
    let first_timestamp = messages.first().map_or(0, time_of);
    let record = |(message, offset_delta): (&EventMessage, i32)| Record {
        timestamp_delta: time_of(message) - first_timestamp,
        offset_delta,
        key: Some(message.key.clone().into_bytes()),
        value: Some(message.body.to_vec()),
        headers: vec![RecordHeader { key: "event-id".into(), value: message.id.clone().into() }],
    };
    let records: Vec<Record> = messages.iter().zip(0..).map(record).collect();
    RecordBatch {
        base_offset: 0,
        partition_leader_epoch: 0,
        last_offset_delta: records.last().map_or(0, |record| record.offset_delta),
        first_timestamp,
        max_timestamp: messages.iter().map(time_of).max().unwrap_or(0),
        // The value -1 marks a producer that is not idempotent.
        producer_id: -1,
        producer_epoch: -1,
        base_sequence: -1,
        records: ControlBatchOrRecords::Records(records),
        compression: RecordBatchCompression::NoCompression,
        is_transactional: false,
        timestamp_type: RecordBatchTimestampType::CreateTime,
    }
}
