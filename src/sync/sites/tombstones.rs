//! The exchange of the tombstones of credentials and accounts, which no manifest lists.
//!
//! Each site follows the principal's tombstones, so that they survive its loss. An import asks the
//! other sites too, which may know of a deletion from before a join or a forced promotion. It
//! writes no credential unless every site has responded.

use std::time::Duration;

use quorate_base::env::log;
use quorate_macros::boxed;
use quorate_registry::{DeletedCredentials, Entry, EntryDigest, OnConflict, RestorePlan};

use super::error::SiteError;
use super::list::Membership;
use super::service::Sites;
use super::sync::READ_TIMEOUT;

const ROUTE: &str = "deleted-credentials";
/// The interval between checks for missed tombstones.
const INTERVAL: Duration = Duration::from_secs(10);
/// The number of tombstones that one synchronization stores, so that a backlog delays no entry.
const WRITES_PER_PASS: usize = 64;
/// The cause and the remedy for a site that does not respond to an import.
const UNREACHABLE: &str =
    "is unreachable; reconnect it, or run 'quorate site remove' if it is lost";

impl Sites {
    pub(super) fn add_tombstone_route(&self) {
        self.add_route(ROUTE, |sites, _, known: EntryDigest| async move {
            Ok(Some(sites.registry().deleted_credentials()).filter(|it| it.digest() != known))
        });
    }

    /// Stores some of the missing tombstones of `source`, if a check is due.
    pub(super) async fn follow_tombstones(&self, own: &Membership, source: &str) {
        let (now, due) = (self.clock().monotonic(), self.state.sync.lock().tombstones_due);
        if due.is_some_and(|due| now < due) && own.list.handover_from.is_none() {
            return;
        }
        if let Err(error) = Box::pin(self.copy_tombstones(source, WRITES_PER_PASS)).await {
            log::warn!(site = source, %error, "failed to copy the deleted credentials of a site");
        }
        self.state.sync.lock().tombstones_due = Some(now + INTERVAL);
    }

    /// Plans the import of an export, which respects the deleted credentials of all sites.
    ///
    /// # Errors
    /// Returns [`SiteError::Refused`] if the import would write a credential and the deletions of
    /// a site are unknown. Also fails if the principal is unreachable or a registry is unavailable.
    #[boxed]
    pub async fn plan_import(
        &self,
        entries: Vec<Entry>,
        on_conflict: OnConflict,
    ) -> Result<RestorePlan, SiteError> {
        let obstacle = Box::pin(self.collect_tombstones()).await?;
        let plan = self.registry().plan_restore(entries, on_conflict);
        match obstacle {
            Some(obstacle) if plan.writes_credentials() => Err(SiteError::Refused(format!(
                "nothing was imported, because the export has credentials that another site may \
                 have deleted: {obstacle}"
            ))),
            _ => Ok(plan),
        }
    }

    /// Stores the tombstones of the other sites. If a site cannot list its tombstones, returns the
    /// cause and the remedy.
    async fn collect_tombstones(&self) -> Result<Option<String>, SiteError> {
        if !self.is_active() {
            return Ok(None);
        }
        let (own, mut obstacle) = (self.membership()?, None);
        for site in &own.list.sites {
            if site.name == own.local {
                continue;
            }
            let (name, is_principal) = (&site.name, site.name == own.list.principal);
            if !is_principal && !self.is_reachable(name) {
                obstacle = Some(format!("site '{name}' {UNREACHABLE}"));
                continue;
            }
            match Box::pin(self.copy_tombstones(name, usize::MAX)).await {
                Err(SiteError::Unreachable { .. }) if !is_principal => {
                    obstacle = Some(format!("site '{name}' {UNREACHABLE}"));
                }
                result => result?,
            }
        }
        Ok(obstacle)
    }

    async fn copy_tombstones(&self, site: &str, writes_max: usize) -> Result<(), SiteError> {
        let known = self.state.sync.lock().tombstones_stored;
        let newer: Option<DeletedCredentials> =
            self.call(site, ROUTE, &known, READ_TIMEOUT).await?;
        let Some(deleted) = newer else { return Ok(()) };
        let digest = deleted.digest();
        if self.registry().store_deleted_credentials(deleted, writes_max).await? {
            self.state.sync.lock().tombstones_stored = digest;
        }
        Ok(())
    }
}
