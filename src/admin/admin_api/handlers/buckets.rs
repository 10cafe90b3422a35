//! The handlers for buckets and their objects.

use quorate_access::audit;
use quorate_blob::Availability;
use quorate_registry::settings::KvMode;

use crate::admin_api::api::{BucketInfo, CreateBucketRequest, GrantRequest, SetBucketRequest};
use crate::admin_api::dispatch::{Call, Routes};
use crate::admin_api::endpoints;
use crate::admin_api::error::{AdminError, ApiResult, ErrorKind};
use crate::admin_api::object_health::{ObjectList, ObjectListQuery};
use crate::admin_api::ranges::BucketOverview;
use crate::admin_api::rate_limits::BucketSummary;

pub(super) fn routes() -> Routes {
    Routes::new()
        .serve(endpoints::LOCATE, async |call| call.control.locate(call.input?).await)
        .serve(endpoints::LIST_BUCKETS, buckets)
        .serve(endpoints::CREATE_BUCKET, create_bucket)
        .serve(endpoints::GET_BUCKET, bucket)
        .serve(endpoints::SET_BUCKET, set_bucket)
        .serve(endpoints::DELETE_BUCKET, delete_bucket)
        .serve(endpoints::CHANGE_GRANT, change_grant)
        .serve(endpoints::OBJECT_BYTES, async |call| call.control.bytes(call.input?).await)
        .serve(endpoints::OBJECT_HISTORY, async |call| call.control.history(call.input?).await)
        .serve(endpoints::OBJECTS_AT_RISK, objects_at_risk)
}

async fn buckets(Call { control, .. }: Call) -> ApiResult<Vec<BucketSummary>> {
    let buckets = control.buckets().await?;
    Ok(buckets.into_iter().map(|bucket| BucketSummary::new(&*control, bucket)).collect())
}

async fn create_bucket(
    Call { control, input, .. }: Call<0, CreateBucketRequest>,
) -> ApiResult<BucketInfo> {
    let request = input?;
    let (name, kv) = (request.name.clone(), request.kv);
    audit::object(&name, "");
    let created = control.create_bucket(request).await?;
    if kv == Some(KvMode::Siblings)
        && let Ok((registry, _)) = control.identity_registry()
        && let Some(bucket) = registry.bucket(&name)
    {
        registry.await_sloppy_values(&bucket).await;
    }
    Ok(created)
}

async fn bucket(Call { control, path: [name], .. }: Call<1>) -> ApiResult<BucketOverview> {
    let bucket = control.bucket(&name).await?;
    let BucketSummary { bucket, rate_limits } = BucketSummary::new(&*control, bucket);
    Ok(BucketOverview {
        bucket,
        redundancy: control.bucket_redundancy(&name),
        rate_limits,
        logging: control.bucket_logging(&name),
        website: control.bucket_website(&name),
        values: control.bucket_values(&name).await,
    })
}

async fn set_bucket(
    Call { control, path: [name], input }: Call<1, SetBucketRequest>,
) -> ApiResult<BucketSummary> {
    let bucket = control.set_bucket(&name, input?).await?;
    Ok(BucketSummary::new(&*control, bucket))
}

async fn delete_bucket(Call { control, path: [name], .. }: Call<1>) -> ApiResult<()> {
    control.delete_bucket(&name).await
}

async fn change_grant(
    Call { control, path: [name], input }: Call<1, GrantRequest>,
) -> ApiResult<BucketInfo> {
    control.change_grant(&name, input?).await
}

async fn objects_at_risk(
    Call { control, input, .. }: Call<0, ObjectListQuery>,
) -> ApiResult<ObjectList> {
    let query = input?;
    if query.state == Availability::Complete {
        let message = "state must be degraded, unreadable or lost";
        return Err(AdminError::new(ErrorKind::Invalid, message));
    }
    control.objects_at_risk(query).await
}
