//! The forced failover, which gives the buckets of a failed site to their copies.
//!
//! Two sites cannot distinguish a failure from a partition, so only an operator starts a failover.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use quorate_base::env::log;
use quorate_macros::boxed;
use quorate_registry::settings::{Placement, PlacementChange};

use super::jobs::{Phase, Progress};
use super::{PlacementError, Placements};

/// The allowance for differences between the clocks that date writes, in milliseconds.
const SKEW_ALLOWANCE_MILLIS: u64 = 2_000;
/// The number of buckets that are changed concurrently.
const CONCURRENT_BUCKETS: usize = 16;

/// A request for a forced failover. With `force`, repeat it until the response has `finished` set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailoverRequest {
    /// The site that has failed.
    pub site: String,
    /// The new home. By default, it is the site that receives the request if that site has a copy,
    /// and otherwise another site with a copy.
    pub to: Option<String>,
    /// The buckets to fail over. By default, all buckets whose home is the failed site.
    #[serde(default)]
    pub buckets: Vec<String>,
    /// Whether the failover is carried out. Otherwise the response only shows what may be lost.
    #[serde(default)]
    pub force: bool,
}

/// The failover of one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketFailover {
    /// The bucket name.
    pub bucket: String,
    /// The new home.
    pub to: String,
    /// The number of changes that the failed site last reported as undelivered; `null` if unknown.
    pub pending: Option<u64>,
    /// The time up to which all writes were replicated, in Unix milliseconds; `null` if unknown.
    /// Later writes may be missing until the failed site returns.
    pub replicated_until_unix_ms: Option<u64>,
}

/// The plan or the result of a failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverReport {
    /// The failed site.
    pub site: String,
    /// Whether the failover has been carried out.
    pub finished: bool,
    /// Whether the site still responds, in which case a planned switch would lose nothing.
    pub is_reachable: bool,
    /// The time of the site's last report to this node, in Unix milliseconds; `null` if this node
    /// has received none since it started.
    pub last_report_unix_ms: Option<u64>,
    /// The site that replaces the failed site as the principal, if that is necessary.
    pub new_principal: Option<String>,
    /// The buckets that get a new home.
    pub buckets: Vec<BucketFailover>,
    /// The buckets that stay unavailable, because they have no complete copy.
    pub without_copy: Vec<String>,
}

impl Placements {
    /// Plans a failover, and starts or continues it if the request is forced.
    ///
    /// # Errors
    /// Returns an error if the request is invalid or a step fails. Repeating the request then fails
    /// over the remaining buckets.
    #[boxed]
    pub async fn fail_over(
        self: &Arc<Self>,
        request: FailoverRequest,
    ) -> Result<FailoverReport, PlacementError> {
        let plan = self.plan_failover(&request).await?;
        if !request.force {
            return Ok(plan);
        }
        let (this, steps, wanted) = (Arc::clone(self), plan.clone(), request.clone());
        let start = |_: Phase| async move { this.apply_failover(&wanted, steps).await }.boxed();
        let (context, job) = (self.catalog.coordinator().context(), format!("{request:?}"));
        Ok(match self.failovers.run(context, job, start).await? {
            Progress::Running(_) => plan,
            Progress::Finished(report) => report,
        })
    }

    async fn plan_failover(
        &self,
        request: &FailoverRequest,
    ) -> Result<FailoverReport, PlacementError> {
        let (local, failed) = (self.local()?, &request.site);
        request.to.iter().chain([failed]).try_for_each(|site| self.require_site(site))?;
        if *failed == local || request.to.as_ref() == Some(failed) {
            return Err(PlacementError::Refused(format!(
                "cannot fail site '{failed}' over to itself; send the command to a node of a site \
                 that works, or use 'quorate site switch' for a planned change"
            )));
        }
        request.buckets.iter().try_for_each(|name| self.placed(name).map(drop))?;
        let is_down = self.monitor.is_down(failed, self.clock().monotonic());
        let is_reachable = !is_down && self.poll_site(failed).await;
        let report = self.monitor.report(failed);
        // A handover cannot end without the former principal, and no site decides until it ends.
        let is_principal = self.sites.list().is_some_and(|list| {
            list.principal == *failed || list.handover_from.as_ref() == Some(failed)
        });
        let reports = self.reports().await;
        // The polls can reveal that this site was restored.
        self.sites.require_current()?;
        let mut plan = FailoverReport {
            site: failed.clone(),
            finished: false,
            is_reachable,
            last_report_unix_ms: report.as_ref().map(|report| report.time.0),
            new_principal: (is_principal && !is_reachable).then(|| local.clone()),
            buckets: Vec::new(),
            without_copy: Vec::new(),
        };
        for bucket in self.catalog.registry().buckets() {
            let name = bucket.name.to_string();
            let is_selected = request.buckets.is_empty() || request.buckets.contains(&name);
            let placement = bucket.settings.placement.as_deref();
            let Some(placement) = placement.filter(|it| it.home == *failed && is_selected) else {
                continue;
            };
            let Some(to) = self.successor(placement, request.to.as_deref(), &local) else {
                plan.without_copy.push(name);
                continue;
            };
            let complete = report.as_ref().filter(|report| report.is_complete);
            let pending = complete.map(|report| report.backlog(&name, &to).pending);
            let received = reports.received_until(&bucket, &to);
            let replicated_until_unix_ms =
                received.map(|it| it.0.saturating_sub(SKEW_ALLOWANCE_MILLIS));
            plan.buckets.push(BucketFailover {
                bucket: name,
                to,
                pending,
                replicated_until_unix_ms,
            });
        }
        Ok(plan)
    }

    /// Chooses the new home. A site that was itself failed over is used only on request, because it
    /// lacks every write since then.
    fn successor(
        &self,
        placement: &Placement,
        wanted: Option<&str>,
        local: &str,
    ) -> Option<String> {
        if let Some(site) = wanted {
            return placement.can_take_over(site).then(|| site.to_owned());
        }
        let now = self.clock().monotonic();
        let mut sites = std::iter::once(local).chain(placement.sites());
        sites
            .find(|site| placement.has_usable_copy(site) && !self.monitor.is_down(site, now))
            .map(str::to_owned)
    }

    async fn apply_failover(
        &self,
        request: &FailoverRequest,
        mut plan: FailoverReport,
    ) -> Result<FailoverReport, PlacementError> {
        if plan.new_principal.is_some() {
            let planned_with = self.catalog.registry().manifest().digest;
            self.sites.force_promote(&self.local()?).await?;
            // The promotion has copied the buckets and placements that this site had missed.
            if self.catalog.registry().manifest().digest != planned_with {
                let current = Box::pin(self.plan_failover(request)).await?;
                (plan.buckets, plan.without_copy) = (current.buckets, current.without_copy);
            }
        }
        for batch in plan.buckets.chunks(CONCURRENT_BUCKETS) {
            let changes: Vec<_> =
                batch.iter().map(|it| self.fail_bucket_over(&plan.site, it).boxed()).collect();
            join_all(changes).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(FailoverReport { finished: true, ..plan })
    }

    async fn fail_bucket_over(
        &self,
        from: &str,
        step: &BucketFailover,
    ) -> Result<(), PlacementError> {
        let BucketFailover { bucket, to, pending, .. } = step;
        let change =
            PlacementChange::FailOver { from: from.to_owned(), to: to.clone(), at: self.now() };
        self.change(bucket, &change, std::slice::from_ref(to)).await?;
        log::warn!(bucket, from, to, pending, "bucket was failed over");
        Ok(())
    }
}
