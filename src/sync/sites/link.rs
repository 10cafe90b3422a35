//! Changes to global entries: the commit at the principal, the notification of the other sites, and
//! the deletion of a bucket at its home.
//!
//! A commit takes two calls. The first reads the principal's entry and its row version, and the
//! second replaces exactly that version. A replayed commit therefore never has an effect.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use quorate_base::env::{UnixMillis, log};
use quorate_cluster::tables::Outcome;
use quorate_delivery::ChangeDelivery;
use quorate_macros::boxed;
use quorate_registry::settings::BucketSettings;
use quorate_registry::{
    BucketName, BucketRecord, DecidingSite, DeletingSite, Entry, EntryDigest, EntryKey,
    RegistryError, RowVersion, SiteLink, StoredEntry,
};

use super::error::SiteError;
use super::list::{Membership, SiteList};
use super::service::{Sites, SitesState};
use super::sync::{FETCH_ROUTE, InTerm, READ_TIMEOUT};

const COMMIT_ROUTE: &str = "commit";
const REFRESH_ROUTE: &str = "refresh";
const FENCE_ROUTE: &str = "fence";
const DELETE_ROUTE: &str = "delete-bucket";
const CHECK_EMPTY_ROUTE: &str = "check-empty";

/// The time limit for a change at another site, which may have to wait for a fence.
pub(super) const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for which a change waits until the other sites have applied it.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of attempts to commit a change while the principal changes, and the pause after each.
const ATTEMPTS: usize = 10;
const RETRY_PAUSE: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
struct Commit {
    key: EntryKey,
    base: RowVersion,
    wanted: Option<Entry>,
}

/// A bucket's name and creation time, which identify it at every site.
type BucketIdentity = (BucketName, UnixMillis);

/// Builds the error for a change that was not sent, because the principal did not respond.
fn frozen(error: SiteError) -> SiteError {
    let SiteError::Unreachable { site, reason, .. } = error else { return error };
    let reason = format!(
        "buckets, identities and settings cannot change while the principal site '{site}' is \
         unreachable ({reason}); restore that site, or run 'quorate site promote --force'"
    );
    RegistryError::Unavailable { outcome: Outcome::None, reason }.into()
}

impl Sites {
    pub(super) fn add_link_routes(&self) {
        self.add_route(COMMIT_ROUTE, |sites, _, commit: InTerm<Commit>| async move {
            let (InTerm { term, request }, registry) = (commit, sites.registry().local_site());
            if sites.decided_term().await? != term || !request.key.is_global() {
                return Err(SiteError::NotPrincipal(sites.local().unwrap_or_default()));
            }
            registry.committed_entry(&request.key).await?;
            registry.swap_entry(&request.key, request.base, request.wanted.as_ref()).await?;
            sites.confirm_term(term)
        });
        self.add_route(
            REFRESH_ROUTE,
            |sites, _, (list, key): (Arc<SiteList>, EntryKey)| async move {
                sites.adopt(list).await?;
                sites.refresh(&key).await
            },
        );
        self.add_route(
            FENCE_ROUTE,
            |sites, _, (list, name): (Arc<SiteList>, BucketName)| async move {
                sites.adopt(list).await?;
                let own = sites.membership()?;
                if own.list.handover_from.is_some() {
                    return Err(SiteError::NotPrincipal(own.list.principal.clone()));
                }
                sites.refresh(&EntryKey::Bucket(name.clone())).await?;
                // Another node may have stored the change without having completed its fence yet.
                let registry = sites.registry().local_site();
                let bucket = registry.bucket(name.as_str()).ok_or(RegistryError::NoSuchBucket)?;
                registry.change_settings_fenced(&bucket, |_| Ok(())).await?;
                Ok(())
            },
        );
        self.add_route(DELETE_ROUTE, |sites, _, identity: BucketIdentity| async move {
            sites.refresh(&EntryKey::Bucket(identity.0.clone())).await.map_err(frozen)?;
            let bucket = sites.find(&identity).ok_or(RegistryError::NoSuchBucket)?;
            // The request is never passed on, because two sites could pass it back and forth.
            if !bucket.settings.is_home() {
                return Err(RegistryError::BucketChanging.into());
            }
            Ok(sites.registry().delete_bucket(&bucket).await?)
        });
        self.add_route(CHECK_EMPTY_ROUTE, |sites, _, identity: BucketIdentity| async move {
            match sites.find(&identity) {
                Some(bucket) => sites.require_empty(&bucket).await,
                None => Ok(()),
            }
        });
    }

    fn find(&self, (name, created): &BucketIdentity) -> Option<Arc<BucketRecord>> {
        self.registry().bucket(name.as_str()).filter(|bucket| bucket.created == *created)
    }

    /// Returns the site list, after this node has asked the other sites for theirs at least once. A
    /// principal that restarts after a forced promotion then steps down before it decides anything.
    pub(super) async fn current_membership(&self) -> Result<Arc<Membership>, SiteError> {
        if !self.state.has_polled.load(Ordering::Acquire) {
            self.poll().await;
        }
        self.require_current()?;
        self.membership()
    }

    /// Returns the current term, provided that this site decides changes.
    pub(super) async fn decided_term(&self) -> Result<u64, SiteError> {
        let own = self.current_membership().await?;
        match own.list.is_decided_by(&own.local) {
            true => Ok(own.list.term),
            false => Err(SiteError::NotPrincipal(own.local.clone())),
        }
    }

    /// Fails if `term` ended while this site stored a change. The next principal may then have copied
    /// the registry without that change.
    fn confirm_term(&self, term: u64) -> Result<(), SiteError> {
        let own = self.membership()?;
        if own.list.term == term && own.list.principal == own.local {
            return Ok(());
        }
        let reason = "another site became the principal during the change".to_owned();
        Err(RegistryError::Unavailable { outcome: Outcome::Unknown, reason }.into())
    }

    async fn commit(
        &self,
        key: &EntryKey,
        base: Option<EntryDigest>,
        wanted: Option<Entry>,
    ) -> Result<DecidingSite, SiteError> {
        let mut attempts = 1;
        loop {
            let own = self.current_membership().await?;
            if own.list.is_decided_by(&own.local) {
                return Ok(DecidingSite::Local(own.list.term));
            }
            match Box::pin(self.commit_remotely(&own, key, base, wanted.as_ref())).await {
                Err(SiteError::NotPrincipal(_)) if attempts < ATTEMPTS => attempts += 1,
                result => return result.map(|()| DecidingSite::Remote),
            }
            if let Some(site) = own.others().find(|site| site.name == own.list.principal) {
                Box::pin(self.exchange_status(&own, site)).await;
            }
            self.clock().sleep(RETRY_PAUSE).await;
        }
    }

    /// Fetches the buckets and identities in which this site differs from the principal.
    async fn refresh_all(&self) -> Result<(), SiteError> {
        let own = self.current_membership().await?;
        let Some(source) = own.list.source_of(&own.local) else { return Ok(()) };
        let keys = Box::pin(self.differences(&own, source)).await?;
        for key in keys.iter().filter(|it| !it.is_encryption_key()) {
            match Box::pin(self.refresh(key)).await {
                // The principal has deleted the bucket, so its settings no longer matter.
                Err(SiteError::Registry(RegistryError::BucketNotEmpty)) => {}
                result => result?,
            }
        }
        Ok(())
    }

    async fn commit_remotely(
        &self,
        own: &Membership,
        key: &EntryKey,
        base: Option<EntryDigest>,
        wanted: Option<&Entry>,
    ) -> Result<(), SiteError> {
        // `settle_fork` would take a change in flight for a stale value, and revert it.
        if matches!(key, EntryKey::Bucket(_)) && own.unreported_takeover().is_some() {
            Box::pin(self.differences(own, &own.list.principal)).await.map_err(frozen)?;
        }
        let current = self.fetch_entry(own, key).await?;
        if current.digest == wanted.map(Entry::digest) {
            return Ok(());
        }
        if current.digest != base {
            return Err(SiteError::Conflict);
        }
        self.commit_entry(own, key, current.version, wanted.cloned()).await
    }

    /// Returns the committed value of an entry at the principal, which is another site.
    pub(super) async fn fetch_entry(
        &self,
        own: &Membership,
        key: &EntryKey,
    ) -> Result<StoredEntry, SiteError> {
        let (principal, term) = (&own.list.principal, own.list.term);
        if own.list.handover_from.is_some() {
            return Err(SiteError::NotPrincipal(principal.clone()));
        }
        let read = InTerm { term, request: [key] };
        let fetched = self.call(principal, FETCH_ROUTE, &read, READ_TIMEOUT).await.map_err(frozen);
        fetched.map(|[current]: [StoredEntry; 1]| current)
    }

    /// Replaces the version `base` of an entry at the principal.
    pub(super) async fn commit_entry(
        &self,
        own: &Membership,
        key: &EntryKey,
        base: RowVersion,
        wanted: Option<Entry>,
    ) -> Result<(), SiteError> {
        let commit =
            InTerm { term: own.list.term, request: Commit { key: key.clone(), base, wanted } };
        self.call(&own.list.principal, COMMIT_ROUTE, &commit, CHANGE_TIMEOUT).await
    }

    /// Asks the reachable sites to fetch an entry. A site that misses the call finds the change at its
    /// next synchronization.
    async fn announce(&self, key: &EntryKey) -> Result<(), SiteError> {
        let own = self.membership()?;
        let request = (&own.list, key);
        let sites = own.others().map(|site| site.name.as_str());
        let sites = sites.filter(|site| *site != own.list.principal && self.is_reachable(site));
        let calls: Vec<_> = sites
            .map(|site| self.call::<_, ()>(site, REFRESH_ROUTE, &request, ANNOUNCE_TIMEOUT))
            .collect();
        for error in join_all(calls).await.into_iter().filter_map(Result::err) {
            log::debug!(%key, %error, "failed to notify a site of a change");
        }
        Ok(())
    }

    /// Waits until each of `sites` has the principal's current settings of a bucket, and has fenced
    /// the writes that used earlier settings.
    ///
    /// # Errors
    /// Returns the error of the first site that cannot confirm this.
    pub async fn await_bucket(&self, name: &BucketName, sites: &[String]) -> Result<(), SiteError> {
        let own = self.membership()?;
        let request = (&own.list, name);
        let calls: Vec<_> = sites
            .iter()
            .map(|site| self.call::<_, ()>(site, FENCE_ROUTE, &request, CHANGE_TIMEOUT))
            .collect();
        join_all(calls).await.into_iter().collect()
    }

    /// Applies `edit` to the settings of a bucket at the principal, and then waits as
    /// [`Sites::await_bucket`] does. `edit` is called again if another site changed the bucket first.
    ///
    /// # Errors
    /// Returns the error of `edit`, of the principal, or of one of `sites`. In the last case, the
    /// change is committed.
    pub async fn change_bucket_settings(
        &self,
        name: &BucketName,
        sites: &[String],
        edit: impl Fn(&mut BucketSettings) -> Result<(), RegistryError> + Send + Sync,
    ) -> Result<Arc<BucketRecord>, SiteError> {
        self.require_current()?;
        // `edit` may reject a stale value, in which case the principal would never be asked.
        Box::pin(self.refresh(&EntryKey::Bucket(name.clone()))).await.map_err(frozen)?;
        let bucket = self.registry().bucket(name.as_str()).ok_or(RegistryError::NoSuchBucket)?;
        let changed = self.registry().change_settings_fenced(&bucket, edit).await?;
        self.await_bucket(name, sites).await.map(|()| changed)
    }

    /// Checks that this site has neither objects nor undelivered changes in a bucket.
    async fn require_empty(&self, bucket: &BucketRecord) -> Result<(), SiteError> {
        let delivered = self.catalog().outboxes().await_deliveries(bucket).await;
        match self.registry().is_bucket_empty(bucket).await {
            Ok(false) if delivered.is_ok() => Err(RegistryError::BucketNotEmpty.into()),
            // An interrupted deletion has its own emptiness check.
            Ok(_) | Err(RegistryError::BucketChanging) => {
                delivered.map_err(|error| SiteError::Refused(error.to_string()))
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn prepare_deletion(&self, bucket: &BucketRecord) -> Result<DeletingSite, SiteError> {
        let (own, identity) = (self.membership()?, (&bucket.name, bucket.created));
        let Some(placement) = &bucket.settings.placement else { return Ok(DeletingSite::Local) };
        if placement.home != own.local {
            self.call::<_, ()>(&placement.home, DELETE_ROUTE, &identity, CHANGE_TIMEOUT).await?;
            if let Err(error) = self.refresh(&EntryKey::Bucket(bucket.name.clone())).await {
                log::debug!(bucket = %bucket.name, %error, "failed to apply a bucket deletion");
            }
            return Ok(DeletingSite::Remote);
        }
        if !placement.copies.is_empty() {
            self.require_empty(bucket).await?;
        }
        for copy in &placement.copies {
            self.call::<_, ()>(copy, CHECK_EMPTY_ROUTE, &identity, CHANGE_TIMEOUT).await?;
        }
        Ok(DeletingSite::Local)
    }
}

impl SitesState {
    fn handle(&self) -> Result<Sites, SiteError> {
        self.this.upgrade().map(|state| Sites { state }).ok_or(SiteError::NoSites)
    }
}

#[boxed]
impl SiteLink for SitesState {
    async fn commit(
        &self,
        key: &EntryKey,
        base: Option<EntryDigest>,
        wanted: Option<Entry>,
    ) -> Result<DecidingSite, RegistryError> {
        Ok(self.handle()?.commit(key, base, wanted).await?)
    }

    async fn refresh(&self, key: &EntryKey) -> Result<(), RegistryError> {
        Ok(self.handle()?.refresh(key).await?)
    }

    async fn announce(&self, key: &EntryKey, decider: DecidingSite) -> Result<(), RegistryError> {
        let sites = self.handle()?;
        if let DecidingSite::Local(term) = decider {
            sites.confirm_term(term)?;
        }
        Ok(sites.announce(key).await?)
    }

    async fn prepare_deletion(&self, bucket: &BucketRecord) -> Result<DeletingSite, RegistryError> {
        Ok(self.handle()?.prepare_deletion(bucket).await?)
    }

    async fn await_copies(&self, bucket: &BucketRecord) -> Result<(), RegistryError> {
        let Some(placement) = &bucket.settings.placement else { return Ok(()) };
        let all = placement.sites().map(str::to_owned).chain(placement.dropping.iter().cloned());
        let sites: Vec<String> = all.filter(|site| !placement.failed.contains_key(site)).collect();
        if sites.len() < 2 {
            return Ok(());
        }
        self.handle()?.await_bucket(&bucket.name, &sites).await.map_err(|error| {
            let reason = format!(
                "this change of bucket '{}' needs every site with a copy: {error}",
                bucket.name
            );
            RegistryError::Unavailable { outcome: Outcome::None, reason }
        })
    }

    async fn refresh_all(&self) -> Result<(), RegistryError> {
        Ok(Box::pin(self.handle()?.refresh_all()).await.map_err(frozen)?)
    }

    fn site_below(&self, revision: u32) -> Option<String> {
        self.handle().ok()?.site_below(revision)
    }

    fn local_name(&self) -> Option<String> {
        self.handle().ok()?.local()
    }

    fn takeover_term(&self) -> u64 {
        self.handle().ok().and_then(|sites| sites.list()?.takeover).map_or(0, |it| it.term)
    }
}
