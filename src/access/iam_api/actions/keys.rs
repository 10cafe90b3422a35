//! The actions on access keys. They act on the keys of one user, or on the additional root keys.

use crate::audit;
use crate::iam_api::call::Call;
use crate::iam_api::error::excerpt;
use crate::iam_api::operation::Outcome;
use crate::iam_api::page::Page;
use crate::iam_api::xml::Xml;
use quorate_base::env::UnixMillis;
use quorate_registry::identities::{
    AccessKey, Account, AccountEdit, IamError, IdentityKind, NewAccessKey,
};

/// Handles CreateAccessKey.
pub(in crate::iam_api) fn create(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let user = holder(edit, call)?.map(str::to_owned);
    let key = edit.create_key(NewAccessKey { user: user.clone(), ..NewAccessKey::default() })?;
    audit::issued_key(&key.id);
    let description =
        describe(&key, user.as_deref(), edit.now()).text("SecretAccessKey", &key.secret.0);
    Ok(Xml::new().element("AccessKey", description))
}

/// Handles UpdateAccessKey.
pub(in crate::iam_api) fn update(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    call.params.choice("Status", &["Active", "Inactive"])?;
    let is_disabled = call.params.required("Status")? == "Inactive";
    let id = selected_key(edit, call)?;
    edit.update_key(&id, |key| key.is_disabled = is_disabled)?;
    Ok(Xml::new())
}

/// Handles DeleteAccessKey.
pub(in crate::iam_api) fn delete(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let id = selected_key(edit, call)?;
    edit.delete_key(&id)?;
    Ok(Xml::new())
}

/// Handles ListAccessKeys.
pub(in crate::iam_api) fn list(account: &Account, call: &Call<'_>) -> Outcome {
    let user = holder(account, call)?;
    let page = Page::select(call.params, account.keys_of(user).map(|key| (key.id.clone(), key)))?;
    Ok(page.members("AccessKeyMetadata", |key| describe(key, user, call.context.now())))
}

/// Returns the stored name of the user whose keys the request addresses, or `None` for root keys.
fn holder<'a>(account: &'a Account, call: &Call<'_>) -> Result<Option<&'a str>, IamError> {
    let Some(name) = call.user_or_caller()? else { return Ok(None) };
    Ok(Some(account.identity(IdentityKind::User, name)?.name.as_str()))
}

/// Returns `AccessKeyId` if that key belongs to the holder for which the request was authorized.
fn selected_key(account: &Account, call: &Call<'_>) -> Result<String, IamError> {
    let (user, id) = (holder(account, call)?, call.params.required("AccessKeyId")?);
    if account.keys_of(user).any(|key| key.id == id) {
        return Ok(id.to_owned());
    }
    let id = excerpt(id);
    Err(IamError::NoSuchEntity(match user {
        Some(name) => format!("The user {name} has no access key {id}."),
        None => format!(
            "The account has no additional root key {id}. Set UserName for the key of a user. Only \
             an operator can change the account's first key, with 'quorate key'."
        ),
    }))
}

fn describe(key: &AccessKey, user: Option<&str>, now: UnixMillis) -> Xml {
    Xml::new()
        .optional("UserName", user)
        .text("AccessKeyId", &key.id)
        .text("Status", if key.is_usable(now) { "Active" } else { "Inactive" })
        .date("CreateDate", key.created)
}
