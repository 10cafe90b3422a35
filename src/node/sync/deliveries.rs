//! The router that passes each pending change to the component that delivers its kind of
//! subscription.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_catalog::DeliveryRequest;
use quorate_delivery::{BacklogLimit, ChangeDelivery, Delivery, DeliveryError};
use quorate_macros::boxed;
use quorate_registry::settings::Purpose;
use quorate_sync::backup::{archive_worker, backup_worker};
use quorate_sync::bucket_replication::{Replicator, backfill_worker};
use quorate_sync::restore::restore_worker;
use quorate_sync::sites::Placements;
use quorate_values::EntryDelivery;

use crate::start::Node;

/// The delivering component for each purpose.
struct Deliveries {
    by_purpose: BTreeMap<Purpose, Arc<dyn Delivery>>,
    placements: Arc<Placements>,
}

impl Deliveries {
    fn of(&self, purpose: Purpose) -> Result<&Arc<dyn Delivery>, DeliveryError> {
        let unsupported = || format!("this node cannot deliver {} changes", purpose.name());
        self.by_purpose.get(&purpose).ok_or_else(|| DeliveryError::Retry(unsupported()))
    }
}

#[boxed]
impl Delivery for Deliveries {
    async fn deliver(&self, request: DeliveryRequest<'_>) -> Result<(), DeliveryError> {
        let delivery = self.of(request.subscription.purpose())?;
        if self.placements.withholds(request).await? {
            return Ok(());
        }
        self.placements.deliver_after_sender(&**delivery, request).await
    }

    async fn deliver_entry(&self, request: &EntryDelivery<'_>) -> Result<(), DeliveryError> {
        let Some(request) = self.placements.screen_entry(*request).await? else { return Ok(()) };
        self.of(request.subscription.purpose())?.deliver_entry(&request).await
    }

    fn backlog_limit(&self, target: &str) -> Option<BacklogLimit> {
        self.by_purpose.get(&Purpose::Notification)?.backlog_limit(target)
    }
}

impl Node {
    /// Starts the workers that deliver pending changes through `delivery`. Call this once.
    pub fn start_dispatcher(&self, delivery: Arc<dyn Delivery>) {
        self.workers.start(
            self.catalog.outboxes().dispatcher(delivery, Arc::clone(self.membership.gossip())),
        );
    }
}

/// Creates the production deliveries of a node, and starts its dispatcher.
pub(crate) fn start(node: &Arc<Node>) {
    let mut deliveries =
        Deliveries { by_purpose: BTreeMap::new(), placements: Arc::clone(node.placements()) };
    node.placements().serve_relays();
    if let Some(notifier) = node.notifier.get() {
        deliveries.by_purpose.insert(Purpose::Notification, Arc::new(notifier.clone()));
    }
    let replicator = node
        .replicator
        .get_or_init(|| Arc::new(Replicator::new(node.catalog.clone(), node.connector())));
    deliveries.by_purpose.insert(Purpose::Replication, Arc::clone(replicator) as Arc<dyn Delivery>);
    node.workers.start([backfill_worker(node.catalog.clone())]);
    node.workers.start(
        [backup_worker, archive_worker, restore_worker].map(|it| it(Arc::clone(replicator))),
    );
    deliveries.by_purpose.insert(Purpose::Site, Arc::clone(node.placements()) as Arc<dyn Delivery>);
    node.workers.start(node.placements().workers());
    node.workers.start([node.placements().healing_worker(Arc::clone(replicator))]);
    node.start_dispatcher(Arc::new(deliveries));
}
