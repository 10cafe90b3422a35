//! Changes to the site list other than additions: new endpoints, removal and promotion.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use quorate_base::env::log;
use quorate_base::types::invariant;
use quorate_macros::boxed;
use quorate_registry::settings::{BucketSettings, Placement, PlacementChange, Purpose};
use quorate_registry::{
    BucketRecord, EntryKey, MEMBERSHIP_DOCUMENT, RESTORE_DOCUMENT, RegistryError,
};

use super::error::SiteError;
use super::link::CHANGE_TIMEOUT;
use super::list::{Site, SiteAddress, SiteKey, SiteList, Takeover};
use super::rekey::FORMER_KEYS_DOCUMENT;
use super::service::Sites;
use super::sync::{SYNC_ROUTE, SyncStatus};

const UPDATE_ROUTE: &str = "update";
const REMOVE_ROUTE: &str = "remove";
const HAND_OVER_ROUTE: &str = "hand-over";
const TAKE_OVER_ROUTE: &str = "take-over";

/// The maximum number of buckets that an error names.
const BUCKETS_LISTED: usize = 10;

/// The data that the removal of a site may give up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Removal {
    /// The site must store no bucket.
    #[default]
    Safe,
    /// The site may have copies, which are dropped together with their undelivered changes.
    DropCopies,
    /// An unreachable site may also be the home of a bucket that has no complete copy. Such a bucket
    /// continues with the objects of an incomplete copy, or else empty at the principal.
    AbandonBuckets,
}

/// A request that applies only to the list with this term and revision, so that it cannot be replayed.
type Guarded<T> = ((u64, u64), T);

fn names(buckets: &[&Arc<BucketRecord>]) -> String {
    let listed: Vec<&str> =
        buckets.iter().take(BUCKETS_LISTED).map(|it| it.name.as_str()).collect();
    match buckets.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}

impl Sites {
    pub(super) fn add_membership_routes(&self) {
        self.add_route(UPDATE_ROUTE, |sites, _, request: Guarded<SiteAddress>| async move {
            let address = sites.unguard(request)?;
            let update = |list: &mut SiteList| {
                let cluster = list.require(&address.name)?.cluster.clone();
                list.insert(Site::new(address.clone(), cluster));
                Ok(())
            };
            sites.change_list(update).await?;
            sites.poll().await;
            Ok(())
        });
        self.add_route(REMOVE_ROUTE, |sites, _, request: Guarded<(String, Removal)>| async move {
            let (name, removal) = sites.unguard(request)?;
            Box::pin(sites.expel(&name, removal)).await
        });
        self.add_route(HAND_OVER_ROUTE, |sites, _, request: Guarded<String>| async move {
            Box::pin(sites.hand_over(&sites.unguard(request)?)).await
        });
        self.add_route(TAKE_OVER_ROUTE, |sites, sender: String, request: Guarded<()>| async move {
            sites.unguard(request)?;
            // The sender has just found out which sites respond, but this site may not have.
            if sites.local() != Some(sender) {
                sites.poll().await;
            }
            Box::pin(sites.take_over()).await
        });
    }

    fn unguard<T>(&self, (version, request): Guarded<T>) -> Result<T, SiteError> {
        let list = &self.membership()?.list;
        if version == (list.term, list.revision) { Ok(request) } else { Err(SiteError::Conflict) }
    }

    /// Calls a route with a [`Guarded`] request at `site`, or at the principal. The sites exchange
    /// their lists before and after the call.
    async fn call_guarded(
        &self,
        site: Option<&str>,
        route: &str,
        request: impl Serialize + Send + Sync,
    ) -> Result<(), SiteError> {
        self.poll().await;
        let list = Arc::clone(&self.membership()?.list);
        let request = ((list.term, list.revision), request);
        let result =
            self.call(site.unwrap_or(&list.principal), route, &request, CHANGE_TIMEOUT).await;
        if site.unwrap_or(&list.principal) != self.local().unwrap_or_default() {
            self.poll().await;
        }
        result
    }

    /// Changes the site list, provided that this site is the principal.
    pub(super) async fn change_list(
        &self,
        edit: impl Fn(&mut SiteList) -> Result<(), SiteError> + Send + Sync,
    ) -> Result<(), SiteError> {
        self.change_membership(|stored| {
            if !stored.list.is_decided_by(&stored.local) {
                return Err(SiteError::NotPrincipal(stored.local.clone()));
            }
            let list = Arc::make_mut(&mut stored.list);
            let before = (list.term, list.revision);
            list.revision += 1;
            edit(list)?;
            invariant!((list.term, list.revision) > before, "a changed site list must be newer");
            Ok(())
        })
        .await
    }

    /// Replaces the endpoints and the CA of a site.
    ///
    /// # Errors
    /// Returns an error if the address is invalid or the principal is unreachable.
    pub async fn update(&self, address: SiteAddress) -> Result<(), SiteError> {
        self.call_guarded(None, UPDATE_ROUTE, self.validate(address)?).await
    }

    /// Removes a site, which continues as a separate cluster, and replaces the site key.
    ///
    /// # Errors
    /// Returns [`SiteError::Refused`] if the site is the home of a bucket or the principal of other
    /// sites, and [`SiteError::Dangerous`] if `removal` does not allow what would be given up.
    #[boxed]
    pub async fn remove(&self, name: &str, removal: Removal) -> Result<(), SiteError> {
        self.call_guarded(None, REMOVE_ROUTE, (name, removal)).await
    }

    /// Removes a site, as the principal.
    async fn expel(&self, name: &str, removal: Removal) -> Result<(), SiteError> {
        self.decided_term().await?;
        let own = self.membership()?;
        let site = own.list.require(name)?;
        if name == own.local {
            return match own.others().next() {
                None => self.leave().await,
                Some(other) => Err(SiteError::Refused(format!(
                    "cannot remove site '{name}', because it is the principal; run 'quorate site \
                     promote {}' first",
                    other.name
                ))),
            };
        }
        self.exchange_status(&own, site).await;
        if removal == Removal::DropCopies {
            self.buckets_to_release(name, removal)?;
            Box::pin(self.require_intact_homes(name)).await?;
        }
        let forget = |settings: &mut BucketSettings| {
            let Some(placement) = &mut settings.placement else { return Ok(()) };
            if placement.home == name
                && !placement.has_successor()
                && removal == Removal::AbandonBuckets
            {
                placement.abandon_home(&own.local);
            }
            let forgotten = placement.apply(&PlacementChange::Forget(name.to_owned()));
            forgotten.map_err(|error| RegistryError::Refused { reason: error.to_string() })
        };
        for bucket in self.buckets_to_release(name, removal)? {
            self.registry().change_settings_fenced(&bucket, forget).await?;
        }
        self.remember_key(&own.list.key).await?;
        let key = SiteKey::generate(self.entropy());
        self.change_list(|list| {
            // The site may have created a bucket meanwhile.
            self.buckets_to_release(name, Removal::Safe)?;
            list.sites.retain(|site| site.name != name);
            list.removed.insert(name.to_owned());
            // A concurrent removal has issued a key that is not stored as a former key.
            if std::mem::replace(&mut list.key, key.clone()) != own.list.key {
                return Err(SiteError::Conflict);
            }
            Ok(())
        })
        .await?;
        log::info!(site = name, "removed a site");
        let is_reachable = self.is_reachable(name);
        self.poll().await;
        if is_reachable {
            // A site that misses this notice receives it in response to its next status request.
            let notice = self.membership()?.list.with_key(&own.list.key);
            drop(self.offer_list(&own, (site, &own.list.key), &notice).await);
        }
        Ok(())
    }

    /// Returns the buckets whose placement names a site, if `removal` allows changing all of them.
    fn buckets_to_release(
        &self,
        site: &str,
        removal: Removal,
    ) -> Result<Vec<Arc<BucketRecord>>, SiteError> {
        let buckets = self.registry().buckets();
        let matching = |test: &dyn Fn(&Placement) -> bool| -> Vec<&Arc<BucketRecord>> {
            buckets.iter().filter(|it| it.settings.placement.as_deref().is_some_and(test)).collect()
        };
        let may_abandon = removal == Removal::AbandonBuckets && !self.is_reachable(site);
        let homes = matching(&|it| it.home == site && (!may_abandon || it.has_successor()));
        if !homes.is_empty() {
            return Err(SiteError::Refused(format!(
                "cannot remove site '{site}', because it is the home of these buckets: {}; move \
                 them with 'quorate bucket move' or 'quorate site failover', or delete them",
                names(&homes)
            )));
        }
        let copies = matching(&|it| it.copies.contains(site));
        if removal == Removal::Safe && !copies.is_empty() {
            return Err(SiteError::Dangerous(format!(
                "site '{site}' has copies of these buckets: {}; removing it drops the copies, and \
                 loses the changes that it has not delivered",
                names(&copies)
            )));
        }
        let affected = matching(&|it| it.is_stored_at(site) || it.dropping.contains(site));
        Ok(affected.into_iter().cloned().collect())
    }

    /// Returns whether the other sites may have removed this one without its knowledge. Only the
    /// principal can rule that out for a member. The principal itself needs any other site, unless an
    /// operator has declared all other sites of `bucket` as failed.
    pub(super) fn may_be_removed(&self, bucket: &BucketRecord) -> bool {
        let Ok(own) = self.membership() else { return false };
        if own.list.principal != own.local {
            return !self.is_reachable(&own.list.principal);
        }
        let is_survivor = bucket.settings.placement.as_deref().is_some_and(|placement| {
            !placement.failed.is_empty()
                && placement.sites().all(|it| it == own.local || placement.failed.contains_key(it))
        });
        !is_survivor
            && own.others().next().is_some()
            && !own.others().any(|site| self.is_reachable(&site.name))
    }

    /// Turns this site into a separate cluster.
    pub(super) async fn leave(&self) -> Result<(), SiteError> {
        self.change_membership(|stored| {
            stored.is_leaving = true;
            Ok(())
        })
        .await?;
        Box::pin(self.finish_leaving()).await
    }

    /// Deletes the empty buckets of other sites, keeps all other buckets as this cluster's own, and
    /// erases the shared keys. The worker repeats this if it is interrupted.
    pub(super) async fn finish_leaving(&self) -> Result<(), SiteError> {
        let (own, registry) = (self.stored_membership()?, self.registry().local_site());
        let is_expelled = own.others().next().is_some();
        let release = |settings: &mut BucketSettings| {
            // The targets belong to the remaining sites, and this site may have undelivered writes.
            if is_expelled {
                settings.subscriptions.replace(Purpose::Replication, Vec::new());
                settings.subscriptions.replace(Purpose::Notification, Vec::new());
                settings.lifecycle.iter_mut().for_each(|rule| rule.enabled = false);
            }
            settings.placement = None;
            settings.apply_placement(&own.local);
            Ok(())
        };
        for bucket in registry.buckets() {
            let Some(placement) = &bucket.settings.placement else { continue };
            let key = EntryKey::Bucket(bucket.name.clone());
            let deleted = match placement.home == own.local {
                true => Err(RegistryError::BucketNotEmpty),
                false => registry.swap_entry(&key, registry.entry(&key).version, None).await,
            };
            match deleted {
                Err(RegistryError::BucketNotEmpty) => {
                    registry.change_settings_fenced(&bucket, release).await?;
                }
                result => result?,
            }
        }
        registry.stop_sharing_sessions().await?;
        // The users of the other sites stay, and were never operators of this cluster.
        registry.distrust_administrators().await?;
        for document in [FORMER_KEYS_DOCUMENT, RESTORE_DOCUMENT, MEMBERSHIP_DOCUMENT] {
            registry.remove_document(document).await?;
        }
        *self.state.sync.lock() = <_>::default();
        log::info!(site = own.local, "left the group of sites");
        Ok(())
    }

    /// Makes `site` the principal without losing a change. Both principals must be reachable.
    ///
    /// # Errors
    /// Returns [`SiteError::Unreachable`] if one of them is not.
    pub async fn promote(&self, site: &str) -> Result<(), SiteError> {
        self.call_guarded(None, HAND_OVER_ROUTE, site).await
    }

    /// Passes the role of the principal on to `to`, as the principal.
    async fn hand_over(&self, to: &str) -> Result<(), SiteError> {
        self.decided_term().await?;
        let own = self.membership()?;
        if to == own.local {
            return Ok(());
        }
        let status: SyncStatus = self.call(to, SYNC_ROUTE, &own.list, CHANGE_TIMEOUT).await?;
        if let Some(entry) = status.unapplied.first() {
            let reason = format!("cannot promote site '{to}', because it cannot apply {entry}");
            return Err(SiteError::Refused(reason));
        }
        self.change_list(|list| {
            list.require(to)?;
            let former = std::mem::replace(&mut list.principal, to.to_owned());
            list.handover_from = Some(former);
            list.term += 1;
            Ok(())
        })
        .await?;
        let list = Arc::clone(&self.membership()?.list);
        let result = self.call::<_, SyncStatus>(to, SYNC_ROUTE, &list, CHANGE_TIMEOUT).await;
        // The first exchange fetches the end of the handover, and the second passes it on.
        self.exchange_status(&*self.membership()?, list.require(to)?).await;
        self.poll().await;
        if self.membership()?.list.handover_from.is_none() {
            return Ok(());
        }
        let cause = result.map_or_else(|error| error.to_string(), |it| it.unapplied.join("; "));
        let reason = format!(
            "site '{to}' has not finished copying the registry ({cause}); settings are frozen until \
             it has, or until you run 'quorate site promote {} --force'",
            own.local
        );
        Err(RegistryError::Unavailable {
            outcome: quorate_cluster::tables::Outcome::Unknown,
            reason,
        }
        .into())
    }

    /// Makes `site` the principal without the consent of the current principal. The changes that
    /// no responding site has are lost, and the sites that had them report them. If the current
    /// principal turns out to be reachable, this works like [`Sites::promote`].
    ///
    /// # Errors
    /// Returns [`SiteError::Unreachable`] if `site` is unreachable.
    pub async fn force_promote(&self, site: &str) -> Result<(), SiteError> {
        self.call_guarded(Some(site), TAKE_OVER_ROUTE, ()).await
    }

    async fn take_over(&self) -> Result<(), SiteError> {
        let own = self.membership()?;
        if self.registry().is_restored_site() {
            self.abandon_recovery(&own).await?;
        }
        if own.list.is_decided_by(&own.local) {
            return Ok(());
        }
        let may_hand_over =
            own.list.handover_from.is_none() && self.is_reachable(&own.list.principal);
        if may_hand_over && Box::pin(self.promote(&own.local)).await.is_ok() {
            return Ok(());
        }
        Box::pin(self.catch_up()).await?;
        let synced_until = self.state.sync.lock().synced.map(|(_, at)| at).unwrap_or_default();
        let entries = Some(self.registry().manifest().digest_without_keys());
        self.change_membership(|stored| {
            let list = Arc::make_mut(&mut stored.list);
            (list.term, list.revision) = (list.term + 1, list.revision + 1);
            (list.principal, list.handover_from) = (stored.local.clone(), None);
            list.takeover = Some(Takeover { term: list.term, synced_until, entries });
            (stored.reconciled_term, stored.fork) = (list.term, None);
            Ok(())
        })
        .await?;
        log::warn!(former = own.list.principal, "took over as the principal site");
        self.poll().await;
        Ok(())
    }

    /// Clears this site's report of the changes that a forced promotion has discarded.
    ///
    /// # Errors
    /// Returns an error if the metadata voters have no quorum.
    #[boxed]
    pub async fn acknowledge_lost_changes(&self) -> Result<(), SiteError> {
        self.change_membership(|stored| {
            stored.lost_changes.clear();
            Ok(())
        })
        .await
    }
}
