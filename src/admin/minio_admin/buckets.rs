//! The operations on the usage and the quotas of buckets, for `mc stat` and `mc quota`.

use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use quorate_base::env::UnixMillis;
use quorate_catalog::{BucketCounts, Catalog};
use quorate_network::signature::dates;
use quorate_registry::identities::IamError;
use quorate_registry::settings::{Quota, Right, SettingsChange, StorageAmount};
use quorate_registry::{BucketRecord, Registry};

use super::call::Call;
use super::error::{ApiError, Code};

/// Maximum number of buckets whose usage is queried at the same time.
const USAGE_QUERIES_MAX: usize = 8;

/// The body of `set-bucket-quota`. Zero means that there is no limit.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct QuotaRequest {
    /// The limit in bytes.
    size: u64,
    /// The former name of `size`, which `mc` still sends.
    quota: u64,
    quotatype: String,
    rate: u64,
    requests: u64,
}

/// Returns the size and the number of the objects in each bucket, without key-value entries, and
/// whether every shard was counted.
pub(super) async fn count_objects(
    catalog: &Catalog,
    buckets: &[Arc<BucketRecord>],
) -> (Vec<StorageAmount>, bool) {
    let counts: Vec<BucketCounts> = stream::iter(0..buckets.len())
        .map(|index| catalog.recent_counts_of(&buckets[index]))
        .buffered(USAGE_QUERIES_MAX)
        .collect()
        .await;
    let amounts = counts.iter().map(|it| it.usage.objects - it.values).collect();
    (amounts, counts.iter().all(|it| it.is_complete))
}

/// Requires an action of this module. Earlier releases stored a Deny of `admin:*` as a list that
/// lacks these actions but has `iam:GetAccountSummary`, so a Deny of that action applies too.
fn require(call: &Call<'_>, action: &str) -> Result<(), ApiError> {
    if call.principal.denies_iam("iam:GetAccountSummary", "*", &call.context) {
        return call.require("GetAccountSummary", "*");
    }
    call.require(action, "*")
}

/// Returns the bucket that the request names, if the caller's account has `right` on it.
fn bucket(call: &Call<'_>, right: Right) -> Result<Arc<BucketRecord>, ApiError> {
    let missing = || ApiError::new(Code::NoSuchBucket, "The specified bucket does not exist");
    let bucket = call.registry.bucket(call.subject("bucket")?).ok_or_else(missing)?;
    if !bucket.allows(call.principal.account(), right) {
        let message = "Access Denied: the bucket belongs to another account";
        return Err(ApiError::new(Code::AccessDenied, message));
    }
    Ok(bucket)
}

/// Returns the usage of the buckets that the caller's account may read.
pub(super) async fn usage(
    call: &Call<'_>,
    catalog: &Catalog,
    now: UnixMillis,
) -> Result<Value, ApiError> {
    require(call, "GetDataUsage")?;
    let mut buckets = call.registry.buckets();
    buckets.retain(|bucket| bucket.allows(call.principal.account(), Right::Read));
    // An incomplete count is not an error, because `mc stat` would then show every bucket as empty.
    let (amounts, is_complete) = count_objects(catalog, &buckets).await;
    let (mut details, mut sizes) = (Map::new(), Map::new());
    for (bucket, &StorageAmount { bytes, objects }) in buckets.iter().zip(&amounts) {
        let versions = if bucket.is_versioned() { objects } else { 0 };
        let detail = json!({ "size": bytes, "objectsCount": objects, "versionsCount": versions });
        details.insert(bucket.name.to_string(), detail);
        sizes.insert(bucket.name.to_string(), json!(bytes));
    }
    let total: StorageAmount = amounts.into_iter().sum();
    Ok(json!({
        "lastUpdate": dates::iso(now),
        "objectsCount": total.objects,
        "objectsTotalSize": total.bytes,
        "isComplete": is_complete,
        "bucketsCount": buckets.len(),
        "bucketsUsageInfo": details,
        "bucketsSizes": sizes,
    }))
}

/// Returns the limit on the size of a bucket.
pub(super) fn quota(call: &Call<'_>) -> Result<Value, ApiError> {
    require(call, "GetBucketQuota")?;
    let limit = bucket(call, Right::Read)?.settings.quota.bytes;
    let bytes = limit.unwrap_or(0);
    let mut document = json!({ "quota": bytes, "size": bytes, "rate": 0, "requests": 0 });
    if limit.is_some() {
        document["quotatype"] = json!("hard");
    }
    Ok(document)
}

/// Sets or removes the limit on the size of a bucket, and keeps the limit on its objects.
pub(super) async fn set_quota(call: &Call<'_>) -> Result<(), ApiError> {
    // A tenant must not lift a limit that the operator has set.
    if *call.principal.account() != Registry::root_account() {
        let message = "Access Denied: only the account of the cluster's root credential can change \
                       quotas; ask the operator to run 'quorate bucket set NAME --quota SIZE'";
        return Err(ApiError::new(Code::AccessDenied, message));
    }
    require(call, "SetBucketQuota")?;
    let bucket = bucket(call, Right::Owner)?;
    let request: QuotaRequest = call.document()?;
    let is_hard = matches!(request.quotatype.as_str(), "" | "hard");
    if !is_hard || request.rate != 0 || request.requests != 0 {
        return Err(ApiError::invalid(
            "only a hard quota on the size is supported; set rate limits with 'quorate bucket set'",
        ));
    }
    let bytes = [request.size, request.quota].into_iter().find(|bytes| *bytes != 0);
    let bucket = call.registry.bucket_at_principal(&bucket).await.map_err(IamError::from)?;
    let change = SettingsChange::Quota(Quota { bytes, ..bucket.settings.quota });
    call.registry.change_settings(&bucket, change).await.map_err(IamError::from)?;
    Ok(())
}
