//! Digests of objects and versions, by which two clusters compare a bucket. A digest covers only
//! what clients see, so it does not depend on the layout, the storage class or the encryption.

use std::cmp::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::handles::{ChangeDelivery, ExactReplication};
use quorate_base::codec::{Crc32c, encode_message};
use quorate_base::env::UnixMillis;
use quorate_base::types::{Key, SortedMap, SortedSet};
use quorate_catalog::operations::{ReplicationParams, version_row};
use quorate_catalog::stored::OutboxRow;
use quorate_catalog::{
    CatalogError, ListVersions, ObjectRecord, VersionEntry, VersionId, VersionName, Withdrawal,
};
use quorate_cluster::tables::ReadDetail;
use quorate_macros::boxed;
use quorate_registry::BucketRecord;
use quorate_registry::settings::{Purpose, ReplicationRule, SubscriptionId, Tags};
use quorate_values::Values;

use super::admission::ReplicaSender;
use super::change::ReplicaError;
use super::receiver::ReplicaReceiver;

/// The number of leaves into which the keys of a bucket are hashed.
const LEAF_COUNT: u16 = 1024;

/// The number of versions that one listing reads.
const PAGE_VERSIONS: usize = 1000;

/// The time after which a scan returns its progress.
const SCAN_TIME: Duration = Duration::from_secs(2);

/// The maximum number of versions whose status one request reads.
pub const INSPECTED_VERSIONS_MAX: usize = 64;

/// The number of statuses that are read concurrently.
const CONCURRENT_READS: usize = 8;

/// The maximum number of rules of a replication configuration.
const RULES_MAX: usize = 1000;

/// The sums of the digests of all versions, by the hash of their key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaves(Vec<u128>);

impl Default for Leaves {
    fn default() -> Self {
        Self(vec![0; LEAF_COUNT.into()])
    }
}

impl Leaves {
    /// Adds the versions of `other`.
    pub fn merge(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(sum, more)| *sum = sum.wrapping_add(*more));
    }

    /// Returns the indexes of the leaves that differ from those of `other`.
    pub fn differing(&self, other: &Self) -> Vec<u16> {
        let pairs = (0..LEAF_COUNT).zip(self.0.iter().zip(&other.0));
        pairs.filter(|(_, (ours, theirs))| ours != theirs).map(|(index, _)| index).collect()
    }

    /// Encodes the leaves as 16 KiB.
    pub fn to_bytes(&self) -> Bytes {
        self.0.iter().flat_map(|sum| sum.to_be_bytes()).collect()
    }

    /// Decodes the result of [`Leaves::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (sums, rest) = bytes.as_chunks::<16>();
        (sums.len() == usize::from(LEAF_COUNT) && rest.is_empty())
            .then(|| Self(sums.iter().map(|sum| u128::from_be_bytes(*sum)).collect()))
    }
}

fn leaf_of(key: &Key) -> u16 {
    let [low, high, ..] = Crc32c::of(key.as_bytes()).0.to_le_bytes();
    u16::from_le_bytes([low, high]) % LEAF_COUNT
}

/// The identity of a version. Coordinates sort like a listing: by key, and then newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionCoordinate {
    /// The object key.
    pub key: Key,
    pub(super) name: VersionName,
    is_null: bool,
}

impl VersionCoordinate {
    /// Returns the coordinate that no version of `key` follows.
    const fn end_of(key: Key) -> Self {
        Self { key, name: VersionName::FIRST, is_null: true }
    }

    /// Returns the version ID.
    pub const fn id(&self) -> VersionId {
        if self.is_null { VersionId::Null } else { VersionId::Named(self.name) }
    }
}

impl Ord for VersionCoordinate {
    fn cmp(&self, other: &Self) -> Ordering {
        (&self.key, other.name, self.is_null).cmp(&(&other.key, self.name, other.is_null))
    }
}

impl PartialOrd for VersionCoordinate {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The digest of one version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionDigest {
    /// The version.
    pub coordinate: VersionCoordinate,
    digest: [u8; 16],
}

/// The current state of one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionStatus {
    /// The digest, or `None` if the version does not exist or is out of scope.
    pub digest: Option<[u8; 16]>,
    /// Whether a change of the version may be pending for the other side.
    pub is_pending: bool,
}

/// The versions and the fields that a comparison covers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DigestScope {
    /// The prefix of the keys.
    pub prefix: String,
    /// The rules of bucket replication. Without rules, the comparison covers all versions with
    /// their owners, ACLs and locks.
    pub rules: Option<Vec<ReplicationRule>>,
}

impl DigestScope {
    /// Returns the digest of a version, or `None` if it is out of scope. A marker has no `object`.
    fn digest_of(
        &self,
        coordinate: &VersionCoordinate,
        modified: UnixMillis,
        object: Option<&ObjectRecord>,
        withdrawal: Option<Withdrawal>,
    ) -> Result<Option<[u8; 16]>, CatalogError> {
        let no_tags = Tags::default();
        let tags = object.map_or(&no_tags, |object| &object.settings.tags);
        if let Some(rules) = &self.rules {
            let rule = ReplicationRule::applicable(rules, coordinate.key.as_str(), tags);
            if !rule.is_some_and(|rule| object.is_some() || rule.delete_markers) {
                return Ok(None);
            }
        }
        let data = object.map(|it| (it.size, &it.etag, &it.headers, &it.checksums, &it.parts));
        let access = object.filter(|_| self.rules.is_none());
        let access = access.map(|it| (&it.settings.owner, &it.settings.acl, it.lock));
        let tags: SortedMap<&str, &str> = tags.iter().collect();
        let coordinate =
            VersionCoordinate { name: coordinate.name.with_tail(None), ..coordinate.clone() };
        let fields = (coordinate, modified, data, tags, access);
        let encoded = match withdrawal {
            Some(_) => encode_message(&(fields, "withdrawn"))?,
            None => encode_message(&fields)?,
        };
        let hash = digest(&SHA256, &encoded);
        Ok(hash.as_ref().first_chunk().copied())
    }
}

/// A request to scan a bounded part of a bucket.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DigestQuery {
    /// The versions and fields to cover.
    pub scope: DigestScope,
    /// The version after which the scan starts.
    pub after: Option<VersionCoordinate>,
    /// The leaves whose versions are listed.
    pub leaves: Vec<u16>,
}

/// The result of a [`DigestQuery`].
#[derive(Clone, Debug, Default)]
pub struct DigestPage {
    /// The sums of the scanned versions.
    pub leaves: Leaves,
    /// The number of scanned versions that are in scope.
    pub count: u64,
    /// The scanned versions in the requested leaves, in order. There are fewer than 2,000.
    pub listed: Vec<VersionDigest>,
    /// The start of the next scan, or `None` at the end of the bucket.
    pub next: Option<VersionCoordinate>,
}

impl DigestPage {
    fn add_version(&mut self, version: VersionDigest, wanted: &SortedSet<u16>) {
        let leaf = leaf_of(&version.coordinate.key);
        let sum = &mut self.leaves.0[usize::from(leaf)];
        *sum = sum.wrapping_add(u128::from_be_bytes(version.digest));
        self.count += 1;
        self.listed.extend(wanted.contains(&leaf).then_some(version));
    }

    /// Moves the cursor to the end of a listing that is not the last one. During an import, a
    /// listing can end beyond its last version, and it is empty if clients have deleted all keys in
    /// its range. The cursor must still advance, because `None` would mean the end of the bucket.
    fn continue_after(
        &mut self,
        (key, version): (Bytes, Option<VersionId>),
        request: &ListVersions,
    ) -> Result<(), CatalogError> {
        if version.is_some() {
            return Ok(());
        }
        let has_advanced = self.next.as_ref().is_some_and(|it| {
            it.key.to_bytes() != request.after_key
                || Some(VersionId::Named(it.name)) != request.after_version
        });
        match Key::new(key) {
            Ok(key) => self.next = Some(VersionCoordinate::end_of(key)),
            // The origin can list a name that is not a valid key.
            Err(_) if has_advanced => {}
            Err(error) => {
                let reason = format!("cannot continue the listing of the origin: {error}");
                return Err(CatalogError::Refused { reason });
            }
        }
        Ok(())
    }
}

impl<'a> ExactReplication<'a> {
    /// Scans versions for about two seconds, or until it has listed a page of them.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn scan_digests(
        self,
        bucket: &BucketRecord,
        query: &DigestQuery,
    ) -> Result<DigestPage, CatalogError> {
        let clock = &self.catalog.coordinator().context().clock;
        let deadline = clock.monotonic() + SCAN_TIME;
        let wanted: SortedSet<u16> = query.leaves.iter().copied().collect();
        let mut page = DigestPage { next: query.after.clone(), ..DigestPage::default() };
        loop {
            let request = ListVersions {
                prefix: Bytes::from(query.scope.prefix.clone()),
                delimiter: None,
                after_key: page.next.as_ref().map(|it| it.key.to_bytes()).unwrap_or_default(),
                after_version: page.next.as_ref().map(|it| VersionId::Named(it.name)),
                max: PAGE_VERSIONS,
            };
            let listing = self.catalog.list_versions(bucket, &request).await?;
            for entry in listing.entries {
                let VersionEntry::Version(version) = entry else { continue };
                let (head, is_null) = (&version.head, version.id == VersionId::Null);
                let coordinate =
                    VersionCoordinate { key: head.key.clone(), name: version.name, is_null };
                let object = Some(head).filter(|_| !version.is_marker);
                page.next = Some(coordinate.clone());
                if let Some(digest) =
                    query.scope.digest_of(&coordinate, head.modified, object, version.withdrawal)?
                {
                    page.add_version(VersionDigest { coordinate, digest }, &wanted);
                }
            }
            let Some(end) = listing.next else { return Ok(DigestPage { next: None, ..page }) };
            page.continue_after(end, &request)?;
            if page.listed.len() >= PAGE_VERSIONS || clock.monotonic() >= deadline {
                return Ok(page);
            }
        }
    }

    /// Works like [`ExactReplication::scan_digests`] for one page of key-value entries.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn scan_entry_digests(
        self,
        bucket: &BucketRecord,
        query: &DigestQuery,
    ) -> Result<DigestPage, CatalogError> {
        let (scope, after) = (
            (&*query.scope.prefix, query.scope.rules.as_deref()),
            query.after.as_ref().map(|it| &it.key),
        );
        let (digests, has_more) =
            Box::pin(self.catalog.kv().entry_digests(bucket, scope, after)).await?;
        let (wanted, mut page) = (query.leaves.iter().copied().collect(), DigestPage::default());
        for (key, digest) in digests {
            let coordinate = VersionCoordinate::end_of(key);
            page.next = has_more.then(|| coordinate.clone());
            if let Some(digest) = digest {
                page.add_version(VersionDigest { coordinate, digest }, &wanted);
            }
        }
        Ok(page)
    }

    /// Works like [`ExactReplication::version_statuses`] for key-value entries.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn entry_statuses(
        self,
        bucket: &BucketRecord,
        scope: &DigestScope,
        entries: &[VersionCoordinate],
        subscriptions: &[SubscriptionId],
    ) -> Result<Vec<VersionStatus>, CatalogError> {
        let rules = scope.rules.as_deref();
        let reads: Vec<_> = entries
            .iter()
            .map(|it| {
                Box::pin(self.catalog.kv().entry_status((bucket, &it.key), rules, subscriptions))
            })
            .collect();
        let statuses: Vec<_> = stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await?;
        Ok(statuses
            .into_iter()
            .map(|(digest, is_pending)| VersionStatus { digest, is_pending })
            .collect())
    }

    /// Reads the digest of each version, and whether any of `subscriptions` still waits for it.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn version_statuses(
        self,
        bucket: &BucketRecord,
        scope: &DigestScope,
        versions: &[VersionCoordinate],
        subscriptions: &[SubscriptionId],
    ) -> Result<Vec<VersionStatus>, CatalogError> {
        let reads: Vec<_> = versions
            .iter()
            .map(|version| Box::pin(self.version_status(bucket, scope, version, subscriptions)))
            .collect();
        stream::iter(reads).buffered(CONCURRENT_READS).try_collect().await
    }

    /// Returns whether `version` is the delete marker with which a lifecycle rule expired `older`. Such
    /// a marker shares the order of that version, whereas a client's marker gets a greater one.
    ///
    /// # Errors
    /// Returns an error if too few replicas respond.
    #[boxed('a)]
    pub async fn is_expiry_marker(
        self,
        bucket: &BucketRecord,
        version: &VersionCoordinate,
        older: &VersionCoordinate,
    ) -> Result<bool, CatalogError> {
        if version.key != older.key || version.name.order() != older.name.order() {
            return Ok(false);
        }
        let (key, id) = (&version.key, version.id());
        let rows = self.read_version_rows(bucket, (key, id), ReadDetail::Record).await?;
        Ok(rows.found.is_some_and(|(name, it)| name == version.name && it.object.is_none()))
    }

    async fn version_status(
        self,
        bucket: &BucketRecord,
        scope: &DigestScope,
        coordinate: &VersionCoordinate,
        subscriptions: &[SubscriptionId],
    ) -> Result<VersionStatus, CatalogError> {
        let (key, id) = (&coordinate.key, coordinate.id());
        let mut rows = self.read_version_rows(bucket, (key, id), ReadDetail::Record).await?;
        if rows.row.is_none() && rows.found.is_none() && bucket.is_versioned() {
            // The object record no longer names a deleted `null` version.
            let row = version_row(bucket, key, coordinate.name);
            rows.row = self
                .catalog
                .read(&row, ReplicationParams::of(bucket), ReadDetail::Record)
                .await?
                .row;
        }
        let outboxes = [
            rows.record.as_ref().and_then(OutboxRow::outbox),
            rows.row.as_ref().and_then(OutboxRow::outbox),
        ];
        let is_pending = outboxes
            .into_iter()
            .flatten()
            .any(|outbox| subscriptions.iter().any(|it| outbox.is_pending(*it, Some(id))));
        let withdrawal = rows.noncurrent_withdrawal();
        let Some((_, contents)) = rows.found.filter(|(name, _)| *name == coordinate.name) else {
            return Ok(VersionStatus { digest: None, is_pending });
        };
        let modified = UnixMillis(contents.written.millis());
        let object = contents.object.map(|object| object.to_record(key, modified));
        let digest = scope.digest_of(coordinate, modified, object.as_ref(), withdrawal)?;
        Ok(VersionStatus { digest, is_pending })
    }
}

impl ReplicaReceiver<'_> {
    pub(super) fn check_scope(&self, scope: &DigestScope) -> Result<(), ReplicaError> {
        match (&scope.rules, self.sender) {
            (Some(rules), _) if rules.len() <= RULES_MAX => Ok(()),
            (None, ReplicaSender::Site(_)) => Ok(()),
            _ => Err(ReplicaError::Invalid("the comparison needs between 0 and 1,000 rules")),
        }
    }

    /// Works like [`ExactReplication::scan_digests`] for the sender.
    ///
    /// # Errors
    /// Returns an error if the scope is not allowed or too few replicas respond.
    pub async fn serve_digests(&self, query: &DigestQuery) -> Result<DigestPage, ReplicaError> {
        self.check_scope(&query.scope)?;
        Ok(self.catalog.exact_replication().scan_digests(self.bucket, query).await?)
    }

    /// Works like [`ExactReplication::version_statuses`] for the subscriptions that may lead to the sender.
    ///
    /// # Errors
    /// Returns an error if the request is too large or too few replicas respond.
    pub async fn serve_statuses(
        &self,
        scope: &DigestScope,
        versions: &[VersionCoordinate],
    ) -> Result<Vec<VersionStatus>, ReplicaError> {
        let ids = self.admit_inspection(scope, versions)?;
        Ok(self
            .catalog
            .exact_replication()
            .version_statuses(self.bucket, scope, versions, &ids)
            .await?)
    }

    /// Works like [`Self::serve_digests`] for key-value entries.
    ///
    /// # Errors
    /// Returns an error if the scope is not allowed or too few replicas respond.
    pub async fn serve_entry_digests(
        &self,
        query: &DigestQuery,
    ) -> Result<DigestPage, ReplicaError> {
        self.check_scope(&query.scope)?;
        Ok(self.catalog.exact_replication().scan_entry_digests(self.bucket, query).await?)
    }

    /// Works like [`Self::serve_statuses`] for key-value entries.
    ///
    /// # Errors
    /// Returns an error if the request is too large or too few replicas respond.
    pub async fn serve_entry_statuses(
        &self,
        scope: &DigestScope,
        entries: &[VersionCoordinate],
    ) -> Result<Vec<VersionStatus>, ReplicaError> {
        let ids = self.admit_inspection(scope, entries)?;
        Ok(self
            .catalog
            .exact_replication()
            .entry_statuses(self.bucket, scope, entries, &ids)
            .await?)
    }

    /// Checks a request for statuses, and returns the subscriptions that may lead to its sender.
    fn admit_inspection(
        &self,
        scope: &DigestScope,
        versions: &[VersionCoordinate],
    ) -> Result<Vec<SubscriptionId>, ReplicaError> {
        self.check_scope(scope)?;
        if versions.len() > INSPECTED_VERSIONS_MAX {
            return Err(ReplicaError::Invalid("the comparison requests too many versions"));
        }
        let all = &self.bucket.settings.subscriptions;
        let ids: Vec<SubscriptionId> = match self.sender {
            ReplicaSender::Bucket(_) => all.of(Purpose::Replication).map(|it| it.id).collect(),
            ReplicaSender::Site(name) => {
                all.find(Purpose::Site, name).iter().map(|it| it.id).collect()
            }
        };
        Ok(ids)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::{DigestPage, Key, ListVersions, VersionCoordinate};

    #[test]
    fn an_empty_listing_that_is_not_the_last_advances_the_cursor() {
        let (mut page, request) = (DigestPage::default(), ListVersions::default());

        page.continue_after((Bytes::from("m"), None), &request).unwrap();

        assert_eq!(page.next, Some(VersionCoordinate::end_of(Key::new("m").unwrap())));
    }

    #[test]
    fn a_cursor_that_cannot_advance_fails_the_scan() {
        let (mut page, request) = (DigestPage::default(), ListVersions::default());

        page.continue_after((Bytes::from("m".repeat(2000)), None), &request).unwrap_err();
    }
}
