//! The writer of one Kafka partition, which sends the messages of concurrent callers in batches.
//!
//! # Invariants
//! 1. A message that the broker has acknowledged is reported as delivered at once, even if the
//!    response also throttles the client.
//! 2. At most one request is in flight, and none is sent while the client is throttled. Such a
//!    request could wait in the socket until its caller gives up, and would then be stored twice.
//! 3. The queue holds at most one message for each waiting caller.

use std::collections::VecDeque;
use std::pin::pin;

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use rskafka::protocol::error::Error as ErrorCode;
use tokio::sync::oneshot;

use quorate_base::env::{Clock, Monotonic, deadline_in};
use quorate_sync::events::EventMessage;

use super::connection::{Address, Connection, KafkaError, Topic};
use super::{RETRY_DELAY, RETRY_PERIOD};

/// The size at which a batch is complete, in bytes.
const BATCH_BYTES: usize = 16 << 10;

/// The channel through which a caller receives the result for its message.
type Waiter = oneshot::Sender<Result<(), KafkaError>>;

/// The state of the connection to the partition's leader.
struct Link {
    /// The leader to try before asking the bootstrap servers.
    known_leader: Option<Address>,
    connection: Option<Connection>,
    throttled_until: Option<Monotonic>,
    batch_bytes: usize,
}

/// The writer of one partition.
pub(super) struct Partition {
    pub(super) number: i32,
    queue: Mutex<VecDeque<(EventMessage, Waiter)>>,
    /// The caller that holds this lock sends the next batch.
    link: tokio::sync::Mutex<Link>,
}

impl Partition {
    pub(super) fn new(number: i32, known_leader: Option<Address>) -> Self {
        let link = Link {
            known_leader,
            connection: None,
            throttled_until: None,
            batch_bytes: BATCH_BYTES,
        };
        Self { number, queue: Mutex::default(), link: link.into() }
    }

    /// Appends a message, and waits for its acknowledgement.
    pub(super) async fn publish(
        &self,
        topic: &Topic,
        clock: &dyn Clock,
        message: &EventMessage,
    ) -> Result<(), KafkaError> {
        let deadline = deadline_in(clock, RETRY_PERIOD);
        loop {
            match self.attempt(topic, clock, message, deadline).await {
                Err(error) if error.is_transient() && clock.monotonic() < deadline => {}
                result => return result,
            }
            clock.sleep(RETRY_DELAY).await;
        }
    }

    /// Queues a message, and sends batches until this caller or another one has sent the message.
    /// Fails without sending it if the client is throttled beyond `deadline`.
    async fn attempt(
        &self,
        topic: &Topic,
        clock: &dyn Clock,
        message: &EventMessage,
        deadline: Monotonic,
    ) -> Result<(), KafkaError> {
        let mut receiver = self.enqueue(message);
        let abandoned = || Err(KafkaError::connection("the request was cancelled"));
        loop {
            let mut link = match select(&mut receiver, pin!(self.link.lock())).await {
                Either::Left((result, _)) => return result.unwrap_or_else(|_| abandoned()),
                Either::Right((link, _)) => link,
            };
            // The previous holder of the lock may have sent the message just now.
            match receiver.try_recv() {
                Ok(result) => return result,
                Err(oneshot::error::TryRecvError::Closed) => return abandoned(),
                Err(oneshot::error::TryRecvError::Empty) => {}
            }
            match link.throttled_until {
                Some(until) if until > deadline => {
                    // The message is withdrawn before the next caller obtains the lock.
                    receiver.close();
                    return Err(KafkaError::Throttled);
                }
                Some(until) => clock.sleep_until(until).await,
                None => {}
            }
            let (messages, waiters) = self.next_batch(link.batch_bytes);
            let result = Box::pin(link.send(topic, clock, self.number, &messages)).await;
            for waiter in waiters {
                drop(waiter.send(result.clone()));
            }
        }
    }

    fn enqueue(&self, message: &EventMessage) -> oneshot::Receiver<Result<(), KafkaError>> {
        let (waiter, receiver) = oneshot::channel();
        let mut queue = self.queue.lock();
        queue.retain(|(_, other)| !other.is_closed());
        queue.push_back((message.clone(), waiter));
        receiver
    }

    fn next_batch(&self, batch_bytes: usize) -> (Vec<EventMessage>, Vec<Waiter>) {
        let (mut messages, mut waiters, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut queue = self.queue.lock();
        while bytes <= batch_bytes
            && let Some((message, waiter)) = queue.pop_front()
        {
            if !waiter.is_closed() {
                bytes += message.body.len();
                messages.push(message);
                waiters.push(waiter);
            }
        }
        (messages, waiters)
    }
}

impl Link {
    async fn send(
        &mut self,
        topic: &Topic,
        clock: &dyn Clock,
        partition: i32,
        messages: &[EventMessage],
    ) -> Result<(), KafkaError> {
        // The connection is closed if the request fails or is cancelled.
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect(topic, partition).await?,
        };
        let produced = topic.produce(&connection, partition, messages).await?;
        self.throttled_until =
            (!produced.throttle.is_zero()).then(|| deadline_in(clock, produced.throttle));
        // A topic's size limit applies to the whole batch, so its messages may still fit one by one.
        if produced.error == Some(ErrorCode::MessageTooLarge) {
            self.batch_bytes = 0;
        }
        let error = produced.error.map(KafkaError::Broker);
        if !error.as_ref().is_some_and(KafkaError::is_transient) {
            self.connection = Some(connection);
        }
        error.map_or(Ok(()), Err)
    }

    async fn connect(&mut self, topic: &Topic, partition: i32) -> Result<Connection, KafkaError> {
        let leader = match self.known_leader.take() {
            Some(leader) => Some(leader),
            None => topic.find_leaders().await?.remove(&partition).flatten(),
        };
        topic.connect(&leader.ok_or(KafkaError::Broker(ErrorCode::LeaderNotAvailable))?).await
    }
}
