//! Health findings about the other sites, and about this site's copy of the registry.

use crate::admin_api::Finding;
use crate::backend::LocalNode;
use quorate_sync::sites::SiteReport;

use super::codes::HealthCode;
use super::node_checks::abbreviated_list;

/// The time for which a site must be unreachable before it is reported, in seconds.
const UNREACHABLE_SECONDS: u64 = 5;
/// The age at which this site's registry is reported as out of date, in seconds.
const STALE_SECONDS: u64 = 30;

impl dyn LocalNode {
    /// Returns the findings about sites, as of this node's latest status exchange with them.
    pub(super) fn site_findings(&self) -> Vec<Finding> {
        let Some(sites) = self.started_sites().filter(|sites| sites.is_active()) else {
            return Vec::new();
        };
        let report = sites.report();
        let mut findings: Vec<Finding> = report.sites.iter().filter_map(unreachable).collect();
        findings.extend(sites.restore_state().map(|state| {
            let summary = format!("this site was restored from an older copy: {state}");
            HealthCode::SiteRestored.finding(summary, "quorate site list")
        }));
        if let Some(local) = report.sites.iter().find(|site| site.local) {
            findings.extend(out_of_date(local).filter(|_| !sites.registry().is_restored_site()));
            findings.extend(lost_changes(local));
        }
        findings
    }
}

fn unreachable(site: &SiteReport) -> Option<Finding> {
    let error = site.error.as_ref().filter(|_| site.unreachable_seconds >= UNREACHABLE_SECONDS)?;
    let (name, seconds) = (&site.name, site.unreachable_seconds);
    let effect = match site.principal {
        true => "; it is the principal, so buckets, identities and settings cannot change",
        false => "",
    };
    Some(HealthCode::SiteUnreachable.finding(
        format!("site {name} has been unreachable for {seconds} s ({error}){effect}"),
        "restore the site or the network; if the site is lost, run 'quorate site failover'",
    ))
}

fn out_of_date(local: &SiteReport) -> Option<Finding> {
    let summary = match local.registry_age_seconds {
        // A change can fail briefly because of a concurrent local change.
        Some(age) if age < UNREACHABLE_SECONDS => return None,
        _ if !local.unapplied.is_empty() => format!(
            "this site cannot apply changes of the principal site: {}",
            abbreviated_list(&local.unapplied)
        ),
        Some(age) if age >= STALE_SECONDS => format!(
            "this site has not received buckets, identities and settings from the principal site \
             for {age} s"
        ),
        _ => return None,
    };
    Some(HealthCode::SiteRegistryStale.finding(summary, "quorate site list"))
}

fn lost_changes(local: &SiteReport) -> Option<Finding> {
    (!local.lost_changes.is_empty()).then(|| {
        let changes = abbreviated_list(&local.lost_changes);
        HealthCode::SiteChangesLost.finding(
            format!("a forced promotion or a restore discarded changes: {changes}"),
            "repeat the changes that 'quorate site list' shows, and run 'quorate site acknowledge'",
        )
    })
}
