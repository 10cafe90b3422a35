//! The site monitor, with which each node collects the reports of the other sites. The last report
//! of a site that has failed shows what a failover may lose. Reports are kept only in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use prometheus::IntGaugeVec;
use serde::{Deserialize, Serialize};

use quorate_base::env::{Monotonic, NextStep, PerNode, Step, UnixMillis, Worker, metrics};
use quorate_base::types::SortedMap;
use quorate_delivery::ChangeDelivery;
use quorate_registry::EntryDigest;
use quorate_registry::settings::{Placement, Purpose};

use super::lag::{AgedReport, Deliveries};
use super::queries::REPORT;
use super::{PlacementError, Placements};

/// The shortest interval between two polls of a site by one node.
const INTERVAL: Duration = Duration::from_secs(1);
/// The increase of the interval per member, which bounds the requests that a large site sends.
const INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for which a node reuses its own report.
const REPORT_LIFETIME: Duration = Duration::from_millis(500);
/// The duration of failed polls after which a site counts as down.
const DOWN_AFTER: Duration = Duration::from_secs(10);
/// The duration of a freeze after which it is reported as a problem.
const LONG_FREEZE: Duration = Duration::from_secs(10);
/// The used fraction of its disks from which a site passes new buckets to the emptiest site.
const FULL_FRACTION: f64 = 0.7;

static PROBLEMS: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_site_placement_problems",
        "Buckets whose placement needs attention. The label 'problem' is frozen, home_down, \
         failed_over or differs. For conflicts, the value counts sites.",
        &["problem"],
    )
});

/// The changes of one bucket that one site has not received yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Backlog {
    pub(super) pending: u64,
    pub(super) oldest: Option<UnixMillis>,
    pub(super) error: Option<String>,
}

/// The state that a site reports to the other sites.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StatusReport {
    /// The time of the report, on the reporting site's clock.
    pub(super) time: UnixMillis,
    /// The time for which the reporting node had cached the report when it was requested.
    #[serde(default)]
    pub(super) age: Duration,
    /// The deliveries of each bucket with copies.
    pub(super) deliveries: BTreeMap<String, Deliveries>,
    /// The used fraction of the site's disks.
    used: Option<f64>,
    /// The backlogs that are not empty, by bucket and destination.
    backlogs: BTreeMap<String, BTreeMap<String, Backlog>>,
    /// Whether every member that is up contributed its share of the backlogs.
    pub(super) is_complete: bool,
    /// The terms of the buckets whose failed home has not rejoined.
    failed_over: BTreeMap<String, u64>,
    /// The number of unreadable versions in each bucket that has any.
    #[serde(default)]
    pub(super) damaged: BTreeMap<String, u64>,
    /// Whether the site holds writes that were set aside.
    has_conflicts: bool,
    /// Always true. Version 0.4.0 rejects writes of key-value entries otherwise.
    accepts_entries: bool,
}

impl StatusReport {
    /// Returns the changes of `bucket` that `site` has not received from the reporting site.
    pub(super) fn backlog(&self, bucket: &str, site: &str) -> Backlog {
        self.backlogs.get(bucket).and_then(|sites| sites.get(site)).cloned().unwrap_or_default()
    }
}

#[derive(Default)]
struct Observation {
    report: Option<Arc<StatusReport>>,
    /// The start of the poll that returned the report.
    requested: Option<Monotonic>,
    /// The start of the first poll that failed after the last report.
    failing_since: Option<Monotonic>,
}

/// This node's knowledge of the other sites.
#[derive(Default)]
pub(super) struct Monitor {
    observations: Mutex<SortedMap<String, Observation>>,
    /// This site's report, with its time and the digest of the registry that it describes.
    own: Mutex<Option<(Monotonic, EntryDigest, StatusReport)>>,
    has_polled: AtomicBool,
    has_conflicts: AtomicBool,
}

impl Monitor {
    /// Returns the last report of another site.
    pub(super) fn report(&self, site: &str) -> Option<Arc<StatusReport>> {
        self.observations.lock().get(site)?.report.clone()
    }

    /// Returns the last report of another site, with its age.
    pub(super) fn aged_report(&self, site: &str, now: Monotonic) -> Option<AgedReport> {
        let observations = self.observations.lock();
        let Observation { report, requested, failing_since } = observations.get(site)?;
        let report = report.clone()?;
        let age = report.age.saturating_add(now.since((*requested)?));
        Some(AgedReport { report, age, is_silent: failing_since.is_some() })
    }

    /// Returns whether the latest poll of `site` failed.
    pub(super) fn is_silent(&self, site: &str) -> bool {
        self.observations.lock().get(site).is_some_and(|it| it.failing_since.is_some())
    }

    /// Returns whether this node may not know yet that a bucket was failed over.
    pub(super) fn may_miss_failover(&self, bucket: &str, placement: &Placement) -> bool {
        if !self.has_polled.load(Ordering::Acquire) {
            return true;
        }
        let observations = self.observations.lock();
        // The last report of a silent site may describe an earlier bucket with the same name.
        let current = observations.values().filter(|it| it.failing_since.is_none());
        let mut terms = current.filter_map(|it| it.report.as_ref()?.failed_over.get(bucket));
        terms.any(|term| *term > placement.term)
    }

    /// Returns whether `site` has not responded to this node for a while.
    pub(super) fn is_down(&self, site: &str, now: Monotonic) -> bool {
        let since = self.observations.lock().get(site).and_then(|it| it.failing_since);
        since.is_some_and(|since| now >= since + DOWN_AFTER)
    }
}

/// A condition that needs an operator's attention.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlacementProblem {
    /// A switch has paused a bucket's writes for longer than usual.
    Frozen,
    /// A bucket's home does not respond.
    HomeDown,
    /// A bucket's former home has not rejoined after a failover.
    FailedOver,
    /// The last comparison of a bucket's copy found differences, or the copy has lost data.
    Differs,
    /// A site holds writes that were set aside.
    Conflicts,
}

impl Placements {
    pub(super) fn monitor_worker(self: &Arc<Self>) -> Worker {
        let step: Step<Arc<Self>> = |this| {
            async move {
                let layout = this.catalog.coordinator().layout();
                let members = layout.map_or(0, |layout| layout.members().len());
                this.poll_sites().await;
                let spread = INTERVAL_PER_MEMBER * u32::try_from(members).unwrap_or(0);
                let next = NextStep::after(INTERVAL.max(spread));
                Some(if this.sites.is_active() { next } else { next.unless_idle() })
            }
            .boxed()
        };
        Worker::new("site monitor", NextStep::now(), Arc::clone(self), step)
    }

    async fn poll_sites(&self) {
        let (local, mut others) = (self.sites.local(), self.site_names());
        others.retain(|site| Some(site) != local.as_ref());
        self.monitor.observations.lock().retain(|site, _| others.contains(site));
        join_all(others.iter().map(|site| self.poll_site(site))).await;
        if local.is_some() {
            self.monitor.has_polled.store(true, Ordering::Release);
            if let Ok(has_conflicts) = Box::pin(self.has_local_conflicts()).await {
                self.monitor.has_conflicts.store(has_conflicts, Ordering::Relaxed);
            }
        }
        self.peers.retain(|bucket| self.catalog.registry().bucket_by_id(bucket).is_some());
        self.freezes.prune(self.catalog.registry());
        let problems = self.problems();
        for (problem, label) in [
            (PlacementProblem::Frozen, "frozen"),
            (PlacementProblem::HomeDown, "home_down"),
            (PlacementProblem::FailedOver, "failed_over"),
            (PlacementProblem::Differs, "differs"),
            (PlacementProblem::Conflicts, "conflicts"),
        ] {
            let count = problems.get(&problem).map_or(0, Vec::len);
            PROBLEMS.with_label_values(&[label]).set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }

    /// Requests a new report from another site, and returns whether the site responded.
    pub(super) async fn poll_site(&self, site: &str) -> bool {
        let started = self.clock().monotonic();
        let report: Result<StatusReport, _> = self.query((site, REPORT), &(), REPORT_TIMEOUT).await;
        let mut observations = self.monitor.observations.lock();
        let observation = observations.entry(site.to_owned()).or_default();
        match report {
            Ok(report) => {
                *observation = Observation {
                    report: Some(Arc::new(report)),
                    requested: Some(started),
                    failing_since: None,
                };
            }
            Err(_) => observation.failing_since = observation.failing_since.or(Some(started)),
        }
        observation.failing_since.is_none()
    }

    /// Returns this site's report.
    pub(super) async fn local_report(&self) -> Result<StatusReport, PlacementError> {
        let (registry, now) = (self.catalog.registry(), self.clock().monotonic());
        if let Some(reason) = registry.unready() {
            return Err(PlacementError::unavailable(reason));
        }
        let (cached, digest) = (self.monitor.own.lock().clone(), registry.manifest().digest);
        if let Some((made, described, report)) = cached
            && described == digest
            && now < made + REPORT_LIFETIME
        {
            return Ok(StatusReport { age: now.since(made), ..report });
        }
        let time = self.now();
        let (counted, deliveries) =
            Box::pin(join(self.catalog.outboxes().backlogs(None), self.local_deliveries())).await;
        let counted = counted?;
        let mut backlogs: BTreeMap<String, BTreeMap<String, Backlog>> = BTreeMap::new();
        for backlog in counted.backlogs {
            let Some(bucket) = registry.bucket_by_id(backlog.bucket) else { continue };
            let subscription = bucket.settings.subscriptions.get(backlog.subscription);
            let Some(site) = subscription.filter(|it| it.purpose() == Purpose::Site) else {
                continue;
            };
            let (pending, oldest, error) = (backlog.pending, backlog.oldest, backlog.error);
            let sites = backlogs.entry(bucket.name.to_string()).or_default();
            sites.insert(site.target.clone(), Backlog { pending, oldest, error });
        }
        let watched = self.watched.get(registry);
        let failed_over = watched.iter().filter_map(|bucket| {
            let placement = bucket.settings.placement.as_deref()?;
            (!placement.failed.is_empty()).then(|| (bucket.name.to_string(), placement.term))
        });
        let damaged = watched.iter().filter_map(|bucket| {
            let versions = self.catalog.damaged_versions(bucket.id);
            (versions > 0).then(|| (bucket.name.to_string(), versions))
        });
        let report = StatusReport {
            time,
            age: Duration::ZERO,
            deliveries: deliveries?,
            used: (self.usage)(),
            backlogs,
            is_complete: counted.unresponsive.is_empty(),
            damaged: damaged.collect(),
            failed_over: failed_over.collect(),
            has_conflicts: self.monitor.has_conflicts.load(Ordering::Relaxed),
            accepts_entries: true,
        };
        *self.monitor.own.lock() = Some((now, digest, report.clone()));
        Ok(report)
    }

    /// Returns the names of the buckets that have each problem. For conflicts, the names are sites.
    #[must_use]
    pub fn problems(&self) -> BTreeMap<PlacementProblem, Vec<String>> {
        let mut problems: BTreeMap<_, Vec<String>> = BTreeMap::new();
        let Some(local) = self.sites.local() else { return problems };
        let now = self.clock().monotonic();
        let buckets: Arc<[_]> =
            match self.site_names().iter().any(|site| self.monitor.is_down(site, now)) {
                true => Arc::from(self.catalog.registry().buckets()),
                false => self.watched.get(self.catalog.registry()),
            };
        for bucket in &*buckets {
            let Some(placement) = bucket.settings.placement.as_deref() else { continue };
            let frozen_for =
                placement.frozen.as_ref().map(|it| self.freeze_age(bucket.name.as_str(), it));
            let is_damaged = |site: &String| {
                self.monitor
                    .report(site)
                    .is_some_and(|it| it.damaged.contains_key(bucket.name.as_str()))
            };
            let checks = [
                (PlacementProblem::Frozen, frozen_for.is_some_and(|time| time >= LONG_FREEZE)),
                (PlacementProblem::HomeDown, self.monitor.is_down(&placement.home, now)),
                (PlacementProblem::FailedOver, !placement.failed.is_empty()),
                (
                    PlacementProblem::Differs,
                    placement.verified.values().any(|it| it.differences > 0)
                        || placement.copies.iter().any(is_damaged),
                ),
            ];
            for (problem, _) in checks.into_iter().filter(|(_, applies)| *applies) {
                problems.entry(problem).or_default().push(bucket.name.to_string());
            }
        }
        let has_conflicts = |site: &String| match *site == local {
            true => self.monitor.has_conflicts.load(Ordering::Relaxed),
            false => self.monitor.report(site).is_some_and(|report| report.has_conflicts),
        };
        for site in self.site_names().into_iter().filter(has_conflicts) {
            problems.entry(PlacementProblem::Conflicts).or_default().push(site);
        }
        problems
    }

    /// Returns the placement of a new bucket, or `None` if the cluster is not a site. `requested`
    /// is the site that the client named.
    #[must_use]
    pub fn initial_placement(&self, requested: Option<&str>) -> Option<Box<Placement>> {
        let local = self.sites.local()?;
        let observations = self.monitor.observations.lock();
        let responding = observations.iter().filter(|(_, it)| it.failing_since.is_none());
        let others = responding.filter_map(|(site, it)| Some((&**site, it.report.as_ref()?.used?)));
        let home = requested.unwrap_or_else(|| choose_home((&local, (self.usage)()), others));
        Some(Box::new(Placement::at(home)))
    }
}

/// Returns the local site unless it is nearly full, and otherwise the emptiest site.
fn choose_home<'a>(
    (local, used): (&'a str, Option<f64>),
    others: impl Iterator<Item = (&'a str, f64)>,
) -> &'a str {
    let Some(used) = used.filter(|used| *used >= FULL_FRACTION) else { return local };
    let emptier = others.filter(|(_, other)| *other < used);
    emptier.min_by(|one, other| one.1.total_cmp(&other.1)).map_or(local, |(site, _)| site)
}

#[cfg(test)]
mod tests {
    use super::choose_home;

    #[test]
    fn new_bucket_leaves_only_a_site_that_is_nearly_full() {
        let home = |used| choose_home(("a", used), [("b", 0.8), ("c", 0.1)].into_iter());

        assert_eq!([None, Some(0.69), Some(0.7)].map(home), ["a", "a", "c"]);
        assert_eq!(choose_home(("a", Some(0.75)), [("b", 0.8)].into_iter()), "a");
    }
}
