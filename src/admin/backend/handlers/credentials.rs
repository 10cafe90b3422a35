//! The handlers for credentials.

use quorate_access::audit;

use super::identity::check_credential_deletion;
use crate::admin_api::{
    ApiResult, CreateKeyRequest, DeleteQuery, KeyCreated, KeyReport, SetKeyRequest, endpoints,
    invalid,
};
use crate::backend::dispatch::{Call, Routes};
use crate::backend::owners::with_secret;

pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LIST_KEYS, keys)
        .serve(endpoints::CREATE_KEY, create_key)
        .serve(endpoints::GET_KEY, key)
        .serve(endpoints::SET_KEY, set_key)
        .serve(endpoints::DELETE_KEY, delete_key)
        .serve(endpoints::ROTATE_KEY, async |call| call.control.rotate_key(&call.path[0]).await)
}

async fn keys(Call { control, .. }: Call) -> ApiResult<Vec<KeyReport>> {
    let keys = control.keys()?;
    Ok(keys.into_iter().map(|key| KeyReport::new(&control, key)).collect())
}

async fn create_key(
    Call { control, input, .. }: Call<0, CreateKeyRequest>,
) -> ApiResult<KeyCreated> {
    let request = input?;
    let given = match (request.access_key_id, request.secret_access_key) {
        (Some(id), Some(secret)) => Some((id, secret)),
        (None, None) => None,
        _ => return Err(invalid("access_key_id and secret_access_key must be set together")),
    };
    let credential = control.node.registry.create_credential(&request.name, given).await;
    let credential = credential.map_err(|error| control.registry_error(error))?;
    let created = with_secret(&credential);
    audit::issued_key(&created.access_key_id);
    Ok(created)
}

async fn key(Call { control, path: [id], .. }: Call<1>) -> ApiResult<KeyReport> {
    let key = control.key(&id)?;
    Ok(KeyReport::new(&control, key))
}

async fn set_key(
    Call { control, path: [id], input }: Call<1, SetKeyRequest>,
) -> ApiResult<KeyReport> {
    let key = control.set_key(&id, input?).await?;
    Ok(KeyReport::new(&control, key))
}

async fn delete_key(Call { control, path: [id], input }: Call<1, DeleteQuery>) -> ApiResult<()> {
    let query = input?;
    if !query.force {
        check_credential_deletion(&control, &id)?;
    }
    control.delete_key(&id).await
}
