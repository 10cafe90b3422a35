//! Authorization of IAM actions. The resource of an action is derived from its parameters.
//!
//! An existing entity is authorized under its stored ARN, so a request cannot avoid a policy by
//! spelling a name in another case. An entity that does not exist is authorized under the path `/`,
//! so a caller without permission does not learn whether it exists.

use crate::audit;
use quorate_registry::identities::{Account, IamError, IdentityKind, TagMap};

use super::call::{Call, WireNames};

/// The resource on which an IAM action acts.
#[derive(Clone, Copy)]
pub(super) enum Resource {
    /// No particular entity. A policy must allow the action on `*`.
    All,
    /// The user, group or role that the request names.
    Named(IdentityKind),
    /// The user, group or role that the request creates.
    New(IdentityKind),
    /// A user or a group, under both its current ARN and its new ARN.
    Renamed(IdentityKind),
    /// The user that the request names, or else the caller.
    UserOrCaller,
    /// The same user as for `UserOrCaller`, whose access keys change. A restricted caller is always
    /// denied, because a key would outlive or escape its restrictions.
    KeyHolder,
    /// The managed policy that the request names.
    Policy,
    /// The managed policy that the request creates.
    NewPolicy,
    /// The OIDC provider that the request names.
    Provider,
    /// The OIDC provider that the request creates.
    NewProvider,
}

/// The ARN of a resource and its current tags.
type Target<'a> = (String, Option<&'a TagMap>);

impl Resource {
    /// Checks that the caller may perform the IAM action `name` on this resource.
    ///
    /// # Errors
    /// Returns `AccessDenied`, or `ValidationError` if the parameters name no resource.
    pub(super) fn authorize(
        self,
        name: &str,
        account: &Account,
        call: &Call<'_>,
    ) -> Result<(), IamError> {
        let (arn, resource_tags) = self.target(account, call)?;
        audit::resource(&arn);
        if matches!(self, Self::KeyHolder) && call.principal.is_restricted() {
            return Err(IamError::AccessDenied(format!(
                "Temporary credentials, and keys that have a policy or an expiry, cannot call \
                 {name}. Sign the request with an unrestricted access key."
            )));
        }
        let request_tags = call.params.tags("Tags")?;
        let mut context = call.context.clone().with_request_tags(&request_tags);
        if let Some(tags) = resource_tags {
            context = context.with_resource_tags(tags);
        }
        for key in call.params.list("TagKeys")? {
            context = context.with("aws:TagKeys", key);
        }
        if call.params.get("PolicyArn").is_some() {
            context = context.with("iam:PolicyARN", Self::Policy.target(account, call)?.0);
        }
        // MinIO has no user without its user key, so a change to that key is a change to the user.
        if matches!(self, Self::KeyHolder) && names_user_key(account, call) {
            let is_deletion = name == "DeleteAccessKey";
            if !is_deletion
                && call.principal.denies_iam("iam:SetUserStatus", &arn, &context)
                && call.principal.has_minio_policies()
            {
                return Err(call.denial("iam:SetUserStatus", &arn));
            }
            context = context.with_minio_action(if is_deletion {
                "admin:DeleteUser"
            } else {
                "admin:EnableUser"
            });
        }
        let require = |name: &str, arn: &str| {
            let action = format!("iam:{name}");
            match call.principal.allows_iam(&action, arn, &context) {
                true => Ok(()),
                false => {
                    audit::explain(|| call.principal.explain_iam(&action, arn, &context));
                    Err(call.denial(&action, arn))
                }
            }
        };
        require(name, &arn)?;
        // Tags can grant rights, so setting them at creation needs the same permission as later.
        if let Some(entity) = name.strip_prefix("Create").filter(|_| !request_tags.is_empty()) {
            require(&format!("Tag{entity}"), &arn)?;
        }
        // Sessions from identity providers look up their policies by name. A new policy that hides a
        // built-in one therefore changes their rights, as a new version does.
        let is_in_use = |name: &str| account.policy_by_name(name).is_ok_and(|it| it.is_builtin);
        if name == "CreatePolicy" && call.params.get("PolicyName").is_some_and(is_in_use) {
            require("CreatePolicyVersion", &arn)?;
        }
        match self {
            Self::Renamed(kind) => require(name, &renamed_arn(account, call, kind)?),
            _ => Ok(()),
        }
    }

    fn target<'a>(self, account: &'a Account, call: &Call<'_>) -> Result<Target<'a>, IamError> {
        let new = |noun: &str, parameter: &str| -> Result<Target<'a>, IamError> {
            let name = call.params.required(parameter)?;
            Ok((account.arn(&format!("{noun}{}{name}", call.path())), None))
        };
        Ok(match self {
            Self::All => ("*".to_owned(), None),
            Self::Named(kind) | Self::Renamed(kind) => identity(account, kind, call.name(kind)?),
            Self::New(kind) => new(kind.noun(), WireNames::of(kind).name)?,
            Self::UserOrCaller | Self::KeyHolder => match call.user_or_caller()? {
                Some(name) => identity(account, IdentityKind::User, name),
                None => (account.arn("root"), None),
            },
            Self::Policy => match call.policy(account) {
                Ok(policy) => (account.policy_arn(policy), Some(&policy.tags)),
                Err(_) => (call.params.required("PolicyArn")?.to_owned(), None),
            },
            Self::NewPolicy => new("policy", "PolicyName")?,
            Self::Provider => (
                call.params.required("OpenIDConnectProviderArn")?.to_owned(),
                call.provider(account).ok().map(|provider| &provider.tags),
            ),
            Self::NewProvider => {
                let url = call.params.required("Url")?;
                let name = url.split_once("://").map_or(url, |(_, name)| name);
                (account.arn(&format!("oidc-provider/{name}")), None)
            }
        })
    }
}

/// Returns whether `AccessKeyId` names a key whose ID is the name of its user.
fn names_user_key(account: &Account, call: &Call<'_>) -> bool {
    let key = call.params.get("AccessKeyId").and_then(|id| account.key(id).ok());
    key.is_some_and(|key| account.is_user_key(key))
}

fn identity<'a>(account: &'a Account, kind: IdentityKind, name: &str) -> Target<'a> {
    match account.identity(kind, name) {
        Ok(identity) => (account.identity_arn(identity), Some(&identity.tags)),
        Err(_) => (account.arn(&format!("{}/{name}", kind.noun())), None),
    }
}

fn renamed_arn(account: &Account, call: &Call<'_>, kind: IdentityKind) -> Result<String, IamError> {
    let identity = call.identity(account, kind)?;
    let (name, path) = call.renaming(kind);
    let (name, path) = (name.unwrap_or(&identity.name), path.unwrap_or(&identity.path));
    Ok(account.arn(&format!("{}{path}{name}", kind.noun())))
}
