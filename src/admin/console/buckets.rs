//! Bucket endpoints of the console. They determine which buckets a session sees and which
//! credential the session uses for each bucket.
//!
//! The console has its own listing because S3's ListBuckets returns only the buckets that a
//! credential owns, and omits the consistency level and quota.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use futures_util::future::join_all;
use serde::Serialize;

use quorate_catalog::BucketCounts;
use quorate_cluster::tables::Level;
use quorate_registry::settings::{
    Exposure, KvMode, OpenUploads, Quota, RateLimits, Right, StorageAmount, StorageClass,
};
use quorate_registry::{BucketRecord, Registry, Versioning};

use super::error::ConsoleError;
use super::frontend::ConsoleState;
use super::rights::{Permissions, account_rights};
use super::sessions::{Principal, SessionKey};

/// Maximum number of buckets in one request for usage.
const USAGE_BUCKETS_MAX: usize = 20;

/// A bucket as presented to a session.
#[derive(Serialize)]
pub(super) struct BucketView {
    name: String,
    created_unix_ms: u64,
    level: Level,
    n: u8,
    /// Effective replication factor. It is less than `n` if the cluster has too few storage nodes.
    replicas: u8,
    class: StorageClass,
    kv: KvMode,
    /// The S3 versioning status, or `None` if versioning was never enabled.
    versioning: Option<&'static str>,
    is_locked: bool,
    /// Whether `access` is anything but private.
    is_public: bool,
    access: Exposure,
    object_acls: bool,
    quota: Quota,
    rate_limits: RateLimits,
    /// Current usage. It is returned for a single bucket but not in listings.
    #[serde(flatten)]
    usage: UsageView,
    /// Name of the credential that signs the session's requests, or `None` if no credential has
    /// access.
    used_as: Option<String>,
    /// Permissions of that credential on the bucket.
    rights: Vec<Right>,
    /// Permissions of that credential on the bucket's key-value entries.
    value_rights: Vec<Right>,
}

/// Returns the credential that an operator's requests use for `bucket`: the bucket owner's
/// credential, or otherwise the credential with the most permissions. This does not escalate
/// privileges, because an operator can create a credential with full access.
fn operator_credential(registry: &Registry, bucket: &BucketRecord) -> Option<Arc<SessionKey>> {
    let credential = registry.credential_of(&bucket.owner).or_else(|| {
        let grantees = bucket.settings.grants.iter();
        let credentials = grantees.filter_map(|(owner, _)| registry.credential_of(owner));
        credentials.max_by_key(|credential| account_rights(bucket, &credential.owner).len())
    })?;
    Some(Arc::new(SessionKey::from(&*credential)))
}

impl ConsoleState {
    /// Returns the credential that signs the session's requests for `bucket`.
    pub(super) fn credential_for(
        &self,
        principal: &Principal,
        bucket: &str,
    ) -> Result<Arc<SessionKey>, ConsoleError> {
        if let Principal::Key(credential) = principal {
            return Ok(Arc::clone(credential));
        }
        self.check_ready()?;
        let registry = self.config.catalog.registry();
        let record =
            registry.bucket(bucket).ok_or_else(|| ConsoleError::NoBucket(bucket.into()))?;
        operator_credential(registry, &record)
            .ok_or_else(|| ConsoleError::NoCredential(bucket.into()))
    }

    /// Returns the permissions of a session, or `None` for an operator.
    fn permissions(&self, principal: &Principal) -> Result<Option<Permissions>, ConsoleError> {
        match principal {
            Principal::Operator(_) | Principal::Administrator(_) => Ok(None),
            Principal::Key(key) => Ok(Some(Permissions::of(self.resolve(key)?))),
        }
    }

    /// Describes `bucket` for a session with these permissions, or for an operator. Returns `None`
    /// if the session has no access to it.
    fn view(&self, permissions: Option<&Permissions>, bucket: &BucketRecord) -> Option<BucketView> {
        let (used_as, rights) = match permissions {
            Some(permissions) => (Some(permissions.name().to_owned()), permissions.rights(bucket)),
            None => match operator_credential(self.config.catalog.registry(), bucket) {
                Some(key) => (Some(key.name.clone()), account_rights(bucket, &key.account)),
                None => (None, Vec::new()),
            },
        };
        let value_rights = permissions.map_or_else(|| rights.clone(), |it| it.value_rights(bucket));
        if permissions.is_some() && rights.is_empty() && value_rights.is_empty() {
            return None;
        }
        Some(BucketView {
            name: bucket.name.to_string(),
            created_unix_ms: bucket.created.0,
            level: bucket.level,
            n: bucket.n,
            replicas: self.config.catalog.replicas_of(bucket),
            class: bucket.settings.class,
            kv: bucket.settings.kv,
            versioning: match bucket.versioning {
                Versioning::Never => None,
                Versioning::Enabled => Some("Enabled"),
                Versioning::Suspended => Some("Suspended"),
            },
            is_locked: bucket.lock.is_some(),
            is_public: bucket.settings.exposure() != Exposure::Private,
            access: bucket.settings.exposure(),
            object_acls: bucket.settings.heeds_object_acls(),
            quota: bucket.settings.quota,
            rate_limits: bucket.settings.rate_limits,
            usage: UsageView::default(),
            used_as,
            rights,
            value_rights,
        })
    }
}

pub(super) async fn list_buckets(
    State(shared): State<Arc<ConsoleState>>,
    principal: Principal,
) -> Result<Json<Vec<BucketView>>, ConsoleError> {
    shared.check_ready()?;
    let permissions = shared.permissions(&principal)?;
    let buckets = shared.config.catalog.registry().buckets();
    Ok(Json(
        buckets.iter().filter_map(|bucket| shared.view(permissions.as_ref(), bucket)).collect(),
    ))
}

pub(super) async fn get_bucket(
    State(shared): State<Arc<ConsoleState>>,
    principal: Principal,
    Path(name): Path<String>,
) -> Result<Json<BucketView>, ConsoleError> {
    shared.check_ready()?;
    let catalog = &shared.config.catalog;
    let missing = || ConsoleError::NoBucket(name.clone());
    let bucket = catalog.registry().bucket(&name).ok_or_else(missing)?;
    let permissions = shared.permissions(&principal)?;
    let view = shared.view(permissions.as_ref(), &bucket).ok_or_else(missing)?;
    let usage = UsageView::of(permissions.as_ref(), &bucket, catalog.counts_of(&bucket)).await;
    Ok(Json(BucketView { usage: usage.unwrap_or_default(), ..view }))
}

/// The usage of one bucket. An amount is `None` if the session may not see it.
#[derive(Default, Serialize)]
pub(super) struct UsageView {
    /// The objects and the key-value entries together, as quotas count them.
    holds: Option<StorageAmount>,
    objects: Option<StorageAmount>,
    values: Option<StorageAmount>,
    open_uploads: Option<OpenUploads>,
    /// Whether every shard was counted. Otherwise the amounts are lower bounds.
    is_complete: bool,
}

impl UsageView {
    /// Awaits `count` if a session with these permissions may see a part of its result.
    async fn of(
        permissions: Option<&Permissions>,
        bucket: &BucketRecord,
        count: impl Future<Output = BucketCounts>,
    ) -> Option<Self> {
        let sees_objects = permissions.is_none_or(|it| it.may_see_usage(bucket));
        let sees_values = permissions.is_none_or(|it| it.may_see_value_usage(bucket));
        if !sees_objects && !sees_values {
            return None;
        }
        let BucketCounts { usage, values, is_complete, .. } = count.await;
        Some(Self {
            holds: sees_objects.then_some(usage.objects),
            objects: sees_objects.then_some(usage.objects - values),
            values: sees_values.then_some(values),
            open_uploads: sees_objects.then_some(usage.open_uploads),
            is_complete,
        })
    }
}

/// Returns the usage of the named buckets, and omits those whose usage the session may not see.
/// Counting can be slow, so the application requests it after it has shown the list.
pub(super) async fn usage(
    State(shared): State<Arc<ConsoleState>>,
    principal: Principal,
    names: Result<Json<Vec<String>>, JsonRejection>,
) -> Result<Json<BTreeMap<String, UsageView>>, ConsoleError> {
    let Json(names) = names.map_err(|error| ConsoleError::Invalid(error.body_text()))?;
    if names.len() > USAGE_BUCKETS_MAX {
        let message = format!("request the usage of at most {USAGE_BUCKETS_MAX} buckets at once");
        return Err(ConsoleError::Invalid(message));
    }
    shared.check_ready()?;
    let (catalog, permissions) = (&shared.config.catalog, shared.permissions(&principal)?);
    let buckets: Vec<_> = names.iter().filter_map(|it| catalog.registry().bucket(it)).collect();
    let permissions = permissions.as_ref();
    let counts = buckets.into_iter().map(|bucket| async move {
        let usage = UsageView::of(permissions, &bucket, catalog.recent_counts_of(&bucket)).await?;
        Some((bucket.name.to_string(), usage))
    });
    Ok(Json(join_all(counts).await.into_iter().flatten().collect()))
}
