//! Metrics for each bucket: requests, bytes, size and quota.
//!
//! # Invariants
//!
//! 1. Only existing buckets have series, and a metric names at most 1,000 of them.
//! 2. The metrics name tenants, so they are not part of the public `/metrics`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;
use prometheus::{IntCounter, IntCounterVec, IntGaugeVec};

use quorate_base::env::PerNode;
use quorate_base::env::metrics::tenant::{counters, gauges, replace};
use quorate_base::types::SortSmall;
use quorate_registry::settings::{Quota, StorageAmount};
use quorate_registry::{BucketRecord, Registry};

const BUCKETS_MAX: usize = 1_000;

/// The label for the traffic of all further buckets. It is not a valid bucket name.
const OTHER: &str = "(other)";

const STATUSES: [&str; 5] = ["2xx", "3xx", "4xx", "5xx", "throttled"];

static REQUESTS: PerNode<IntCounterVec> = PerNode::new(|| {
    let help = "Number of completed S3 and key-value requests, by bucket and HTTP status class (such \
                as 2xx). The class is throttled if a rate limit rejected the request.";
    counters("quorate_bucket_requests_total", help, &["bucket", "status"])
});

static BYTES: PerNode<IntCounterVec> = PerNode::new(|| {
    let help = "Bytes of object data and of key-value bodies, by bucket. The direction label is in \
                or out.";
    counters("quorate_bucket_traffic_bytes_total", help, &["bucket", "direction"])
});

static SIZE: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Logical size of a bucket in bytes. The kind label is used (with versions and open \
                uploads), saved (the part that compression saves) or quota. \
                Only one node reports it.";
    gauges("quorate_bucket_bytes", help, &["bucket", "kind"])
});

static OBJECTS: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Number of object versions and keys in a bucket. The kind label is used or quota. \
                Only one node reports it.";
    gauges("quorate_bucket_objects", help, &["bucket", "kind"])
});

static QUOTA_USED: PerNode<IntGaugeVec> = PerNode::new(|| {
    let help = "Used share of a quota in percent, for bytes or objects, whichever is higher. The \
                scope label is bucket or account, and name is its name. Only one node reports it.";
    gauges("quorate_bucket_quota_used_percent", help, &["scope", "name"])
});

static TRAFFIC: PerNode<RwLock<BTreeMap<String, Arc<BucketTraffic>>>> =
    PerNode::new(RwLock::default);

/// A bucket and its usage.
pub struct CountedBucket {
    pub(crate) bucket: Arc<BucketRecord>,
    /// The usage as quotas count it, or `None` if the count is incomplete.
    pub used: Option<StorageAmount>,
    pub(crate) saved_bytes: u64,
}

/// The traffic counters of one bucket.
pub struct BucketTraffic {
    requests: [IntCounter; STATUSES.len()],
    /// The bytes received from clients.
    pub received: IntCounter,
    /// The bytes sent to clients.
    pub sent: IntCounter,
}

impl BucketTraffic {
    /// Returns the counters of `bucket`.
    #[must_use]
    pub fn of(bucket: &BucketRecord) -> Arc<Self> {
        Self::named(bucket.name.as_str())
    }

    fn named(name: &str) -> Arc<Self> {
        let label = |all: &BTreeMap<String, Arc<Self>>| match all.len() < BUCKETS_MAX
            || all.contains_key(name)
        {
            true => name,
            false => OTHER,
        };
        let all = TRAFFIC.read();
        if let Some(traffic) = all.get(label(&all)) {
            return Arc::clone(traffic);
        }
        drop(all);
        let mut all = TRAFFIC.write();
        let name = label(&all);
        let traffic = Arc::new(Self {
            requests: STATUSES.map(|status| REQUESTS.with_label_values(&[name, status])),
            received: BYTES.with_label_values(&[name, "in"]),
            sent: BYTES.with_label_values(&[name, "out"]),
        });
        all.insert(name.to_owned(), Arc::clone(&traffic));
        traffic
    }

    /// Counts a completed request with its status class.
    pub fn count_request(&self, class: &str) {
        if let Some(index) = STATUSES.iter().position(|status| *status == class) {
            self.requests[index].inc();
        }
    }

    /// Removes the series of the buckets that no longer exist, which frees their slots.
    pub fn retain(exists: impl Fn(&str) -> bool) {
        let names: Vec<String> = TRAFFIC.read().keys().cloned().collect();
        for name in names.iter().map(String::as_str).filter(|name| *name != OTHER && !exists(name))
        {
            let mut all = TRAFFIC.write();
            all.remove(name);
            // A removal fails only if the series does not exist.
            for status in STATUSES {
                drop(REQUESTS.remove_label_values(&[name, status]));
            }
            for direction in ["in", "out"] {
                drop(BYTES.remove_label_values(&[name, direction]));
            }
        }
    }
}

/// Replaces the series for sizes and quotas. The fullest quotas and the largest buckets are exported.
pub fn export_bucket_usage(registry: &Registry, counted: &[CountedBucket]) {
    let (mut buckets, mut accounts) = (Vec::new(), BTreeMap::new());
    let mut savings = BTreeMap::new();
    for CountedBucket { bucket, used, saved_bytes } in counted {
        savings.extend((*saved_bytes > 0).then_some((bucket.name.as_str(), *saved_bytes)));
        // The current record has the current quota.
        let Some(bucket) = registry.bucket(bucket.name.as_str()).filter(|it| it.id == bucket.id)
        else {
            continue;
        };
        let sum = accounts.entry(bucket.owner.clone()).or_insert(Some(StorageAmount::default()));
        *sum = sum.zip(*used).map(|(sum, used)| sum + used);
        buckets.extend(
            used.map(|used| (bucket.name.as_str().to_owned(), bucket.settings.quota, used)),
        );
    }
    let accounts = accounts.iter().filter_map(|(owner, used)| {
        let (name, quota) = registry.quota_of(owner)?;
        Some((name, quota, (*used)?))
    });
    let (buckets, accounts) = (fullest(buckets), fullest(accounts.collect()));
    replace(&[&*SIZE, &*OBJECTS, &*QUOTA_USED], || {
        for (name, quota, used) in &buckets {
            set(&SIZE, [name.as_str(), "used"], Some(used.bytes));
            set(&SIZE, [name.as_str(), "saved"], savings.get(name.as_str()).copied());
            set(&SIZE, [name.as_str(), "quota"], quota.bytes);
            set(&OBJECTS, [name.as_str(), "used"], Some(used.objects));
            set(&OBJECTS, [name.as_str(), "quota"], quota.objects);
            set(&QUOTA_USED, ["bucket", name.as_str()], percent(*quota, *used));
        }
        // Two accounts can have the same name, in which case the fuller one must be set last.
        for (name, quota, used) in accounts.iter().rev() {
            set(&QUOTA_USED, ["account", name.as_str()], percent(*quota, *used));
        }
    });
}

/// The name, the quota and the usage of a bucket or an account.
type Tenant = (String, Quota, StorageAmount);

fn fullest(mut tenants: Vec<Tenant>) -> Vec<Tenant> {
    tenants.sort_small_by_key(|(_, quota, used)| {
        Reverse((percent(*quota, *used).unwrap_or(0), used.bytes))
    });
    tenants.truncate(BUCKETS_MAX);
    tenants
}

fn percent(quota: Quota, used: StorageAmount) -> Option<u64> {
    let share = |used: u64, limit: Option<u64>| {
        Some(used.saturating_mul(100).checked_div(limit?).unwrap_or(100))
    };
    share(used.bytes, quota.bytes).max(share(used.objects, quota.objects))
}

fn set(family: &IntGaugeVec, labels: [&str; 2], value: Option<u64>) {
    if let Some(value) = value {
        family.with_label_values(&labels).set(i64::try_from(value).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use quorate_base::env::metrics;

    use super::{BUCKETS_MAX, BucketTraffic, OTHER, Quota, StorageAmount, fullest};

    #[test]
    fn further_buckets_share_a_series_until_a_deletion_frees_slots() {
        for number in 0..BUCKETS_MAX + 7 {
            BucketTraffic::named(&format!("tenant-{number}")).sent.inc();
        }
        let series = || metrics::tenant::exposition().matches("direction=\"out\"").count();
        assert_eq!((series(), BucketTraffic::named(OTHER).sent.get()), (BUCKETS_MAX + 1, 7));
        assert!(!metrics::exposition().contains("tenant-1"));
        BucketTraffic::retain(|name| name == "tenant-1");
        assert_eq!((BucketTraffic::named("new").sent.get(), series()), (0, 3));
    }

    #[test]
    fn a_small_bucket_near_its_quota_displaces_a_large_one() {
        let mut tenants =
            vec![(String::new(), Quota::default(), StorageAmount::one(99)); BUCKETS_MAX];
        tenants.push((
            "full".to_owned(),
            Quota { bytes: Some(1_000), objects: Some(1) },
            StorageAmount::one(1),
        ));
        let kept = fullest(tenants);
        assert_eq!((kept.len(), kept[0].0.as_str()), (BUCKETS_MAX, "full"));
    }
}
