//! The routes that start, report, finish and cancel imports of buckets.

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use quorate_access::audit;
use quorate_cluster::tables::Level;
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, Registry};
use quorate_sync::bucket_import::{
    CancelReport, ImportError, ImportOptions, ImportStatus, Importer,
};

use super::api::CreateBucketRequest;
use super::control::ClusterControl;
use super::error::{AdminError, ErrorKind};

/// The body of `POST /v1/buckets/{name}/import`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartImportRequest {
    /// The name of the S3 target to import from.
    pub from: String,
    /// The access key ID of the credential whose account owns the bucket, if it must be created.
    #[serde(default)]
    pub owner: Option<String>,
    /// The limit on the background copy in bytes per second; `null` for no limit.
    #[serde(default)]
    pub bandwidth: Option<u64>,
    /// Whether the import waits for the operator instead of ending after a clean comparison.
    #[serde(default)]
    pub manual_finish: bool,
    /// Whether to import although an earlier import from the same target has ended.
    #[serde(default)]
    pub again: bool,
}

/// An import that has just been started.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartImportReport {
    /// The state of the import.
    #[serde(flatten)]
    pub status: ImportStatus,
    /// Whether the request created the bucket.
    pub created: bool,
    /// The access key ID of the credential that owns the bucket; `null` if it has no owner.
    pub owner: Option<String>,
    /// The properties of the origin that the import does not preserve.
    pub warnings: Vec<String>,
}

/// The body of `POST /v1/buckets/{name}/import/cancel`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CancelImportRequest {
    /// Whether to end the import even if objects have not been copied.
    pub force: bool,
}

type Control = State<Arc<dyn ClusterControl>>;

pub(super) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/imports", get(list))
        .route("/v1/buckets/{name}/import", get(status).post(start))
        .route("/v1/buckets/{name}/import/finish", post(finish))
        .route("/v1/buckets/{name}/import/cancel", post(cancel))
}

impl From<ImportError> for AdminError {
    fn from(error: ImportError) -> Self {
        let (kind, next) = match error {
            ImportError::Invalid(_) => (ErrorKind::Invalid, ""),
            ImportError::Conflict(_) => (ErrorKind::Conflict, "quorate bucket import status"),
            ImportError::Unavailable(_) => (ErrorKind::Unavailable, "quorate status"),
            ImportError::Origin(_) | ImportError::Corrupt(_) => {
                (ErrorKind::Invalid, "check the target with: quorate target test NAME")
            }
        };
        Self::new(kind, error.to_string()).next(next)
    }
}

fn importer(control: &dyn ClusterControl) -> Result<Arc<Importer>, AdminError> {
    let unsupported = || AdminError::new(ErrorKind::NotFound, "this node cannot import buckets");
    control.importer().ok_or_else(unsupported)
}

fn bucket(control: &dyn ClusterControl, name: &str) -> Result<Arc<BucketRecord>, AdminError> {
    audit::object(name, "");
    control.identity_registry()?.0.bucket(name).ok_or_else(|| {
        AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' does not exist"))
            .next("quorate bucket list")
    })
}

fn body<T>(request: Result<Json<T>, JsonRejection>) -> Result<T, AdminError> {
    let invalid =
        |rejection: JsonRejection| AdminError::new(ErrorKind::Invalid, rejection.body_text());
    Ok(request.map_err(invalid)?.0)
}

/// Returns the access key ID of the credential that should own a new bucket: the account that has
/// the origin's access key, or otherwise the cluster's only account.
fn default_owner(registry: &Registry, target: &str) -> Option<String> {
    let target = registry.target(target)?;
    let same_key = registry.principal(&target.s3.as_ref()?.access_key_id, None).ok();
    let account = same_key.and_then(|principal| registry.credential_of(principal.account()));
    let only = || <[_; 1]>::try_from(registry.credentials()).ok().map(|[only]| only);
    account.or_else(only).map(|credential| credential.access_key_id.clone())
}

async fn list(State(control): Control) -> Result<Json<Vec<ImportStatus>>, AdminError> {
    Ok(Json(importer(&*control)?.statuses()))
}

async fn status(
    State(control): Control,
    Path(name): Path<String>,
) -> Result<Json<ImportStatus>, AdminError> {
    let status = importer(&*control)?.status(&*bucket(&*control, &name)?);
    status.map(Json).ok_or_else(|| {
        AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' has not been imported"))
            .next(format!("quorate bucket import {name} --from TARGET"))
    })
}

async fn start(
    State(control): Control,
    Path(name): Path<String>,
    request: Result<Json<StartImportRequest>, JsonRejection>,
) -> Result<Json<StartImportReport>, AdminError> {
    let StartImportRequest { from, owner, bandwidth, manual_finish, again } = body(request)?;
    audit::parameter("from", &from);
    let (importer, (registry, _)) = (importer(&*control)?, control.identity_registry()?);
    let earlier = registry.bucket(&name).and_then(|bucket| importer.status(&bucket));
    let warnings = match earlier.filter(|status| status.target == from) {
        // The options of a running import can be changed while its origin is down.
        Some(status) if !status.state.has_ended() => Vec::new(),
        Some(_) if !again => {
            let message = format!(
                "the import of bucket '{name}' from '{from}' has ended, and a new import would \
                 restore the objects that clients have deleted but the origin still has"
            );
            let next = format!("quorate bucket import {name} --from {from} --again");
            return Err(AdminError::new(ErrorKind::Dangerous, message).next(next));
        }
        _ => Box::pin(importer.check_origin(&from)).await?,
    };
    let created = registry.bucket(&name).is_none();
    if created {
        let owner = owner.clone().or_else(|| default_owner(&registry, &from));
        let (name, level, kv) = (name.clone(), Some(Level::Strong), KvMode::default());
        control.create_bucket(CreateBucketRequest { name, level, n: None, owner, kv }).await?;
    }
    let bucket = bucket(&*control, &name)?;
    let actual = registry.credential_of(&bucket.owner).map(|it| it.access_key_id.clone());
    if owner.is_some() && owner != actual {
        let message = format!("bucket '{name}' exists and has another owner; omit the owner");
        return Err(AdminError::new(ErrorKind::Conflict, message));
    }
    let options = ImportOptions { bandwidth: bandwidth.filter(|rate| *rate > 0), manual_finish };
    let status = Box::pin(importer.start(&bucket, &from, options)).await?;
    Ok(Json(StartImportReport { status, created, owner: actual, warnings }))
}

async fn finish(
    State(control): Control,
    Path(name): Path<String>,
) -> Result<Json<ImportStatus>, AdminError> {
    let (importer, bucket) = (importer(&*control)?, bucket(&*control, &name)?);
    Ok(Json(importer.finish(&bucket).await?))
}

async fn cancel(
    State(control): Control,
    Path(name): Path<String>,
    request: Result<Json<CancelImportRequest>, JsonRejection>,
) -> Result<Json<CancelReport>, AdminError> {
    let CancelImportRequest { force } = body(request)?;
    let (importer, bucket) = (importer(&*control)?, bucket(&*control, &name)?);
    audit::parameter("force", &force.to_string());
    let loss = importer.loss(&bucket).await?;
    let cancelled = force || (loss.complete && loss.objects == 0);
    if cancelled {
        importer.cancel(&bucket).await?;
    }
    Ok(Json(CancelReport { cancelled, loss }))
}
