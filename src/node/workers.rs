//! Startup of all background workers, and the workers that checkpoint segments and publish node
//! statistics.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;

use quorate_base::env::{Idleness, NextStep, Step, Worker, blocking, log};
use quorate_catalog::PackSettings;
use quorate_maintenance::Maintenance;

use super::cluster::gossip_events;
use super::monitoring::metrics;
use super::start::Node;

/// Interval between checkpoints of the segment index. It bounds the recovery time after a crash.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);

/// Interval at which this node publishes its disk usage and updates its metrics.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(10);

/// Interval at which an idle node refreshes the measurements that need no disk I/O, such as the free
/// space that other programs may use up.
pub(super) const IDLE_REFRESH_INTERVAL: Duration = Duration::from_secs(60);

impl Node {
    /// Returns the judgment of whether this node is idle.
    pub(super) fn idleness(&self) -> &Arc<Idleness> {
        self.coordinator.context().idleness()
    }

    /// Starts every background worker. The workers run for as long as the node exists.
    pub(super) fn start_workers(self: &Arc<Self>) {
        let (context, gossip) = (self.coordinator.context(), Arc::clone(self.membership.gossip()));
        let (clock, activity) = (Arc::clone(&context.clock), Arc::clone(context.activity()));
        let events = gossip_events::follow(gossip, clock, activity);
        context.tasks.spawn("gossip events", events.boxed()).detach();
        self.workers.start(self.blobs.workers());
        self.workers.start(self.coordinator.workers(self.settings.upkeep.scrub_interval));
        self.workers.start(self.registry().workers());
        self.workers.start([self.catalog.lost_write_worker()]);
        self.workers.start(self.catalog.garbage_collector().workers(self.settings.collection));
        self.workers.start([self.catalog.indexer(), self.object_monitor.worker()]);
        self.workers
            .start([self.catalog.reencoding().reencoder(&self.repair), self.hints.worker()]);
        self.workers.start(self.repair.workers());
        self.workers.start([self.repair.split_worker()]);
        self.workers.start(self.topology.range_workers());
        self.workers.start(self.topology.workers());
        self.workers.start(self.membership.witness_workers());
        self.workers.start([self.shared_admin().damage_publisher()]);
        self.workers.start([self.topology.healing_worker()]);
        self.workers.start([self.membership.worker(), self.checkpointer()]);
        self.workers.start([self.quorum_watcher(), self.watch_hub.worker()]);
        self.workers.start([
            self.rebuild_worker(),
            self.vote_recovery_worker(),
            self.disk_watcher(),
            self.disk_prober(),
            self.link_watcher(),
            self.stats_publisher(),
        ]);
    }

    /// Starts the workers that pack small objects and reclaim the space of packs. Call this once.
    pub fn start_packing(&self, settings: PackSettings) {
        // Deleted data may spend the other half of this period in a pack.
        self.blobs.segments().set_zero_after(settings.repack_after / 2);
        let collection = self.settings.collection;
        let collector = self.catalog.garbage_collector();
        self.workers.start(collector.packing_workers(settings, collection, &self.repair));
    }

    fn checkpointer(self: &Arc<Self>) -> Worker {
        let step: Step<Weak<Self>> = |node| {
            async move {
                let node = node.upgrade()?;
                let result = node.blobs.segments().checkpoint().await;
                if let Err(error) = &result {
                    log::error!(%error, "failed to checkpoint the segments");
                }
                Some(
                    node.idleness()
                        .rest(NextStep::after(CHECKPOINT_INTERVAL))
                        .with_error_of(&result),
                )
            }
            .boxed()
        };
        Worker::new("checkpoint", NextStep::after(CHECKPOINT_INTERVAL), Arc::downgrade(self), step)
    }

    fn stats_publisher(self: &Arc<Self>) -> Worker {
        let step: Step<(Weak<Self>, u64)> = |(node, log_bytes)| {
            async move {
                let node = node.upgrade()?;
                node.publish_stats(log_bytes).await;
                Some(
                    node.idleness()
                        .rest_for(NextStep::after(PUBLISH_INTERVAL), IDLE_REFRESH_INTERVAL),
                )
            }
            .boxed()
        };
        Worker::new("facts", NextStep::now(), (Arc::downgrade(self), 0), step)
    }

    /// Publishes the statistics. `last_log_bytes` spares an idle node the listing of its log files.
    async fn publish_stats(&self, last_log_bytes: &mut u64) {
        metrics::update_identities(self.registry());
        self.update_rebalance_metrics();
        self.admin().publish_backlogs();
        let (disks, meta) = (self.blobs.segments().clone(), Arc::clone(&self.environment().meta));
        let known = self.idleness().is_idle().then_some(*last_log_bytes);
        let measure = move || {
            meta.tune();
            meta.update_metrics();
            (
                disks.space(),
                known.unwrap_or_else(|| meta.log_bytes()),
                disks.stats(),
                meta.figures(),
            )
        };
        if let Some((Ok(space), log_bytes, segments, meta)) =
            blocking(&self.environment().tasks, measure).await
        {
            *last_log_bytes = log_bytes;
            let gossip = self.membership.gossip();
            metrics::update_resources(&meta, &segments, space, &self.peers());
            let used = segments.bytes.saturating_add(meta.disk_bytes);
            gossip.publish("used", used.to_string());
            gossip.publish("free", space.free.to_string());
            self.publish_media(meta.disk_bytes.saturating_add(log_bytes));
        }
    }

    fn update_rebalance_metrics(&self) {
        if let Some(layout) = self.membership.holder().current() {
            let (left, own) =
                (self.topology.partitions_left(&layout), self.topology.own_progress(&layout));
            metrics::update_rebalance(layout.version().0, left, &own);
            metrics::update_ranges(&layout, self.admin().narrow_buckets(&layout).len());
        }
    }
}
