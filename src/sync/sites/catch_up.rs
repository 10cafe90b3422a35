//! The first step of a forced promotion, in which a site copies the entries that other sites have
//! received from the former principal and that it has missed.
//!
//! A site always stores the principal's current value of an entry. Of two values, the one that was
//! stored later is therefore the newer one. The comparison corrects for the skew between the clocks.
//!
//! # Failure handling
//! - *A site responds but cannot serve its registry, or this site cannot apply an entry.* The
//!   promotion reports that and proceeds, because a failover must remain possible. The other site
//!   then acts like one that was unreachable (see [`fork`](super::fork)).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::{UnixMillis, deadline_in, log};
use quorate_registry::{Entry, EntryKey, Manifest, StoredEntry};

use super::error::SiteError;
use super::list::{Membership, Site};
use super::service::Sites;
use super::sync::{FETCH_BATCH, READ_TIMEOUT};

/// The route that returns the time of a site.
const CLOCK_ROUTE: &str = "clock";
/// The route that returns the manifest of any site, and whether the site has an unmerged fork.
const OWN_MANIFEST_ROUTE: &str = "own-manifest";
/// The route that returns entries of any site.
pub(super) const OWN_ENTRIES_ROUTE: &str = "own-entries";

/// The time for which a responding site may fail to serve its registry, as it does while it starts.
const SITE_WAIT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const STORE_ATTEMPTS: usize = 3;

/// The newest known values of entries, with their times on this site's clock.
type NewerEntries = BTreeMap<EntryKey, StoredEntry>;

/// Simultaneous readings of another site's clock and of this site's clock.
#[derive(Clone, Copy, Default)]
pub(super) struct ClockSkew {
    theirs: UnixMillis,
    ours: UnixMillis,
}

impl ClockSkew {
    /// Converts a time of the other site to this site's clock.
    pub(super) fn to_local(self, time: UnixMillis) -> UnixMillis {
        UnixMillis(time.0.saturating_add(self.ours.0).saturating_sub(self.theirs.0))
    }
}

fn is_newer(theirs: &StoredEntry, ours: &StoredEntry) -> bool {
    match (&theirs.entry, &ours.entry) {
        // A site keeps a deleted bucket in which it has data, even if the name is in use again.
        (Some(Entry::Bucket(one)), Some(Entry::Bucket(other))) if one.created != other.created => {
            one.created > other.created
        }
        _ => theirs.version.was_written() && theirs.changed > ours.changed,
    }
}

impl Sites {
    pub(super) fn add_catch_up_routes(&self) {
        self.add_route(CLOCK_ROUTE, |sites, _, (): ()| async move { Ok(sites.clock().wall()) });
        self.add_route(OWN_MANIFEST_ROUTE, |sites, _, (): ()| async move {
            Ok((sites.registry().manifest(), sites.membership()?.fork.is_some()))
        });
        self.add_route(OWN_ENTRIES_ROUTE, |sites, _, keys: Vec<EntryKey>| async move {
            sites.committed_entries(&keys).await
        });
    }

    /// Reads the clock of `site`.
    pub(super) async fn clock_skew(&self, site: &str) -> Result<ClockSkew, SiteError> {
        let theirs = self.call(site, CLOCK_ROUTE, &(), READ_TIMEOUT).await?;
        Ok(ClockSkew { theirs, ours: self.clock().wall() })
    }

    /// Stores every entry of which a responding site has a newer value.
    pub(super) async fn catch_up(&self) -> Result<(), SiteError> {
        let (mut own, mut newer) = (Membership::clone(&*self.membership()?), NewerEntries::new());
        for site in &own.list.sites {
            if site.name != own.local && self.is_reachable(&site.name) {
                Box::pin(self.consult(&own, site, &mut newer)).await?;
            }
        }
        // A merged placement is stored here, and is not committed at the former principal.
        Arc::make_mut(&mut own.list).principal.clone_from(&own.local);
        for (key, wanted) in newer {
            match Box::pin(self.store_missed(&own, &key, wanted)).await {
                Ok(()) => log::info!(%key, "copied a missed change before a forced promotion"),
                Err(error) => {
                    let lost = format!("the newer value of {key} could not be copied: {error}");
                    self.record_lost(&[lost], None).await?;
                }
            }
        }
        Ok(())
    }

    async fn consult(
        &self,
        own: &Membership,
        site: &Site,
        newer: &mut NewerEntries,
    ) -> Result<(), SiteError> {
        let deadline = deadline_in(self.clock(), SITE_WAIT);
        loop {
            let Err(error) = Box::pin(self.collect_newer(own, &site.name, newer)).await else {
                return Ok(());
            };
            if self.call_mark(own, site, None).await.is_ok_and(|it| it.is_restored) {
                return Ok(());
            }
            if self.clock().monotonic() >= deadline {
                let lost = format!("any newer entries of site {} were skipped: {error}", site.name);
                return self.record_lost(&[lost], None).await;
            }
            self.clock().sleep(RETRY_PAUSE).await;
        }
    }

    async fn collect_newer(
        &self,
        own: &Membership,
        site: &str,
        newer: &mut NewerEntries,
    ) -> Result<(), SiteError> {
        let (theirs, has_fork): (Manifest, bool) =
            self.call(site, OWN_MANIFEST_ROUTE, &(), READ_TIMEOUT).await?;
        let keys = differing_keys(&theirs, &self.registry().manifest());
        // An earlier promotion has already decided against the changes of a site with a fork.
        if keys.is_empty() || (has_fork && own.fork.is_none()) {
            return Ok(());
        }
        let skew = self.clock_skew(site).await?;
        for batch in keys.chunks(FETCH_BATCH) {
            let fetched: Vec<StoredEntry> =
                self.call(site, OWN_ENTRIES_ROUTE, batch, READ_TIMEOUT).await?;
            for (key, mut stored) in batch.iter().zip(fetched) {
                stored.changed = skew.to_local(stored.changed);
                if is_newer(&stored, newer.get(key).unwrap_or(&self.registry().entry(key))) {
                    newer.insert(key.clone(), stored);
                }
            }
        }
        Ok(())
    }

    async fn store_missed(
        &self,
        own: &Membership,
        key: &EntryKey,
        mut wanted: StoredEntry,
    ) -> Result<(), SiteError> {
        if let Some(entry) = wanted.entry.take() {
            let Some(entry) = self.with_own_decisions(own, entry) else { return Ok(()) };
            wanted.entry = Some(entry);
        }
        let mut attempts = 1;
        loop {
            let local = self.registry().entry(key);
            match Box::pin(self.store(own, key, local, wanted.clone())).await {
                Err(_) if attempts < STORE_ATTEMPTS => attempts += 1,
                result => return result,
            }
            self.clock().sleep(RETRY_PAUSE).await;
        }
    }
}

fn differing_keys(theirs: &Manifest, ours: &Manifest) -> Vec<EntryKey> {
    let all: BTreeSet<&EntryKey> = theirs.entries.keys().chain(ours.entries.keys()).collect();
    let differs = |key: &&EntryKey| theirs.entries.get(*key) != ours.entries.get(*key);
    all.into_iter().filter(differs).cloned().collect()
}
