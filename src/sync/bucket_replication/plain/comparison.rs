//! Comparison of a bucket's current objects with a plain S3 destination.
//!
//! The comparison merges both listings and holds one page of each. A key whose size or ETag differs
//! is only a suspect: it is read again on both sides, so that neither a concurrent write nor a
//! destination that computes other ETags causes a false report. The same holds for a key that the
//! destination lists out of byte order or not at all. Listings do not show tags, so every
//! tagged object is a suspect too. While the destination reports lost data, every object is a
//! suspect, and its replica is downloaded.

use std::cmp::Ordering;
use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;

use crate::bucket_replication::ListingCursor;
use crate::bucket_replication::backfill::common_prefix;
use crate::bucket_replication::rejections::Rejections;
use crate::bucket_replication::reports::{ReplicaComparison, ReplicaDifference, ReplicaMismatch};
use quorate_base::types::Key;
use quorate_catalog::{Catalog, ListEntry, ListObjects, ObjectRecord, ReplicationStatus};
use quorate_network::client::s3::{ListQuery, RemoteError, RemoteObject, S3Client};
use quorate_registry::BucketRecord;
use quorate_registry::settings::{ReplicationRule, Subscription, Tags};

use super::attributes::has_tags_of;
use super::evidence::{confirm_absence, is_denied, is_unsupported, lacks_data};
use super::headers::{digest, is_replica_of};
use super::{PlainError, Remote, existing};

/// The number of objects in one page of the local listing.
const PAGE_OBJECTS: usize = 1000;

/// The number of suspects that are read again concurrently.
const CONCURRENT_SUSPECTS: usize = 16;

/// The number of consecutive empty pages after which the destination is considered faulty.
const EMPTY_PAGES_MAX: usize = 10_000;

/// The result of reading a suspect again.
enum Finding {
    Equal,
    Pending,
    Retained,
    Differs(ReplicaMismatch),
}

#[derive(Default)]
struct LocalListing {
    objects: VecDeque<ObjectRecord>,
    after: Bytes,
    has_ended: bool,
}

#[derive(Default)]
struct RemoteListing {
    objects: VecDeque<RemoteObject>,
    cursor: ListingCursor,
    /// The greatest key of the destination that the merge has passed.
    last_key: String,
    has_ended: bool,
}

impl RemoteListing {
    /// Advances the merge to `key`, and returns whether the merge was already beyond that key.
    fn pass(&mut self, key: &str) -> bool {
        let is_late = key <= self.last_key.as_str();
        if !is_late {
            key.clone_into(&mut self.last_key);
        }
        is_late
    }
}

struct Comparer<'a> {
    catalog: &'a Catalog,
    client: &'a S3Client,
    bucket: &'a BucketRecord,
    subscription: &'a Subscription,
    /// The number of versions whose data the destination reports as lost.
    damaged: u64,
}

/// Compares both sides, and adds the findings to `result`. If `result` requests a repair, the
/// objects that the destination lacks or stores differently are queued.
pub(in crate::bucket_replication) async fn compare(
    catalog: &Catalog,
    client: &S3Client,
    (bucket, subscription): (&BucketRecord, &Subscription),
    damaged: u64,
    result: &mut ReplicaComparison,
) -> Result<(), PlainError> {
    let comparer = Comparer { catalog, client, bucket, subscription, damaged };
    let (mut local, mut remote) = (LocalListing::default(), RemoteListing::default());
    let mut suspects = Vec::new();
    let has_rejections = Rejections::of(catalog.registry(), bucket, subscription).exist();
    loop {
        comparer.fill_local(&mut local).await?;
        comparer.fill_remote(&mut remote).await?;
        let order = match (local.objects.front(), remote.objects.front()) {
            (None, None) => return comparer.confirm(&suspects, result).await,
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (Some(ours), Some(theirs)) => ours.key.as_str().cmp(&theirs.key),
        };
        let ours = if order.is_le() { local.objects.pop_front() } else { None };
        let theirs = if order.is_ge() { remote.objects.pop_front() } else { None };
        let is_late = theirs.as_ref().is_some_and(|it| remote.pass(&it.key));
        match (ours, theirs) {
            (Some(ours), theirs) if comparer.rule(&ours.key, &ours.settings.tags).is_some() => {
                result.source_objects += 1;
                result.destination_objects += u64::from(theirs.is_some());
                if theirs.is_none_or(|it| it.size != ours.size || it.etag != ours.etag)
                    || !ours.settings.tags.is_empty()
                    || damaged > 0
                    || (has_rejections && comparer.has_failed(&ours.key).await?)
                {
                    suspects.push(ours.key);
                }
            }
            (None, Some(theirs)) => {
                let Ok(key) = Key::new(theirs.key) else { continue };
                // The merge has already treated a local object with this key as a suspect.
                let passed = if is_late { comparer.current(&key).await? } else { None };
                let tags = passed.as_ref().map(|it| it.settings.tags.clone()).unwrap_or_default();
                if comparer.rule(&key, &tags).is_some() {
                    result.destination_objects += 1;
                    suspects.extend(passed.is_none().then_some(key));
                }
            }
            _ => {}
        }
        if suspects.len() >= CONCURRENT_SUSPECTS {
            comparer.confirm(&std::mem::take(&mut suspects), result).await?;
        }
    }
}

impl Comparer<'_> {
    fn rule(&self, key: &Key, tags: &Tags) -> Option<&ReplicationRule> {
        ReplicationRule::applicable(self.subscription.replication_rules(), key.as_str(), tags)
    }

    async fn fill_local(&self, listing: &mut LocalListing) -> Result<(), PlainError> {
        while listing.objects.is_empty() && !listing.has_ended {
            let prefix = Bytes::copy_from_slice(common_prefix(self.subscription).as_bytes());
            let after = listing.after.clone();
            let request = ListObjects { prefix, delimiter: None, after, max: PAGE_OBJECTS };
            let page = self.catalog.list_objects(self.bucket, &request).await?;
            listing.objects.extend(page.entries.into_iter().filter_map(|entry| match entry {
                ListEntry::Object(record) => Some(record),
                ListEntry::CommonPrefix(_) => None,
            }));
            listing.has_ended = page.next.is_none();
            listing.after = page.next.unwrap_or_default();
        }
        Ok(())
    }

    async fn fill_remote(&self, listing: &mut RemoteListing) -> Result<(), RemoteError> {
        for _ in 0..EMPTY_PAGES_MAX {
            if !listing.objects.is_empty() || listing.has_ended {
                return Ok(());
            }
            let prefix = common_prefix(self.subscription);
            let continuation = listing.cursor.token();
            let query = ListQuery { prefix, continuation, ..ListQuery::default() };
            let page = self.client.list_objects(query).await?;

            listing.objects = page.objects.into();
            listing.has_ended = page.next.is_none();
            listing.cursor = listing.cursor.follow(page.next)?.unwrap_or_default();
        }
        Err(RemoteError::Malformed("the listing does not end".to_owned()))
    }

    async fn confirm(
        &self,
        keys: &[Key],
        result: &mut ReplicaComparison,
    ) -> Result<(), PlainError> {
        let mut reads = Vec::new();
        for key in keys {
            reads.push(self.examine(key).boxed());
        }
        let (findings, mut repairs) = (try_join_all(reads).await?, Vec::new());
        for (key, finding) in keys.iter().zip(findings) {
            match finding {
                Finding::Equal => {}
                Finding::Pending => result.pending += 1,
                Finding::Retained => result.retained += 1,
                Finding::Differs(kind) => {
                    if result.repair && kind != ReplicaMismatch::Extra {
                        let (bucket, id) = (self.bucket, self.subscription.id);
                        repairs.push(self.catalog.queue_existing(bucket, key, id, &[None]).boxed());
                    }
                    let key = key.as_str().to_owned();
                    result.add(ReplicaDifference { key, version_id: None, kind });
                }
            }
        }
        result.queued += try_join_all(repairs).await?.len() as u64;
        Ok(())
    }

    async fn examine(&self, key: &Key) -> Result<Finding, PlainError> {
        if self.is_pending(key).await? {
            return Ok(Finding::Pending);
        }
        let ours = self.current(key).await?;
        let remote = Remote::read(self.client, key.as_str()).await?;
        let kind = match (&ours, remote.head()) {
            (None, None) if matches!(remote, Remote::Absent) => {
                return match confirm_absence(self.client, key.as_str(), None).await {
                    Err(PlainError::Changed) => Ok(Finding::Pending),
                    confirmed => confirmed.map(|()| Finding::Equal),
                };
            }
            (None, None) => return Ok(Finding::Equal),
            (Some(ours), Some(theirs)) if is_replica_of(theirs, ours) => {
                if self.has_same_tags(ours).boxed().await?
                    && !self.has_failed(key).await?
                    && !(self.damaged > 0 && lacks_data(self.client, key.as_str()).await)
                {
                    return Ok(Finding::Equal);
                }
                ReplicaMismatch::Different
            }
            (Some(_), Some(_)) => ReplicaMismatch::Different,
            (Some(_), None) => ReplicaMismatch::Missing,
            (None, Some(_)) => match self.rule(key, &Tags::default()) {
                Some(rule) if rule.delete_markers => ReplicaMismatch::Extra,
                _ => return Ok(Finding::Retained),
            },
        };
        let state = |record: ObjectRecord| (digest(&record), record.settings.tags);
        let has_changed =
            self.current(key).await?.map(state) != ours.map(state) || self.is_pending(key).await?;
        Ok(if has_changed { Finding::Pending } else { Finding::Differs(kind) })
    }

    async fn has_same_tags(&self, record: &ObjectRecord) -> Result<bool, PlainError> {
        if record.settings.tags.is_empty() {
            return Ok(true);
        }
        match self.client.get_tags(record.key.as_str(), None).await {
            Err(error) if is_unsupported(&error) || error.is_missing_object() => Ok(false),
            // Credentials that may write tags need not be allowed to read them.
            Err(error) if is_denied(&error) => Ok(true),
            stored => Ok(has_tags_of(&stored?, record)),
        }
    }

    /// Returns whether the latest delivery of the current object failed permanently.
    async fn has_failed(&self, key: &Key) -> Result<bool, PlainError> {
        let found =
            existing(self.catalog.head_with_delivery(self.bucket, key, None).boxed().await)?;
        let status = found.and_then(|(record, _, it)| it.status_for(self.subscription, &record));
        Ok(status == Some(ReplicationStatus::Failed))
    }

    async fn is_pending(&self, key: &Key) -> Result<bool, PlainError> {
        Ok(self.catalog.has_later_change(self.bucket, key, self.subscription.id, 0).boxed().await?)
    }

    async fn current(&self, key: &Key) -> Result<Option<ObjectRecord>, PlainError> {
        let found = self.catalog.head_object(self.bucket, key, None).boxed().await;
        Ok(existing(found)?.map(|(record, _)| record))
    }
}
