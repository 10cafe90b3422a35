//! The actions on the OpenID Connect providers of an account.

use crate::iam_api::call::Call;
use crate::iam_api::operation::Outcome;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::{Account, AccountEdit, IamError, OidcProvider};

use super::tags;

/// Handles CreateOpenIDConnectProvider.
pub(in crate::iam_api) fn create(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let (url, new_tags) = (call.params.required("Url")?, call.params.tags("Tags")?);
    let (client_ids, thumbprints) = (owned(call, "ClientIDList")?, owned(call, "ThumbprintList")?);
    let provider = edit.create_provider(url, client_ids, thumbprints)?;
    edit.update_provider(provider.name(), |provider| provider.tags.clone_from(&new_tags))?;
    let xml = Xml::new().text("OpenIDConnectProviderArn", edit.provider_arn(&provider));
    Ok(tags::append(xml, &new_tags))
}

/// Handles GetOpenIDConnectProvider. As in AWS, the URL omits the scheme `https`.
pub(in crate::iam_api) fn get(account: &Account, call: &Call<'_>) -> Outcome {
    let provider = call.provider(account)?;
    let xml = Xml::new()
        .text("Url", provider.url.strip_prefix("https://").unwrap_or(&provider.url))
        .strings("ClientIDList", &provider.client_ids)
        .strings("ThumbprintList", &provider.thumbprints)
        .date("CreateDate", provider.created);
    Ok(tags::append(xml, &provider.tags))
}

/// Handles DeleteOpenIDConnectProvider.
pub(in crate::iam_api) fn delete(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let name = call.provider(edit)?.name().to_owned();
    edit.delete_provider(&name)?;
    Ok(Xml::new())
}

/// Handles ListOpenIDConnectProviders.
pub(in crate::iam_api) fn list(account: &Account, _call: &Call<'_>) -> Outcome {
    let members = account.providers().map(|it| Xml::new().text("Arn", account.provider_arn(it)));
    Ok(Xml::new().members("OpenIDConnectProviderList", members))
}

/// Handles AddClientIDToOpenIDConnectProvider.
pub(in crate::iam_api) fn add_client_id(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let id = call.params.required("ClientID")?.to_owned();
    update(edit, call, |provider| {
        if !provider.client_ids.contains(&id) {
            provider.client_ids.push(id);
        }
    })
}

/// Handles RemoveClientIDFromOpenIDConnectProvider.
pub(in crate::iam_api) fn remove_client_id(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let id = call.params.required("ClientID")?;
    update(edit, call, |provider| provider.client_ids.retain(|other| other != id))
}

/// Handles UpdateOpenIDConnectProviderThumbprint.
pub(in crate::iam_api) fn set_thumbprints(edit: &mut AccountEdit<'_>, call: &Call<'_>) -> Outcome {
    let thumbprints = owned(call, "ThumbprintList")?;
    update(edit, call, |provider| provider.thumbprints = thumbprints)
}

/// Applies `change` to the provider that the request names.
pub(super) fn update(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    change: impl FnOnce(&mut OidcProvider),
) -> Outcome {
    let name = call.provider(edit)?.name().to_owned();
    edit.update_provider(&name, change)?;
    Ok(Xml::new())
}

fn owned(call: &Call<'_>, list: &str) -> Result<Vec<String>, IamError> {
    Ok(call.params.list(list)?.into_iter().map(str::to_owned).collect())
}
