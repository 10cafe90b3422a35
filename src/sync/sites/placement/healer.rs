//! The worker that heals unreadable data from other sites and from exact replicas, and in them.
//!
//! The first live member does this work, and searches a bucket only while object health reports
//! damage. Each site heals itself. The source of bucket replication heals both sides, because a
//! destination has no credentials for its source.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;

use crate::bucket_replication::Replicator;
use crate::bucket_replication::exact::{
    DataOptions, DataReport, DataSide, RemovalNotice, SiteKnowledge as _,
};
use quorate_base::env::{Monotonic, NextStep, Step, Worker};
use quorate_base::types::{BucketId, ExponentialBackoff};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, Subscription, SubscriptionId};

use super::Placements;
use super::evidence::CheckQuery;

const INTERVAL: Duration = Duration::from_secs(5);
/// The time from the first report of damage to the search, within which a restarted node returns.
/// It grows while searches heal nothing.
const DELAYS: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_secs(30), Duration::from_secs(3600));

/// The schedule of one subscription.
struct Schedule {
    /// The time of the next visit, which only reads the counts.
    due: Monotonic,
    /// The earliest time of the next search, unless the damage grows.
    search_due: Monotonic,
    /// The known damage of both sides at the previous visit.
    damaged: u64,
    /// The number of consecutive searches that have healed nothing.
    futile: u32,
    error: Option<String>,
}

struct Healer {
    placements: Arc<Placements>,
    replicator: Arc<Replicator>,
    schedules: BTreeMap<(BucketId, SubscriptionId), Schedule>,
    /// The notices for removed sites at the previous step.
    notices: Vec<RemovalNotice>,
}

impl Placements {
    /// Returns the worker that heals unreadable data. It also runs in a cluster that is not a site.
    /// From this call on, `replicator` exchanges the removals of sites with its targets.
    #[must_use]
    pub fn healing_worker(self: &Arc<Self>, replicator: Arc<Replicator>) -> Worker {
        replicator.sites.get_or_init(|| Box::new(self.sites.clone()));
        let step: Step<Healer> = |healer| healer.step().map(Some).boxed();
        let healer = Healer {
            placements: Arc::clone(self),
            replicator,
            schedules: <_>::default(),
            notices: Vec::new(),
        };
        Worker::new("data healing", NextStep::after(INTERVAL), healer, step)
    }
}

impl Healer {
    async fn step(&mut self) -> NextStep {
        let placements = Arc::clone(&self.placements);
        let (registry, clock) = (placements.catalog.registry(), placements.clock());
        let mut earlier = std::mem::take(&mut self.schedules);
        if !placements.is_first_member() || registry.unready().is_some() {
            self.replicator.publish_problems(&[]);
            let next = NextStep::after(INTERVAL);
            return if placements.is_first_member() { next } else { next.unless_idle() };
        }
        self.replicator.publish_problems(&registry.subscribed_buckets());
        // A visit passes a removal on to a target, even if the bucket receives no writes.
        let notices = placements.sites.notices();
        let has_removal = notices != self.notices;
        self.notices = notices;
        for bucket in registry.subscribed_buckets() {
            let all = bucket.settings.subscriptions.iter();
            let subscriptions: Vec<&Subscription> = all
                .filter(|it| matches!(it.purpose(), Purpose::Site | Purpose::Replication))
                .collect();
            for subscription in subscriptions {
                // After a failure, the status keeps reporting the differences.
                drop(self.replicator.recheck_differences(&bucket, subscription).boxed().await);
                let (id, due) = ((bucket.id, subscription.id), clock.monotonic() + DELAYS.first());
                let fresh = Schedule { due, search_due: due, damaged: 0, futile: 0, error: None };
                let mut schedule = earlier.remove(&id).unwrap_or(fresh);
                if has_removal || clock.monotonic() >= schedule.due {
                    self.visit(&bucket, subscription, &mut schedule).boxed().await;
                }
                self.schedules.insert(id, schedule);
            }
        }
        if self.schedules.is_empty() {
            return NextStep::after(INTERVAL).unless_idle();
        }
        let error = self.schedules.values().find_map(|it| it.error.as_ref());
        NextStep::after(INTERVAL).with_error_of(&error.map_or(Ok(()), Err))
    }

    /// Heals a bucket that was damaged at the previous visit and still is.
    async fn visit(&self, bucket: &BucketRecord, to: &Subscription, schedule: &mut Schedule) {
        let clock = self.placements.clock();
        schedule.due = clock.monotonic() + DELAYS.first();
        let mut damaged = self.placements.catalog.damaged_versions(bucket.id);
        if to.purpose() == Purpose::Replication {
            match self.replicator.damage_at_target(bucket, to).boxed().await {
                Ok(Some(remote)) => damaged = damaged.saturating_add(remote),
                // Other services charge for requests, and report no damage.
                Ok(None) => {
                    schedule.due = clock.monotonic() + DELAYS.delay(u32::MAX);
                    return;
                }
                // The status of the target reports this failure.
                Err(_) => return,
            }
        }
        let earlier = std::mem::replace(&mut schedule.damaged, damaged);
        if damaged > earlier || damaged == 0 {
            (schedule.futile, schedule.search_due, schedule.error) = (0, clock.monotonic(), None);
        }
        if earlier == 0 || damaged == 0 || clock.monotonic() < schedule.search_due {
            return;
        }
        let error = match self.heal(bucket, to).boxed().await {
            Ok(report) => {
                let DataReport { healed, error, .. } = report.unwrap_or_default();
                schedule.futile = if healed > 0 { 0 } else { schedule.futile.saturating_add(1) };
                error
            }
            Err(error) => {
                // A target has just responded, so its failure may last. A site may merely be down.
                let is_target = to.purpose() == Purpose::Replication;
                schedule.futile = schedule.futile.saturating_add(u32::from(is_target));
                Some(error)
            }
        };
        schedule.search_due = clock.monotonic() + DELAYS.delay(schedule.futile);
        schedule.error = error.map(|it| format!("cannot heal bucket {}: {it}", bucket.name));
    }

    async fn heal(
        &self,
        bucket: &BucketRecord,
        to: &Subscription,
    ) -> Result<Option<DataReport>, String> {
        if to.purpose() == Purpose::Replication {
            return self.replicator.heal(bucket, to).await;
        }
        let options = DataOptions { only: Some(DataSide::Source), ..DataOptions::HEAL };
        let query =
            CheckQuery { bucket: bucket.name.to_string(), peer: to.target.clone(), options };
        self.placements.check_data_locally(query).await.map_err(|error| error.to_string())
    }
}
