//! The comparison of a bucket with its exact replica.
//!
//! 1. Each side scans its bucket into 1,024 additive leaves. Equal leaves prove agreement.
//! 2. Each side lists the digests in the leaves that differ, and a merge join yields the suspects.
//! 3. Each suspect is read again on both sides. It counts as a difference only if neither side has
//!    a pending change for it.
//!
//! Every request covers a bounded part of the bucket, and the comparison holds one page of each
//! side in memory.
//!
//! A digest covers the key, version ID, date, size, ETag, parts, checksums, headers, tags and
//! withdrawal, but not the data. Between sites, it also covers the owner, the ACL and the locks.
//! The write of a third active site is a difference until it has reached both sides.

use std::cmp::Ordering;
use std::collections::VecDeque;

use futures_util::future::{try_join, try_join_all};

use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, SortSmall};
use quorate_catalog::{Catalog, CatalogError, VersionId};
use quorate_delivery::{
    ChangeDelivery, DigestPage, DigestQuery, DigestScope, INSPECTED_VERSIONS_MAX, Leaves,
    VersionCoordinate, VersionDigest, VersionStatus,
};
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::backup::TargetRole;
use quorate_registry::settings::{Purpose, Subscription, SubscriptionRules};
use quorate_values::Values;

use super::entries::{EntryObstacle, probe_entries};
use super::messages::{Reply, Request};
use super::peer::{ExactError, ExactPeer};
use super::removals::SiteKnowledge;

/// The options of a comparison.
#[derive(Clone, Debug)]
pub struct CompareOptions {
    /// The prefix of the keys to compare.
    pub prefix: String,
    /// Whether versions that the peer lacks or stores differently are queued for the subscription.
    /// A repair never deletes a version that only the peer has.
    pub repair: bool,
    /// The maximum number of differences to list. All differences are counted. The default is 1,000.
    pub listed_max: usize,
}

impl Default for CompareOptions {
    fn default() -> Self {
        Self { prefix: String::new(), repair: false, listed_max: 1000 }
    }
}

/// The way in which a version differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DifferenceKind {
    /// Only the local bucket has the version.
    Missing,
    /// Only the peer has the version.
    Extra,
    /// The ETag, the size, the date or the metadata differs, or an extra version hides the current one.
    Different,
}

/// A version on which the two sides disagree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The object key.
    pub key: Key,
    /// The version ID, if the bucket is versioned.
    pub version: Option<VersionId>,
    /// The way in which the version differs.
    pub kind: DifferenceKind,
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The start of the comparison.
    pub started: UnixMillis,
    /// The number of local objects, versions and delete markers that were compared.
    pub local_versions: u64,
    /// The number of the peer's objects, versions and delete markers that were compared.
    pub remote_versions: u64,
    /// The number of keys that have a difference.
    pub differing_keys: u64,
    /// The number of versions that differ.
    pub differing_versions: u64,
    /// The number of versions that were ignored because a change of them is pending.
    pub pending: u64,
    /// The number of versions that were queued for a repair.
    pub queued: u64,
    /// The first differences, ordered by key and then newest first.
    pub differences: Vec<Difference>,
}

/// Compares `bucket` with the peer that `subscription` replicates to. For bucket replication, only
/// the versions that the rules select are compared, and their owners, ACLs and locks are ignored.
/// The comparison takes time in proportion to the size of the bucket, and may be cancelled.
///
/// # Errors
/// Returns an error if either side cannot be read.
#[boxed]
pub async fn compare(
    catalog: &Catalog,
    bucket: &BucketRecord,
    subscription: &Subscription,
    peer: &ExactPeer,
    options: &CompareOptions,
) -> Result<Comparison, ExactError> {
    match Box::pin(compare_available(catalog, bucket, subscription, peer, options, None)).await? {
        (tally, None) => Ok(tally.result),
        (_, Some(obstacle)) => Err(ExactError::Retry(obstacle.to_report())),
    }
}

/// Returns the number of local versions and entries that the peer lacks or stores differently.
pub(crate) async fn count_unreplicated(
    catalog: &Catalog,
    bucket: &BucketRecord,
    subscription: &Subscription,
    peer: &ExactPeer,
) -> Result<u64, ExactError> {
    let options = CompareOptions { listed_max: 0, ..CompareOptions::default() };
    match Box::pin(compare_available(catalog, bucket, subscription, peer, &options, None)).await? {
        (tally, None) => Ok(tally.unreplicated),
        (_, Some(obstacle)) => Err(ExactError::Retry(obstacle.to_report())),
    }
}

/// Works like [`compare`]. If the bucket has entries that the peer cannot receive, it compares only
/// the objects and also returns the reason. Without `sites`, a bucket that other sites store too
/// withdraws no version.
pub(crate) async fn compare_available(
    catalog: &Catalog,
    bucket: &BucketRecord,
    subscription: &Subscription,
    peer: &ExactPeer,
    options: &CompareOptions,
    sites: Option<&dyn SiteKnowledge>,
) -> Result<(Tally, Option<EntryObstacle>), ExactError> {
    let started = catalog.coordinator().context().clock.wall();
    peer.ticket(catalog, bucket).await?;
    let rules = match &subscription.rules {
        SubscriptionRules::Replication(rules) => Some(rules.clone()),
        _ => None,
    };
    let scope = DigestScope { prefix: options.prefix.clone(), rules };
    let subject = Subject::Objects;
    let comparer = Comparer { catalog, bucket, subscription, peer, options, sites, scope, subject };
    let mut tally = Tally {
        result: Comparison {
            started,
            local_versions: 0,
            remote_versions: 0,
            differing_keys: 0,
            differing_versions: 0,
            pending: 0,
            queued: 0,
            differences: Vec::new(),
        },
        last_key: None,
        unreplicated: 0,
        has_silent_site: false,
    };
    comparer.compare_into(&mut tally).await?;
    let comparer = Comparer { subject: Subject::Entries, ..comparer };
    let mut obstacle = probe_entries(catalog, peer, bucket, comparer.scope.clone()).await?;
    match obstacle {
        None => comparer.compare_into(&mut tally).await?,
        Some(_) if catalog.kv().has_entries_for(bucket, subscription).await? => {}
        Some(_) => obstacle = None,
    }
    tally.result.differences.sort_small_by(|one, other| one.key.cmp(&other.key));
    Ok((tally, obstacle))
}

/// The part of a bucket that one pass compares. An entry counts as one version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Objects,
    Entries,
}

#[derive(Clone, Copy)]
enum Side {
    Local,
    Remote,
}

/// The result under construction.
pub(crate) struct Tally {
    pub(crate) result: Comparison,
    /// The key of the latest difference.
    last_key: Option<Key>,
    /// The number of differences other than extra versions and additions to entries.
    pub(crate) unreplicated: u64,
    /// Whether another site has failed to respond, so that asking it again would only cause a wait.
    has_silent_site: bool,
}

/// A position in the listing of one side.
struct Listing {
    side: Side,
    /// The next request, or `None` after the last page.
    query: Option<DigestQuery>,
    buffered: VecDeque<VersionDigest>,
}

/// Returns the versions whose flag is set.
fn selected(
    versions: &[VersionCoordinate],
    flags: impl Iterator<Item = bool>,
) -> Vec<VersionCoordinate> {
    versions.iter().zip(flags).filter(|(_, flag)| *flag).map(|(it, _)| it.clone()).collect()
}

struct Comparer<'a> {
    catalog: &'a Catalog,
    bucket: &'a BucketRecord,
    subscription: &'a Subscription,
    peer: &'a ExactPeer,
    options: &'a CompareOptions,
    sites: Option<&'a dyn SiteKnowledge>,
    scope: DigestScope,
    subject: Subject,
}

impl Comparer<'_> {
    async fn compare_into(&self, tally: &mut Tally) -> Result<(), ExactError> {
        let sums = try_join(self.sum(Side::Local), self.sum(Side::Remote));
        let ((local, local_versions), (remote, remote_versions)) = Box::pin(sums).await?;
        tally.result.local_versions += local_versions;
        tally.result.remote_versions = tally.result.remote_versions.saturating_add(remote_versions);
        tally.last_key = None;
        let leaves = local.differing(&remote);
        if leaves.is_empty() { Ok(()) } else { Box::pin(self.join(leaves, tally)).await }
    }

    fn inspection(&self, versions: Vec<VersionCoordinate>) -> Request {
        let scope = self.scope.clone();
        match self.subject {
            Subject::Objects => Request::Inspect { scope, versions, omits_withdrawn: false },
            Subject::Entries => Request::InspectEntries { scope, entries: versions, known: None },
        }
    }

    async fn page(&self, side: Side, query: &DigestQuery) -> Result<DigestPage, ExactError> {
        let (catalog, bucket) = (self.catalog, self.bucket);
        let request = match (side, self.subject) {
            (Side::Local, Subject::Objects) => {
                return Ok(catalog.exact_replication().scan_digests(bucket, query).await?);
            }
            (Side::Local, Subject::Entries) => {
                return Ok(catalog.exact_replication().scan_entry_digests(bucket, query).await?);
            }
            (Side::Remote, Subject::Objects) => Request::Digest(query.clone()),
            (Side::Remote, Subject::Entries) => Request::DigestEntries(query.clone()),
        };
        match self.peer.call(catalog, &request, None).await? {
            // A cursor that does not advance would never end the comparison.
            Reply::Digest { leaves, count, listed, next }
                if next.is_none() || next > query.after =>
            {
                let leaves =
                    Leaves::from_bytes(&leaves).ok_or_else(ExactError::invalid_response)?;
                Ok(DigestPage { leaves, count, listed, next })
            }
            _ => Err(ExactError::invalid_response()),
        }
    }

    /// Returns the leaves of one side, and the number of its versions.
    async fn sum(&self, side: Side) -> Result<(Leaves, u64), ExactError> {
        let mut query = DigestQuery { scope: self.scope.clone(), after: None, leaves: Vec::new() };
        let (mut leaves, mut count) = (Leaves::default(), 0u64);
        loop {
            let page = self.page(side, &query).await?;
            leaves.merge(&page.leaves);
            count = count.saturating_add(page.count);
            query.after = page.next;
            if query.after.is_none() {
                return Ok((leaves, count));
            }
        }
    }

    /// Reads pages until the listing has a version or has ended.
    async fn fill(&self, listing: &mut Listing) -> Result<(), ExactError> {
        while listing.buffered.is_empty()
            && let Some(query) = listing.query.take()
        {
            let page = self.page(listing.side, &query).await?;
            listing.buffered = page.listed.into();
            listing.query = page.next.map(|next| DigestQuery { after: Some(next), ..query });
        }
        Ok(())
    }

    /// Joins the versions in the given leaves of both sides, and checks those that differ.
    async fn join(&self, leaves: Vec<u16>, tally: &mut Tally) -> Result<(), ExactError> {
        let query = DigestQuery { scope: self.scope.clone(), after: None, leaves };
        let start = |side| Listing { side, query: Some(query.clone()), buffered: VecDeque::new() };
        let (mut local, mut remote) = (start(Side::Local), start(Side::Remote));
        let mut suspects = Vec::new();
        loop {
            try_join(self.fill(&mut local), self.fill(&mut remote)).await?;
            let order = match (local.buffered.front(), remote.buffered.front()) {
                (None, None) => return self.confirm(suspects, tally).await,
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(ours), Some(theirs)) => ours.coordinate.cmp(&theirs.coordinate),
            };
            if order.is_lt()
                && (self.may_have_expired(&local, &remote).await?
                    || self.is_unreplicated_expiry(&local, &remote).await?)
            {
                local.buffered.pop_front();
                continue;
            }
            let ours = order.is_le().then(|| local.buffered.pop_front()).flatten();
            let theirs = order.is_ge().then(|| remote.buffered.pop_front()).flatten();
            if ours != theirs {
                suspects.extend(ours.or(theirs).map(|version| version.coordinate));
            }
            if suspects.len() >= INSPECTED_VERSIONS_MAX {
                self.confirm(std::mem::take(&mut suspects), tally).await?;
            }
        }
    }

    /// Returns whether the next local version is the marker that expired a backup's next version.
    /// Lifecycle actions reach only sites, so a backup is complete without that marker.
    async fn is_unreplicated_expiry(
        &self,
        local: &Listing,
        remote: &Listing,
    ) -> Result<bool, ExactError> {
        let (Some(ours), Some(theirs)) = (local.buffered.front(), remote.buffered.front()) else {
            return Ok(false);
        };
        if self.scope.rules.is_none() {
            return Ok(false);
        }
        let read = self.catalog.exact_replication().is_expiry_marker(
            self.bucket,
            &ours.coordinate,
            &theirs.coordinate,
        );
        Ok(Box::pin(read).await?)
    }

    async fn local_statuses(
        &self,
        versions: &[VersionCoordinate],
    ) -> Result<Vec<VersionStatus>, ExactError> {
        let (bucket, ids) = (self.bucket, [self.subscription.id]);
        if self.subject == Subject::Entries {
            return Ok(self
                .catalog
                .exact_replication()
                .entry_statuses(bucket, &self.scope, versions, &ids)
                .await?);
        }
        Ok(self
            .catalog
            .exact_replication()
            .version_statuses(bucket, &self.scope, versions, &ids)
            .await?)
    }

    async fn remote_statuses(
        &self,
        request: &Request,
        count: usize,
    ) -> Result<Vec<VersionStatus>, ExactError> {
        match self.peer.call(self.catalog, request, None).await? {
            Reply::Inspected(statuses) if statuses.len() == count => Ok(statuses),
            _ => Err(ExactError::invalid_response()),
        }
    }

    /// Returns whether a restore would bring back whatever only the peer has, unless it is withdrawn.
    fn is_backup(&self) -> bool {
        self.catalog.registry().target_role(self.subscription) == Some(TargetRole::ExactBackup)
    }

    /// Returns whether the retention of a backup can have removed the next local version. That applies
    /// to a noncurrent version, and to a delete marker that hides nothing there.
    #[boxed]
    async fn may_have_expired(
        &self,
        local: &Listing,
        remote: &Listing,
    ) -> Result<bool, ExactError> {
        let is_backup = self.subject == Subject::Objects && self.is_backup();
        let Some(ours) = local.buffered.front().map(|it| &it.coordinate).filter(|_| is_backup)
        else {
            return Ok(false);
        };
        let is_alone = remote.buffered.front().is_none_or(|it| it.coordinate.key != ours.key);
        match self.catalog.head_object(self.bucket, &ours.key, None).await {
            Ok((current, _)) => Ok(current.version != Some(ours.id())),
            Err(CatalogError::DeleteMarker { version, .. }) => Ok(version != ours.id() || is_alone),
            Err(CatalogError::NoSuchKey) => Ok(true),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the suspects that only a backup has, and that hide the source's current object there.
    async fn hiding_versions(
        &self,
        suspects: &[VersionCoordinate],
        local: &[VersionStatus],
    ) -> Result<Vec<VersionCoordinate>, ExactError> {
        let Some(rules) = &self.scope.rules else { return Ok(Vec::new()) };
        let settings = &self.bucket.settings;
        // Such a version may still arrive from the home or from a failed site.
        let is_complete = settings.is_home()
            && settings.placement.as_deref().is_none_or(|it| it.failed.is_empty());
        let has_versions = self.bucket.is_versioned() && self.subject == Subject::Objects;
        if !is_complete || !has_versions {
            return Ok(Vec::new());
        }
        let mut newer = selected(suspects, local.iter().map(|it| it.digest.is_none()));
        if !self.is_backup() {
            let reads: Vec<_> = newer
                .iter()
                .map(|it| {
                    Box::pin(self.catalog.exact_replication().would_hide_current(
                        self.bucket,
                        it,
                        rules,
                    ))
                })
                .collect();
            let are_newer = try_join_all(reads).await?;
            newer = selected(&newer, are_newer.into_iter());
        }
        if newer.is_empty() {
            return Ok(newer);
        }
        let (scope, versions) = (self.scope.clone(), newer.clone());
        let request = Request::Inspect { scope, versions, omits_withdrawn: true };
        let remote = self.remote_statuses(&request, newer.len()).await?;
        Ok(selected(&newer, remote.iter().map(|it| it.digest.is_some())))
    }

    /// Returns the versions that all other sites lack, or `None` if one of them does not respond. An
    /// active site, or one that has taken over, delivers its writes to the peer even while it cannot
    /// reach this site.
    #[boxed]
    async fn absent_at_other_sites(
        &self,
        mut versions: Vec<VersionCoordinate>,
    ) -> Option<Vec<VersionCoordinate>> {
        for site in self.bucket.settings.subscriptions.of(Purpose::Site) {
            if versions.is_empty() {
                break;
            }
            let request = Request::Inspect {
                scope: DigestScope { prefix: self.scope.prefix.clone(), rules: None },
                versions: versions.clone(),
                omits_withdrawn: false,
            };
            let copy = self.sites?.copy_at(self.bucket, &site.target);
            versions = match copy.call(self.catalog, &request, None).await.ok()? {
                Reply::Inspected(found) if found.len() == versions.len() => {
                    selected(&versions, found.iter().map(|it| it.digest.is_none()))
                }
                _ => return None,
            };
        }
        Some(versions)
    }

    /// Returns whether a backup has all local values of an entry, and others, such as the last
    /// increments of a destroyed site. Entries merge, so no repair could remove those.
    async fn has_only_additions(&self, entry: &VersionCoordinate) -> Result<bool, ExactError> {
        if self.subject != Subject::Entries || self.scope.rules.is_none() {
            return Ok(false);
        }
        let local = self.catalog.kv().digest_of_known(self.bucket, &entry.key, None).await?;
        let Some((known, digest)) = local else { return Ok(false) };
        let (scope, entries) = (self.scope.clone(), vec![entry.clone()]);
        let request = Request::InspectEntries { scope, entries, known: Some(known) };
        Ok(self.remote_statuses(&request, 1).await?.iter().all(|it| it.digest == Some(digest)))
    }

    /// Reads the suspects again. The local side is read before and after the peer, so that a write
    /// that is delivered between two reads does not appear as a difference.
    async fn confirm(
        &self,
        suspects: Vec<VersionCoordinate>,
        tally: &mut Tally,
    ) -> Result<(), ExactError> {
        let before = self.local_statuses(&suspects).await?;
        let request = self.inspection(suspects.clone());
        let remote = self.remote_statuses(&request, suspects.len()).await?;
        let hiding = Box::pin(self.hiding_versions(&suspects, &before)).await?;
        // A version that another site may have remains a difference, but it is not withdrawn.
        let mut withdrawable = Vec::new();
        if self.options.repair && self.peer.can_withdraw() && !tally.has_silent_site {
            let absent = self.absent_at_other_sites(hiding.clone()).await;
            tally.has_silent_site = absent.is_none();
            withdrawable = absent.unwrap_or_default();
        }
        let after = self.local_statuses(&suspects).await?;
        let statuses = before.into_iter().zip(remote).zip(after);
        for (suspect, ((ours, theirs), after)) in suspects.into_iter().zip(statuses) {
            let kind = match (ours.digest, theirs.digest) {
                (left, right) if left == right => continue,
                _ if ours.is_pending || theirs.is_pending || ours != after => {
                    tally.result.pending += 1;
                    continue;
                }
                (_, None) => DifferenceKind::Missing,
                (None, _) if !hiding.contains(&suspect) => DifferenceKind::Extra,
                _ => DifferenceKind::Different,
            };
            if withdrawable.contains(&suspect) {
                let id = self.subscription.id;
                self.catalog
                    .exact_replication()
                    .queue_withdrawal(self.bucket, &suspect, id)
                    .await?;
            }
            let is_replicated = kind == DifferenceKind::Extra
                || (kind == DifferenceKind::Different
                    && Box::pin(self.has_only_additions(&suspect)).await?);
            tally.unreplicated += u64::from(!is_replicated);
            let is_version = self.bucket.is_versioned() && self.subject == Subject::Objects;
            let version = is_version.then(|| suspect.id());
            self.record(Difference { key: suspect.key, version, kind }, tally).await?;
        }
        Ok(())
    }

    async fn record(&self, difference: Difference, tally: &mut Tally) -> Result<(), ExactError> {
        let (key, result) = (&difference.key, &mut tally.result);
        let sends_tombstone = self.subject == Subject::Entries && self.is_backup();
        if self.options.repair && (difference.kind != DifferenceKind::Extra || sends_tombstone) {
            let (id, versions) = (self.subscription.id, [difference.version]);
            match self.subject {
                Subject::Objects => {
                    Box::pin(self.catalog.queue_repair(self.bucket, key, id, &versions)).await?;
                }
                Subject::Entries => {
                    Box::pin(self.catalog.kv().queue_entry(self.bucket, key, id)).await?;
                }
            }
            result.queued += 1;
        }
        result.differing_versions += 1;
        if tally.last_key.replace(key.clone()).as_ref() != Some(key) {
            result.differing_keys += 1;
        }
        if result.differences.len() < self.options.listed_max {
            result.differences.push(difference);
        }
        Ok(())
    }
}
