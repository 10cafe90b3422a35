//! The Kafka producer. The events of one object go to one partition, which preserves their order,
//! and a message counts as delivered once all in-sync replicas have it.
//!
//! The producer uses only the protocol layer of `rskafka`. That crate's own producer repeats every
//! request whose response reports a quota violation, although the broker has stored the records.

mod connection;
mod partition;

use std::sync::Arc;
use std::time::Duration;

use twox_hash::XxHash64;

use quorate_base::env::{Clock, deadline_in};
use quorate_macros::boxed;
use quorate_registry::Target;
use quorate_sync::events::{EventMessage, PublishError, Publisher};

use super::failure;
use connection::Topic;
use partition::Partition;

/// The time after which the producer starts no further attempt. It covers a leader election or the
/// creation of a topic, and leaves most of the caller's timeout for the broker's response.
const RETRY_PERIOD: Duration = Duration::from_secs(3);
/// The delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// The producer for one topic.
pub(super) struct Producer {
    topic: Topic,
    clock: Arc<dyn Clock>,
    /// The partitions in ascending order. The list is not empty.
    partitions: Vec<Partition>,
}

impl Producer {
    pub(super) async fn connect(
        target: &Target,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, PublishError> {
        let (topic, deadline) = (Topic::of(target)?, deadline_in(&*clock, RETRY_PERIOD));
        let leaders = loop {
            match topic.find_leaders().await {
                Ok(leaders) => break leaders,
                Err(error) if error.is_transient() && clock.monotonic() < deadline => {}
                Err(error) => return Err(failure("cannot connect to Kafka", &error)),
            }
            clock.sleep(RETRY_DELAY).await;
        };
        let partitions = leaders.into_iter().map(|(number, leader)| Partition::new(number, leader));
        Ok(Self { topic, clock, partitions: partitions.collect() })
    }
}

#[boxed]
impl Publisher for Producer {
    async fn publish(&self, message: &EventMessage) -> Result<(), PublishError> {
        let hash = XxHash64::oneshot(0, message.key.as_bytes());
        let index = usize::try_from(hash % self.partitions.len() as u64).unwrap_or_default();
        let partition = &self.partitions[index];
        // A partition reconnects by itself, and one without a leader must not stop the others.
        partition.publish(&self.topic, &*self.clock, message).await.map_err(|error| {
            let number = partition.number;
            PublishError::Rejected(format!("cannot write to Kafka partition {number}: {error}"))
        })
    }
}
