//! The identity routes and their handlers, which are generic over the type of resource.

use std::sync::Arc;

use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use http::StatusCode;

use crate::admin_api::control::ClusterControl;
use crate::admin_api::error::{AdminError, ErrorKind};
use quorate_access::audit;
use quorate_registry::Registry;
use quorate_registry::identities::{IamError, IdentityKind};
use quorate_registry::settings::policy::AccountNumber;

use super::changes::{Change, Creation, describe};
use super::deletion::{Deletable, conflict_message, needs_force};
use super::reports::{
    AccessKeyCreated, AccessKeyInfo, AccountInfo, GroupInfo, PolicyInfo, ProviderInfo, RoleInfo,
    UserInfo,
};
use super::requests::{
    CreateAccessKeyRequest, CreateGroupRequest, CreatePolicyRequest, CreateProviderRequest,
    CreateRoleRequest, CreateUserRequest, DeleteQuery, SetAccessKeyRequest, SetGroupRequest,
    SetPolicyRequest, SetProviderRequest, SetRoleRequest, SetUserRequest,
};
use super::target::{Target, admin_error};
use super::view::Resource;

type Body<T> = Result<Json<T>, JsonRejection>;
type ApiResult<T> = Result<Json<T>, AdminError>;
type Created<T> = Result<(StatusCode, Json<T>), AdminError>;

/// Builds the routes below `/v1/accounts`.
pub(in crate::admin_api) fn routes() -> Router<Arc<dyn ClusterControl>> {
    Router::new()
        .route("/v1/accounts", get(accounts))
        .route(
            "/v1/accounts/{account}/users",
            get(list::<UserInfo>).post(create::<CreateUserRequest>),
        )
        .route(
            "/v1/accounts/{account}/users/{name}",
            get(show::<UserInfo>).patch(change::<SetUserRequest>).delete(delete::<UserInfo>),
        )
        .route("/v1/accounts/{account}/users/{name}/revoke-sessions", post(revoke_user))
        .route(
            "/v1/accounts/{account}/groups",
            get(list::<GroupInfo>).post(create::<CreateGroupRequest>),
        )
        .route(
            "/v1/accounts/{account}/groups/{name}",
            get(show::<GroupInfo>).patch(change::<SetGroupRequest>).delete(delete::<GroupInfo>),
        )
        .route(
            "/v1/accounts/{account}/roles",
            get(list::<RoleInfo>).post(create::<CreateRoleRequest>),
        )
        .route(
            "/v1/accounts/{account}/roles/{name}",
            get(show::<RoleInfo>).patch(change::<SetRoleRequest>).delete(delete::<RoleInfo>),
        )
        .route("/v1/accounts/{account}/roles/{name}/revoke-sessions", post(revoke_role))
        .route(
            "/v1/accounts/{account}/policies",
            get(list::<PolicyInfo>).post(create::<CreatePolicyRequest>),
        )
        .route(
            "/v1/accounts/{account}/policies/{name}",
            get(show::<PolicyInfo>).patch(change::<SetPolicyRequest>).delete(delete::<PolicyInfo>),
        )
        .route(
            "/v1/accounts/{account}/oidc-providers",
            get(list::<ProviderInfo>).post(create::<CreateProviderRequest>),
        )
        .route(
            "/v1/accounts/{account}/oidc-providers/{name}",
            get(show::<ProviderInfo>)
                .patch(change::<SetProviderRequest>)
                .delete(delete::<ProviderInfo>),
        )
        .route("/v1/accounts/{account}/access-keys", get(list::<AccessKeyInfo>).post(create_key))
        .route(
            "/v1/accounts/{account}/access-keys/{name}",
            get(show::<AccessKeyInfo>)
                .patch(change::<SetAccessKeyRequest>)
                .delete(delete::<AccessKeyInfo>),
        )
}

fn invalid(reason: String) -> AdminError {
    AdminError::new(ErrorKind::Invalid, reason)
}

async fn accounts(State(control): State<Arc<dyn ClusterControl>>) -> ApiResult<Vec<AccountInfo>> {
    let (registry, _) = control.identity_registry()?;
    let mut accounts = Vec::new();
    for credential in registry.credentials() {
        // The root account has two credentials while the cluster secret is being rotated.
        let current = registry.credential_of(&credential.owner);
        if current.is_some_and(|current| current.access_key_id == credential.access_key_id) {
            accounts.push(AccountInfo {
                number: AccountNumber::of(&credential.owner.0).to_string(),
                owner_id: credential.owner.0.clone(),
                name: credential.name.clone(),
                access_key_id: credential.access_key_id.clone(),
                is_default: credential.owner == Registry::root_account(),
            });
        }
    }
    Ok(Json(accounts))
}

async fn list<R: Resource>(target: Target) -> ApiResult<Vec<R>> {
    target.list().map(Json)
}

async fn show<R: Resource>(target: Target) -> ApiResult<R> {
    target.get().map(Json)
}

async fn create<C: Creation>(target: Target, body: Body<C>) -> Created<C::Created> {
    let Json(request) = body.map_err(|rejection| invalid(rejection.body_text()))?;
    audit::resource(request.subject());
    let created = target.change(|edit| request.apply(edit)).await.map_err(admin_error)?;
    Ok((StatusCode::CREATED, Json(created)))
}

async fn create_key(
    target: Target,
    body: Body<CreateAccessKeyRequest>,
) -> Created<AccessKeyCreated> {
    let (status, created) = create(target, body).await?;
    audit::issued_key(&created.key.access_key_id);
    Ok((status, created))
}

async fn change<C: Change>(target: Target, body: Body<C>) -> ApiResult<C::Changed> {
    let Json(request) = body.map_err(|rejection| invalid(rejection.body_text()))?;
    target.get::<C::Changed>()?;
    let changed = target.change(|edit| {
        request.apply(edit, &target.name)?;
        describe::<C::Changed>(edit, &target.name)
    });
    changed.await.map(Json).map_err(admin_error)
}

async fn delete<R: Deletable>(
    target: Target,
    query: Result<Query<DeleteQuery>, QueryRejection>,
) -> Result<StatusCode, AdminError> {
    let Query(query) = query.map_err(|rejection| invalid(rejection.body_text()))?;
    target.get::<R>()?;
    let deleted = target.change(|edit| {
        let dependents = R::delete(&target.registry, edit, &target.name)?;
        if query.force || dependents.is_empty() {
            return Ok(());
        }
        let subject = format!("{} '{}'", R::NOUN, target.name);
        Err(IamError::DeleteConflict(conflict_message(&subject, &dependents)))
    });
    match deleted.await {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(IamError::DeleteConflict(message)) => Err(needs_force(message)),
        Err(error) => Err(admin_error(error)),
    }
}

async fn revoke<R: Resource>(target: Target, kind: IdentityKind) -> ApiResult<R> {
    target.get::<R>()?;
    let revoked = target.change(|edit| {
        edit.revoke_sessions(kind, &target.name)?;
        describe::<R>(edit, &target.name)
    });
    revoked.await.map(Json).map_err(admin_error)
}

async fn revoke_user(target: Target) -> ApiResult<UserInfo> {
    revoke(target, IdentityKind::User).await
}

async fn revoke_role(target: Target) -> ApiResult<RoleInfo> {
    revoke(target, IdentityKind::Role).await
}
