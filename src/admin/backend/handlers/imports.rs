//! The handlers for imports of buckets.

use std::sync::Arc;

use quorate_access::audit;
use quorate_cluster::tables::Level;
use quorate_registry::{BucketRecord, Registry, Versioning};
use quorate_sync::bucket_import::migration::LossKind;
use quorate_sync::bucket_import::{
    CancelReport, ImportError, ImportOptions, ImportStatus, Importer,
};

use crate::admin_api::{
    AdminError, ApiResult, BucketImportReport, CancelImportRequest, CreateBucketRequest, ErrorKind,
    FinishImportQuery, StartImportReport, StartImportRequest, endpoints,
};
use crate::backend::AdminBackend;
use crate::backend::dispatch::{Call, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LIST_IMPORTS, list)
        .serve(endpoints::GET_IMPORT, status)
        .serve(endpoints::START_IMPORT, start)
        .serve(endpoints::FINISH_IMPORT, finish)
        .serve(endpoints::CANCEL_IMPORT, cancel)
}

impl From<ImportError> for AdminError {
    fn from(error: ImportError) -> Self {
        let (kind, next) = match error {
            ImportError::Invalid(_) | ImportError::Defective(_) => (ErrorKind::Invalid, ""),
            ImportError::Conflict(_) => (ErrorKind::Conflict, "quorate bucket import status"),
            ImportError::Unavailable(_) => (ErrorKind::Unavailable, "quorate status"),
            ImportError::Origin(_) | ImportError::Corrupt(_) => {
                (ErrorKind::Invalid, "check the target with: quorate target test NAME")
            }
        };
        Self::new(kind, error.to_string()).next(next)
    }
}

fn importer(control: &AdminBackend) -> Result<Arc<Importer>, AdminError> {
    let unsupported = || AdminError::new(ErrorKind::NotFound, "this node cannot import buckets");
    control.node.importer().cloned().ok_or_else(unsupported)
}

fn bucket(control: &AdminBackend, name: &str) -> Result<Arc<BucketRecord>, AdminError> {
    audit::object(name, "");
    control.identity_registry()?.0.bucket(name).ok_or_else(|| {
        AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' does not exist"))
            .next("quorate bucket list")
    })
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

fn report(importer: &Importer, status: ImportStatus) -> BucketImportReport {
    BucketImportReport { warnings: importer.warnings(&status.bucket), status }
}

async fn list(Call { control, .. }: Call) -> ApiResult<Vec<BucketImportReport>> {
    let importer = importer(&control)?;
    Ok(importer.statuses().into_iter().map(|it| report(&importer, it)).collect())
}

async fn status(Call { control, path: [name], .. }: Call<1>) -> ApiResult<BucketImportReport> {
    let importer = importer(&control)?;
    let status = importer.status(&*bucket(&control, &name)?);
    status.map(|it| report(&importer, it)).ok_or_else(|| {
        AdminError::new(ErrorKind::NotFound, format!("bucket '{name}' has not been imported"))
            .next(format!("quorate bucket import {name} --from TARGET"))
    })
}

async fn start(
    Call { control, path: [name], input }: Call<1, StartImportRequest>,
) -> ApiResult<StartImportReport> {
    let StartImportRequest { from, owner, bandwidth, manual_finish, again, skip_unsupported } =
        input?;
    audit::parameter("from", &from);
    audit::parameter("skip_unsupported", &skip_unsupported.to_string());
    let (importer, (registry, _)) = (importer(&control)?, control.identity_registry()?);
    let earlier = registry.bucket(&name).and_then(|bucket| importer.status(&bucket));
    let (has_lock, warnings) = match earlier.filter(|status| status.target == from) {
        // The options of a running import can be changed while its origin is down.
        Some(status) if !status.state.has_ended() => (Some(false), Vec::new()),
        Some(_) if !again => {
            let message = format!(
                "the import of bucket '{name}' from '{from}' has ended, and a new import would \
                 restore the objects that clients have deleted but the origin still has"
            );
            let next = format!("quorate bucket import {name} --from {from} --again");
            return Err(AdminError::new(ErrorKind::Dangerous, message).next(next));
        }
        _ => importer.check_origin(&from).await?,
    };
    // A bucket with object lock confirms the lock of each object.
    if has_lock.is_none()
        && !skip_unsupported
        && registry.bucket(&name).is_none_or(|it| it.lock.is_none())
    {
        let message = format!(
            "the access key of '{from}' may not read object locks, so the import could drop them"
        );
        let next =
            "allow s3:GetBucketObjectLockConfiguration, or accept that with --skip-unsupported";
        return Err(AdminError::new(ErrorKind::Dangerous, message).next(next));
    }
    let created = registry.bucket(&name).is_none();
    if created {
        let owner = owner.clone().or_else(|| default_owner(&registry, &from));
        let (name, level, kv) = (name.clone(), Some(Level::Strong), None);
        control.create_bucket(CreateBucketRequest { name, level, n: None, owner, kv }).await?;
    }
    let mut bucket = bucket(&control, &name)?;
    if has_lock == Some(true) && bucket.lock.is_none() {
        if !created {
            let message = format!("the origin has object lock, which the bucket '{name}' lacks");
            let next = "enable versioning and object lock for the bucket, or import into a new one";
            return Err(AdminError::new(ErrorKind::Conflict, message).next(next));
        }
        bucket = registry
            .set_versioning(&bucket, Versioning::Enabled)
            .await
            .map_err(ImportError::from)?;
        bucket = registry.set_lock(&bucket, <_>::default()).await.map_err(ImportError::from)?;
    }
    let actual = registry.credential_of(&bucket.owner).map(|it| it.access_key_id.clone());
    if owner.is_some() && owner != actual {
        let message = format!("bucket '{name}' exists and has another owner; omit the owner");
        return Err(AdminError::new(ErrorKind::Conflict, message));
    }
    let options = ImportOptions { bandwidth: bandwidth.filter(|rate| *rate > 0), manual_finish };
    let status = importer.start(&bucket, &from, options).await?;
    Ok(StartImportReport { status, created, owner: actual, warnings })
}

async fn finish(
    Call { control, path: [name], input }: Call<1, FinishImportQuery>,
) -> ApiResult<BucketImportReport> {
    let accepted = LossKind::parse(&input?.accept.unwrap_or_default(), &LossKind::FOUND)?;
    audit::parameter("losses", &LossKind::names(&accepted));
    let (importer, bucket) = (importer(&control)?, bucket(&control, &name)?);
    let status = importer.finish(&bucket, &accepted).await?;
    Ok(report(&importer, status))
}

async fn cancel(
    Call { control, path: [name], input }: Call<1, CancelImportRequest>,
) -> ApiResult<CancelReport> {
    let CancelImportRequest { force } = input?;
    let (importer, bucket) = (importer(&control)?, bucket(&control, &name)?);
    audit::parameter("force", &force.to_string());
    let loss = importer.loss(&bucket).await?;
    let cancelled = force || (loss.complete && loss.objects == 0);
    if cancelled {
        importer.cancel(&bucket).await?;
    }
    Ok(CancelReport { cancelled, loss })
}
