//! Conversion of a stored account to the response types.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use quorate_base::env::UnixMillis;
use quorate_registry::identities::{
    AccessKey, Account, IamError, Identity, IdentityKind, ManagedPolicy, OidcProvider, PolicyId,
    builtin_policies,
};

use crate::admin_api::{
    AccessKeyInfo, AccessKeyStatus, GroupInfo, InlinePolicy, PoliciesInfo, PolicyInfo,
    PolicyVersionInfo, ProviderInfo, RoleInfo, UserInfo,
};

/// A type of resource in an account.
pub(super) trait Resource: Serialize + Sized + Send + 'static {
    /// The noun for the resource in messages.
    const NOUN: &'static str;
    /// The subcommand of `quorate` that manages the resource.
    const COMMAND: &'static str;

    /// Describes all resources of this type, sorted by name.
    fn list(view: &View<'_>) -> Vec<Self>;

    /// Describes the resource with this name.
    fn get(view: &View<'_>, name: &str) -> Result<Self, IamError>;
}

/// An account with reverse indexes, so that a list takes linear time.
pub(super) struct View<'a> {
    account: &'a Account,
    now: UnixMillis,
    /// The access keys of each user, by lowercase user name.
    keys: BTreeMap<&'a str, Vec<&'a AccessKey>>,
    /// The member names of each group, by lowercase group name.
    members: BTreeMap<&'a str, Vec<&'a str>>,
    /// The identities that each managed policy is attached to.
    holders: BTreeMap<&'a PolicyId, Vec<&'a Identity>>,
}

/// Returns the managed policy that a name or an ARN selects.
pub(super) fn find_policy<'a>(
    account: &'a Account,
    name: &str,
) -> Result<&'a Arc<ManagedPolicy>, IamError> {
    if name.starts_with("arn:") {
        account.policy_by_arn(name)
    } else {
        account.policy_by_name(name)
    }
}

/// Returns the provider that an issuer URL, with or without its scheme, or an ARN selects.
pub(super) fn find_provider<'a>(
    account: &'a Account,
    name: &str,
) -> Result<&'a OidcProvider, IamError> {
    let mut providers = account.providers();
    let found = providers.find(|it| it.url == name || account.provider_arn(it) == name);
    found.map_or_else(|| account.provider(name), Ok)
}

/// Returns whether the JSON text of a policy contains the ARN of a resource in `account`. Policies
/// can identify the account by its number or by its owner ID.
pub(super) fn mentions(policy: &str, account: &Account, arn: &str) -> bool {
    let with_owner_id = arn.replacen(&account.number().to_string(), &account.owner().0, 1);
    let policy = policy.replace("\\/", "/").to_ascii_lowercase();
    let contains = |arn: &str| policy.contains(&format!("\"{}\"", arn.to_ascii_lowercase()));
    contains(arn) || contains(&with_owner_id)
}

/// Returns the names of the roles whose trust policies contain `arn`.
pub(super) fn trusting_roles(account: &Account, arn: &str) -> Vec<String> {
    let trusts = |role: &Identity| {
        role.role.as_ref().is_some_and(|settings| mentions(settings.trust.text(), account, arn))
    };
    let roles = account.identities(IdentityKind::Role);
    roles.filter(|role| trusts(role)).map(|role| role.name.clone()).collect()
}

/// Returns the label of an identity in lists, such as `user/ann`.
pub(super) fn label(identity: &Identity) -> String {
    format!("{}/{}", identity.kind.noun(), identity.name)
}

impl<'a> View<'a> {
    pub(super) fn new(account: &'a Account, now: UnixMillis) -> Self {
        let (keys, members, holders) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut view = Self { account, now, keys, members, holders };
        for key in account.keys() {
            if let Some(user) = &key.user {
                view.keys.entry(user.as_str()).or_default().push(key.as_ref());
            }
        }
        for kind in IdentityKind::ALL {
            for identity in account.identities(kind) {
                for group in &identity.groups {
                    view.members.entry(group.as_str()).or_default().push(identity.name.as_str());
                }
                for policy in &identity.attached {
                    view.holders.entry(policy).or_default().push(identity.as_ref());
                }
            }
        }
        view
    }

    fn policies(&self, identity: &Identity) -> PoliciesInfo {
        let attached = self.account.attached_to(identity);
        let inline = identity.inline.values().map(|policy| InlinePolicy {
            name: policy.name.clone(),
            document: policy.document.text().to_owned(),
        });
        PoliciesInfo {
            attached: attached.map(|policy| self.account.policy_arn(policy)).collect(),
            inline: inline.collect(),
        }
    }

    fn user(&self, user: &Identity) -> UserInfo {
        let keys = self.keys.get(user.name.to_ascii_lowercase().as_str());
        UserInfo {
            name: user.name.clone(),
            arn: self.account.identity_arn(user),
            created_unix_ms: user.created.0,
            enabled: !user.is_disabled,
            groups: self.account.groups_of(user).map(|group| group.name.clone()).collect(),
            policies: self.policies(user),
            access_keys: keys.into_iter().flatten().map(|key| self.access_key(key)).collect(),
        }
    }

    fn group(&self, group: &Identity) -> GroupInfo {
        let members = self.members.get(group.name.to_ascii_lowercase().as_str());
        GroupInfo {
            name: group.name.clone(),
            arn: self.account.identity_arn(group),
            created_unix_ms: group.created.0,
            enabled: !group.is_disabled,
            members: members.into_iter().flatten().map(|name| (*name).to_owned()).collect(),
            policies: self.policies(group),
        }
    }

    fn role(&self, role: &Identity) -> RoleInfo {
        let settings = role.role.as_ref();
        RoleInfo {
            name: role.name.clone(),
            arn: self.account.identity_arn(role),
            created_unix_ms: role.created.0,
            description: settings.map(|it| it.description.clone()).unwrap_or_default(),
            trust_policy: settings.map(|it| it.trust.text().to_owned()).unwrap_or_default(),
            max_session_seconds: settings.map_or(0, |it| it.max_session_seconds),
            policies: self.policies(role),
        }
    }

    fn policy(&self, policy: &ManagedPolicy) -> PolicyInfo {
        let versions = policy.versions.iter().map(|version| PolicyVersionInfo {
            id: format!("v{}", version.number),
            created_unix_ms: version.created.0,
            document: version.document.text().to_owned(),
        });
        let reference = policy.reference();
        let holders = self.holders.get(&reference);
        let attached_to = holders.into_iter().flatten().map(|holder| label(holder)).collect();
        PolicyInfo {
            name: policy.name.clone(),
            arn: self.account.policy_arn(policy),
            built_in: policy.is_builtin,
            description: match policy.description.is_empty() && policy.document().is_minio() {
                true => "Evaluated in MinIO's dialect.".to_owned(),
                false => policy.description.clone(),
            },
            default_version: format!("v{}", policy.default_version),
            versions: versions.collect(),
            attached_to,
        }
    }

    fn provider(&self, provider: &OidcProvider) -> ProviderInfo {
        let arn = self.account.provider_arn(provider);
        ProviderInfo {
            url: provider.url.clone(),
            created_unix_ms: provider.created.0,
            client_ids: provider.client_ids.clone(),
            roles: trusting_roles(self.account, &arn),
            arn,
        }
    }

    /// Describes an access key without its secret.
    pub(super) fn access_key(&self, key: &AccessKey) -> AccessKeyInfo {
        // A key stores the lowercase name of its user.
        let user_name = |name: &String| match self.account.identity(IdentityKind::User, name) {
            Ok(user) => user.name.clone(),
            Err(_) => name.clone(),
        };
        AccessKeyInfo {
            access_key_id: key.id.clone(),
            user: key.user.as_ref().map(user_name),
            status: match (key.is_disabled, key.is_usable(self.now)) {
                (true, _) => AccessKeyStatus::Disabled,
                (false, true) => AccessKeyStatus::Active,
                (false, false) => AccessKeyStatus::Expired,
            },
            created_unix_ms: key.created.0,
            expires_unix_ms: key.expires.map(|expires| expires.0),
            policy: key.policy.as_ref().map(|policy| policy.text().to_owned()),
            name: key.name.clone(),
            description: key.description.clone(),
        }
    }
}

impl Resource for UserInfo {
    const NOUN: &'static str = "user";
    const COMMAND: &'static str = "user";

    fn list(view: &View<'_>) -> Vec<Self> {
        view.account.identities(IdentityKind::User).map(|user| view.user(user)).collect()
    }

    fn get(view: &View<'_>, name: &str) -> Result<Self, IamError> {
        view.account.identity(IdentityKind::User, name).map(|user| view.user(user))
    }
}

impl Resource for GroupInfo {
    const NOUN: &'static str = "group";
    const COMMAND: &'static str = "group";

    fn list(view: &View<'_>) -> Vec<Self> {
        view.account.identities(IdentityKind::Group).map(|group| view.group(group)).collect()
    }

    fn get(view: &View<'_>, name: &str) -> Result<Self, IamError> {
        view.account.identity(IdentityKind::Group, name).map(|group| view.group(group))
    }
}

impl Resource for RoleInfo {
    const NOUN: &'static str = "role";
    const COMMAND: &'static str = "role";

    fn list(view: &View<'_>) -> Vec<Self> {
        view.account.identities(IdentityKind::Role).map(|role| view.role(role)).collect()
    }

    fn get(view: &View<'_>, name: &str) -> Result<Self, IamError> {
        view.account.identity(IdentityKind::Role, name).map(|role| view.role(role))
    }
}

impl Resource for PolicyInfo {
    const NOUN: &'static str = "policy";
    const COMMAND: &'static str = "policy";

    fn list(view: &View<'_>) -> Vec<Self> {
        let mut all: Vec<Self> = view.account.custom_policies().map(|it| view.policy(it)).collect();
        all.extend(builtin_policies().iter().map(|policy| view.policy(policy)));
        all
    }

    fn get(view: &View<'_>, name: &str) -> Result<Self, IamError> {
        find_policy(view.account, name).map(|policy| view.policy(policy))
    }
}

impl Resource for ProviderInfo {
    const NOUN: &'static str = "provider";
    const COMMAND: &'static str = "role provider";

    fn list(view: &View<'_>) -> Vec<Self> {
        view.account.providers().map(|provider| view.provider(provider)).collect()
    }

    fn get(view: &View<'_>, name: &str) -> Result<Self, IamError> {
        find_provider(view.account, name).map(|provider| view.provider(provider))
    }
}

impl Resource for AccessKeyInfo {
    const NOUN: &'static str = "access key";
    const COMMAND: &'static str = "user key";

    fn list(view: &View<'_>) -> Vec<Self> {
        view.account.keys().map(|key| view.access_key(key)).collect()
    }

    fn get(view: &View<'_>, name: &str) -> Result<Self, IamError> {
        view.account.key(name).map(|key| view.access_key(key))
    }
}
