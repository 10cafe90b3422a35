//! The return of a site whose changes a forced promotion has missed. Before the site adopts any entry
//! of the new principal, it commits the changes there whose loss could not be repaired later, and it
//! reports the others as lost.
//!
//! # Invariants
//! 1. A revoked key stays revoked.
//! 2. A home that has remained the home keeps the settings of the S3 API. Such settings change only
//!    at the home, so the principal cannot have newer ones.
//! 3. Otherwise, an expiry rule that this site may have deleted is disabled.
//! 4. A restored site commits nothing, because its entries are outdated.

use std::collections::BTreeSet;

use quorate_base::env::log;
use quorate_registry::settings::{BucketSettings, Purpose};
use quorate_registry::{
    BucketEntry, Entry, EntryKey, MEMBERSHIP_DOCUMENT, Manifest, RegistryError,
};

use super::error::SiteError;
use super::list::Membership;
use super::service::Sites;
use super::sync::LISTED_MAX;

/// The allowance for the error in a measured clock skew, in milliseconds.
const SKEW_ALLOWANCE_MS: u64 = 2_000;

/// Returns whether `site` is the home in both values, and no other site has been the home since.
fn has_stayed_home(site: &str, ours: &BucketEntry, theirs: &BucketEntry) -> bool {
    let placements = ours.settings.placement.as_deref().zip(theirs.settings.placement.as_deref());
    ours.created == theirs.created
        && placements.is_some_and(|(one, other)| {
            one.home == site && other.home == site && one.term >= other.term
        })
}

/// Gives `theirs` the home's settings, except those that an operator can change at any site.
fn keep_home_settings(ours: &BucketEntry, theirs: &mut BucketEntry) {
    let BucketSettings { placement, grants, class, quota, rate_limits, mut subscriptions, .. } =
        std::mem::take(&mut theirs.settings);
    // The principal may have removed the target of a subscription that it lacks.
    for purpose in [Purpose::Notification, Purpose::Replication] {
        let own = ours.settings.subscriptions.of(purpose);
        let shared = own.filter(|it| subscriptions.find(purpose, &it.target).is_some());
        let wanted: Vec<_> = shared.map(|it| (it.target.clone(), it.rules.clone())).collect();
        subscriptions.replace(purpose, wanted);
    }
    let own = ours.settings.clone();
    theirs.settings =
        BucketSettings { placement, grants, class, quota, rate_limits, subscriptions, ..own };
    if !ours.versioning.is_never() && !theirs.versioning.is_never() {
        (theirs.versioning, theirs.lock) = (ours.versioning, ours.lock.or(theirs.lock));
    }
}

/// Disables the expiry rules that only `theirs` has, and describes each of them.
fn disable_unknown_rules(ours: &BucketEntry, theirs: &mut BucketEntry) -> Vec<String> {
    let mut disabled = Vec::new();
    for rule in &mut theirs.settings.lifecycle {
        let expires = rule.enabled && (rule.expiration.is_some() || rule.noncurrent.is_some());
        if expires && !ours.settings.lifecycle.contains(rule) {
            rule.enabled = false;
            disabled.push(format!(
                "lifecycle rule {:?} of bucket {} may have been deleted, and is now disabled",
                rule.id, ours.name
            ));
        }
    }
    disabled
}

impl Sites {
    /// Returns another site's value with this site's revocations and with its settings as the home.
    /// Returns `None` for a credential that this site has deleted.
    pub(super) fn with_own_decisions(&self, own: &Membership, mut entry: Entry) -> Option<Entry> {
        let local = self.registry().entry(&entry.key()).entry;
        if let (Some(Entry::Bucket(ours)), Entry::Bucket(theirs)) = (&local, &mut entry)
            && has_stayed_home(&own.local, ours, theirs)
            && ours.owner == theirs.owner
        {
            keep_home_settings(ours, theirs);
        }
        self.registry().retain_revocations(entry)
    }

    /// Rescues or reports the `differing` entries, once after each forced promotion.
    pub(super) async fn settle_fork(
        &self,
        own: &Membership,
        source: &str,
        ours: &Manifest,
        differing: &BTreeSet<EntryKey>,
    ) -> Result<(), SiteError> {
        let Some(takeover) = own.unreported_takeover() else { return Ok(()) };
        let mut lost = Vec::new();
        // If the new principal started with this site's entries, every difference is a later change
        // of its own, such as the failover of a bucket.
        if takeover.entries != Some(ours.digest_without_keys()) {
            let synced_until = self.clock_skew(source).await?.to_local(takeover.synced_until);
            let known_until = synced_until.0.saturating_sub(SKEW_ALLOWANCE_MS);
            let may_commit = source == own.list.principal && !self.registry().is_restored_site();
            for key in differing {
                let stored = self.registry().entry(key);
                if !stored.version.was_written()
                    || (may_commit && Box::pin(self.rescue(own, key, known_until)).await?)
                {
                    continue;
                }
                let verb = if stored.digest.is_some() { "created or changed" } else { "deleted" };
                lost.extend((stored.changed.0 > known_until).then(|| format!("{key} was {verb}")));
            }
        }
        self.record_lost(&lost, Some(takeover.term)).await
    }

    /// Commits the parts of an entry that must survive. Returns whether nothing remains to report.
    /// The principal had all changes up to `known_until`, in Unix milliseconds.
    async fn rescue(
        &self,
        own: &Membership,
        key: &EntryKey,
        known_until: u64,
    ) -> Result<bool, SiteError> {
        let (current, local) = (self.fetch_entry(own, key).await?, self.registry().entry(key));
        // Once a concurrent call has finished, clients can change the entry again.
        if self.membership()?.unreported_takeover().is_none() {
            return Ok(true);
        }
        let Some(entry) = current.entry else { return Ok(false) };
        let (mut wanted, mut disabled) = (self.with_own_decisions(own, entry), Vec::new());
        if let (Some(Entry::Bucket(ours)), Some(Entry::Bucket(theirs))) =
            (&local.entry, &mut wanted)
            && ours.created == theirs.created
            && local.changed.0 > known_until
            && !has_stayed_home(&own.list.principal, theirs, ours)
        {
            disabled = disable_unknown_rules(ours, theirs);
        }
        let digest = wanted.as_ref().map(Entry::digest);
        if digest != current.digest {
            match self.commit_entry(own, key, current.version, wanted).await {
                // A value that the principal will never accept must not stop the synchronization.
                Err(SiteError::Registry(RegistryError::Refused { .. })) => return Ok(false),
                result => result?,
            }
            log::warn!(%key, "passed on a change that the new principal site lacked");
        }
        if !disabled.is_empty() {
            self.record_lost(&disabled, None).await?;
        }
        Ok(digest == local.digest)
    }

    /// Adds to the report of lost changes. With `term`, it completes the report for that term.
    pub(super) async fn record_lost(
        &self,
        lost: &[String],
        term: Option<u64>,
    ) -> Result<(), SiteError> {
        for change in lost {
            log::warn!(change, "discarded a change because of a forced promotion");
        }
        let record = |stored: &mut Option<Membership>| {
            let stored = stored.as_mut().ok_or(SiteError::NoSites)?;
            let has_room = stored.lost_changes.len() < LISTED_MAX;
            if term.map_or(has_room, |term| stored.reconciled_term < term) {
                stored.reconciled_term = term.unwrap_or(stored.reconciled_term);
                stored.lost_changes.extend(lost.iter().take(LISTED_MAX).cloned());
                if lost.len() > LISTED_MAX {
                    let more = lost.len() - LISTED_MAX;
                    stored.lost_changes.push(format!("{more} more changes, which the log lists"));
                }
            }
            Ok::<_, SiteError>(())
        };
        // The caller may be a change that holds a row lock of the ordinary handle.
        self.registry().local_site().change_document(MEMBERSHIP_DOCUMENT, record).await
    }
}
