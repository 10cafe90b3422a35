//! The handlers for credentials.

use quorate_access::audit;

use super::identity::check_credential_deletion;
use crate::admin_api::api::{CreateKeyRequest, KeyCreated, SetKeyRequest};
use crate::admin_api::dispatch::{Call, Routes};
use crate::admin_api::endpoints;
use crate::admin_api::error::{ApiResult, invalid};
use crate::admin_api::identity::DeleteQuery;
use crate::admin_api::rate_limits::KeyReport;

pub(super) fn routes() -> Routes {
    Routes::new()
        .serve(endpoints::LIST_KEYS, keys)
        .serve(endpoints::CREATE_KEY, create_key)
        .serve(endpoints::GET_KEY, key)
        .serve(endpoints::SET_KEY, set_key)
        .serve(endpoints::DELETE_KEY, delete_key)
        .serve(endpoints::ROTATE_KEY, rotate_key)
}

async fn keys(Call { control, .. }: Call) -> ApiResult<Vec<KeyReport>> {
    let keys = control.keys().await?;
    Ok(keys.into_iter().map(|key| KeyReport::new(&*control, key)).collect())
}

async fn create_key(
    Call { control, input, .. }: Call<0, CreateKeyRequest>,
) -> ApiResult<KeyCreated> {
    let request = input?;
    if request.access_key_id.is_some() != request.secret_access_key.is_some() {
        return Err(invalid("access_key_id and secret_access_key must be set together"));
    }
    let created = control.create_key(request).await?;
    audit::issued_key(&created.access_key_id);
    Ok(created)
}

async fn key(Call { control, path: [id], .. }: Call<1>) -> ApiResult<KeyReport> {
    let key = control.key(&id).await?;
    Ok(KeyReport::new(&*control, key))
}

async fn set_key(
    Call { control, path: [id], input }: Call<1, SetKeyRequest>,
) -> ApiResult<KeyReport> {
    let key = control.set_key(&id, input?).await?;
    Ok(KeyReport::new(&*control, key))
}

async fn delete_key(Call { control, path: [id], input }: Call<1, DeleteQuery>) -> ApiResult<()> {
    let query = input?;
    if !query.force {
        check_credential_deletion(&*control, &id)?;
    }
    control.delete_key(&id).await
}

async fn rotate_key(Call { control, path: [id], .. }: Call<1>) -> ApiResult<KeyCreated> {
    control.rotate_key(&id).await
}
