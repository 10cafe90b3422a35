//! Lifecycle: expires objects, deletes old versions, aborts forgotten uploads, and moves what is cold to other storage
//! classes ([`transitions`](super::transitions)), as owners' rules say.
//!
//! Each index shard of a bucket is looked after by the first of its owners that is up, in scans of their
//! own; uploads by who looks after the first shard. Whatever is done is done as a client would do it.
//!
//! # What can go wrong, and what answers it
//! - *The object was written anew since it was seen.* It is deleted only if it is the very write that was
//!   seen.
//! - *An old version became current again, another is called `null`, a delete marker hides something.* What
//!   is to be deleted is looked at again: it must be the version that was seen, and stand where it stood.
//! - *Two nodes look after one shard, because they see different nodes up.* What is deleted twice is
//!   deleted once: an expired object does not get two delete markers, for the second finds another write.
//! - *A version is locked.* It stays; the next look comes to it again.
//! - *This node's clock is ahead.* It goes by its peers' (`Site::time_of_day`).
//! - *A shard has no quorum, something cannot be ended now.* The rest goes on; the next look comes to it again.
//! - *A key has many versions that are over.* They go one after the other, so that its writers wait for one at most.
//! - *A node dies in the middle.* The next look begins from the start.
//! - *Another bucket of that name, or other rules.* Rules are read for each page.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::catalog::error::CatalogError;
use crate::catalog::locks::Bypass;
use crate::catalog::uploads::ListUploads;
use crate::catalog::versions::{ListVersions, ListedVersion, VersionEntry};
use crate::directory::settings::lifecycle::{Aging, Rank, common_prefix, is_over, is_upload_over};
use crate::directory::{BucketRecord, shards};
use crate::env::{Next, Step, UnixMillis, Worker, metrics, probe};
use crate::replication::{Level, Outcome};
use crate::types::{BucketId, Key};

use super::handle::GarbageCollector;

pub(super) static EXPIRED: LazyLock<prometheus::IntCounterVec> = LazyLock::new(|| {
    metrics::counters(
        "quorate_lifecycle_actions_total",
        "What lifecycle rules ended (objects, versions, delete markers, uploads), and what they moved.",
        &["what"],
    )
});

/// So often in a day each bucket is looked through, and the shortest pause before that.
const LOOKS_PER_DAY: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Versions, or uploads, that are looked at in one go.
const PAGE: usize = 1_000;

/// Keys whose versions are deleted at once.
const AT_ONCE: usize = 16;

/// So many failures end a page: each may have taken as long as a request may.
pub(super) const FAILURES_MAX: usize = 32;

/// The versions of one key while they are listed, newest first.
#[derive(Default)]
struct Walk {
    key: Option<Key>,
    /// When the version above the next one was written, and how many were replaced after it.
    above: Option<(UnixMillis, u32)>,
    /// A delete marker that has nothing below it so far.
    marker: Option<ListedVersion>,
}

impl Walk {
    /// Takes the next version; what can be judged now comes back with its rank.
    fn take(&mut self, version: ListedVersion) -> Vec<(ListedVersion, Rank)> {
        let modified = version.head.modified;
        if self.key.as_ref() != Some(&version.head.key) {
            let mut judged = self.end();
            self.key = Some(version.head.key.clone());
            self.above = Some((modified, 0));
            match version.is_marker {
                true => self.marker = Some(version),
                false => judged.push((version, Rank::Current)),
            }
            return judged;
        }
        self.marker = None;
        let (since, newer) = self.above.unwrap_or((modified, 0));
        self.above = Some((modified, newer.saturating_add(1)));
        vec![(version, Rank::Noncurrent { since, newer })]
    }

    /// The version that is left to judge when no more come.
    fn end(&mut self) -> Vec<(ListedVersion, Rank)> {
        let marker = self.marker.take();
        marker.map(|marker| (marker, Rank::LoneMarker)).into_iter().collect()
    }
}

/// A version as rules look at it.
pub(super) fn aging((version, rank): &(ListedVersion, Rank)) -> Aging<'_> {
    let head = &version.head;
    let object = (!version.is_marker).then_some((head.size, &head.settings.tags));
    Aging { key: head.key.as_str(), object, written: head.modified, rank: *rank }
}

/// Whether a version has had its time, and may be deleted. An object that is only hidden may be locked.
fn is_to_end(
    bucket: &BucketRecord,
    listed: &(ListedVersion, Rank),
    (now, day): (UnixMillis, Duration),
) -> bool {
    let (version, rank) = listed;
    is_over(&bucket.settings.lifecycle, &aging(listed), now, day)
        && (*rank == Rank::Current
            || version.head.lock.allow_deletion(Bypass::Nothing, now).is_ok())
}

/// Says that something stays until the next look.
pub(super) fn tell_left(bucket: &BucketRecord, left: &[CatalogError]) {
    if let Some(error) = left.first() {
        let (bucket, left) = (&bucket.name, left.len());
        tracing::warn!(%bucket, left, %error, "what has had its time could not be ended yet");
    }
}

impl GarbageCollector {
    /// Follows lifecycle rules, by days of that length.
    pub(in crate::catalog) fn lifecycle(&self, day: Duration) -> Worker {
        let step: Step<(Self, Duration)> = |(gc, day)| {
            async move {
                gc.look_through_all(*day).await;
                Some(Next::after((*day / LOOKS_PER_DAY).max(PAUSE_MIN)))
            }
            .boxed()
        };
        // Soon after the start, for nodes that never live through a whole pause.
        let first = (day / LOOKS_PER_DAY / LOOKS_PER_DAY).max(PAUSE_MIN);
        Worker::new("lifecycle", Next::after(first), (self.clone(), day), step)
    }

    async fn look_through_all(&self, day: Duration) {
        for bucket in self.catalog.directory.buckets() {
            if let Err(error) = self.look_through(bucket.id, day).await {
                tracing::warn!(bucket = %bucket.name, %error, "lifecycle rules wait for the next look");
            }
        }
    }

    /// Looks through the shards of a bucket that are this node's to look after.
    async fn look_through(&self, bucket: BucketId, day: Duration) -> Result<(), CatalogError> {
        let Some(bucket) = self.with_rules(bucket) else { return Ok(()) };
        for (number, shard) in shards(&bucket).into_iter().enumerate() {
            if self.catalog.first_living_owner(&bucket, &shard)?
                != Some(self.catalog.coordinator.site().node)
            {
                continue;
            }
            let expired = self.expire_versions(&bucket, shard, day).await;
            let aborted = if number == 0 {
                self.abort_forgotten_uploads(bucket.id, day).await
            } else {
                Ok(())
            };
            for error in [expired, aborted].into_iter().filter_map(Result::err) {
                tracing::warn!(bucket = %bucket.name, %error, "a part of a bucket waits for the next look");
            }
        }
        Ok(())
    }

    /// A bucket as it is now, if it has rules to be followed.
    fn with_rules(&self, bucket: BucketId) -> Option<Arc<BucketRecord>> {
        let bucket = self.catalog.directory.bucket_by_id(bucket)?;
        let has_rules = bucket.settings.lifecycle.iter().any(|rule| rule.enabled);
        (bucket.level == Level::Strong && has_rules).then_some(bucket)
    }

    async fn expire_versions(
        &self,
        bucket: &BucketRecord,
        shard: Bytes,
        day: Duration,
    ) -> Result<(), CatalogError> {
        let prefix = common_prefix(&bucket.settings.lifecycle).to_owned().into();
        let mut request = ListVersions { prefix, max: PAGE, ..ListVersions::default() };
        let mut walk = Walk::default();
        loop {
            let Some(bucket) = self.with_rules(bucket.id) else { return Ok(()) };
            let now = self.catalog.coordinator.site().time_of_day();
            let page =
                self.catalog.list_versions_in(&bucket, vec![shard.clone()], &request).await?;
            let mut judged = Vec::new();
            for entry in page.entries {
                if let VersionEntry::Version(version) = entry {
                    judged.extend(walk.take(*version));
                }
            }
            if page.next.is_none() {
                judged.extend(walk.end());
            }
            let is_over = |version: &_| is_to_end(&bucket, version, (now, day));
            let (over, left): (Vec<_>, Vec<_>) = judged.into_iter().partition(is_over);
            self.expire_all(&bucket, &over).await;
            self.move_all(&bucket, &left, (now, day)).await;
            let Some((key, version)) = page.next else { return Ok(()) };
            (request.after_key, request.after_version) = (key, version);
            let pause = u64::from(self.catalog.coordinator.replica().pause_millis());
            self.catalog.coordinator.site().clock.sleep(Duration::from_millis(pause)).await;
        }
    }

    /// Deletes these versions, those of some keys at once.
    async fn expire_all(&self, bucket: &BucketRecord, versions: &[(ListedVersion, Rank)]) {
        let mut keys = versions.chunk_by(|(one, _), (next, _)| one.head.key == next.head.key);
        let mut under_way = FuturesUnordered::new();
        let mut left = Vec::new();
        loop {
            while under_way.len() < AT_ONCE
                && left.len() < FAILURES_MAX
                && let Some(versions) = keys.next()
            {
                under_way.push(Box::pin(self.expire_each(bucket, versions)));
            }
            let Some(expired) = under_way.next().await else { break };
            left.extend(expired.err());
        }
        tell_left(bucket, &left);
    }

    /// Deletes versions of one key, until one cannot be deleted.
    async fn expire_each(
        &self,
        bucket: &BucketRecord,
        versions: &[(ListedVersion, Rank)],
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
        rank: Rank,
    ) -> Result<(), CatalogError> {
        let Some(deletion) = version.expiry(rank) else { return Ok(()) };
        let what = match rank {
            Rank::Current => "object",
            Rank::LoneMarker | Rank::Noncurrent { .. } if version.is_marker => "marker",
            Rank::LoneMarker | Rank::Noncurrent { .. } => "version",
        };
        match self.catalog.delete_object(bucket, &version.head.key, deletion).await {
            Ok(_) => {
                EXPIRED.with_label_values(&[what]).inc();
                probe::sometimes("a lifecycle rule ends something");
                Ok(())
            }
            // It was written anew, or must stay.
            Err(CatalogError::ConditionFailed | CatalogError::NoSuchKey | CatalogError::Locked) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    async fn abort_forgotten_uploads(
        &self,
        bucket: BucketId,
        day: Duration,
    ) -> Result<(), CatalogError> {
        let mut request = ListUploads { max: PAGE, ..ListUploads::default() };
        loop {
            let Some(bucket) = self.with_rules(bucket) else { return Ok(()) };
            let now = self.catalog.coordinator.site().time_of_day();
            let rules = &bucket.settings.lifecycle;
            if !rules.iter().any(|rule| rule.enabled && rule.abort_uploads.is_some()) {
                return Ok(());
            }
            let page = self.catalog.uploads().list(&bucket, &request).await?;
            let mut left = Vec::new();
            for upload in page.uploads {
                let begun = (upload.key.as_str(), upload.initiated);
                if left.len() >= FAILURES_MAX || !is_upload_over(rules, begun, now, day) {
                    continue;
                }
                match self.catalog.uploads().abort(&bucket, &upload.key, upload.upload).await {
                    Ok(_) => EXPIRED.with_label_values(&["upload"]).inc(),
                    Err(CatalogError::NoSuchUpload) => {}
                    // So it may be for ever: that is no news at each look.
                    Err(error @ CatalogError::Unavailable { outcome: Outcome::Unknown, .. }) => {
                        tracing::debug!(upload = %upload.upload, %error, "nobody can tell what became of an old upload");
                    }
                    Err(error) => left.push(error),
                }
            }
            tell_left(&bucket, &left);
            let Some(next) = page.next else { return Ok(()) };
            (request.after_key, request.after_upload) = next;
        }
    }
}
