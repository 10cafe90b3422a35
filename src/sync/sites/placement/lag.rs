//! The replication lag, which is derived from the watermarks that the sites report.
//!
//! A watermark stays true when its report ages, so the lag grows while a site is silent. Every site
//! that stores a bucket counts as a sender, because a silent copy may have been failed over to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use quorate_base::env::UnixMillis;
use quorate_base::types::SortedMap;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Placement, Purpose};

use super::monitor::StatusReport;
use super::{PlacementError, Placements};

/// The part of a bucket's placement on which the sites must agree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HomeView {
    created: UnixMillis,
    home: String,
    term: u64,
}

impl HomeView {
    pub(super) fn of(bucket: &BucketRecord, placement: &Placement) -> Self {
        Self { created: bucket.created, home: placement.home.clone(), term: placement.term }
    }
}

/// The deliveries of one bucket by one site.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Deliveries {
    pub(super) view: HomeView,
    /// For each recipient, the time before which it has received all writes of the reporting site.
    until: BTreeMap<String, UnixMillis>,
}

/// The last report of a site.
pub(super) struct AgedReport {
    pub(super) report: Arc<StatusReport>,
    /// An upper bound on the time since the report was made.
    pub(super) age: Duration,
    /// Whether the site failed to respond to the latest request.
    pub(super) is_silent: bool,
}

/// The last report of each site that has sent one.
#[derive(Default)]
pub(super) struct Reports(SortedMap<String, AgedReport>);

/// Iterates over the sites that may have writes that `to` lacks.
pub(super) fn senders<'a>(placement: &'a Placement, to: &'a str) -> impl Iterator<Item = &'a str> {
    let may_write =
        |site: &str| !placement.filling.contains(site) || placement.failed.contains_key(site);
    placement.sites().filter(move |site| *site != to && may_write(site))
}

impl Reports {
    /// Returns the report of a site that still responds.
    pub(super) fn current(&self, site: &str) -> Option<&StatusReport> {
        self.0.get(site).filter(|it| !it.is_silent).map(|it| &*it.report)
    }

    /// Returns the time before which `to` has all writes of `from`, and its age in milliseconds.
    fn watermark(&self, bucket: &BucketRecord, from: &str, to: &str) -> Option<(UnixMillis, u64)> {
        let AgedReport { report, age, .. } = self.0.get(from)?;
        let ours = HomeView::of(bucket, bucket.settings.placement.as_deref()?);
        let Deliveries { view, until } = report.deliveries.get(bucket.name.as_str())?;
        // A later or a rival placement can have writers that this site does not know.
        let is_known = *view == ours || (view.created == ours.created && view.term < ours.term);
        let until = *until.get(to).filter(|_| is_known)?;
        let age = u64::try_from(age.as_millis()).ok()?;
        Some((until, report.time.0.saturating_sub(until.0).saturating_add(age)))
    }

    /// Returns the time before which `site` has every acknowledged write of a bucket.
    pub(super) fn received_until(&self, bucket: &BucketRecord, site: &str) -> Option<UnixMillis> {
        let senders = senders(bucket.settings.placement.as_deref()?, site);
        // An unknown watermark sorts first.
        senders.map(|from| Some(self.watermark(bucket, from, site)?.0)).min()?
    }

    /// Returns the age in milliseconds beyond which a complete copy has all writes, and the home has
    /// those of the copy.
    pub(super) fn lag_ms(&self, bucket: &BucketRecord, copy: &str) -> Option<u64> {
        let placement = bucket.settings.placement.as_deref().filter(|it| it.can_take_over(copy))?;
        let to_home = self.watermark(bucket, copy, &placement.home)?.1;
        senders(placement, copy)
            .try_fold(to_home, |lag, from| Some(lag.max(self.watermark(bucket, from, copy)?.1)))
    }
}

impl Placements {
    /// Returns the deliveries of the buckets that this site shares with other sites.
    pub(super) async fn local_deliveries(
        &self,
    ) -> Result<BTreeMap<String, Deliveries>, PlacementError> {
        let mut buckets = self.catalog.registry().subscribed_buckets();
        buckets.retain(|it| it.settings.subscriptions.of(Purpose::Site).next().is_some());
        if buckets.is_empty() {
            return Ok(BTreeMap::new());
        }
        let watermarks = self.catalog.delivery_watermarks().await?;
        let describe = |bucket: &Arc<BucketRecord>| {
            let view = HomeView::of(bucket, bucket.settings.placement.as_deref()?);
            let sites = bucket.settings.subscriptions.of(Purpose::Site);
            let until =
                sites.filter_map(|it| Some((it.target.clone(), watermarks.of(bucket, it)?)));
            Some((bucket.name.to_string(), Deliveries { view, until: until.collect() }))
        };
        Ok(buckets.iter().filter_map(describe).collect())
    }

    /// Requests new reports from the sites that are not known to be silent, and returns all reports.
    #[boxed]
    pub(super) async fn reports(&self) -> Reports {
        let Some(local) = self.sites.local() else { return Reports::default() };
        let sites = self.site_names();
        let others = sites.iter().filter(|site| **site != local && !self.monitor.is_silent(site));
        let polls: Vec<_> = others.map(|site| self.poll_site(site)).collect();
        join_all(polls).await;
        let started = self.clock().monotonic();
        let own = Box::pin(self.local_report()).await.ok();
        let now = self.clock().monotonic();
        let own = own.map(|report| {
            let age = report.age + now.since(started);
            (local, AgedReport { report: Arc::new(report), age, is_silent: false })
        });
        let aged = |site: String| self.monitor.aged_report(&site, now).map(|it| (site, it));
        Reports(sites.into_iter().filter_map(aged).chain(own).collect())
    }
}
