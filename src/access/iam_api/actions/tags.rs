//! The actions on the tags of users, roles, managed policies and OIDC providers. Tag keys ignore
//! case, like the condition keys that test them.

use crate::iam_api::call::Call;
use crate::iam_api::operation::Outcome;
use crate::iam_api::page::Page;
use crate::iam_api::xml::Xml;
use quorate_registry::identities::{Account, AccountEdit, IamError, IdentityKind, TagMap};

use super::providers;

/// The kind of entity whose tags an action reads or changes.
#[derive(Clone, Copy)]
pub(in crate::iam_api) enum Tagged {
    /// A user or a role.
    Identity(IdentityKind),
    /// A managed policy.
    Policy,
    /// An OIDC provider.
    Provider,
}

impl Tagged {
    fn current<'a>(self, account: &'a Account, call: &Call<'_>) -> Result<&'a TagMap, IamError> {
        Ok(match self {
            Self::Identity(kind) => &call.identity(account, kind)?.tags,
            Self::Policy => &call.policy(account)?.tags,
            Self::Provider => &call.provider(account)?.tags,
        })
    }

    fn replace(self, edit: &mut AccountEdit<'_>, call: &Call<'_>, tags: TagMap) -> Outcome {
        match self {
            Self::Identity(kind) => edit.set_tags(kind, call.name(kind)?, tags)?,
            Self::Policy => {
                let id = call.policy(edit)?.reference();
                edit.set_policy_tags(&id, tags)?;
            }
            Self::Provider => return providers::update(edit, call, |it| it.tags = tags),
        }
        Ok(Xml::new())
    }
}

/// Handles TagUser, TagRole, TagPolicy and TagOpenIDConnectProvider.
pub(in crate::iam_api) fn add(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    entity: Tagged,
) -> Outcome {
    let (mut tags, added) = (entity.current(edit, call)?.clone(), call.params.tags("Tags")?);
    tags.retain(|key, _| !added.keys().any(|new| new.eq_ignore_ascii_case(key)));
    tags.extend(added);
    entity.replace(edit, call, tags)
}

/// Handles UntagUser, UntagRole, UntagPolicy and UntagOpenIDConnectProvider.
pub(in crate::iam_api) fn remove(
    edit: &mut AccountEdit<'_>,
    call: &Call<'_>,
    entity: Tagged,
) -> Outcome {
    let (mut tags, removed) = (entity.current(edit, call)?.clone(), call.params.list("TagKeys")?);
    tags.retain(|key, _| !removed.iter().any(|old| old.eq_ignore_ascii_case(key)));
    entity.replace(edit, call, tags)
}

/// Handles ListUserTags, ListRoleTags, ListPolicyTags and ListOpenIDConnectProviderTags.
pub(in crate::iam_api) fn list(account: &Account, call: &Call<'_>, entity: Tagged) -> Outcome {
    let tags = entity.current(account, call)?.iter().map(|tag| (tag.0.clone(), tag));
    Ok(Page::select(call.params, tags)?.members("Tags", describe))
}

/// Appends the `Tags` element to the description of an entity, unless the entity has no tags.
pub(super) fn append(xml: Xml, tags: &TagMap) -> Xml {
    if tags.is_empty() { xml } else { xml.members("Tags", tags.iter().map(describe)) }
}

fn describe((key, value): (&String, &String)) -> Xml {
    Xml::new().text("Key", key).text("Value", value)
}
