//! The handlers for buckets and their objects.

use quorate_access::audit;
use quorate_blob::Availability;
use quorate_registry::settings::KvMode;

use crate::admin_api::{
    AdminError, ApiResult, BucketInfo, BucketOverview, BucketSummary, CreateBucketRequest,
    ErrorKind, ObjectList, ObjectListQuery, SetBucketRequest, endpoints,
};
use crate::backend::dispatch::{Call, Routes};

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LOCATE, async |call| call.control.locate(call.input?).await)
        .serve(endpoints::LIST_BUCKETS, buckets)
        .serve(endpoints::CREATE_BUCKET, create_bucket)
        .serve(endpoints::GET_BUCKET, bucket)
        .serve(endpoints::SET_BUCKET, set_bucket)
        .serve(endpoints::DELETE_BUCKET, async |call| {
            call.control.delete_bucket(&call.path[0]).await
        })
        .serve(endpoints::CHANGE_GRANT, async |call| {
            call.control.change_grant(&call.path[0], call.input?).await
        })
        .serve(endpoints::OBJECT_BYTES, async |call| call.control.bytes(call.input?).await)
        .serve(endpoints::OBJECT_HISTORY, async |call| call.control.history(call.input?).await)
        .serve(endpoints::OBJECTS_AT_RISK, objects_at_risk)
        .serve(endpoints::GET_COMPRESSION, async |call| {
            call.control.compression_report(&call.path[0]).await
        })
        .serve(endpoints::SET_COMPRESSION, async |call| {
            call.control.change_compression(&call.path[0], call.input?).await
        })
        .serve(endpoints::BUCKET_SURVIVAL, async |call| {
            call.control.node.bucket_survival(&call.path[0])
        })
}

async fn buckets(Call { control, .. }: Call) -> ApiResult<Vec<BucketSummary>> {
    let buckets = control.node.registry.buckets();
    let infos = control.bucket_infos(buckets.iter().map(|it| &**it));
    Ok(infos.into_iter().map(|it| BucketSummary::new(&control, it)).collect())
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
    let BucketSummary { bucket, rate_limits } = BucketSummary::new(&control, bucket);
    let record = control.bucket_record(&name)?;
    Ok(BucketOverview {
        bucket,
        redundancy: control.node.bucket_redundancy(&name),
        rate_limits,
        logging: record.settings.logging.clone(),
        website: record.settings.website.clone(),
        values: Some(control.node.catalog.value_usage_of(&record).await),
    })
}

async fn set_bucket(
    Call { control, path: [name], input }: Call<1, SetBucketRequest>,
) -> ApiResult<BucketSummary> {
    let bucket = control.set_bucket(&name, input?).await?;
    Ok(BucketSummary::new(&control, bucket))
}

async fn objects_at_risk(
    Call { control, input, .. }: Call<0, ObjectListQuery>,
) -> ApiResult<ObjectList> {
    let query = input?;
    if query.state == Availability::Complete {
        let message = "state must be degraded, unreadable or lost";
        return Err(AdminError::new(ErrorKind::Invalid, message));
    }
    control.list_objects_at_risk(query).await
}
