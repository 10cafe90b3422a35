//! Synchronization of the site list and the registry. Sites exchange their lists, and each site
//! compares the digests of its entries with those of the principal.
//!
//! # Invariants
//! 1. An entry never returns to an older value within a term. The local row version is read before
//!    the principal's committed value, and the entry is stored by compare-and-swap on that version.
//! 2. A site records the changes that a forced promotion discards before it overwrites any of them.
//! 3. A new principal decides nothing after a planned promotion until it has every entry of the
//!    former principal.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use quorate_base::env::{Monotonic, NextStep, Step, UnixMillis, Worker, log};
use quorate_base::types::SortedMap;
use quorate_macros::boxed;
use quorate_registry::settings::Placement;
use quorate_registry::{Entry, EntryDigest, EntryKey, Manifest, RegistryError, StoredEntry};

use super::error::SiteError;
use super::history::{Check, CheckLock};
use super::list::{Membership, Site, SiteKey, SiteList};
use super::reconcile::reconciled;
use super::release::Verdict;
use super::service::Sites;

/// The route that exchanges site lists and synchronization states.
pub(super) const STATUS_ROUTE: &str = "status";
/// The route that runs one synchronization, and returns the resulting [`SyncStatus`].
pub(super) const SYNC_ROUTE: &str = "sync";
/// The route that returns committed entries.
pub(super) const FETCH_ROUTE: &str = "fetch";
const MANIFEST_ROUTE: &str = "manifest";

/// The interval between synchronizations on the node that coordinates registry changes.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval on the other nodes, which need the result only for health checks.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// The time for which a starting node waits for a site key that was replaced in its absence.
const KEY_WAIT: Duration = Duration::from_secs(15);
/// The interval while the node cannot serve requests yet.
const STARTING_INTERVAL: Duration = Duration::from_millis(200);
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for reading from the principal.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(8);
/// The time in which a reconnected site learns of a new principal, with a wide margin.
const SETTLING_TIME: Duration = Duration::from_secs(20);
/// The number of entries in one fetch. The entry of an account can have several megabytes.
pub(super) const FETCH_BATCH: usize = 8;
/// The maximum number of entries that a report lists.
pub(super) const LISTED_MAX: usize = 100;

/// The state of one site's copy of the registry.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SyncStatus {
    /// The time since the site last had every entry of the principal, if it has since the node started.
    pub(super) age: Option<Duration>,
    /// The entries that the site cannot apply, each with the reason.
    pub(super) unapplied: Vec<String>,
    /// The changes that a forced promotion has discarded.
    pub(super) lost_changes: Vec<String>,
    /// The feature revision of the site, which version 0.4.0 does not report.
    #[serde(default)]
    pub(super) revision: Option<u32>,
}

/// The result of the latest status exchange with one site.
#[derive(Clone, Debug)]
pub(super) struct Contact {
    /// The time of the latest successful exchange, or of the first attempt.
    pub(super) since: Monotonic,
    /// The time of the latest failed exchange, or of the first attempt.
    interrupted: Monotonic,
    pub(super) result: Result<(Duration, SyncStatus), String>,
}

/// The results of this node's synchronizations.
#[derive(Default)]
pub(super) struct SyncState {
    pub(super) contacts: SortedMap<String, Contact>,
    /// The checks for a restore of this site, by the cluster ID of the other site.
    pub(super) checks: SortedMap<String, Check>,
    /// The verdicts on the releases of the other sites, by name.
    pub(super) verdicts: SortedMap<String, Verdict>,
    pub(super) check_locks: SortedMap<String, Arc<CheckLock>>,
    /// The reason why the latest attempt to recover from a restore failed.
    pub(super) recovery_error: Option<SiteError>,
    /// The unverified keys that other sites claim to use.
    pub(super) offered_keys: SortedMap<String, SiteKey>,
    /// The start of the latest synchronization that left no difference.
    pub(super) synced: Option<(Monotonic, UnixMillis)>,
    unapplied: Vec<String>,
    /// The latest manifest of the principal.
    manifest: Arc<Manifest>,
    /// The time of the next check for missed tombstones.
    pub(super) tombstones_due: Option<Monotonic>,
    /// The digest of the latest tombstones that this node has stored completely.
    pub(super) tombstones_stored: EntryDigest,
}

/// A request that only the source of the registry in `term` may answer.
#[derive(Serialize, Deserialize)]
pub(super) struct InTerm<T> {
    pub(super) term: u64,
    pub(super) request: T,
}

impl Sites {
    pub(super) fn add_sync_routes(&self) {
        self.add_route(STATUS_ROUTE, |sites, sender: String, list: Arc<SiteList>| async move {
            let own = sites.membership()?;
            let key = list.key.clone();
            // A removed site must neither promote itself back into the list nor learn a new key.
            if !own.list.removed.contains(&sender) {
                sites.adopt(list).await?;
            }
            let list = sites.list().unwrap_or_else(|| Arc::clone(&own.list));
            let key = if list.removed.contains(&sender) { &key } else { &list.key };
            Ok((list.with_key(key), sites.sync_status()))
        });
        self.add_route(SYNC_ROUTE, |sites, _, list: Arc<SiteList>| async move {
            sites.adopt(list).await?;
            sites.synchronize().await.map(|()| sites.sync_status())
        });
        self.add_route(
            MANIFEST_ROUTE,
            |sites, sender: String, known: InTerm<EntryDigest>| async move {
                sites.require_source(&sender, known.term)?;
                Ok(Some(sites.registry().manifest()).filter(|it| it.digest != known.request))
            },
        );
        self.add_tombstone_route();
        self.add_route(
            FETCH_ROUTE,
            |sites, sender: String, keys: InTerm<Vec<EntryKey>>| async move {
                sites.require_source(&sender, keys.term)?;
                sites.committed_entries(&keys.request).await
            },
        );
    }

    /// Returns this site's values of one batch of global entries.
    pub(super) async fn committed_entries(
        &self,
        keys: &[EntryKey],
    ) -> Result<Vec<StoredEntry>, SiteError> {
        let keys = keys.iter().filter(|key| key.is_global()).take(FETCH_BATCH);
        let reads: Vec<_> = keys.map(|key| self.registry().committed_entry(key)).collect();
        Ok(join_all(reads).await.into_iter().collect::<Result<Vec<_>, _>>()?)
    }

    fn require_source(&self, sender: &str, term: u64) -> Result<(), SiteError> {
        let own = self.membership()?;
        match own.list.term == term && own.list.source_of(sender) == Some(own.local.as_str()) {
            true => Ok(()),
            false => Err(SiteError::NotPrincipal(own.local.clone())),
        }
    }

    /// Returns the worker that keeps the site list and the registry up to date.
    #[must_use]
    pub fn worker(&self) -> Worker {
        let step: Step<Self> = |sites| {
            async move {
                let registry = sites.registry();
                let is_loaded = registry.unready_locally().is_none();
                if is_loaded && sites.membership().is_err() {
                    registry.finish_restore_check();
                }
                let is_ready = is_loaded && sites.is_active();
                let result = if is_ready { sites.run_round().await } else { Ok(()) };
                sites.publish_metrics();
                let pause = match registry.site_hold() {
                    Some(_) if !registry.is_restored_site() => STARTING_INTERVAL,
                    None if is_ready && !registry.is_change_coordinator() => IDLE_INTERVAL,
                    _ => INTERVAL,
                };
                let next = NextStep::after(pause).with_error_of(&result);
                Some(if is_loaded && !sites.is_active() { next.unless_idle() } else { next })
            }
            .boxed()
        };
        Worker::new("sites", NextStep::now(), self.clone(), step)
    }

    async fn run_round(&self) -> Result<(), SiteError> {
        if self.stored_membership()?.is_leaving {
            return Box::pin(self.finish_leaving()).await;
        }
        let registry = self.registry();
        if registry.site_hold().is_some() {
            self.poll().await;
        }
        if registry.is_restored_site() && registry.is_change_coordinator() {
            let result = Box::pin(self.recover()).await;
            self.state.sync.lock().recovery_error = result.clone().err();
            result?;
        }
        if registry.site_hold().is_some() {
            return Ok(());
        }
        let result = self.poll_and_synchronize().await;
        if registry.is_change_coordinator() && registry.site_hold().is_none() {
            self.advance_mark().await?;
            Box::pin(self.refill_copies()).await?;
            // The next round repeats an attempt that an upgrade or an outage prevents.
            drop(registry.share_encrypt_all().await);
        }
        result
    }

    async fn poll_and_synchronize(&self) -> Result<(), SiteError> {
        // An unreachable site must not delay the synchronization with the principal, which therefore
        // repeats until the slowest status exchange has ended.
        let mut poll = Box::pin(self.poll().fuse());
        loop {
            self.require_current()?;
            let sync = Box::pin(self.synchronize());
            let result = match futures_util::future::select(sync, &mut poll).await {
                futures_util::future::Either::Left((result, _)) => result,
                futures_util::future::Either::Right(((), sync)) => return sync.await,
            };
            let deadline = quorate_base::env::deadline_in(self.clock(), INTERVAL);
            if quorate_base::env::timeout_at(self.clock(), deadline, &mut poll).await.is_some() {
                return result;
            }
        }
    }

    /// Exchanges the site list with every other site, and records which sites responded.
    #[boxed]
    pub async fn poll(&self) {
        let Ok(own) = self.membership() else { return };
        let exchanges: Vec<_> = own.others().map(|site| self.exchange_status(&own, site)).collect();
        let is_checked = join_all(exchanges).await.into_iter().all(|is_checked| is_checked);
        // A newer list can have sites and endpoints that were not tried.
        if is_checked && self.list().is_none_or(|list| list.sites == own.list.sites) {
            self.registry().finish_restore_check();
        }
        let mut state = self.state.sync.lock();
        state.contacts.retain(|name, _| own.list.site(name).is_some());
        state.verdicts.retain(|name, _| own.list.site(name).is_some());
        self.state.has_polled.store(true, Ordering::Release);
    }

    /// Exchanges the site list and the marks with one site. Returns false if the site responds, but
    /// it is still open whether this site was restored from an older copy.
    pub(super) async fn exchange_status(&self, own: &Membership, site: &Site) -> bool {
        let mut started = self.clock().monotonic();
        let mut reply = self.exchange_lists(own, site).await;
        // One endpoint that drops packets must not make the whole site look unreachable.
        if reply.is_err() && site.endpoints.len() > 1 && self.is_reachable(&site.name) {
            started = self.clock().monotonic();
            reply = self.exchange_lists(own, site).await;
        }
        let now = self.clock().monotonic();
        let mut is_peer = matches!(reply, Err(SiteError::Unauthenticated(_)));
        if let Ok((list, status)) = &reply {
            is_peer = list.site(&own.local).is_some();
            if let Err(error) = Box::pin(self.adopt(Arc::clone(list))).await {
                log::warn!(%error, "failed to store a newer site list");
            }
            if is_peer
                && !self.registry().is_restored_site()
                && let Err(error) = Box::pin(self.check_history(own, site)).await
            {
                log::debug!(site = site.name, %error, "failed to exchange marks with a site");
            }
            if is_peer && let Err(refusal) = self.check_release(own, site, status.revision).await {
                reply = Err(refusal);
            }
        }
        let is_checked =
            !is_peer || self.check_of(site).is_some() || self.registry().is_restored_site();
        let result =
            reply.map(|(_, status)| (now.since(started), status)).map_err(SiteError::cause);
        let mut state = self.state.sync.lock();
        let known = state.contacts.get(&site.name).filter(|_| result.is_err());
        let since = known.map_or(now, |contact| contact.since);
        let continued = state.contacts.get(&site.name).filter(|_| result.is_ok());
        let interrupted = continued.map_or(now, |contact| contact.interrupted);
        state.contacts.insert(site.name.clone(), Contact { since, interrupted, result });
        is_checked || now.since(since) >= KEY_WAIT
    }

    /// Returns whether the latest status exchange with a site succeeded, or none has ended yet.
    #[must_use]
    pub fn is_reachable(&self, site: &str) -> bool {
        self.state.sync.lock().contacts.get(site).is_none_or(|contact| contact.result.is_ok())
    }

    /// Returns whether every other site has kept responding since before this site last had all entries
    /// of the principal. A site that has just reconnected still has its outdated registry.
    pub(super) fn is_settled(&self) -> bool {
        let (Ok(own), Some(age)) = (self.membership(), self.sync_status().age) else {
            return false;
        };
        let (now, state) = (self.clock().monotonic(), self.state.sync.lock());
        let is_steady =
            |it: &Contact| it.result.is_ok() && now.since(it.interrupted) >= age + SETTLING_TIME;
        own.others().all(|site| state.contacts.get(&site.name).is_some_and(is_steady))
    }

    /// Stores `list` if it is newer than this site's list, or starts to leave if it says so.
    pub(super) async fn adopt(&self, list: Arc<SiteList>) -> Result<(), SiteError> {
        let own = self.membership()?;
        if !list.is_newer_than(&own.list) {
            return Ok(());
        }
        let is_leaving = match list.site(&own.local) {
            Some(site) => site.cluster != self.cluster_id()?,
            None if list.removed.contains(&own.local) => true,
            // The list is from a forced promotion of a site that never knew this one.
            None => return Ok(()),
        };
        if list.key != own.list.key {
            self.remember_key(&own.list.key).await?;
        }
        self.change_membership(|stored| {
            if list.is_newer_than(&stored.list) {
                stored.replace_list(Arc::clone(&list));
                stored.is_leaving |= is_leaving;
            }
            Ok(())
        })
        .await?;
        if own.list.principal == own.local && list.principal != own.local {
            log::warn!(
                principal = list.principal,
                term = list.term,
                "stepped down as the principal site"
            );
        }
        match is_leaving {
            true => Box::pin(self.finish_leaving()).await,
            false => Ok(()),
        }
    }

    pub(super) fn sync_status(&self) -> SyncStatus {
        let Ok(own) = self.membership() else { return SyncStatus::default() };
        let (lost_changes, revision) = (own.lost_changes.clone(), Some(self.revision()));
        if self.registry().site_hold().is_some() {
            let describe =
                |state| format!("changes yet, because it was restored from an older copy: {state}");
            let unapplied = self.restore_state().map(describe).into_iter().collect();
            return SyncStatus { age: None, unapplied, lost_changes, revision };
        }
        let state = self.state.sync.lock();
        if own.list.is_decided_by(&own.local) {
            return SyncStatus {
                age: Some(Duration::ZERO),
                unapplied: Vec::new(),
                lost_changes,
                revision,
            };
        }
        let age = state.synced.map(|(at, _)| self.clock().monotonic().since(at));
        SyncStatus { age, unapplied: state.unapplied.clone(), lost_changes, revision }
    }

    /// Makes this site's registry equal to the principal's, as far as that is possible.
    pub(super) async fn synchronize(&self) -> Result<(), SiteError> {
        let (own, started) = (self.membership()?, (self.clock().monotonic(), self.clock().wall()));
        let Some(source) = own.list.source_of(&own.local) else {
            if own.list.is_decided_by(&own.local) {
                self.state.sync.lock().synced = Some(started);
            }
            return Ok(());
        };
        let keys = Box::pin(self.differences(&own, source)).await?;
        let (mut unapplied, mut is_merged) = (Vec::new(), true);
        for batch in keys.chunks(FETCH_BATCH) {
            let results = Box::pin(self.pull(&own, source, batch)).await?;
            for (key, result) in batch.iter().zip(results) {
                let result = match result {
                    Err(SiteError::Conflict) => Box::pin(self.refresh(key)).await,
                    result => result,
                };
                is_merged &= matches!(
                    result,
                    Ok(()) | Err(SiteError::Registry(RegistryError::BucketNotEmpty))
                );
                unapplied.extend(result.err().map(|error| describe_failure(key, &error)));
            }
        }
        Box::pin(self.follow_tombstones(&own, source)).await;
        unapplied.truncate(LISTED_MAX);
        let is_complete = unapplied.is_empty();
        {
            let mut state = self.state.sync.lock();
            state.synced = Some(started).filter(|_| is_complete).or(state.synced);
            state.unapplied = unapplied;
        }
        if is_merged && own.fork.is_some() {
            self.change_membership(|stored| {
                stored.fork.take_if(|it| Some(*it) == own.fork);
                Ok(())
            })
            .await?;
        }
        if !is_complete || own.list.handover_from.is_none() {
            return Ok(());
        }
        self.change_membership(|stored| {
            if stored.list.term == own.list.term && stored.list.principal == stored.local {
                let list = Arc::make_mut(&mut stored.list);
                (list.handover_from, list.revision) = (None, list.revision + 1);
            }
            Ok(())
        })
        .await
    }

    /// Returns the current manifest of `source`.
    pub(super) async fn manifest_of(
        &self,
        own: &Membership,
        source: &str,
    ) -> Result<Arc<Manifest>, SiteError> {
        let known = Arc::clone(&self.state.sync.lock().manifest);
        let request = InTerm { term: own.list.term, request: known.digest };
        let newer: Option<Arc<Manifest>> =
            self.call(source, MANIFEST_ROUTE, &request, READ_TIMEOUT).await?;
        let manifest = newer.unwrap_or(known);
        self.state.sync.lock().manifest = Arc::clone(&manifest);
        Ok(manifest)
    }

    /// Returns the entries that differ from the manifest of `source`. The first call after a forced
    /// promotion also passes the revocations on, and records the lost changes.
    pub(super) async fn differences(
        &self,
        own: &Membership,
        source: &str,
    ) -> Result<Vec<EntryKey>, SiteError> {
        let (theirs, ours) = (self.manifest_of(own, source).await?, self.registry().manifest());
        let differs = |key: &&EntryKey| {
            let wanted = theirs.entries.get(*key);
            let is_kept =
                || key.is_encryption_key() && self.registry().entry(key).version.was_written();
            wanted != ours.entries.get(*key)
                && wanted != Some(&EntryDigest::UNREADABLE)
                && !is_kept()
        };
        let keys: BTreeSet<EntryKey> = match theirs.digest == ours.digest {
            true => BTreeSet::new(),
            false => {
                theirs.entries.keys().chain(ours.entries.keys()).filter(differs).cloned().collect()
            }
        };
        Box::pin(self.settle_fork(own, source, &ours, &keys)).await?;
        Ok(keys.into_iter().collect())
    }

    /// Fetches one entry from the principal and stores it.
    pub(super) async fn refresh(&self, key: &EntryKey) -> Result<(), SiteError> {
        const ATTEMPTS: usize = 4;
        for _ in 0..ATTEMPTS {
            let own = self.membership()?;
            let Some(source) = own.list.source_of(&own.local) else { return Ok(()) };
            if own.unreported_takeover().is_some() {
                Box::pin(self.differences(&own, source)).await?;
            }
            match Box::pin(self.pull(&own, source, std::slice::from_ref(key))).await?.pop() {
                Some(Err(SiteError::Conflict)) | None => {}
                Some(result) => return result,
            }
        }
        Err(RegistryError::BucketChanging.into())
    }

    /// Fetches entries from `source`, and returns the result of storing each of them.
    async fn pull(
        &self,
        own: &Membership,
        source: &str,
        keys: &[EntryKey],
    ) -> Result<Vec<Result<(), SiteError>>, SiteError> {
        let local: Vec<StoredEntry> = keys.iter().map(|key| self.registry().entry(key)).collect();
        let request = InTerm { term: own.list.term, request: keys };
        let fetched: Vec<StoredEntry> =
            self.call(source, FETCH_ROUTE, &request, READ_TIMEOUT).await?;
        // The answer of a former principal must not overwrite the changes of its successor. That
        // includes this site's own changes after a concurrent call has completed the handover.
        let now = self.membership()?;
        let is_source =
            now.list.term == own.list.term && now.list.source_of(&now.local) == Some(source);
        if !is_source || fetched.len() != keys.len() {
            return Err(SiteError::NotPrincipal(source.to_owned()));
        }
        let mut results = Vec::new();
        for ((key, local), wanted) in keys.iter().zip(local).zip(fetched) {
            results.push(Box::pin(self.store(own, key, local, wanted)).await);
        }
        Ok(results)
    }

    pub(super) async fn store(
        &self,
        own: &Membership,
        key: &EntryKey,
        local: StoredEntry,
        mut wanted: StoredEntry,
    ) -> Result<(), SiteError> {
        if local.digest == wanted.digest || wanted.digest == Some(EntryDigest::UNREADABLE) {
            return Ok(());
        }
        let now = self.clock().wall();
        if let Some(merged) = reconciled(own, local.entry.as_ref(), wanted.entry.as_ref(), now) {
            wanted.entry = Some(merged);
            // During a handover, this site's own registry becomes the principal's.
            if own.list.principal != own.local {
                Box::pin(self.commit_entry(own, key, wanted.version, wanted.entry.clone())).await?;
            }
            log::warn!(%key, "merged a bucket that had changed on both sides of a forced promotion");
        }
        let registry = self.registry().local_site();
        let result = registry.swap_entry(key, local.version, wanted.entry.as_ref()).await;
        // The bucket no longer exists at the other sites, but has data here. Only as its home can
        // this site let the owner copy and delete that data.
        if let (Err(RegistryError::BucketNotEmpty), Some(Entry::Bucket(mut kept))) =
            (&result, local.entry)
            && let Some(placement) = &mut kept.settings.placement
            && placement.is_stored_at(&own.local)
            && **placement != Placement::at(&own.local)
        {
            **placement = Placement::at(&own.local);
            let version = registry.entry(key).version;
            registry.swap_entry(key, version, Some(&Entry::Bucket(kept))).await?;
        }
        Ok(result?)
    }
}

fn describe_failure(key: &EntryKey, error: &SiteError) -> String {
    match error {
        SiteError::Registry(RegistryError::BucketNotEmpty) => format!(
            "{key}: the principal does not have this bucket, but this site has data in it; copy \
             the objects that you need, and delete all of them"
        ),
        error => format!("{key}: {error}"),
    }
}
