//! The notifier, which turns the pending changes of notification subscriptions into messages and
//! sends them to webhooks and brokers.
//!
//! # Invariants
//! 1. No failure is permanent. An event stays pending until its target has acknowledged it, or its
//!    subscription has been removed.
//! 2. The target and its allow list are looked up before each send.
//! 3. Each delivery of one event has the same ID and the same sequencer.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use http::Method;
use prometheus::IntGaugeVec;
use ring::digest::{SHA256, digest};
use serde_json::json;

use quorate_base::env::{
    Entropy, NextStep, PerNode, Step, Tasks, Worker, deadline_in, metrics, timeout_at,
};
use quorate_catalog::{Catalog, DeliveryRequest};
use quorate_delivery::{BacklogLimit, Delivery, DeliveryError};
use quorate_macros::boxed;
use quorate_network::client::outbound::Connector;
use quorate_network::client::s3::S3Request;
use quorate_network::signature::dates;
use quorate_registry::settings::SubscriptionRules;
use quorate_registry::{
    BucketRecord, DEFAULT_BACKLOG_LIMIT, OverflowPolicy, PayloadFormat, Registry, Target,
};

use super::access::AccessQueues;
use super::connections::{Connections, SEND_TIMEOUT};
use super::publisher::{BrokerConnector, EventMessage};
use super::record::EventRecord;
use crate::target_clients::s3_client;

/// The interval at which stale connections are closed and the limits are published.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

static BACKLOG_LIMIT: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_notification_backlog_limit",
        "Number of pending events in the whole cluster at which a target rejects writes or drops \
         events.",
        &["target"],
    )
});

/// The name of the event that tests a target, as in Amazon S3.
const TEST_EVENT: &str = "s3:TestEvent";

pub(super) struct NotifierState {
    registry: Registry,
    region: String,
    entropy: Arc<dyn Entropy>,
    pub(super) tasks: Arc<dyn Tasks>,
    pub(super) connections: Connections,
    pub(super) accessed: AccessQueues,
}

/// The sender of a node's event notifications. It is cheap to clone.
#[derive(Clone)]
pub struct Notifier {
    pub(super) state: Arc<NotifierState>,
}

impl Notifier {
    /// Creates a notifier whose events report `region`.
    #[must_use]
    pub fn new(
        catalog: &Catalog,
        region: &str,
        http: Arc<dyn Connector>,
        brokers: Arc<dyn BrokerConnector>,
    ) -> Self {
        let context = catalog.coordinator().context();
        let state = NotifierState {
            registry: catalog.registry().clone(),
            region: region.to_owned(),
            entropy: Arc::clone(&context.entropy),
            tasks: Arc::clone(&context.tasks),
            connections: Connections::new(Arc::clone(&context.clock), http, brokers),
            accessed: AccessQueues::default(),
        };
        Self { state: Arc::new(state) }
    }

    /// Returns the background worker that closes stale connections and publishes the limits.
    #[must_use]
    pub fn worker(&self) -> Worker {
        let step: Step<(Self, BTreeSet<String>)> = |(notifier, published)| {
            notifier.state.connections.close_stale(&notifier.state.registry);
            notifier.publish_limits(published);
            // Only event targets have connections, which age without any activity.
            let next = NextStep::after(UPKEEP_INTERVAL);
            let next = if published.is_empty() { next.unless_idle() } else { next };
            std::future::ready(Some(next)).boxed()
        };
        Worker::new("targets", NextStep::now(), (self.clone(), BTreeSet::new()), step)
    }

    /// Updates the gauge of the backlog limits. `published` has the targets that the gauge lists.
    fn publish_limits(&self, published: &mut BTreeSet<String>) {
        let mut removed = std::mem::take(published);
        for target in self.state.registry.targets().iter().filter(|target| target.s3.is_none()) {
            let limit = i64::try_from(target.backlog_limit).unwrap_or(i64::MAX);
            BACKLOG_LIMIT.with_label_values(&[target.name.as_str()]).set(limit);
            removed.remove(&target.name);
            published.insert(target.name.clone());
        }
        for name in removed {
            drop(BACKLOG_LIMIT.remove_label_values(&[name.as_str()]));
        }
    }

    /// Tests a target from this node. An event target receives an `s3:TestEvent`, and the bucket of
    /// an S3 target is listed.
    ///
    /// # Errors
    /// Returns the cause of the failure, which only operators may see.
    #[boxed]
    pub async fn test(&self, target: &Arc<Target>) -> Result<(), String> {
        if target.s3.is_some() {
            return self.list_remote(target).await;
        }
        let connections = &self.state.connections;
        let (time, id) = (connections.clock.wall(), hex::encode(self.state.entropy.next_id()));
        // The empty list lets a consumer that only loops over the records accept the message.
        let mut body = json!({
            "Service": "Quorate",
            "Event": TEST_EVENT,
            "Time": dates::iso(time),
            "RequestId": id,
            "Records": [],
        });
        if target.format == PayloadFormat::Minio {
            body["EventName"] = json!(TEST_EVENT);
            body["Key"] = json!("");
        }
        let message = EventMessage { id, key: String::new(), time, body: body.to_string().into() };
        connections.send_once(target, &message).await
    }

    async fn list_remote(&self, target: &Target) -> Result<(), String> {
        let Connections { clock, http, .. } = &self.state.connections;
        let client = s3_client(target, http, clock).map_err(|error| error.to_string())?;
        let request = S3Request::bucket(Method::GET).query("list-type", "2").query("max-keys", "1");
        let listing = client.document(request, "ListBucketResult");
        match timeout_at(&**clock, deadline_in(&**clock, SEND_TIMEOUT), listing).await {
            Some(result) => result.map(drop).map_err(|error| error.to_string()),
            None => Err(format!("the endpoint did not respond within {SEND_TIMEOUT:?}")),
        }
    }

    /// Returns the target with this name, if `bucket` may use it.
    pub(super) fn permitted_target(
        &self,
        name: &str,
        bucket: &BucketRecord,
    ) -> Result<Arc<Target>, String> {
        match self.state.registry.target(name) {
            Some(target) if target.connection.disabled => Err(format!(
                "the target is disabled; run 'quorate target set {name} --enable', or remove it"
            )),
            Some(target) if target.allows(bucket) => Ok(target),
            Some(_) => Err(format!("the allow list excludes the bucket {}", bucket.name)),
            None => Err("the target does not exist; add it again with 'quorate target add'".into()),
        }
    }

    pub(super) fn message(
        &self,
        target: &Target,
        bucket: &BucketRecord,
        event: &EventRecord<'_>,
    ) -> EventMessage {
        let EventRecord { key, version, sequencer, time, .. } = *event;
        // Two targets may share a JetStream stream, which must not take their events for duplicates.
        let version = version.map(|version| version.to_string()).unwrap_or_default();
        let identity = format!("{}/{}/{sequencer}/{version}/{key}", target.name, bucket.id);
        let event = EventRecord { region: &self.state.region, ..*event };
        EventMessage {
            id: hex::encode(&digest(&SHA256, identity.as_bytes()).as_ref()[..16]),
            key: format!("{}/{key}", bucket.name),
            time,
            body: event.encode(target.format).into(),
        }
    }
}

#[boxed]
impl Delivery for Notifier {
    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        let DeliveryRequest { bucket, subscription, key, change, .. } = request;
        let Some(mut event) = EventRecord::of_change(bucket, key.as_str(), change) else {
            return Ok(());
        };
        let target = self.permitted_target(&subscription.target, bucket);
        let (target, kind) = (target.map_err(DeliveryError::Retry)?, change.summary.kind);
        // The rule that selected the change may have been edited since. The event is still sent.
        if let SubscriptionRules::Notification(rules) = &subscription.rules
            && let Some(rule) = rules.iter().find(|rule| rule.matches(kind, key.as_str()))
        {
            event.configuration_id = &rule.id;
            if target.format == PayloadFormat::Minio {
                event.name = rule.selected_name(kind).unwrap_or(event.name);
            }
        }
        let message = self.message(&target, bucket, &event);
        self.state.connections.send(&target, &message).await.map_err(DeliveryError::Retry)
    }

    fn backlog_limit(&self, target: &str) -> Option<BacklogLimit> {
        // The backlog of a missing or unreadable target must be bounded too.
        let default = (DEFAULT_BACKLOG_LIMIT, OverflowPolicy::default());
        let target = self.state.registry.target(target);
        let (pending_max, policy) = target.map_or(default, |it| (it.backlog_limit, it.overflow));
        Some(BacklogLimit { pending_max, policy })
    }
}
