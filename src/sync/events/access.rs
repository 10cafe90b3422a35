//! The delivery of `s3:ObjectAccessed` events, which is best effort. A read writes no row, so its
//! event waits in the gateway's memory and is sent once.
//!
//! # Invariants
//! 1. A read never waits for its event.
//! 2. Each target has its own bounded queue, so a slow target delays no other target.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::FutureExt;
use parking_lot::Mutex;
use prometheus::IntCounterVec;

use quorate_base::env::{PerNode, metrics};
use quorate_base::types::SortedMap;
use quorate_registry::settings::{Purpose, SubscriptionRules};
use quorate_registry::{BucketRecord, Target};

use super::notifier::Notifier;
use super::publisher::EventMessage;
use super::record::EventRecord;

/// The maximum size of the messages that wait for one target, in bytes.
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// The maximum number of concurrent sends to one target.
const SENDERS_MAX: usize = 8;

static EVENTS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_notification_access_events_total",
        "ObjectAccessed events, which are sent once. The result label is delivered, failed, or \
         dropped if the queue was full or the bucket may not use the target.",
        &["target", "result"],
    )
});

#[derive(Default)]
struct Queue {
    messages: VecDeque<(Arc<BucketRecord>, EventMessage)>,
    bytes: usize,
    senders: usize,
}

/// The queues of the targets that have events waiting or in flight.
#[derive(Default)]
pub(super) struct AccessQueues(Mutex<SortedMap<String, Queue>>);

impl AccessQueues {
    /// Returns the next message for a target. Without one, the calling sender must end.
    fn pop(&self, target: &str) -> Option<(Arc<BucketRecord>, EventMessage)> {
        let mut queues = self.0.lock();
        let queue = queues.get_mut(target)?;
        let next = queue.messages.pop_front();
        match &next {
            Some((_, message)) => queue.bytes -= message.body.len(),
            None => queue.senders -= 1,
        }
        if queue.senders == 0 {
            queues.remove(target);
        }
        next
    }
}

impl Notifier {
    /// Queues the event of a read for each target whose rules select it.
    pub fn notify_access(&self, bucket: &Arc<BucketRecord>, event: &EventRecord<'_>) {
        for subscription in bucket.settings.subscriptions.of(Purpose::Notification) {
            let SubscriptionRules::Notification(rules) = &subscription.rules else { continue };
            let Some(rule) = rules.iter().find(|it| it.matches_name(event.name, event.key)) else {
                continue;
            };
            let event = EventRecord { configuration_id: &rule.id, ..*event };
            let target = self.permitted_target(&subscription.target, bucket);
            if !target.is_ok_and(|target| self.enqueue(&target, bucket, &event)) {
                EVENTS.with_label_values(&[subscription.target.as_str(), "dropped"]).inc();
            }
        }
    }

    /// Adds an event to the queue of its target. Returns whether the queue had space.
    fn enqueue(
        &self,
        target: &Target,
        bucket: &Arc<BucketRecord>,
        event: &EventRecord<'_>,
    ) -> bool {
        let message = self.message(target, bucket, event);
        let mut queues = self.state.accessed.0.lock();
        let queue = queues.entry(target.name.clone()).or_default();
        if queue.bytes >= QUEUE_BYTES_MAX {
            return false;
        }
        queue.bytes += message.body.len();
        queue.messages.push_back((Arc::clone(bucket), message));
        if queue.senders < SENDERS_MAX {
            queue.senders += 1;
            drop(queues);
            let sender = self.clone().send_queued(target.name.clone());
            self.state.tasks.spawn("access events", sender.boxed()).detach();
        }
        true
    }

    async fn send_queued(self, name: String) {
        while let Some((bucket, message)) = self.state.accessed.pop(&name) {
            let result = match self.permitted_target(&name, &bucket) {
                Ok(target) => match self.state.connections.send(&target, &message).await {
                    Ok(()) => "delivered",
                    Err(_) => "failed",
                },
                Err(_) => "dropped",
            };
            EVENTS.with_label_values(&[name.as_str(), result]).inc();
        }
    }
}
