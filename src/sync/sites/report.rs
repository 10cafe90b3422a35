//! The report on the sites, and the metrics that are derived from it.

use std::time::Duration;

use prometheus::{IntGauge, IntGaugeVec};
use serde::{Deserialize, Serialize};

use quorate_base::env::{PerNode, metrics};

use super::list::{Membership, Site};
use super::service::Sites;

static REACHABLE: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_site_reachable",
        "Whether the site in the label responded to this node's latest status request (1 or 0).",
        &["site"],
    )
});
static PRINCIPAL: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_site_is_principal",
        "Whether this cluster is the principal site (1 or 0).",
    )
});
static TERM: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge("quorate_site_term", "Term of the principal site, or 0 without sites.")
});
static AGE: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_site_registry_age_seconds",
        "Time since this site last had all buckets, identities and settings of the principal site, \
         in seconds. It is -1 if that has not happened since the node started.",
    )
});
static RESTORED: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_site_restored",
        "Whether this site is recovering after a restore from an older copy (1 or 0).",
    )
});
static LOST: PerNode<IntGauge> = PerNode::new(|| {
    metrics::gauge(
        "quorate_site_lost_changes",
        "Registry changes that a forced promotion discarded, and that no operator has acknowledged.",
    )
});

/// The state of one site, as this node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteReport {
    /// The name.
    pub name: String,
    /// The URLs of the site's S3 port.
    pub endpoints: Vec<String>,
    /// Whether this is the site that made the report.
    pub local: bool,
    /// Whether the site decides bucket names, identities and settings.
    pub principal: bool,
    /// Whether the site responded to the latest status request.
    pub reachable: bool,
    /// The reason why the site is unreachable; `null` if it is reachable.
    pub error: Option<String>,
    /// The time for which the site has been unreachable, in seconds.
    pub unreachable_seconds: u64,
    /// The duration of the latest status request, in milliseconds; `null` for the local site.
    pub round_trip_ms: Option<u64>,
    /// The time since the site last had the principal's complete registry, in seconds; `null` if it
    /// is unknown.
    pub registry_age_seconds: Option<u64>,
    /// The entries of the registry that the site cannot apply, each with the reason.
    pub unapplied: Vec<String>,
    /// The changes at this site that a forced promotion has discarded.
    pub lost_changes: Vec<String>,
    /// The number of buckets whose home is this site.
    pub home_buckets: u64,
    /// The number of buckets of which this site has a copy.
    pub copy_buckets: u64,
}

/// The sites and their state. Without sites, the list is empty and the names are `null`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SitesReport {
    /// The name of the site that made the report.
    pub local: Option<String>,
    /// The name of the principal site.
    pub principal: Option<String>,
    /// The number of the principal's term, which grows with every promotion.
    pub term: u64,
    /// The former principal, while the new principal is still copying its registry.
    pub handover_from: Option<String>,
    /// The sites, sorted by name.
    pub sites: Vec<SiteReport>,
    /// The access key IDs that are disabled at the local site.
    pub disabled_keys: Vec<String>,
}

impl Sites {
    /// Returns the state of the sites as of this node's latest [`Sites::poll`].
    #[must_use]
    pub fn report(&self) -> SitesReport {
        let disabled_keys = self.registry().keys_disabled_here();
        let Ok(own) = self.membership() else {
            return SitesReport { disabled_keys, ..SitesReport::default() };
        };
        let mut sites: Vec<_> =
            own.list.sites.iter().map(|site| self.describe(&own, site)).collect();
        for bucket in self.registry().buckets() {
            let Some(placement) = &bucket.settings.placement else { continue };
            for site in &mut sites {
                site.home_buckets += u64::from(placement.home == site.name);
                site.copy_buckets += u64::from(placement.copies.contains(&site.name));
            }
        }
        SitesReport {
            local: Some(own.local.clone()),
            principal: Some(own.list.principal.clone()),
            term: own.list.term,
            handover_from: own.list.handover_from.clone(),
            sites,
            disabled_keys,
        }
    }

    fn describe(&self, own: &Membership, site: &Site) -> SiteReport {
        let mut report = SiteReport {
            name: site.name.clone(),
            endpoints: site.endpoints.clone(),
            local: site.name == own.local,
            principal: site.name == own.list.principal,
            reachable: true,
            ..SiteReport::default()
        };
        let contact = self.state.sync.lock().contacts.get(&site.name).cloned();
        let status = match contact.map(|contact| (contact.since, contact.result)) {
            _ if report.local => self.sync_status(),
            None => return report,
            Some((since, Err(error))) => {
                let unreachable_seconds = self.clock().monotonic().since(since).as_secs();
                let error = Some(error);
                return SiteReport { reachable: false, error, unreachable_seconds, ..report };
            }
            Some((_, Ok((round_trip, status)))) => {
                report.round_trip_ms = u64::try_from(round_trip.as_millis()).ok();
                status
            }
        };
        SiteReport {
            registry_age_seconds: status.age.as_ref().map(Duration::as_secs),
            unapplied: status.unapplied,
            lost_changes: status.lost_changes,
            ..report
        }
    }

    pub(super) fn publish_metrics(&self) {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let (own, status) = (self.membership().ok(), self.sync_status());
        RESTORED.set((own.is_some() && self.restore_state().is_some()).into());
        REACHABLE.reset();
        for site in own.iter().flat_map(|own| own.others()) {
            REACHABLE.with_label_values(&[&site.name]).set(self.is_reachable(&site.name).into());
        }
        PRINCIPAL.set(own.as_ref().is_some_and(|own| own.list.principal == own.local).into());
        TERM.set(number(own.as_ref().map_or(0, |own| own.list.term)));
        AGE.set(own.map_or(0, |_| status.age.map_or(-1, |age| number(age.as_secs()))));
        LOST.set(number(status.lost_changes.len() as u64));
    }
}
