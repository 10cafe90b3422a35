//! The dispatcher's worker, which starts and stops the lanes.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use tokio::sync::Semaphore;

use crate::handles::Outboxes;
use quorate_base::env::{NextStep, Step, TaskHandle, Worker};
use quorate_base::types::SortedMap;
use quorate_catalog::Catalog;
use quorate_catalog::recording::{LaneId, LaneMailbox};
use quorate_cluster::membership::Gossip;

use super::census::Census;
use super::delivery::Delivery;
use super::lane::{Lane, LaneParts};

/// The maximum number of keys that a node delivers to one target concurrently.
const CONCURRENT_KEYS_PER_TARGET: usize = 64;

struct Dispatcher {
    catalog: Catalog,
    delivery: Arc<dyn Delivery>,
    lanes: BTreeMap<LaneId, (Arc<LaneMailbox>, TaskHandle)>,
    /// The permits of each target that has a lane.
    permits: SortedMap<String, Weak<Semaphore>>,
}

impl Outboxes<'_> {
    /// Returns the background workers that deliver pending changes through `delivery`.
    #[must_use]
    pub fn dispatcher(self, delivery: Arc<dyn Delivery>, gossip: Arc<dyn Gossip>) -> [Worker; 2] {
        let census = Census::worker(self.catalog.clone(), gossip, Arc::clone(&delivery));
        let step: Step<Dispatcher> = |dispatcher| {
            dispatcher.update_lanes();
            let next = NextStep::called(&dispatcher.catalog.outbox_state().lanes_changed);
            std::future::ready(Some(next)).boxed()
        };
        let (lanes, permits) = (BTreeMap::new(), SortedMap::new());
        let dispatcher = Dispatcher { catalog: self.catalog.clone(), delivery, lanes, permits };
        [Worker::new("dispatcher", NextStep::now(), dispatcher, step), census]
    }
}

impl Dispatcher {
    /// Makes the running lanes match the mailboxes.
    fn update_lanes(&mut self) {
        let mailboxes = self.catalog.outbox_state().lanes.lock().clone();
        self.lanes
            .retain(|id, (own, _)| mailboxes.get(id).is_some_and(|other| Arc::ptr_eq(own, other)));
        self.permits.retain(|_, permits| permits.strong_count() > 0);
        for (id, mailbox) in mailboxes {
            if self.lanes.contains_key(&id) {
                continue;
            }
            let parts = LaneParts {
                catalog: self.catalog.clone(),
                delivery: Arc::clone(&self.delivery),
                id,
                mailbox: Arc::clone(&mailbox),
                permits: self.permits_for(id),
            };
            let tasks = &self.catalog.coordinator().context().tasks;
            self.lanes.insert(id, (mailbox, tasks.spawn("outbox lane", Lane::run(parts).boxed())));
        }
    }

    fn permits_for(&mut self, lane: LaneId) -> Arc<Semaphore> {
        let new = Arc::new(Semaphore::new(CONCURRENT_KEYS_PER_TARGET));
        let bucket = self.catalog.registry().bucket_by_id(lane.bucket);
        let subscription =
            bucket.as_ref().and_then(|it| it.settings.subscriptions.get(lane.subscription));
        let Some(subscription) = subscription else { return new };
        let shared = self.permits.entry(subscription.target.clone()).or_default();
        shared.upgrade().unwrap_or_else(|| {
            *shared = Arc::downgrade(&new);
            new
        })
    }
}
