//! Quota enforcement for buckets and bucket owners. The gateway checks the quota before it accepts
//! a body.
//!
//! The first live replica of each [scan range](crate::jobs::scan_ranges) reports that scan range's
//! usage, and the gateway adds the writes that it has admitted since that report. A quota can
//! therefore be exceeded only by the writes that other gateways admitted since the last count. One
//! request to each node covers all of that node's scan ranges.
//!
//! The data of a multipart upload counts from the moment each part is stored. The completion adds
//! only to the object count.
//!
//! # Failure cases
//! - *Objects were deleted or overwritten since the count.* The gateway recounts before it rejects
//!   a write.
//! - *A replica is still catching up, or its range has moved.* The gateway queries the next replica.
//! - *A replica does not respond.* Its last reported usage applies, or zero if it never reported.
//!   An unavailable count does not cause a write to be rejected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::sync::oneshot;

use quorate_base::env::{Monotonic, PerNode, log, metrics, probe, timeout_at};
use quorate_base::types::{NodeId, SortedMap, boxed_future};
use quorate_macros::boxed;
use quorate_registry::settings::{ChangeSource, Quota, StorageAmount, Usage};
use quorate_registry::{BucketRecord, bucket_of, call_peer};

use super::bucket_metrics::CountedBucket;
use super::quota_ledger::{QuotaLedger, QuotaReservation, QuotaScope};
use crate::error::CatalogError;
use crate::jobs::scan_ranges::scan_ranges_of;
use crate::messages::{CatalogReply, CatalogRequest};
use crate::origin::history::MIGRATION_TARGET;
use crate::service::Catalog;
use crate::usage::{CountResult, CountedKeys, ShardUsage};

static REJECTED_WRITES: PerNode<prometheus::IntCounter> = PerNode::new(|| {
    metrics::counter(
        "quorate_quota_refusals_total",
        "Writes rejected because they would exceed a quota.",
    )
});

/// The age after which a count is refreshed.
const COUNT_AGE_MAX: Duration = Duration::from_secs(5);

/// The longest wait of a write for the refresh of an old count, so that a hung replica blocks no write.
const RECOUNT_WAIT_MAX: Duration = Duration::from_secs(1);

/// The minimum time between the last count and a recount for a write that would be rejected.
const RECOUNT_DELAY: Duration = Duration::from_millis(500);

/// The time that a write waits before its recount, so that earlier writes and deletes also reach
/// the replicas that were not part of their quorums.
const REPLICATION_DELAY: Duration = Duration::from_millis(100);

/// The maximum number of scan ranges that are queried at once, so that a response fits in a
/// message.
const SCAN_RANGES_PER_QUERY: usize = 4_096;

/// A scan range, and the live replicas that have not been queried for it yet.
type PendingCount = (CountedKeys, std::vec::IntoIter<NodeId>);

/// The result of counting a bucket.
#[derive(Clone, Copy, Debug)]
pub struct BucketCounts {
    /// The usage as quotas count it, in which each key-value entry is an object.
    pub usage: Usage,
    /// The part of `usage.objects` that belongs to the key-value API.
    pub values: StorageAmount,
    /// The size of the object versions of each storage class, in declaration order.
    pub class_bytes: [u64; 8],
    /// The compressed versions, and the part of their size that is not stored.
    pub saved: StorageAmount,
    /// Whether every shard was counted. Otherwise the amounts are lower bounds.
    pub is_complete: bool,
}

impl Catalog {
    /// Reserves `amount_needed` against the quotas of the bucket and of its owner.
    ///
    /// # Errors
    /// Returns [`CatalogError::QuotaExceeded`] if either quota would be exceeded.
    pub async fn reserve_quota(
        &self,
        bucket: &BucketRecord,
        amount_needed: StorageAmount,
    ) -> Result<QuotaReservation, CatalogError> {
        let clock = Arc::clone(&self.coordinator.context().clock);
        let mut reservation =
            QuotaReservation { ledgers: Vec::new(), amount: amount_needed, clock };
        // Another site has acknowledged the write, so a rejection would only make the sites diverge.
        let source = self.context.as_ref().map(|context| &context.source);
        // The source of a migration has admitted its objects under the same quota.
        let is_migrated =
            matches!(source, Some(ChangeSource::Import(it)) if it == MIGRATION_TARGET);
        if is_migrated || matches!(source, Some(ChangeSource::Site(_))) {
            return Ok(reservation);
        }
        let quota = bucket.settings.quota;
        if !quota.is_none() {
            let name = format!("bucket {}", bucket.name);
            let ledger = boxed_future(|| {
                self.reserve_in_ledger(QuotaScope::Bucket(bucket.id), quota, (name, amount_needed))
            })
            .await?;
            reservation.ledgers.push(ledger);
        }
        if let Some((name, quota)) = self.registry.quota_of(&bucket.owner) {
            let (name, scope) =
                (format!("all buckets of {name}"), QuotaScope::Owner(bucket.owner.clone()));
            reservation.ledgers.push(
                boxed_future(|| self.reserve_in_ledger(scope, quota, (name, amount_needed)))
                    .await?,
            );
        }
        Ok(reservation)
    }

    async fn reserve_in_ledger(
        &self,
        scope: QuotaScope,
        quota: Quota,
        (name, amount_needed): (String, StorageAmount),
    ) -> Result<Arc<QuotaLedger>, CatalogError> {
        let ledger = Arc::clone(self.quotas.0.lock().entry(scope.clone()).or_default());
        let try_reserve = || {
            let mut estimate = ledger.estimate.lock();
            let fits = quota.allows(estimate.amount() + amount_needed);
            if fits {
                estimate.in_flight += amount_needed;
            }
            fits
        };
        let clock = &self.coordinator.context().clock;
        let (arrived, queried_at) = (clock.monotonic(), ledger.estimate.lock().queried_at);
        match queried_at {
            None => self.recount(&scope, &ledger, (arrived, COUNT_AGE_MAX)).await,
            Some(queried_at) if arrived.since(queried_at) > COUNT_AGE_MAX => {
                let (catalog, scope, ledger) = (self.clone(), scope.clone(), Arc::clone(&ledger));
                let (sender, counted) = oneshot::channel::<()>();
                let recount = async move {
                    catalog.recount(&scope, &ledger, (arrived, COUNT_AGE_MAX)).await;
                    drop(sender);
                };
                self.coordinator.context().tasks.spawn("ask for counts", recount.boxed()).detach();
                // Other gateways may have used up the quota while this one was idle.
                if arrived.since(queried_at) > COUNT_AGE_MAX * 2 {
                    timeout_at(&**clock, arrived + RECOUNT_WAIT_MAX, counted).await;
                }
            }
            Some(_) => {}
        }
        if try_reserve() {
            return Ok(ledger);
        }
        // Recount before rejecting, because objects may have been deleted.
        let queried_at = ledger.estimate.lock().queried_at.unwrap_or(arrived);
        clock.sleep_until((queried_at + RECOUNT_DELAY).max(arrived + REPLICATION_DELAY)).await;
        self.recount(&scope, &ledger, (clock.monotonic(), Duration::ZERO)).await;
        if try_reserve() {
            return Ok(ledger);
        }
        probe::sometimes("a quota rejects a write");
        REJECTED_WRITES.inc();
        Err(CatalogError::QuotaExceeded { name, quota })
    }

    /// Queries the usage, unless another query started at or after `since`. Replicas may return
    /// counts up to `age_max` old.
    async fn recount(
        &self,
        scope: &QuotaScope,
        ledger: &QuotaLedger,
        (since, age_max): (Monotonic, Duration),
    ) {
        let _query_guard = ledger.query_lock.lock().await;
        if ledger.estimate.lock().queried_at.is_some_and(|queried_at| queried_at >= since) {
            return;
        }
        let queried_at = self.coordinator.context().clock.monotonic();
        let buckets = match scope {
            QuotaScope::Bucket(id) => self.registry.bucket_by_id(*id).into_iter().collect(),
            QuotaScope::Owner(owner) => {
                let mut buckets = self.registry.buckets();
                buckets.retain(|bucket| bucket.owner == *owner);
                buckets
            }
        };
        let responses = self.query_usage(&buckets, age_max).await;
        let ages = responses.iter().filter_map(|(_, counted)| Some(counted.as_ref()?.age_millis));
        let age = ages.max().unwrap_or_default();
        let counted = Monotonic(queried_at.0.saturating_sub(Duration::from_millis(age)));
        let amount = |counted: Option<ShardUsage>| counted.map(|it| it.usage().charged());
        let responses =
            responses.into_iter().map(|(keys, counted)| (keys.name(), amount(counted))).collect();
        let mut estimate = ledger.estimate.lock();
        estimate.queried_at = Some(queried_at);
        estimate.apply_counts(responses, counted);
    }

    /// Queries the usage of each scan range of `buckets`. A scan range's result is `None` if no
    /// replica reported a count.
    async fn query_usage(
        &self,
        buckets: &[Arc<BucketRecord>],
        age_max: Duration,
    ) -> Vec<(CountedKeys, Option<ShardUsage>)> {
        let Ok(layout) = self.coordinator.layout() else { return Vec::new() };
        let (mut pending, mut responses) = (Vec::new(), Vec::new());
        for bucket in buckets {
            for scan_range in scan_ranges_of(&layout, bucket) {
                let replicas = self.live_replicas(&layout, bucket, &scan_range);
                pending.push((CountedKeys::of(scan_range, bucket.n), replicas.into_iter()));
            }
        }
        while !pending.is_empty() {
            let mut by_node: SortedMap<NodeId, Vec<PendingCount>> = SortedMap::new();
            for (keys, mut replicas) in
                pending.split_off(pending.len().saturating_sub(SCAN_RANGES_PER_QUERY))
            {
                match replicas.next() {
                    Some(node) => by_node.entry(node).or_default().push((keys, replicas)),
                    None => responses.push((keys, None)),
                }
            }
            let queries =
                by_node.into_iter().map(|(node, counts)| self.query_node(node, counts, age_max));
            for (count, result) in join_all(queries).await.into_iter().flatten() {
                match result {
                    CountResult::NotLocal => pending.push(count),
                    result => responses.push((count.0, result.counted())),
                }
            }
        }
        responses
    }

    async fn query_node(
        &self,
        node: NodeId,
        counts: Vec<PendingCount>,
        age_max: Duration,
    ) -> Vec<(PendingCount, CountResult)> {
        let scan_ranges = counts.iter().map(|(keys, _)| keys.clone()).collect();
        let counted = match node == self.coordinator.context().node {
            true => Ok(self.usage_cache.count_local(self, scan_ranges, age_max).await),
            false => self.count_remote(node, scan_ranges, age_max).await,
        };
        let counted = counted.unwrap_or_else(|error| {
            log::debug!(%node, %error, "usage query to a node failed");
            Vec::new()
        });
        let counted = counted.into_iter().chain(std::iter::repeat(CountResult::Unknown));
        counts.into_iter().zip(counted).collect()
    }

    async fn count_remote(
        &self,
        node: NodeId,
        scan_ranges: Vec<CountedKeys>,
        age_max: Duration,
    ) -> Result<Vec<CountResult>, CatalogError> {
        let age_max_millis = u64::try_from(age_max.as_millis()).unwrap_or(u64::MAX);
        let request = CatalogRequest::CountSegments { segments: scan_ranges, age_max_millis };
        match call_peer(&self.coordinator, node, &request).await? {
            CatalogReply::CountedSegments { counted } => Ok(counted),
            CatalogReply::Failed { error } => Err(error.into()),
            other => {
                Err(CatalogError::Internal { reason: format!("unexpected response: {other:?}") })
            }
        }
    }

    /// Returns a bucket's contents from counts that may be a few seconds old.
    pub async fn recent_counts_of(&self, bucket: &Arc<BucketRecord>) -> BucketCounts {
        self.count_buckets(std::slice::from_ref(bucket), COUNT_AGE_MAX).await
    }

    /// Returns a bucket's current contents.
    pub async fn counts_of(&self, bucket: &Arc<BucketRecord>) -> BucketCounts {
        self.count_buckets(std::slice::from_ref(bucket), Duration::ZERO).await
    }

    /// Returns the contents of all buckets from counts that may be a few seconds old.
    pub async fn cluster_counts(&self) -> BucketCounts {
        self.count_buckets(&self.registry.buckets(), COUNT_AGE_MAX).await
    }

    /// Returns the usage of each bucket from counts that may be a few seconds old.
    #[boxed]
    pub async fn usage_by_bucket(&self) -> Vec<CountedBucket> {
        let (buckets, mut shards) = (self.registry.buckets(), BTreeMap::new());
        let mut saved = BTreeMap::<_, StorageAmount>::new();
        for (keys, counted) in self.query_usage(&buckets, COUNT_AGE_MAX).await {
            *saved.entry(bucket_of(&keys.routing())).or_default() +=
                counted.unwrap_or_default().saved;
            let sum = shards.entry(keys.routing()).or_insert(Some(StorageAmount::default()));
            *sum = sum.zip(counted).map(|(sum, counted)| sum + counted.usage().charged());
        }
        let layout = self.coordinator.layout().ok();
        let mut usage = |bucket: &BucketRecord| -> Option<StorageAmount> {
            // The scan ranges of a split shard share one entry, which counts only once.
            let mut amounts: Vec<Option<StorageAmount>> = Vec::new();
            for scan_range in scan_ranges_of(layout.as_deref()?, bucket) {
                amounts.extend(shards.remove(&scan_range.routing));
            }
            amounts.into_iter().sum()
        };
        let counted = |bucket: Arc<BucketRecord>| CountedBucket {
            used: usage(&bucket),
            saved_bytes: saved.get(&Some(bucket.id)).map_or(0, |it| it.bytes),
            bucket,
        };
        buckets.into_iter().map(counted).collect()
    }

    #[boxed]
    async fn count_buckets(
        &self,
        buckets: &[Arc<BucketRecord>],
        age_max: Duration,
    ) -> BucketCounts {
        let responses = self.query_usage(buckets, age_max).await;
        let counts = || responses.iter().filter_map(|(_, counted)| *counted);
        BucketCounts {
            usage: counts().map(ShardUsage::usage).sum(),
            values: counts().map(|counted| counted.values).sum(),
            saved: counts().map(|counted| counted.saved).sum(),
            class_bytes: std::array::from_fn(|class| {
                counts().map(|it| it.class_bytes[class]).fold(0, u64::saturating_add)
            }),
            is_complete: counts().count() == responses.len(),
        }
    }

    /// Returns the number and total size of a bucket's objects. Shards whose replica does not
    /// respond are omitted.
    pub async fn amount_in(&self, bucket: &Arc<BucketRecord>) -> StorageAmount {
        self.usage_of(bucket).await.objects
    }

    /// Returns the part of a bucket's usage that belongs to the key-value API, with the number of
    /// keys as the number of objects. Shards whose replica does not respond are omitted.
    pub async fn value_usage_of(&self, bucket: &Arc<BucketRecord>) -> StorageAmount {
        self.recent_counts_of(bucket).await.values
    }

    /// Returns the usage of a bucket's objects, values and open uploads. Shards whose replica does not
    /// respond are omitted.
    pub async fn usage_of(&self, bucket: &Arc<BucketRecord>) -> Usage {
        self.counts_of(bucket).await.usage
    }
}
