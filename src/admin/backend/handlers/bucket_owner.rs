//! The handlers for the transfer of a bucket to another account.

use quorate_access::audit;
use quorate_registry::settings::Exposure;
use quorate_registry::{BucketRecord, OwnerId, Registry, RegistryError};

use crate::admin_api::{AdminError, ApiResult, ErrorKind, OwnerReport, SetOwnerRequest, endpoints};
use crate::backend::dispatch::{Call, Routes};

pub(super) fn routes() -> Routes {
    Routes::default().serve(endpoints::SET_BUCKET_OWNER, set_owner)
}

/// Describes the settings that a transfer has removed, and those that the new owner should review.
fn warnings(registry: &Registry, bucket: &BucketRecord, before: &BucketRecord) -> Vec<String> {
    let mut warnings = Vec::new();
    if bucket.settings.policy != before.settings.policy {
        warnings.push("the bucket policy no longer allows the previous owner anything".to_owned());
    }
    let subscriptions = before.settings.subscriptions.iter();
    for removed in subscriptions.filter(|it| bucket.settings.subscriptions.get(it.id).is_none()) {
        let (purpose, target) = (removed.purpose().name(), &removed.target);
        warnings.push(format!("the {purpose} rules for the target {target} were deleted"));
    }
    if bucket.settings.exposure() == Exposure::Public {
        warnings.push("the bucket is still public".to_owned());
    }
    for source in registry.buckets() {
        let logging = source.settings.logging.as_ref();
        let target = logging.and_then(|logging| registry.bucket(logging.target_bucket.as_str()));
        let Some(target) = target.filter(|target| target.owner != source.owner) else { continue };
        if source.id == bucket.id || target.id == bucket.id {
            warnings.push(format!(
                "the access logs of {} are not delivered to {} until both have the same owner",
                source.name, target.name
            ));
        }
    }
    warnings
}

async fn set_owner(
    Call { control, path: [name], input }: Call<1, SetOwnerRequest>,
) -> ApiResult<OwnerReport> {
    let SetOwnerRequest { access_key_id } = input?;
    audit::object(&name, "");
    let key = control.key(&access_key_id)?;
    audit::parameter("owner", &key.owner_id);
    let (registry, _) = control.identity_registry()?;
    let missing = || {
        AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' does not exist"))
            .next("quorate bucket list")
    };
    let before = registry.bucket(&name).ok_or_else(missing)?;
    let owner = OwnerId(key.owner_id.clone());
    let after = registry.set_owner(&before, &owner).await.map_err(|error| match error {
        RegistryError::NoSuchBucket => missing(),
        error => {
            let message = format!("cannot change the owner of bucket '{name}': {error}");
            AdminError::new(ErrorKind::Unavailable, message).next("quorate status")
        }
    })?;
    Ok(OwnerReport {
        warnings: warnings(&registry, &after, &before),
        bucket: name,
        owner_id: key.owner_id,
        owner_name: key.name,
        previous_owner_id: before.owner.0.clone(),
    })
}
