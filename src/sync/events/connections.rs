//! The connections of a node to its event targets.
//!
//! # Invariants
//! 1. A node has at most one current connection, or one attempt to connect, for each target.
//! 2. A connection is used only while the target has the settings with which it was opened.
//! 3. Every send ends within [`SEND_TIMEOUT`], including the time to connect.
//! 4. A connection that the broker has blocked is kept and receives no message. The broker would not
//!    notice that it was closed, and would later deliver the messages of every such connection.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use quorate_base::env::{Clock, Monotonic, deadline_in, timeout_at};
use quorate_base::types::SortedMap;
use quorate_network::client::outbound::Connector;
use quorate_registry::{Registry, Target, TargetKind};

use super::publisher::{BrokerConnector, EventMessage, PublishError, Publisher};
use super::webhook::Webhook;

/// The time within which a target must acknowledge a message.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(15);

/// The time within which a broker must accept a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which sends fail immediately after a connection has failed.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// The age at which a connection is replaced, so that it learns of new Kafka partitions and new
/// JetStream streams. An idle connection is closed at this age.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(300);

/// The maximum length of an error message, part of which a broker may have chosen.
const ERROR_CHARS_MAX: usize = 300;

/// The error of a send while the broker blocks the connection.
const BLOCKED: &str = "the broker has blocked publishers; check its disk and memory alarms";

enum Link {
    Closed,
    Open(Arc<dyn Publisher>),
    Failed { error: PublishError, until: Monotonic },
}

/// The connection to one version of a target.
struct Slot {
    target: Arc<Target>,
    expires: Mutex<Monotonic>,
    link: tokio::sync::Mutex<Link>,
}

impl Slot {
    fn is_blocked(&self) -> bool {
        self.link.try_lock().is_ok_and(|link| matches!(&*link, Link::Open(it) if it.is_blocked()))
    }
}

/// The cache of connections.
pub(super) struct Connections {
    pub(super) clock: Arc<dyn Clock>,
    pub(super) http: Arc<dyn Connector>,
    brokers: Arc<dyn BrokerConnector>,
    slots: Mutex<SortedMap<String, Arc<Slot>>>,
}

impl Connections {
    pub(super) fn new(
        clock: Arc<dyn Clock>,
        http: Arc<dyn Connector>,
        brokers: Arc<dyn BrokerConnector>,
    ) -> Self {
        Self { clock, http, brokers, slots: Mutex::default() }
    }

    /// Sends a message over the target's shared connection.
    pub(super) async fn send(
        &self,
        target: &Arc<Target>,
        message: &EventMessage,
    ) -> Result<(), String> {
        let slot = {
            let mut slots = self.slots.lock();
            match slots.get(&target.name).filter(|slot| slot.target == *target) {
                Some(slot) => Arc::clone(slot),
                None => {
                    let slot = Arc::new(self.new_slot(target));
                    slots.insert(target.name.clone(), Arc::clone(&slot));
                    slot
                }
            }
        };
        self.send_through(&slot, message).await
    }

    /// Sends a message over a new connection, so that an earlier failure cannot affect the result.
    pub(super) async fn send_once(
        &self,
        target: &Arc<Target>,
        message: &EventMessage,
    ) -> Result<(), String> {
        if self.is_blocked(target) {
            return Err(BLOCKED.to_owned());
        }
        let slot = self.new_slot(target);
        let result = self.send_through(&slot, message).await;
        if slot.is_blocked() && !self.is_blocked(target) {
            self.slots.lock().insert(target.name.clone(), Arc::new(slot));
        }
        result
    }

    fn is_blocked(&self, target: &Arc<Target>) -> bool {
        self.slots
            .lock()
            .get(&target.name)
            .is_some_and(|it| it.target == *target && it.is_blocked())
    }

    /// Closes the connections that are old, or whose target was changed or removed.
    pub(super) fn close_stale(&self, registry: &Registry) {
        let now = self.clock.monotonic();
        self.slots.lock().retain(|name, slot| {
            let mut expires = slot.expires.lock();
            // After the block, retries need time to collect the confirmations of their messages.
            if slot.is_blocked() {
                *expires = now + CONNECTION_AGE_MAX;
            }
            now < *expires && registry.target(name).is_some_and(|it| it == slot.target)
        });
    }

    fn new_slot(&self, target: &Arc<Target>) -> Slot {
        let expires = Mutex::new(deadline_in(&*self.clock, CONNECTION_AGE_MAX));
        Slot { target: Arc::clone(target), expires, link: Link::Closed.into() }
    }

    async fn send_through(&self, slot: &Slot, message: &EventMessage) -> Result<(), String> {
        let deadline = deadline_in(&*self.clock, SEND_TIMEOUT);
        let too_late = || format!("the target did not acknowledge within {SEND_TIMEOUT:?}");
        let publisher = timeout_at(&*self.clock, deadline, self.publisher(slot)).await;
        let publisher = publisher.ok_or_else(too_late)?.map_err(|it| printable(&it))?;
        if publisher.is_blocked() {
            return Err(BLOCKED.to_owned());
        }
        let error = match timeout_at(&*self.clock, deadline, publisher.publish(message)).await {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error,
            None if publisher.is_blocked() => return Err(BLOCKED.to_owned()),
            // Each request to a webhook has its own connection, so other keys are not affected.
            None if slot.target.kind() == TargetKind::Webhook => PublishError::Rejected(too_late()),
            None => PublishError::Disconnected(too_late()),
        };
        // While another task holds the lock, it is replacing the connection or will notice too.
        if let (PublishError::Disconnected(_), Ok(mut link)) = (&error, slot.link.try_lock())
            && matches!(&*link, Link::Open(current) if Arc::ptr_eq(current, &publisher))
        {
            *link = self.failed(error.clone());
        }
        Err(printable(&error))
    }

    async fn publisher(&self, slot: &Slot) -> Result<Arc<dyn Publisher>, PublishError> {
        let mut link = slot.link.lock().await;
        match &*link {
            Link::Open(publisher) => return Ok(Arc::clone(publisher)),
            Link::Failed { error, until } if self.clock.monotonic() < *until => {
                return Err(error.clone());
            }
            Link::Closed | Link::Failed { .. } => {}
        }
        let result = self.connect(&slot.target).await;
        *link = match &result {
            Ok(publisher) => Link::Open(Arc::clone(publisher)),
            Err(error) => self.failed(error.clone()),
        };
        result
    }

    fn failed(&self, error: PublishError) -> Link {
        Link::Failed { error, until: deadline_in(&*self.clock, RECONNECT_DELAY) }
    }

    async fn connect(&self, target: &Target) -> Result<Arc<dyn Publisher>, PublishError> {
        match target.kind() {
            TargetKind::Webhook => {
                Ok(Arc::new(Webhook::new(target, &*self.http, Arc::clone(&self.clock))?))
            }
            TargetKind::S3 => {
                Err(PublishError::Rejected("an S3 target cannot receive events".to_owned()))
            }
            TargetKind::Kafka | TargetKind::Nats | TargetKind::Amqp => {
                let deadline = deadline_in(&*self.clock, CONNECT_TIMEOUT);
                let connected = timeout_at(&*self.clock, deadline, self.brokers.connect(target));
                connected.await.unwrap_or_else(|| {
                    let reason = format!("the broker did not respond within {CONNECT_TIMEOUT:?}");
                    Err(PublishError::Disconnected(reason))
                })
            }
        }
    }
}

/// Returns an error's text with a bounded length and without control characters.
fn printable(error: &PublishError) -> String {
    let text = error.to_string();
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(ERROR_CHARS_MAX).collect()
}
