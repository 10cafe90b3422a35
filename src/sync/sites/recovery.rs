//! The recovery of a site that was restored from an older copy.
//!
//! The restored data cannot be merged, because the other sites may have purged the tombstones of
//! objects that it still contains. The site therefore serves nothing until it has taken these steps:
//!
//! 1. It lets the site with the most recent registry take over as the principal.
//! 2. It passes its homes on, and marks its own copies as failed and leaving.
//! 3. It empties the buckets that were deleted after the backup, and copies the registry.
//!
//! The placement maintenance then delivers the pending changes and deletes the copies, and this module
//! adds them again. Every step can be repeated, so another node can continue after a failure.

use std::sync::Arc;

use quorate_base::types::{SortSmall, SortedMap};
use quorate_cluster::tables::Level;
use serde::{Deserialize, Serialize};

use quorate_base::env::{UnixMillis, log};
use quorate_catalog::{
    CatalogError, LegalHold, ListVersions, ObjectRecord, PurgeCursor, VersionEntry,
};
use quorate_registry::settings::{BucketSettings, Placement, PlacementChange};
use quorate_registry::{
    BucketName, BucketRecord, Entry, EntryKey, RESTORE_DOCUMENT, RegistryError,
};

use super::error::SiteError;
use super::list::Membership;
use super::service::Sites;
use super::sync::{LISTED_MAX, READ_TIMEOUT};

/// The route that returns whether the cluster at the caller's listed endpoints was restored.
const CONFIRM_ROUTE: &str = "confirm-restore";
/// The prefix of the documents of [`StaleCopy`]. The bucket name follows it.
const STALE_PREFIX: &str = "local/stale-copy:";
/// The number of versions that one listing reads.
const PAGE_VERSIONS: usize = 1000;

/// A restored copy of a bucket that has not been replaced yet.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct StaleCopy {
    /// The creation time of the bucket.
    created: UnixMillis,
    /// A time between the backup and the restore.
    until: UnixMillis,
    /// Whether the site is to store the bucket again.
    is_wanted: bool,
}

/// The knowledge of the other sites about the state that this site has lost.
struct Witnesses {
    /// The sites that may have seen the lost state, starting with the most recent registry.
    sites: Vec<String>,
    /// A site that has seen the lost state, but is recovering from a restore itself.
    restored: Option<String>,
    /// The time of the latest lost mark.
    lost_until: UnixMillis,
}

/// Returns the placement in which `local` gives up its data, or `None` if no witness can replace it.
fn without_stale_copy(
    current: &Placement,
    local: &str,
    witnesses: &[String],
    at: UnixMillis,
) -> Option<Placement> {
    let mut next = current.clone();
    if current.home == local {
        let successors = witnesses.iter().filter(|site| current.can_take_over(site));
        let to = successors.min_by_key(|site| current.failed.contains_key(*site))?.clone();
        next.apply(&PlacementChange::FailOver { from: local.to_owned(), to, at }).ok()?;
    } else if !witnesses.iter().any(|site| current.is_stored_at(site)) {
        return None;
    }
    next.frozen.take_if(|freeze| freeze.to == local);
    next.filling.remove(local);
    next.dropping.remove(local);
    next.verified.remove(local);
    next.copies.insert(local.to_owned());
    next.leaving.insert(local.to_owned());
    next.failed.entry(local.to_owned()).or_insert(at);
    Some(next)
}

/// Returns whether an object has a legal hold, or a retention period that lasts beyond `time`.
pub(super) fn is_locked(object: &ObjectRecord, time: UnixMillis) -> bool {
    object.lock.hold == Some(LegalHold::On)
        || object.lock.retention.is_some_and(|it| it.until > time)
}

impl Sites {
    pub(super) fn add_recovery_routes(&self) {
        self.add_route(CONFIRM_ROUTE, |sites, sender: String, (): ()| async move {
            let own = sites.membership()?;
            let reply = sites.call_mark(&own, own.list.require(&sender)?, None).await?;
            if reply.is_restored {
                return Ok(());
            }
            Err(SiteError::Refused(format!(
                "another cluster is running at the endpoints of site '{sender}'; stop one of them"
            )))
        });
    }

    /// Describes the recovery from a restore, if one is in progress.
    #[must_use]
    pub fn restore_state(&self) -> Option<String> {
        if self.registry().is_restored_site() {
            let obstacle =
                self.state.sync.lock().recovery_error.as_ref().map(|it| format!(" ({it})"));
            return Some(format!(
                "it serves no requests until it has caught up with all other sites{}",
                obstacle.unwrap_or_default()
            ));
        }
        let count = self.registry().document_names(STALE_PREFIX).len();
        (count > 0)
            .then(|| format!("it is replacing its outdated copies of buckets ({count} left)"))
    }

    /// Returns the time up to which this site's data of `bucket` comes from an outdated backup, if
    /// it does. Such data may have been deleted at the other sites, and must not be sent to them.
    #[must_use]
    pub fn stale_until(&self, bucket: &BucketRecord) -> Option<UnixMillis> {
        let placement = bucket.settings.placement.as_deref().filter(|it| !it.leaving.is_empty())?;
        let is_leaving = placement.leaving.contains(&self.local()?);
        self.stale_copy(bucket).filter(|_| is_leaving).map(|it| it.until)
    }

    fn stale_copy(&self, bucket: &BucketRecord) -> Option<Arc<StaleCopy>> {
        let stale =
            self.registry().document::<StaleCopy>(&format!("{STALE_PREFIX}{}", bucket.name));
        stale.ok()?.filter(|it| it.created == bucket.created)
    }

    /// Takes the steps after which this site may serve requests again.
    pub(super) async fn recover(&self) -> Result<(), SiteError> {
        let own = self.membership()?;
        if let Some(witnesses) = self.find_witnesses(&own).await? {
            if let Some(witness) = witnesses.sites.first() {
                // A backup that was started for a drill must not displace the running site.
                self.call::<_, ()>(witness, CONFIRM_ROUTE, &(), READ_TIMEOUT).await?;
                if own.list.principal == own.local || own.list.handover_from.is_some() {
                    self.force_promote(witness).await?;
                }
            }
            // That site's recovery needs a principal, so this check follows the promotion.
            if let Some(name) = &witnesses.restored {
                return Err(SiteError::Refused(format!("site '{name}' must recover first")));
            }
            let own = self.membership()?;
            let theirs = self.manifest_of(&own, &own.list.principal).await?;
            for key in theirs.entries.keys() {
                if let EntryKey::Bucket(name) = key {
                    Box::pin(self.give_up_copy(&own, name, &witnesses)).await?;
                }
            }
            for bucket in self.registry().buckets() {
                Box::pin(self.empty_if_deleted(&own, &bucket, witnesses.lost_until)).await?;
            }
            Box::pin(self.synchronize()).await?;
            let remaining = Box::pin(self.differences(&own, &own.list.principal)).await?;
            if let Some(key) = remaining.iter().find(|key| self.is_still_outdated(key, &own.local))
            {
                return Err(SiteError::Refused(format!("{key} has not been copied yet")));
            }
            self.settle_history(witnesses.lost_until).await?;
        }
        self.registry().remove_document(RESTORE_DOCUMENT).await?;
        log::info!("caught up with the other sites after a restore");
        Ok(())
    }

    /// Returns whether an entry that differs from the principal's must keep this site from serving.
    /// Other differences, such as a deleted bucket with new writes here, need an operator.
    fn is_still_outdated(&self, key: &EntryKey, local: &str) -> bool {
        let EntryKey::Bucket(name) = key else { return true };
        self.registry().bucket(name.as_str()).is_some_and(|bucket| {
            let placement = bucket.settings.placement.as_deref();
            let is_in_use = |it: &Placement| it.is_stored_at(local) && !it.leaving.contains(local);
            self.stale_copy(&bucket).is_some() && placement.is_some_and(is_in_use)
        })
    }

    /// Queries all other sites, because any of them may be the only one with a later change. Returns
    /// `None` if no site stores a lost mark.
    async fn find_witnesses(&self, own: &Membership) -> Result<Option<Witnesses>, SiteError> {
        let (mut lost_until, mut registry_times) = (None, SortedMap::new());
        let mut restored = None;
        for site in own.others() {
            let reply = self.call_mark(own, site, None).await?;
            let history = self.history()?;
            let Some(mark) = reply.mark.filter(|it| !history.contains(*it)) else { continue };
            lost_until = lost_until.max(Some(mark.time));
            if reply.is_restored {
                restored = Some(site.name.clone());
            } else {
                registry_times.insert(site.name.clone(), reply.registry_time);
            }
        }
        let mut sites: Vec<String> = registry_times.keys().cloned().collect();
        sites.sort_small_by_key(|site| std::cmp::Reverse(registry_times.get(site).copied()));
        Ok(lost_until.map(|lost_until| Witnesses { sites, restored, lost_until }))
    }

    /// Changes a bucket at the principal so that this site's data is no longer used. This precedes
    /// the synchronization, which could drop the subscriptions that have pending changes.
    async fn give_up_copy(
        &self,
        own: &Membership,
        name: &BucketName,
        witnesses: &Witnesses,
    ) -> Result<(), SiteError> {
        let (key, local) = (EntryKey::Bucket(name.clone()), &own.local);
        let stored = self.fetch_entry(own, &key).await?;
        let Some(Entry::Bucket(mut entry)) = stored.entry else { return Ok(()) };
        let Some(current) = entry.settings.placement.take() else { return Ok(()) };
        let ours = self.registry().bucket(name.as_str()).filter(|it| it.created == entry.created);
        let ours = ours.and_then(|it| it.settings.placement.clone()).unwrap_or_default();
        if !current.is_stored_at(local)
            && !ours.is_stored_at(local)
            && !ours.dropping.contains(local)
        {
            return Ok(());
        }
        let Some(mut next) =
            without_stale_copy(&current, local, &witnesses.sites, self.clock().wall())
        else {
            return if current.home == *local { self.report_rollback(name).await } else { Ok(()) };
        };
        // A failover at this site between the restore and its detection must not prevail.
        next.term = next.term.max(ours.term.saturating_add(u64::from(ours.home != next.home)));
        let is_wanted = current.is_stored_at(local) && !current.leaving.contains(local);
        let (created, until) = (entry.created, witnesses.lost_until);
        self.change_local(&format!("{STALE_PREFIX}{name}"), |stale: &mut StaleCopy| {
            *stale = StaleCopy { created, until, is_wanted: is_wanted || stale.is_wanted };
        })
        .await?;
        entry.settings.placement = Some(Box::new(next));
        self.commit_entry(own, &key, stored.version, Some(Entry::Bucket(entry))).await
    }

    /// Deletes the restored objects of a bucket that clients emptied and deleted after the backup.
    /// The synchronization would otherwise keep the bucket, because it never deletes data.
    async fn empty_if_deleted(
        &self,
        own: &Membership,
        bucket: &BucketRecord,
        lost_until: UnixMillis,
    ) -> Result<(), SiteError> {
        let stored = self.fetch_entry(own, &EntryKey::Bucket(bucket.name.clone())).await?;
        let replaced = match &stored.entry {
            None => stored.changed,
            Some(Entry::Bucket(entry)) if bucket.settings.has_site_copies() => entry.created,
            // This may be a bucket that the site kept because the principal never had it.
            Some(_) => return Ok(()),
        };
        let failure = |error: CatalogError| {
            SiteError::Refused(format!(
                "cannot empty the deleted bucket '{}': {error}",
                bucket.name
            ))
        };
        if replaced <= bucket.created.max(self.history()?.latest_until(lost_until))
            || bucket.level != Level::Strong
            || self.may_have_needed_data(bucket, lost_until).await.map_err(failure)?
        {
            return Ok(());
        }
        log::warn!(bucket = %bucket.name, "started to empty a restored bucket that was deleted");
        let disown = |settings: &mut BucketSettings| {
            settings.placement = Some(Box::new(Placement::at(&own.list.principal)));
            Ok(())
        };
        let (registry, mut cursor) = (self.registry().local_site(), PurgeCursor::default());
        let bucket = registry.change_settings_fenced(bucket, disown).await?;
        while !self.catalog().purge_page(&bucket, &mut cursor).await.map_err(failure)? {}
        Ok(())
    }

    /// Returns false only if all data of a bucket is unlocked objects from before `time`.
    async fn may_have_needed_data(
        &self,
        bucket: &BucketRecord,
        time: UnixMillis,
    ) -> Result<bool, CatalogError> {
        let now = self.clock().wall();
        let is_needed = |entry: &VersionEntry| {
            let VersionEntry::Version(version) = entry else { return false };
            version.head.modified > time || is_locked(&version.head, now)
        };
        let mut next = Some(<_>::default());
        while let Some((after_key, after_version)) = next {
            let request = ListVersions {
                prefix: <_>::default(),
                delimiter: None,
                after_key,
                after_version,
                max: PAGE_VERSIONS,
            };
            let page = self.catalog().list_versions(bucket, &request).await?;
            if page.entries.iter().any(is_needed) {
                return Ok(true);
            }
            next = page.next;
        }
        Box::pin(self.catalog().has_values(bucket)).await
    }

    async fn report_rollback(&self, name: &BucketName) -> Result<(), SiteError> {
        log::warn!(bucket = %name, "kept the restored data of a bucket that has no complete copy");
        let change = format!(
            "bucket {name} lacks the writes since the backup from which this site was restored"
        );
        self.change_membership(|stored| {
            if !stored.lost_changes.contains(&change) && stored.lost_changes.len() < LISTED_MAX {
                stored.lost_changes.push(change.clone());
            }
            Ok(())
        })
        .await
    }

    /// Adds the copies again whose outdated data has been deleted.
    pub(super) async fn refill_copies(&self) -> Result<(), SiteError> {
        let (registry, local) = (self.registry(), self.membership()?.local.clone());
        let is_removing =
            |it: &Placement| it.leaving.contains(&local) || it.dropping.contains(&local);
        let add = |settings: &mut BucketSettings| {
            let placement = settings.placement.as_mut().filter(|it| it.home != local);
            let added =
                placement.map_or(Ok(()), |it| it.apply(&PlacementChange::AddCopy(local.clone())));
            added.map_err(|error| RegistryError::Refused { reason: error.to_string() })
        };
        for document in registry.document_names(STALE_PREFIX) {
            if let Some(bucket) = registry.bucket(document.trim_start_matches(STALE_PREFIX)) {
                if bucket.settings.placement.as_deref().is_some_and(is_removing) {
                    continue;
                }
                if self.stale_copy(&bucket).is_some_and(|it| it.is_wanted) {
                    Box::pin(self.change_bucket_settings(&bucket.name, &[], add)).await?;
                }
            }
            registry.remove_document(&document).await?;
        }
        Ok(())
    }

    /// Lets a restored site serve its outdated state, because all other sites are lost. The marks
    /// stay unknown, so the recovery starts again if a site returns.
    pub(super) async fn abandon_recovery(&self, own: &Membership) -> Result<(), SiteError> {
        if let Some(site) = own.others().find(|site| self.is_reachable(&site.name)) {
            return Err(SiteError::Refused(format!(
                "cannot promote site '{}', because it was restored from an older copy; promote \
                 site '{}' instead",
                own.local, site.name
            )));
        }
        self.registry().remove_document(RESTORE_DOCUMENT).await?;
        Ok(())
    }
}
