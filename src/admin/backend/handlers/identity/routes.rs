//! The identity routes and their handlers, which are generic over the type of resource.

use quorate_access::audit;
use quorate_registry::Registry;
use quorate_registry::identities::{IamError, IdentityKind};
use quorate_registry::settings::policy::AccountNumber;

use super::changes::{Change, Creation, describe};
use super::deletion::{Deletable, conflict_message, needs_force};
use super::target::{Target, admin_error};
use super::view::Resource;
use crate::admin_api::{
    AccessKeyCreated, AccessKeyInfo, AccountInfo, ApiResult, CreateAccessKeyRequest,
    CreateGroupRequest, CreatePolicyRequest, CreateProviderRequest, CreateRoleRequest,
    CreateUserRequest, DeleteQuery, GroupInfo, PolicyInfo, ProviderInfo, RevokeSessionsRequest,
    RoleInfo, SessionsRevoked, SetAccessKeyRequest, SetGroupRequest, SetPolicyRequest,
    SetProviderRequest, SetRoleRequest, SetUserRequest, UserInfo, endpoints,
};
use crate::backend::dispatch::{Call, Routes};

/// Builds the routes below `/v1/accounts`.
pub(in crate::backend) fn routes() -> Routes {
    Routes::default()
        .serve(endpoints::LIST_ACCOUNTS, accounts)
        .serve(endpoints::REVOKE_SESSIONS, revoke_in_account)
        .serve(endpoints::LIST_USERS, list::<UserInfo>)
        .serve(endpoints::CREATE_USER, create::<CreateUserRequest>)
        .serve(endpoints::GET_USER, show::<UserInfo>)
        .serve(endpoints::SET_USER, change::<SetUserRequest>)
        .serve(endpoints::DELETE_USER, delete::<UserInfo>)
        .serve(endpoints::REVOKE_USER_SESSIONS, revoke_user)
        .serve(endpoints::LIST_GROUPS, list::<GroupInfo>)
        .serve(endpoints::CREATE_GROUP, create::<CreateGroupRequest>)
        .serve(endpoints::GET_GROUP, show::<GroupInfo>)
        .serve(endpoints::SET_GROUP, change::<SetGroupRequest>)
        .serve(endpoints::DELETE_GROUP, delete::<GroupInfo>)
        .serve(endpoints::LIST_ROLES, list::<RoleInfo>)
        .serve(endpoints::CREATE_ROLE, create::<CreateRoleRequest>)
        .serve(endpoints::GET_ROLE, show::<RoleInfo>)
        .serve(endpoints::SET_ROLE, change::<SetRoleRequest>)
        .serve(endpoints::DELETE_ROLE, delete::<RoleInfo>)
        .serve(endpoints::REVOKE_ROLE_SESSIONS, revoke_role)
        .serve(endpoints::LIST_POLICIES, list::<PolicyInfo>)
        .serve(endpoints::CREATE_POLICY, create::<CreatePolicyRequest>)
        .serve(endpoints::GET_POLICY, show::<PolicyInfo>)
        .serve(endpoints::SET_POLICY, change::<SetPolicyRequest>)
        .serve(endpoints::DELETE_POLICY, delete::<PolicyInfo>)
        .serve(endpoints::LIST_PROVIDERS, list::<ProviderInfo>)
        .serve(endpoints::CREATE_PROVIDER, create::<CreateProviderRequest>)
        .serve(endpoints::GET_PROVIDER, show::<ProviderInfo>)
        .serve(endpoints::SET_PROVIDER, change::<SetProviderRequest>)
        .serve(endpoints::DELETE_PROVIDER, delete::<ProviderInfo>)
        .serve(endpoints::LIST_ACCESS_KEYS, list::<AccessKeyInfo>)
        .serve(endpoints::CREATE_ACCESS_KEY, create_key)
        .serve(endpoints::GET_ACCESS_KEY, show::<AccessKeyInfo>)
        .serve(endpoints::SET_ACCESS_KEY, change::<SetAccessKeyRequest>)
        .serve(endpoints::DELETE_ACCESS_KEY, delete::<AccessKeyInfo>)
}

async fn accounts(Call { control, .. }: Call) -> ApiResult<Vec<AccountInfo>> {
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
    Ok(accounts)
}

async fn list<R: Resource>(Call { control, path, .. }: Call<1>) -> ApiResult<Vec<R>> {
    Target::new(&control, &path)?.list()
}

async fn show<R: Resource>(Call { control, path, .. }: Call<2>) -> ApiResult<R> {
    Target::new(&control, &path)?.get()
}

async fn create<C: Creation>(Call { control, path, input }: Call<1, C>) -> ApiResult<C::Created> {
    let target = Target::new(&control, &path)?;
    let request = input?;
    audit::resource(request.subject());
    target.change(|edit| request.apply(edit)).await.map_err(admin_error)
}

async fn create_key(call: Call<1, CreateAccessKeyRequest>) -> ApiResult<AccessKeyCreated> {
    let created = create(call).await?;
    audit::issued_key(&created.key.access_key_id);
    Ok(created)
}

async fn change<C: Change>(Call { control, path, input }: Call<2, C>) -> ApiResult<C::Changed> {
    let target = Target::new(&control, &path)?;
    let request = input?;
    target.get::<C::Changed>()?;
    let changed = target.change(|edit| {
        request.apply(edit, &target.name)?;
        describe::<C::Changed>(edit, &target.name)
    });
    changed.await.map_err(admin_error)
}

async fn delete<R: Deletable>(
    Call { control, path, input }: Call<2, DeleteQuery>,
) -> ApiResult<()> {
    let target = Target::new(&control, &path)?;
    let query = input?;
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
        Ok(()) => Ok(()),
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
    revoked.await.map_err(admin_error)
}

async fn revoke_user(Call { control, path, .. }: Call<2>) -> ApiResult<UserInfo> {
    revoke(Target::new(&control, &path)?, IdentityKind::User).await
}

async fn revoke_role(Call { control, path, .. }: Call<2>) -> ApiResult<RoleInfo> {
    revoke(Target::new(&control, &path)?, IdentityKind::Role).await
}

async fn revoke_in_account(
    Call { control, path, input }: Call<1, RevokeSessionsRequest>,
) -> ApiResult<SessionsRevoked> {
    let target = Target::new(&control, &path)?;
    let RevokeSessionsRequest { person, all } = input?;
    let revoked = match (&person, all) {
        (Some(name), false) => {
            audit::resource(name);
            target.registry.revoke_person(&target.owner, name).await
        }
        (None, true) => {
            let revoked = target.change(|edit| {
                edit.revoke_all_sessions();
                Ok(())
            });
            revoked.await
        }
        _ => Err(IamError::ValidationError("set exactly one of person and all".to_owned())),
    };
    revoked.map_err(admin_error)?;
    Ok(SessionsRevoked { account: AccountNumber::of(&target.owner.0).to_string(), person })
}
