//! Quota enforcement for buckets and bucket owners. The gateway checks the quota before it accepts
//! a body.
//!
//! The first live replica of each index shard reports that shard's usage, and the gateway adds the
//! writes that it has admitted since. A quota can therefore be exceeded only by the writes that
//! other gateways admitted since the last count.
//!
//! The data of a multipart upload counts from the moment each part is stored. The completion adds
//! only to the object count.
//!
//! # Failure cases
//! - *Objects were deleted or overwritten since the count.* The gateway recounts before it rejects
//!   a write.
//! - *A bucket has very many objects.* It is counted less often, so counting takes a small share of
//!   the time. A write waits for a recount only if it would otherwise be rejected.
//! - *A replica does not respond.* Its last reported usage applies, or zero if it never reported.
//!   An unavailable count does not cause a write to be rejected.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::join_all;

use crate::directory::settings::{Amount, Quota, Usage};
use crate::directory::{BucketRecord, ask, shards};
use crate::env::{Monotonic, metrics, probe};
use crate::types::NodeId;

use super::counting::Counted;
use super::error::CatalogError;
use super::quota_ledger::{Book, Holder, LetIn};
use super::remote::{CatalogReply, CatalogRequest};
use super::service::Catalog;

static REFUSED: LazyLock<prometheus::IntCounter> = LazyLock::new(|| {
    metrics::counter(
        "quorate_quota_refusals_total",
        "Writes rejected because they would exceed a quota.",
    )
});

/// The age after which a count is refreshed.
const AGE_MAX: Duration = Duration::from_secs(5);

/// The minimum time between the last count and a recount for a write that would be rejected.
const PAUSE: Duration = Duration::from_millis(500);

impl Catalog {
    /// Reserves `more` against the quotas of the bucket and of its owner.
    ///
    /// # Errors
    /// Returns [`CatalogError::QuotaExceeded`] if either quota would be exceeded.
    pub(super) async fn let_in(
        &self,
        bucket: &BucketRecord,
        more: Amount,
    ) -> Result<LetIn, CatalogError> {
        let clock = Arc::clone(&self.coordinator.site().clock);
        let mut let_in = LetIn { books: Vec::new(), amount: more, clock };
        let quota = bucket.settings.quota;
        if !quota.is_none() {
            let name = format!("bucket {}", bucket.name);
            let book = self.let_in_to(Holder::Bucket(bucket.id), quota, (name, more)).await?;
            let_in.books.push(book);
        }
        if let Some((name, quota)) = self.directory.quota_of(&bucket.owner) {
            let (name, holder) =
                (format!("all buckets of {name}"), Holder::Owner(bucket.owner.clone()));
            let_in.books.push(self.let_in_to(holder, quota, (name, more)).await?);
        }
        Ok(let_in)
    }

    async fn let_in_to(
        &self,
        holder: Holder,
        quota: Quota,
        (name, more): (String, Amount),
    ) -> Result<Arc<Book>, CatalogError> {
        let book = Arc::clone(self.quotas.0.lock().entry(holder.clone()).or_default());
        let let_in = || {
            let mut known = book.known.lock();
            let fits = quota.allows(known.amount() + more);
            if fits {
                known.under_way += more;
            }
            fits
        };
        let clock = &self.coordinator.site().clock;
        let (arrived, asked) = (clock.monotonic(), book.known.lock().asked);
        match asked {
            None => self.recount(&holder, &book, (arrived, AGE_MAX)).await,
            Some(asked) if arrived.since(asked) > AGE_MAX => {
                let (catalog, holder, book) = (self.clone(), holder.clone(), Arc::clone(&book));
                let recount =
                    async move { catalog.recount(&holder, &book, (arrived, AGE_MAX)).await };
                self.coordinator.site().tasks.spawn("ask for counts", recount.boxed()).detach();
            }
            Some(_) => {}
        }
        if let_in() {
            return Ok(book);
        }
        // Recount before rejecting, because objects may have been deleted.
        let asked = book.known.lock().asked.unwrap_or(arrived);
        clock.sleep_until(asked + PAUSE).await;
        self.recount(&holder, &book, (clock.monotonic(), Duration::ZERO)).await;
        if let_in() {
            return Ok(book);
        }
        probe::sometimes("a quota rejects a write");
        REFUSED.inc();
        Err(CatalogError::QuotaExceeded { name, quota })
    }

    /// Queries the usage, unless another query started at or after `since`. Replicas may return
    /// counts up to `age_max` old.
    async fn recount(&self, holder: &Holder, book: &Book, (since, age_max): (Monotonic, Duration)) {
        let _one_asks = book.asking.lock().await;
        if book.known.lock().asked.is_some_and(|asked| asked >= since) {
            return;
        }
        let asked = self.coordinator.site().clock.monotonic();
        let buckets = match holder {
            Holder::Bucket(id) => self.directory.bucket_by_id(*id).into_iter().collect(),
            Holder::Owner(owner) => {
                let mut buckets = self.directory.buckets();
                buckets.retain(|bucket| bucket.owner == *owner);
                buckets
            }
        };
        let told = self.ask_owners(&buckets, age_max).await;
        let ages = told.iter().filter_map(|(_, counted)| Some(counted.as_ref()?.age_millis));
        let age = ages.max().unwrap_or_default();
        let counted = Monotonic(asked.0.saturating_sub(Duration::from_millis(age)));
        let amount = |counted: Option<Counted>| counted.map(|it| it.usage().charged());
        let told = told.into_iter().map(|(shard, counted)| (shard, amount(counted))).collect();
        let mut known = book.known.lock();
        known.asked = Some(asked);
        known.take(told, counted);
    }

    /// Queries the usage of each index shard of `buckets`. A shard's result is `None` if its
    /// replica did not respond.
    async fn ask_owners(
        &self,
        buckets: &[Arc<BucketRecord>],
        age_max: Duration,
    ) -> Vec<(Bytes, Option<Counted>)> {
        let mut by_node: BTreeMap<NodeId, Vec<Bytes>> = BTreeMap::new();
        let mut told = Vec::new();
        for bucket in buckets {
            for shard in shards(bucket) {
                match self.first_living_owner(bucket, &shard) {
                    Ok(Some(node)) => by_node.entry(node).or_default().push(shard),
                    _ => told.push((shard, None)),
                }
            }
        }
        let asked = by_node.into_iter().map(|(node, shards)| self.ask_one(node, shards, age_max));
        told.extend(join_all(asked).await.into_iter().flatten());
        told
    }

    async fn ask_one(
        &self,
        node: NodeId,
        shards: Vec<Bytes>,
        age_max: Duration,
    ) -> Vec<(Bytes, Option<Counted>)> {
        let counted = match node == self.coordinator.site().node {
            true => self.counts.count_here(&self.coordinator, shards.clone(), age_max).await,
            false => self.count_there(node, shards.clone(), age_max).await,
        };
        let counted = counted.unwrap_or_else(|error| {
            tracing::debug!(%node, %error, "usage query to a node failed");
            Vec::new()
        });
        let counted = counted.into_iter().map(Some).chain(std::iter::repeat(None));
        shards.into_iter().zip(counted).collect()
    }

    async fn count_there(
        &self,
        node: NodeId,
        shards: Vec<Bytes>,
        age_max: Duration,
    ) -> Result<Vec<Counted>, CatalogError> {
        let age_max_millis = u64::try_from(age_max.as_millis()).unwrap_or(u64::MAX);
        let request = CatalogRequest::Count { shards, age_max_millis };
        match ask(&self.coordinator, node, &request).await? {
            CatalogReply::Counted { counted } => Ok(counted),
            CatalogReply::Failed { error } => Err(error.into()),
            other => {
                Err(CatalogError::Internal { reason: format!("unexpected response: {other:?}") })
            }
        }
    }

    /// Returns the number and total size of a bucket's objects. Shards whose replica does not
    /// respond are omitted.
    pub async fn amount_in(&self, bucket: &Arc<BucketRecord>) -> Amount {
        self.usage_of(bucket).await.objects
    }

    /// Returns the usage of a bucket's objects and open uploads. Shards whose replica does not
    /// respond are omitted.
    pub async fn usage_of(&self, bucket: &Arc<BucketRecord>) -> Usage {
        let told = self.ask_owners(std::slice::from_ref(bucket), Duration::ZERO).await;
        told.into_iter().filter_map(|(_, counted)| Some(counted?.usage())).sum()
    }
}
