//! The router that passes each pending change to the component that delivers its kind of
//! subscription.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;

use quorate_catalog::{BacklogLimit, Delivery, DeliveryError, DeliveryRequest};
use quorate_registry::settings::Purpose;
use quorate_sync::bucket_replication::{Replicator, backfill_worker};

use super::start::Node;

/// The delivering component for each purpose.
#[derive(Default)]
pub(super) struct Deliveries(pub(super) BTreeMap<Purpose, Arc<dyn Delivery>>);

#[async_trait]
impl Delivery for Deliveries {
    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        let purpose = request.subscription.purpose();
        let unsupported = || format!("this node cannot deliver {} changes", purpose.name());
        let delivery = self.0.get(&purpose).ok_or_else(|| DeliveryError::Retry(unsupported()))?;
        delivery.deliver(request).await
    }

    fn backlog_limit(&self, target: &str) -> Option<BacklogLimit> {
        self.0.get(&Purpose::Notification)?.backlog_limit(target)
    }
}

impl Node {
    /// Starts the workers that deliver pending changes through `delivery`. Call this once.
    pub fn start_dispatcher(&self, delivery: Arc<dyn Delivery>) {
        self.workers.start(self.catalog.dispatcher(delivery, Arc::clone(self.membership.gossip())));
    }
}

/// Creates the production deliveries of a node, and starts its dispatcher.
pub(super) fn start(node: &Arc<Node>) {
    let mut deliveries = Deliveries::default();
    if let Some(notifier) = node.notifier.get() {
        deliveries.0.insert(Purpose::Notification, Arc::new(notifier.clone()));
    }
    let replicator = node
        .replicator
        .get_or_init(|| Arc::new(Replicator::new(node.catalog.clone(), node.connector())));
    deliveries.0.insert(Purpose::Replication, Arc::clone(replicator) as Arc<dyn Delivery>);
    node.workers.start([backfill_worker(node.catalog.clone())]);
    deliveries.0.insert(Purpose::Site, Arc::clone(node.placements()) as Arc<dyn Delivery>);
    node.workers.start(node.placements().workers());
    node.start_dispatcher(Arc::new(deliveries));
}
