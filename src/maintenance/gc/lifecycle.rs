//! The actions of lifecycle rules, which expire objects, delete noncurrent versions, abort incomplete
//! uploads, and move objects to other storage classes ([`transitions`](super::transitions)).
//!
//! The first live replica of a key lists its versions and uploads when the
//! [schedule](super::lifecycle_schedule) shows that the key is due. Every action uses the same code
//! path as a client request.
//!
//! The *rank* of a version is its [`VersionPosition`]: current, noncurrent, or a delete marker with
//! no older versions.
//!
//! # Failure cases
//! - *The object was overwritten after it was listed.* The deletion is conditional on the exact
//!   write that was listed.
//! - *A noncurrent version became current, another version became `null`, or a delete marker now
//!   hides a version.* The deletion checks that the version is the listed one and still has the
//!   same rank.
//! - *Two nodes scan one key because their liveness views or layouts differ.* Deletions are
//!   idempotent. An expired object does not get two delete markers, because the second deletion
//!   finds a different write.
//! - *A version is locked.* The version is retained, and is due again when its lock ends.
//! - *A replication target has not received a version.* The version is retained, as in S3.
//! - *A site with a copy is unreachable.* Expirations wait for it (`site_consent`).
//! - *This node's time is not confirmed.* The worker applies no rule.
//! - *A scan range has no quorum, or an action fails.* The scan continues with the remaining scan
//!   ranges and actions, and the next scan retries.
//! - *A key has many expired versions.* They are deleted one at a time, so a client write waits for
//!   at most one deletion.
//! - *A node crashes during a scan.* The remaining keys are still due.
//! - *The bucket is recreated, or its rules change.* The rules are read again for each page.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::handles::GarbageCollector;
use quorate_base::env::{Backlog, PerNode, UnixMillis, log, metrics, probe};
use quorate_base::ring::{Partition, ScanRange};
use quorate_base::types::{BucketId, Key};
use quorate_catalog::index::abort_time;
use quorate_catalog::operations::is_import_upload;
use quorate_catalog::stored::object_row;
use quorate_catalog::{
    Bypass, CatalogError, ListUploads, ListVersions, ListedVersion, Pace, Succession, VersionEntry,
    VersionsPage, WriteContext,
};
use quorate_cluster::membership::ConfirmedTime;
use quorate_cluster::tables::Outcome;
use quorate_registry::BucketRecord;
use quorate_registry::settings::lifecycle::{LifecycleSubject, VersionPosition, is_expired};
use quorate_registry::settings::{ChangeSource, Purpose, SiteAccess};
use quorate_store::earliest;

pub(super) static LIFECYCLE_ACTIONS: PerNode<prometheus::IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_lifecycle_actions_total",
        "Actions taken by lifecycle rules. The label 'what' is object, version or marker for an \
         expiration, upload for an abort, moved for a transition, or postponed for an expiration \
         that waits for another site.",
        &["what"],
    )
});

/// The number of versions that are listed before the rules are applied to them.
const PAGE_ENTRIES: usize = 1_000;
/// The size of the first page of a key. Replicas fill a page with longer keys of the same prefix.
const FIRST_PAGE_ENTRIES: usize = 16;
/// The size of the other pages of a key, which bounds the memory of concurrent listings.
const LATER_PAGE_ENTRIES: usize = 256;

/// The number of keys that are listed or expired concurrently.
const CONCURRENT_KEYS: usize = 64;
/// The number of consecutive failed listings after which a pass skips a partition.
const FAILED_LISTINGS_MAX: usize = 16;

/// The number of failures after which the rest of a page is skipped. Each failure may have taken a
/// full request timeout.
pub(super) const FAILURES_MAX: usize = 32;

/// The state that assigns a rank to each version of a key. Versions arrive newest first.
#[derive(Default)]
struct VersionRanker {
    key: Option<Key>,
    succession: Succession,
    /// Whether the current version has been listed. Only withdrawn versions precede it.
    has_current: bool,
    /// The current delete marker, as long as no other version has been listed.
    marker: Option<ListedVersion>,
}

impl VersionRanker {
    /// Adds the next version. Returns the versions whose rank is now known.
    fn push(&mut self, version: ListedVersion) -> Vec<(ListedVersion, VersionPosition)> {
        let (effective, mut ranked) = (version.effective, Vec::new());
        if self.key.as_ref() != Some(&version.head.key) {
            ranked = self.finish();
            *self = Self { key: Some(version.head.key.clone()), ..Self::default() };
        }
        if self.has_current || version.withdrawal.is_some() {
            self.marker = None;
            let rank = self.succession.pass_noncurrent(effective, version.withdrawal);
            ranked.push((version, rank));
            return ranked;
        }
        self.has_current = true;
        self.succession.pass_current(effective);
        match version.is_marker {
            true => self.marker = Some(version).filter(|_| self.succession.noncurrent == 0),
            false => ranked.push((version, VersionPosition::Current)),
        }
        ranked
    }

    /// Finishes the current key. Returns its delete marker if the key has no other version.
    fn finish(&mut self) -> Vec<(ListedVersion, VersionPosition)> {
        let marker = self.marker.take();
        marker.map(|marker| (marker, VersionPosition::LoneMarker)).into_iter().collect()
    }
}

/// Returns the properties of a version that lifecycle rules evaluate.
pub(super) fn lifecycle_subject(
    (version, rank): &(ListedVersion, VersionPosition),
) -> LifecycleSubject<'_> {
    let record = &version.head;
    let object = (!version.is_marker).then_some((record.size, &record.settings.tags));
    LifecycleSubject { key: record.key.as_str(), object, written: record.modified, rank: *rank }
}

/// Returns the rank of a withdrawn version that is newer than the current one. Its deletion may have
/// been malicious, so its noncurrent days start only when it would have expired as a current object.
pub(super) fn rank_above_current(
    bucket: &BucketRecord,
    subject: &LifecycleSubject<'_>,
    day: Duration,
) -> VersionPosition {
    let VersionPosition::Noncurrent { since, newer } = subject.rank else { return subject.rank };
    if subject.object.is_none() {
        return subject.rank;
    }
    let current = LifecycleSubject { rank: VersionPosition::Current, ..*subject };
    let end =
        earliest(|now| is_expired(&bucket.settings.lifecycle, &current, UnixMillis(now), day));
    VersionPosition::Noncurrent { since: since.max(UnixMillis(end)), newer }
}

/// Returns whether a version has expired and may be deleted. Object lock does not protect the
/// current version from expiring, because expiration only adds a delete marker.
fn is_due_to_expire(
    bucket: &BucketRecord,
    listed: &(ListedVersion, VersionPosition),
    (now, day): (UnixMillis, Duration),
) -> bool {
    let (version, rank) = listed;
    is_expired(&bucket.settings.lifecycle, &lifecycle_subject(listed), now, day)
        && (*rank == VersionPosition::Current
            || version.head.lock.check_deletion(Bypass::Nothing, now).is_ok())
}

/// Returns whether this site applies any rule to the versions of a bucket. A copy runs only
/// transitions, because it receives the expirations from the home.
fn acts_on_versions(bucket: &BucketRecord) -> bool {
    let settings = &bucket.settings;
    match settings.is_home() {
        true => settings.is_writable_home(),
        false => settings.lifecycle.iter().any(|rule| rule.enabled && rule.moves()),
    }
}

/// Logs the failures that the next scan will retry.
pub(super) fn log_failures(bucket: &BucketRecord, failures: &[CatalogError]) {
    if let Some(error) = failures.first() {
        let (bucket, failures) = (&bucket.name, failures.len());
        log::warn!(%bucket, failures, %error, "lifecycle actions failed and will be retried in the next scan");
    }
}

/// A listing of the versions of due keys.
struct Listing {
    keys: ScanRange,
    request: ListVersions,
    ranker: VersionRanker,
}

impl Listing {
    fn new(keys: ScanRange) -> Self {
        let request =
            ListVersions { prefix: keys.start.clone(), max: FIRST_PAGE_ENTRIES, ..<_>::default() };
        Self { keys, request, ranker: VersionRanker::default() }
    }

    /// Adds the versions of `page` to `ranked`, and returns the listing if it has another page.
    fn advance(
        mut self,
        page: VersionsPage,
        ranked: &mut Vec<(ListedVersion, VersionPosition)>,
    ) -> Option<Self> {
        for entry in page.entries {
            if let VersionEntry::Version(version) = entry {
                ranked.extend(self.ranker.push(*version));
            }
        }
        if page.next.is_none() {
            ranked.extend(self.ranker.finish());
        }
        (self.request.after_key, self.request.after_version) = page.next?;
        self.request.max = LATER_PAGE_ENTRIES;
        Some(self)
    }
}

/// The failures of one pass. Each may have taken a timeout, so the pass avoids repeating them.
#[derive(Default)]
pub(super) struct Obstacles {
    /// The partitions of each bucket whose expirations wait for another site.
    postponed: BTreeSet<(BucketId, Partition)>,
    /// The number of consecutive failed listings in each partition.
    failures: BTreeMap<Partition, usize>,
}

impl Obstacles {
    fn blocks(&self, keys: &ScanRange) -> bool {
        self.failures.get(&keys.partition).is_some_and(|count| *count >= FAILED_LISTINGS_MAX)
    }

    fn record<T>(&mut self, keys: &ScanRange, result: Result<T, CatalogError>) -> Option<T> {
        let earlier = self.failures.remove(&keys.partition).unwrap_or(0);
        if let Err(error) = &result {
            self.failures.insert(keys.partition, earlier + 1);
            if earlier == 0 {
                log::warn!(partition = %keys.partition, %error, "lifecycle listing failed and will be retried");
            }
        }
        result.ok()
    }
}

impl GarbageCollector {
    /// Applies the rules of a bucket to the keys whose versions or uploads are due.
    pub(super) async fn apply_rules(
        &self,
        bucket: BucketId,
        [versions, uploads]: [Vec<ScanRange>; 2],
        day: Duration,
        obstacles: &mut Obstacles,
    ) {
        let mut listings: Vec<Listing> = versions.into_iter().map(Listing::new).collect();
        while !listings.is_empty() {
            let Some(bucket) = self.bucket_with_rules(bucket).filter(|it| acts_on_versions(it))
            else {
                break;
            };
            let Ok(now) = self.catalog.coordinator().context().time().confirmed() else { return };
            let started = self.catalog.monotonic();
            let mut ranked = self.list_due(&bucket, &mut listings, obstacles).await;
            for listed in ranked.iter_mut().filter(|it| it.0.is_above_current) {
                listed.1 = rank_above_current(&bucket, &lifecycle_subject(listed), day);
            }
            Box::pin(self.apply_to_versions(&bucket, ranked, (now, day), obstacles)).await;
            if !listings.is_empty() {
                self.catalog.rest(Pace::of(Backlog::Lifecycle), started).await;
            }
        }
        for keys in uploads {
            if !obstacles.blocks(&keys) {
                let aborted = self.abort_incomplete_uploads(bucket, &keys, day).await;
                obstacles.record(&keys, aborted);
            }
        }
    }

    /// Returns about one page of versions, and leaves the unfinished listings in `listings`.
    async fn list_due(
        &self,
        bucket: &BucketRecord,
        listings: &mut Vec<Listing>,
        obstacles: &mut Obstacles,
    ) -> Vec<(ListedVersion, VersionPosition)> {
        let (mut ranked, mut unfinished) = (Vec::new(), Vec::new());
        while !listings.is_empty() && ranked.len() < PAGE_ENTRIES {
            let mut group = listings.split_off(listings.len().saturating_sub(CONCURRENT_KEYS));
            group.retain(|listing| !obstacles.blocks(&listing.keys));
            let reads: Vec<_> = group
                .iter()
                .map(|it| self.catalog.list_versions_in(bucket, Some(&it.keys), &it.request))
                .collect();
            let pages = join_all(reads).await;
            for (listing, page) in group.into_iter().zip(pages) {
                let page = obstacles.record(&listing.keys, page);
                unfinished.extend(page.and_then(|page| listing.advance(page, &mut ranked)));
            }
        }
        listings.extend(unfinished);
        ranked
    }

    /// Returns the current bucket record if this site applies any rule to the bucket.
    fn bucket_with_rules(&self, bucket: BucketId) -> Option<Arc<BucketRecord>> {
        let bucket = self.catalog.registry().bucket_by_id(bucket)?;
        let is_stored = bucket.settings.site_access != SiteAccess::Absent
            && self.catalog.registry().unready().is_none();
        (self.catalog.has_lifecycle_rules(&bucket) && is_stored).then_some(bucket)
    }

    async fn apply_to_versions(
        &self,
        bucket: &BucketRecord,
        ranked: Vec<(ListedVersion, VersionPosition)>,
        (now, day): (ConfirmedTime, Duration),
        Obstacles { postponed, .. }: &mut Obstacles,
    ) {
        let now = now.get();
        let is_due = |version: &_| is_due_to_expire(bucket, version, (now, day));
        let (mut due, retained): (Vec<_>, Vec<_>) = ranked.into_iter().partition(is_due);
        if !bucket.settings.is_home() {
            due.clear();
        }
        let Ok(layout) = self.catalog.coordinator().layout() else { return };
        let place =
            |it: &ListedVersion| (bucket.id, object_row(bucket, &it.head.key).partition(&layout));
        let count = due.len();
        loop {
            due.retain(|(version, _)| !postponed.contains(&place(version)));
            let Some((probe, _)) = due.first() else { break };
            match Box::pin(self.unconfirmed_site(bucket, probe)).await {
                Ok(None) => break,
                Ok(Some(site)) => {
                    log::warn!(bucket = %bucket.name, site, "postponed expirations because a site is not in sync");
                }
                Err(error) => log_failures(bucket, &[error]),
            }
            postponed.insert(place(probe));
        }
        LIFECYCLE_ACTIONS.with_label_values(&["postponed"]).inc_by((count - due.len()) as u64);
        self.expire_all(bucket, &due).await;
        self.transition_all(bucket, &retained, (now, day)).await;
    }

    /// Deletes the given versions, processing several keys concurrently.
    async fn expire_all(
        &self,
        bucket: &BucketRecord,
        versions: &[(ListedVersion, VersionPosition)],
    ) {
        let mut keys = versions.chunk_by(|(one, _), (next, _)| one.head.key == next.head.key);
        let mut in_flight = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            while in_flight.len() < CONCURRENT_KEYS
                && failures.len() < FAILURES_MAX
                && let Some(versions) = keys.next()
            {
                in_flight.push(Box::pin(self.expire_each(bucket, versions)));
            }
            let Some(expired) = in_flight.next().await else { break };
            failures.extend(expired.err());
        }
        log_failures(bucket, &failures);
    }

    /// Deletes versions of one key in order, and stops at the first failure.
    async fn expire_each(
        &self,
        bucket: &BucketRecord,
        versions: &[(ListedVersion, VersionPosition)],
    ) -> Result<(), CatalogError> {
        for (version, rank) in versions {
            self.expire(bucket, version, *rank).await?;
        }
        Ok(())
    }

    async fn expire(
        &self,
        bucket: &BucketRecord,
        version: &ListedVersion,
        rank: VersionPosition,
    ) -> Result<(), CatalogError> {
        let Some(deletion) = version.expiry(rank) else { return Ok(()) };
        if Box::pin(self.awaits_replication(bucket, version)).await? {
            return Ok(());
        }
        let label = match rank {
            VersionPosition::Current => "object",
            VersionPosition::LoneMarker | VersionPosition::Noncurrent { .. }
                if version.is_marker =>
            {
                "marker"
            }
            VersionPosition::LoneMarker | VersionPosition::Noncurrent { .. } => "version",
        };
        let catalog = self.catalog.with_context(WriteContext::of(ChangeSource::Lifecycle));
        match catalog.delete_object(bucket, &version.head.key, deletion).await {
            Ok(_) => {
                LIFECYCLE_ACTIONS.with_label_values(&[label]).inc();
                probe::sometimes("a lifecycle rule expires a version");
                Ok(())
            }
            // The version was overwritten, deleted or locked.
            Err(CatalogError::ConditionFailed | CatalogError::NoSuchKey | CatalogError::Locked) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns whether a replication target has yet to receive `version`.
    async fn awaits_replication(
        &self,
        bucket: &BucketRecord,
        version: &ListedVersion,
    ) -> Result<bool, CatalogError> {
        let targets = || bucket.settings.subscriptions.of(Purpose::Replication);
        if version.is_marker || targets().next().is_none() {
            return Ok(false);
        }
        let id = bucket.is_versioned().then_some(version.id);
        let outbox = self.catalog.read_object_row(bucket, &version.head.key).await?.row;
        let outbox = outbox.and_then(|row| row.outbox);
        Ok(outbox.is_some_and(|outbox| targets().any(|target| outbox.is_pending(target.id, id))))
    }

    async fn abort_incomplete_uploads(
        &self,
        bucket: BucketId,
        scan_range: &ScanRange,
        day: Duration,
    ) -> Result<(), CatalogError> {
        let mut request = ListUploads {
            prefix: scan_range.start.clone(),
            max: FIRST_PAGE_ENTRIES,
            ..ListUploads::default()
        };
        loop {
            let Some(bucket) = self.bucket_with_rules(bucket) else { return Ok(()) };
            let now = self.catalog.coordinator().context().confirmed_time().get();
            let default_expiry = self.catalog.default_upload_expiry();
            if bucket.settings.site_access != SiteAccess::Writable {
                return Ok(());
            }
            let mut page =
                self.catalog.uploads().list_in(&bucket, Some(scan_range), &request).await?;
            // A copy that takes longer than the rule allows would otherwise never finish.
            let is_importing = bucket.settings.subscriptions.of(Purpose::Import).next().is_some();
            page.uploads.retain(|it| !(is_importing && is_import_upload(it.upload)));
            let mut failures = Vec::new();
            for upload in page.uploads {
                let key_and_start = (upload.key.as_str(), upload.initiated);
                if failures.len() >= FAILURES_MAX
                    || abort_time(&bucket, key_and_start, day, default_expiry)
                        .is_none_or(|(end, _)| now < end)
                {
                    continue;
                }
                match self.catalog.uploads().abort(&bucket, &upload.key, upload.upload).await {
                    Ok(_) => LIFECYCLE_ACTIONS.with_label_values(&["upload"]).inc(),
                    Err(CatalogError::NoSuchUpload) => {}
                    // The outcome may remain unknown permanently, so do not warn about it in every
                    // scan.
                    Err(error @ CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {
                        log::debug!(upload = %upload.upload, %error, "abort of an expired upload ended with an unknown outcome");
                    }
                    Err(error) => failures.push(error),
                }
            }
            log_failures(&bucket, &failures);
            let Some(next) = page.next else { return Ok(()) };
            (request.after_key, request.after_upload) = next;
        }
    }
}
