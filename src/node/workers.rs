//! Startup of all background workers, and the workers that checkpoint segments and publish node
//! statistics.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;

use crate::env::{NextStep, Step, Worker, blocking};

use super::figures;
use super::start::Node;

/// Interval between checkpoints of the segment index. It bounds the recovery time after a crash.
const CHECKPOINT_EVERY: Duration = Duration::from_secs(30);

/// Interval at which this node publishes its disk usage and updates its metrics.
const FACTS_EVERY: Duration = Duration::from_secs(10);

impl Node {
    /// Starts every background worker. The workers run for as long as the node exists.
    pub(super) fn start_workers(self: &Arc<Self>) {
        self.workers.start(self.blobs.workers());
        self.workers.start(self.coordinator.workers(self.settings.upkeep.scrub_interval));
        self.workers.start(self.directory.workers());
        self.workers.start(self.catalog.workers(self.settings.collection));
        self.workers.start([
            self.catalog.garbage_collector().reference_checker(),
            self.object_monitor.worker(),
        ]);
        self.workers.start([self.catalog.reencoder(&self.repair), self.hints.worker()]);
        self.workers.start(self.repair.workers());
        self.workers.start(self.topology.workers());
        self.workers.start([self.membership.worker(), self.checkpointer()]);
        self.workers.start([self.quorum_watcher()]);
        self.workers.start([self.rebuilder(), self.voter(), self.disk_watcher(), self.teller()]);
    }

    fn checkpointer(self: &Arc<Self>) -> Worker {
        let step: Step<Weak<Self>> = |node| {
            async move {
                let done = node.upgrade()?.blobs.segments().checkpoint().await;
                if let Err(error) = &done {
                    tracing::error!(%error, "failed to checkpoint the segments");
                }
                Some(NextStep::after(CHECKPOINT_EVERY).telling(&done))
            }
            .boxed()
        };
        Worker::new("checkpoint", NextStep::after(CHECKPOINT_EVERY), Arc::downgrade(self), step)
    }

    fn teller(self: &Arc<Self>) -> Worker {
        let step: Step<Weak<Self>> = |node| {
            async move {
                node.upgrade()?.publish_facts().await;
                Some(NextStep::after(FACTS_EVERY))
            }
            .boxed()
        };
        Worker::new("facts", NextStep::now(), Arc::downgrade(self), step)
    }

    async fn publish_facts(&self) {
        self.show_moves();
        let disks = self.blobs.segments().clone();
        if let Some(Ok(space)) = blocking(&self.seams.tasks, move || disks.space()).await {
            let gossip = self.membership.gossip();
            let (segments, meta) = (self.blobs.segments().figures(), self.seams.meta.figures());
            figures::show(&meta, &segments, space, &self.peers());
            let used = segments.bytes.saturating_add(meta.disk_bytes);
            gossip.publish("used", used.to_string());
            gossip.publish("free", space.free.to_string());
        }
    }

    /// Updates the metrics of the running plan.
    fn show_moves(&self) {
        if let Some(layout) = self.membership.holder().current() {
            let (left, own) =
                (self.topology.partitions_left(&layout), self.topology.own_progress(&layout));
            figures::show_moves(layout.version().0, left, &own);
        }
    }
}
