//! The worker that starts and stops this node's scans. One live member scans each bucket.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::Semaphore;

use quorate_base::env::{NextStep, Step, TaskHandle, Worker};
use quorate_base::types::{BucketId, NodeId};
use quorate_catalog::{import_of, is_migrating};
use quorate_cluster::membership::Liveness;
use quorate_registry::settings::SubscriptionId;

use super::error::ImportError;
use super::importer::Importer;
use super::metrics;
use super::migration::{Migration, Stage};
use super::progress::DOCUMENT_PREFIX;
use super::scan::Scan;
use super::settle::CONCURRENT_COPIES;

/// Interval at which a node checks which buckets it must scan.
const ASSIGNMENT_INTERVAL: Duration = Duration::from_secs(1);

/// The state of the worker that starts and stops this node's scans.
struct Scheduler {
    importer: Weak<Importer>,
    /// The scans by bucket, subscription and generation of the progress.
    scans: BTreeMap<(BucketId, SubscriptionId, u64), TaskHandle>,
    permits: Arc<Semaphore>,
    /// The task that follows a migration as a whole.
    leader: Option<TaskHandle>,
}

impl Importer {
    /// Returns the worker that runs the background scans for which this node is responsible.
    #[must_use]
    pub fn worker(&self) -> Worker {
        let (importer, permits) = (Weak::clone(&self.this), Semaphore::new(CONCURRENT_COPIES));
        let scheduler = Scheduler {
            importer,
            scans: BTreeMap::new(),
            permits: Arc::new(permits),
            leader: None,
        };
        let step: Step<Scheduler> = |scheduler| scheduler.step().boxed();
        Worker::new("imports", NextStep::after(ASSIGNMENT_INTERVAL), scheduler, step)
            .counting("bytes", || metrics::COPIED_BYTES.get())
    }

    /// Returns whether this node is the first live member in an order that depends on `bucket`. The
    /// `preferred` nodes come before all others.
    fn is_responsible(&self, bucket: BucketId, preferred: &[NodeId]) -> bool {
        let coordinator = self.catalog.coordinator();
        let (Ok(layout), local) = (coordinator.layout(), coordinator.context().node) else {
            return false;
        };
        let is_up =
            |node: &NodeId| *node == local || coordinator.peers().liveness(*node) == Liveness::Up;
        let distance = |node: &NodeId| {
            let bits =
                u128::from_be_bytes(*node.as_bytes()) ^ u128::from_be_bytes(*bucket.as_bytes());
            (!preferred.contains(node), bits)
        };
        layout.members().iter().map(|member| member.node).filter(is_up).min_by_key(distance)
            == Some(local)
    }

    /// Returns whether this node does the work that concerns a migration as a whole.
    #[must_use]
    pub fn leads_migration(&self) -> bool {
        let migration = self.migration().ok().flatten();
        self.is_responsible(
            BucketId::from_bytes([0; 16]),
            migration.as_ref().map_or(&[], |it| &it.readers),
        )
    }
}

impl Scheduler {
    async fn step(&mut self) -> Option<NextStep> {
        let importer = self.importer.upgrade()?;
        let registry = importer.registry();
        let mut buckets = registry.subscribed_buckets();
        buckets.retain(|bucket| import_of(bucket).is_some());
        let next = NextStep::after(ASSIGNMENT_INTERVAL);
        let migration =
            importer.migration().ok().flatten().filter(|it| it.stage != Stage::Finished);
        self.follow_migration(&importer, migration.as_deref());
        let next =
            if buckets.is_empty() && migration.is_none() { next.unless_idle() } else { next };
        let statuses: Vec<_> = buckets.iter().filter_map(|it| importer.status(it)).collect();
        let sum = |of: fn(&super::ImportStatus) -> u64| {
            i64::try_from(statuses.iter().map(of).fold(0, u64::saturating_add)).unwrap_or(i64::MAX)
        };
        metrics::RUNNING.set(sum(|_| 1));
        metrics::STALLED.set(sum(|it| it.obstacle().is_some().into()));
        buckets.retain(|bucket| {
            let readers = migration
                .as_ref()
                .filter(|_| is_migrating(bucket))
                .map_or(&[][..], |it| &it.readers);
            registry.unready().is_none() && importer.is_responsible(bucket.id, readers)
        });
        let mut previous = std::mem::take(&mut self.scans);
        for bucket in buckets {
            let Some(import) = import_of(&bucket) else { continue };
            let progress = importer.progress(bucket.id).unwrap_or_default();
            let id = (bucket.id, import.id, progress.generation);
            let task = previous.remove(&id).unwrap_or_else(|| {
                let scan = Scan::new(&importer, &self.permits, (bucket.id, import.id), &progress);
                importer.tasks().spawn("import scan", scan.run().boxed())
            });
            self.scans.insert(id, task);
        }
        drop(previous);
        let removed = Box::pin(remove_obsolete_progress(&importer)).await;
        Some(next.with_error_of(&removed))
    }

    /// Publishes the progress of an unfinished migration, and leads it if that is the job of this node.
    fn follow_migration(&mut self, importer: &Arc<Importer>, migration: Option<&Migration>) {
        let status = migration.and_then(|_| importer.migration_status().ok()?);
        let (bytes, seconds) =
            status.map_or((0, None), |it| (it.remaining_bytes, it.remaining_seconds));
        metrics::REMAINING_BYTES.set(i64::try_from(bytes).unwrap_or(i64::MAX));
        metrics::REMAINING_SECONDS.set(i64::try_from(seconds.unwrap_or(0)).unwrap_or(i64::MAX));
        if migration.is_none() || !importer.leads_migration() {
            self.leader = None;
        } else if self.leader.is_none() {
            let task = Arc::clone(importer).lead_migration().boxed();
            self.leader = Some(importer.tasks().spawn("migration", task));
        }
    }
}

/// Deletes the progress of buckets that have been deleted.
async fn remove_obsolete_progress(importer: &Importer) -> Result<(), ImportError> {
    let registry = importer.registry();
    for name in registry.document_names(DOCUMENT_PREFIX) {
        let bucket = name.strip_prefix(DOCUMENT_PREFIX).and_then(|id| id.parse().ok());
        if bucket.is_some_and(|id| registry.is_deleted(id) && importer.is_responsible(id, &[])) {
            registry.remove_document(&name).await?;
        }
    }
    Ok(())
}
