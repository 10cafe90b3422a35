//! The operations of `mc admin accesskey` and `mc admin user svcacct`. They act on all access keys
//! except user keys and the account's credential.
//!
//! MinIO calls the holder of a key its *parent*. The parent of a root key is named by the access key
//! ID of the account's credential.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Value, json};

use quorate_access::audit;
use quorate_base::env::UnixMillis;
use quorate_network::signature::dates;
use quorate_registry::identities::IdentityKind::User;
use quorate_registry::identities::{AccessKey, Account, NewAccessKey, PrincipalKind, Secret};
use quorate_registry::settings::policy::IdentityPolicy;

use super::call::Call;
use super::changes::{self, Status, find};
use super::error::{ApiError, Code};
use super::policies::to_json;
use super::policy_documents::parse_policy;
use quorate_minio::iam_export::is_blank_policy;

/// The expiry that MinIO clients display as "never".
const NEVER: UnixMillis = UnixMillis(0);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct AddKey {
    target_user: Option<String>,
    access_key: Option<String>,
    secret_key: Option<String>,
    policy: Option<Value>,
    name: Option<String>,
    #[serde(alias = "comment")]
    description: Option<String>,
    expiration: Option<String>,
    status: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct UpdateKey {
    new_secret_key: Option<String>,
    new_policy: Option<Value>,
    new_name: Option<String>,
    #[serde(alias = "newComment")]
    new_description: Option<String>,
    new_expiration: Option<String>,
    new_status: Option<String>,
}

/// Creates a key, and returns it with its secret.
pub(super) async fn add(call: &Call<'_>, now: UnixMillis) -> Result<Value, ApiError> {
    let request: AddKey = call.document()?;
    let user = parent(call, request.target_user.as_deref().unwrap_or_default())?;
    audit::resource(user.as_deref().unwrap_or("root"));
    let status = present(request.status).map_or(Ok(Status::Enabled), |it| Status::parse(&it))?;
    let new = NewAccessKey {
        user,
        id: present(request.access_key),
        secret: present(request.secret_key).map(Secret),
        expires: request.expiration.map_or(Ok(None), |text| parse_expiry(&text, now))?,
        policy: request.policy.as_ref().map_or(Ok(None), parse_key_policy)?,
        name: request.name.unwrap_or_default(),
        description: request.description.unwrap_or_default(),
    };
    let key = call
        .change(|edit| {
            require(call, edit, "CreateAccessKey", new.user.as_deref())?;
            let key = changes::create_service_key(edit, new.clone(), status)?;
            if is_own(call, edit, &key) {
                edit.attribute_status_to_user(&key.id);
            }
            Ok(key)
        })
        .await?;
    audit::issued_key(&key.id);
    let expiration = dates::iso(key.expires.unwrap_or(NEVER));
    Ok(json!({
        "credentials": { "accessKey": key.id, "secretKey": key.secret.0, "expiration": expiration },
    }))
}

/// Changes the fields of a key that the request contains.
pub(super) async fn update(call: &Call<'_>, now: UnixMillis) -> Result<(), ApiError> {
    let id = call.subject("accessKey")?;
    let request: UpdateKey = call.document()?;
    let secret = present(request.new_secret_key).map(Secret);
    let policy = request.new_policy.as_ref().map(parse_key_policy).transpose()?;
    let expires = request.new_expiration.map(|text| parse_expiry(&text, now)).transpose()?;
    let status = present(request.new_status).map(|text| Status::parse(&text)).transpose()?;
    let (name, description) = (present(request.new_name), present(request.new_description));
    call.change(|edit| {
        let old = find_key(call, edit, "UpdateAccessKey", id)?;
        // These changes are equivalent to issuing a new key.
        if secret.is_some() || policy.is_some() || expires.is_some() {
            require(call, edit, "CreateAccessKey", old.user.as_deref())?;
        }
        let is_blocked = old.is_disabled_by_administrator();
        if is_blocked
            && status == Some(Status::Enabled)
            && let Some(user) = &old.user
        {
            call.target(edit, User, user).require("UpdateAccessKey")?;
        }
        edit.update_key(id, |key| {
            replace(&mut key.secret, secret.as_ref());
            replace(&mut key.policy, policy.as_ref());
            replace(&mut key.expires, expires.as_ref());
            replace(&mut key.name, name.as_ref());
            replace(&mut key.description, description.as_ref());
            key.is_disabled = status.map_or(key.is_disabled, |it| it == Status::Disabled);
        })?;
        if !is_blocked && is_own(call, edit, &old) {
            edit.attribute_status_to_user(id);
        }
        Ok(())
    })
    .await
}

/// Deletes a key.
pub(super) async fn delete(call: &Call<'_>) -> Result<(), ApiError> {
    let id = call.subject("accessKey")?;
    call.change(|edit| {
        find_key(call, edit, "DeleteAccessKey", id)?;
        Ok(edit.delete_key(id)?)
    })
    .await
}

/// Returns one key with its policy. For a key without a policy, that is the policy of its parent.
pub(super) fn info(call: &Call<'_>) -> Result<Value, ApiError> {
    let account = call.account()?;
    let key = find_key(call, &account, "ListAccessKeys", call.subject("accessKey")?)?;
    let policy = match &key.policy {
        Some(policy) => policy.text().to_owned(),
        None => inherited_policy(&account, key.user.as_deref())?.to_string(),
    };
    let mut info = describe(&parent_name(call, &account, key.user.as_deref()), &key);
    info["policy"] = policy.into();
    info["expiration"] = json!(key.expires.map(dates::iso));
    info["userType"] = "Service Account".into();
    info["userProvider"] = "builtin".into();
    Ok(info)
}

/// Returns the keys of one parent.
pub(super) fn list(call: &Call<'_>) -> Result<Value, ApiError> {
    let account = call.account()?;
    let user = parent(call, call.query.get("user").unwrap_or_default())?;
    require(call, &account, "ListAccessKeys", user.as_deref())?;
    if let Some(name) = &user {
        find(&account, User, name)?;
    }
    Ok(json!({ "accounts": keys_of(call, &account, user.as_deref()) }))
}

/// Returns the keys of several parents, by parent. Sessions are not stored, so none is listed.
pub(super) fn list_of_users(call: &Call<'_>) -> Result<Value, ApiError> {
    let account = call.account()?;
    let list_type = call.parameter("listType")?;
    if !["all", "users-only", "svcacc-only"].contains(&list_type) {
        let message = "the list type must be 'all', 'users-only' or 'svcacc-only'; temporary \
                       credentials are not stored, so they cannot be listed";
        return Err(ApiError::invalid(message));
    }
    let mut lists = serde_json::Map::new();
    for user in listed_parents(call, &account)? {
        let user = user.as_deref();
        let keys = match list_type {
            "users-only" => Vec::new(),
            _ => keys_of(call, &account, user),
        };
        if list_type != "svcacc-only" || !keys.is_empty() {
            let list = json!({ "serviceAccounts": keys, "stsKeys": [] });
            lists.insert(parent_name(call, &account, user), list);
        }
    }
    Ok(Value::Object(lists))
}

/// Returns the existing parents that a bulk listing selects, after authorizing each of them.
fn listed_parents(call: &Call<'_>, account: &Account) -> Result<Vec<Option<String>>, ApiError> {
    let may_list =
        |user: &Option<String>| require(call, account, "ListAccessKeys", user.as_deref());
    let mut names = call.parameters("users");
    if call.query.get("all") == Some("true") {
        if !names.is_empty() {
            return Err(ApiError::invalid("the parameters 'all' and 'users' exclude each other"));
        }
        // After exactly this message, `mc` repeats the request for the caller's own keys.
        call.require("ListUsers", &account.arn("user/"))
            .map_err(|_| ApiError::new(Code::AccessDenied, "Access Denied."))?;
        let users = account.identities(User).map(|user| Some(user.name.clone()));
        return Ok(users.chain([None]).filter(|user| may_list(user).is_ok()).collect());
    }
    if names.is_empty() {
        names.push("");
    }
    let mut parents = Vec::new();
    for name in names {
        let user = parent(call, name)?;
        may_list(&user)?;
        if user.as_ref().is_none_or(|name| account.identity(User, name).is_ok()) {
            parents.push(user);
        }
    }
    parents.sort_unstable();
    parents.dedup();
    Ok(parents)
}

/// Returns the user that `name` stands for, or `None` for the root. An empty name and the caller's
/// own access key ID stand for the caller.
fn parent(call: &Call<'_>, name: &str) -> Result<Option<String>, ApiError> {
    if !name.is_empty() && name != call.principal.access_key_id() {
        return Ok((name != root_key_id(call)).then(|| name.to_owned()));
    }
    match call.principal.kind() {
        PrincipalKind::Root => Ok(None),
        PrincipalKind::User => Ok(Some(call.principal.name().to_owned())),
        PrincipalKind::Role | PrincipalKind::External => {
            Err(ApiError::invalid("a role or a federated user has no access keys; name a user"))
        }
    }
}

fn root_key_id(call: &Call<'_>) -> String {
    let root = call.registry.credential_of(call.principal.account());
    root.map(|root| root.access_key_id.clone()).unwrap_or_default()
}

fn parent_name(call: &Call<'_>, account: &Account, user: Option<&str>) -> String {
    let Some(name) = user else { return root_key_id(call) };
    account.identity(User, name).map_or(name, |user| user.name.as_str()).to_owned()
}

/// Requires an action on the keys of a user, or on the root keys if `user` is `None`.
fn require(
    call: &Call<'_>,
    account: &Account,
    action: &str,
    user: Option<&str>,
) -> Result<(), ApiError> {
    match user {
        Some(name) => call.target(account, User, name).require_or_own(action),
        None if call.principal.kind() == PrincipalKind::Root => {
            call.require(action, &account.arn("root"))
        }
        None => {
            let message = "Access Denied: only a root key can manage the root keys of an account";
            Err(ApiError::new(Code::AccessDenied, message))
        }
    }
}

/// Returns whether the user key of the key's own user signed the request.
fn is_own(call: &Call<'_>, account: &Account, key: &AccessKey) -> bool {
    key.user.as_ref().is_some_and(|user| call.target(account, User, user).is_own)
}

/// Returns a key after authorizing `action` on its parent.
fn find_key(
    call: &Call<'_>,
    account: &Account,
    action: &str,
    id: &str,
) -> Result<Arc<AccessKey>, ApiError> {
    let key = account.key(id).ok().filter(|key| !account.is_user_key(key)).ok_or_else(|| {
        let message = "The specified service account is not found (Specified service account does \
                       not exist)";
        ApiError::new(Code::NoSuchAccessKey, message)
    })?;
    require(call, account, action, key.user.as_deref())?;
    Ok(Arc::clone(key))
}

fn keys_of(call: &Call<'_>, account: &Account, user: Option<&str>) -> Vec<Value> {
    let parent = parent_name(call, account, user);
    let keys = account.keys_of(user).filter(|key| !account.is_user_key(key));
    keys.map(|key| describe(&parent, key)).collect()
}

fn describe(parent: &str, key: &AccessKey) -> Value {
    json!({
        "accessKey": key.id,
        "parentUser": parent,
        "accountStatus": if key.is_disabled { "off" } else { "on" },
        "impliedPolicy": key.policy.is_none(),
        "name": key.name,
        "description": key.description,
        "expiration": dates::iso(key.expires.unwrap_or(NEVER)),
    })
}

/// Returns one policy with the statements of all policies of a user, or of the root.
fn inherited_policy(account: &Account, user: Option<&str>) -> Result<Value, ApiError> {
    let mut statements = Vec::new();
    match user {
        None => statements.push(json!({ "Effect": "Allow", "Action": ["*"], "Resource": ["*"] })),
        Some(name) => {
            for policy in account.effective_policies(find(account, User, name)?) {
                match to_json(&policy)?.get("Statement") {
                    Some(Value::Array(items)) => statements.extend_from_slice(items),
                    other => statements.extend(other.cloned()),
                }
            }
        }
    }
    Ok(json!({ "Version": "2012-10-17", "Statement": statements }))
}

/// Treats an empty string as absent, as MinIO clients do.
fn present(field: Option<String>) -> Option<String> {
    field.filter(|text| !text.is_empty())
}

fn replace<T: Clone>(field: &mut T, new: Option<&T>) {
    if let Some(new) = new {
        field.clone_from(new);
    }
}

/// Parses the policy of a key. Returns `None` if the key is to have all rights of its parent.
fn parse_key_policy(policy: &Value) -> Result<Option<IdentityPolicy>, ApiError> {
    (!is_blank_policy(policy)).then(|| parse_policy(&policy.to_string())).transpose()
}

/// Parses an expiry. Returns `None` for the two dates with which clients say "never", which are the
/// Unix epoch and the start of the year 1.
fn parse_expiry(text: &str, now: UnixMillis) -> Result<Option<UnixMillis>, ApiError> {
    const YEAR_ONE: i64 = -62_135_596_800;
    let seconds = dates::parse_iso(text)
        .ok_or_else(|| ApiError::invalid("the expiration must be a date in RFC 3339 format"))?;
    if seconds == 0 || seconds == YEAR_ONE {
        return Ok(None);
    }
    let expires = UnixMillis(u64::try_from(seconds).unwrap_or_default().saturating_mul(1_000));
    match expires > now {
        true => Ok(Some(expires)),
        false => Err(ApiError::invalid("the expiration must be in the future")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{parse_expiry, parse_key_policy};
    use quorate_base::env::UnixMillis;

    #[test]
    fn only_the_two_reserved_dates_mean_that_a_key_never_expires() {
        let parse = |text| parse_expiry(text, UnixMillis(5_000)).ok();

        assert_eq!(parse("1970-01-01T00:00:00Z"), Some(None));
        assert_eq!(parse("0001-01-01T00:00:00Z"), Some(None));
        assert_eq!(parse("1970-01-01T01:00:06+01:00"), Some(Some(UnixMillis(6_000))));
        for invalid in ["1970-01-01T00:00:05Z", "1969-01-01T00:00:00Z", "tomorrow", ""] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn only_a_blank_policy_gives_a_key_all_rights_of_its_parent() {
        let inherits = |policy| matches!(parse_key_policy(&policy), Ok(None));

        assert!(inherits(json!({})));
        assert!(inherits(json!({ "Version": "", "Statement": null })));
        assert!(!inherits(json!({ "Version": "2012-10-17", "Statement": [] })));
        assert!(!inherits(json!({ "statement": [{ "Effect": "Deny" }] })));
        assert!(!inherits(json!("")));
    }
}
