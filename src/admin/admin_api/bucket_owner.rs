//! The handler for `/v1/buckets/{name}/owner`, which transfers a bucket to another account.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::routing::post;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use quorate_access::audit;
use quorate_registry::{BucketRecord, OwnerId, Registry, RegistryError};

use super::api::OPERATOR_OWNER_ID;
use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

/// The body of `POST /v1/buckets/{name}/owner`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetOwnerRequest {
    /// The access key ID of the credential whose account will own the bucket.
    pub access_key_id: String,
}

/// The result of transferring a bucket to another account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnerReport {
    /// The bucket name.
    pub bucket: String,
    /// The ID of the account that now owns the bucket.
    pub owner_id: String,
    /// The name of that account's credential.
    pub owner_name: String,
    /// The ID of the account that owned the bucket before.
    pub previous_owner_id: String,
    /// The settings that the operator should review after the transfer.
    pub warnings: Vec<String>,
}

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new().route("/v1/buckets/{name}/owner", post(set_owner))
}

/// Describes the settings of a transferred bucket that still depend on the previous owner.
fn warnings(registry: &Registry, bucket: &BucketRecord, previous: &OwnerId) -> Vec<String> {
    let mut warnings = Vec::new();
    if bucket.settings.policy.is_some() && previous.0 != OPERATOR_OWNER_ID {
        warnings.push(
            "the bucket policy is unchanged, so it may still give access to the previous owner"
                .to_owned(),
        );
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
    State(control): State<Arc<dyn ClusterControl>>,
    Path(name): Path<String>,
    request: Result<Json<SetOwnerRequest>, JsonRejection>,
) -> Result<Json<OwnerReport>, AdminError> {
    let Json(SetOwnerRequest { access_key_id }) =
        request.map_err(|rejection| AdminError::new(ErrorKind::Invalid, rejection.body_text()))?;
    audit::object(&name, "");
    let key = control.key(&access_key_id).await?;
    audit::parameter("owner", &key.owner_id);
    let (registry, _) = control.identity_registry()?;
    let missing = || {
        AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' does not exist"))
            .next("quorate bucket list")
    };
    let before = registry.bucket(&name).ok_or_else(missing)?;
    let owner = OwnerId(key.owner_id.clone());
    let after =
        Box::pin(registry.set_owner(&before, &owner)).await.map_err(|error| match error {
            RegistryError::NoSuchBucket => missing(),
            error => {
                let message = format!("cannot change the owner of bucket '{name}': {error}");
                AdminError::new(ErrorKind::Unavailable, message).next("quorate status")
            }
        })?;
    Ok(Json(OwnerReport {
        warnings: warnings(&registry, &after, &before.owner),
        bucket: name,
        owner_id: key.owner_id,
        owner_name: key.name,
        previous_owner_id: before.owner.0.clone(),
    }))
}
