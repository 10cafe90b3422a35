//! The stored identities of one account, and lookups in them.
//!
//! Names are unique regardless of case, so the maps and the references between entities use
//! lowercase names.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::records::OwnerId;
use crate::settings::policy::{AccountNumber, IdentityPolicy, TrustPolicy};
use quorate_base::env::UnixMillis;

use super::builtin;
use super::error::IamError;
use super::revocation::RevokedPeople;

/// The tags of an entity or a session, by key.
pub type TagMap = BTreeMap<String, String>;

/// The identities of one account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub(super) owner: OwnerId,
    /// The number of changes so far. A token records the revision at which it was issued.
    pub(super) revision: u64,
    /// The revision before which all tokens of the account are revoked.
    pub(super) sessions_from: u64,
    pub(super) users: BTreeMap<String, Arc<Identity>>,
    pub(super) groups: BTreeMap<String, Arc<Identity>>,
    pub(super) roles: BTreeMap<String, Arc<Identity>>,
    pub(super) policies: BTreeMap<String, Arc<ManagedPolicy>>,
    /// The providers by [`OidcProvider::name`].
    pub(super) providers: BTreeMap<String, OidcProvider>,
    /// The access keys by ID. The account's credential is not among them.
    pub(super) keys: BTreeMap<String, Arc<AccessKey>>,
    /// The people to whom `sessions_from` is limited, if they were revoked by name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) revoked_people: Option<RevokedPeople>,
    /// The revisions that forced promotions have skipped. A former principal may have used them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) skipped: Vec<Range<u64>>,
    /// The latest deletions of access keys, newest first. Only a cluster with sites records them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) deleted_keys: Vec<DeletedKey>,
}

/// The deletion of an access key, at one revision of its account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeletedKey {
    pub(super) id: String,
    pub(super) revision: u64,
}

/// The kind of an [`Identity`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IdentityKind {
    /// A person or a program that has access keys.
    User,
    /// A set of users who share policies.
    Group,
    /// A set of rights that trusted callers can assume for a session.
    Role,
}

impl IdentityKind {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::User, Self::Group, Self::Role];

    /// Returns the word for the kind in ARNs and messages.
    #[must_use]
    pub const fn noun(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::Group => "group",
            Self::Role => "role",
        }
    }
}

/// A user, a group or a role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Whether this is a user, a group or a role.
    pub kind: IdentityKind,
    /// The unique ID, which is never reused.
    pub id: String,
    /// The name, as it was given.
    pub name: String,
    /// The path, which starts and ends with a slash.
    pub path: String,
    /// The creation time.
    pub created: UnixMillis,
    /// Whether the identity is disabled. A disabled user or role cannot authenticate, and the
    /// members of a disabled group are denied every request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_disabled: bool,
    /// The tags.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tags: TagMap,
    /// The inline policies, by lowercase name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub inline: BTreeMap<String, InlinePolicy>,
    /// The attached managed policies.
    #[serde(default, skip_serializing_if = "is_default")]
    pub attached: BTreeSet<PolicyId>,
    /// The lowercase names of a user's groups.
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups: BTreeSet<String>,
    /// The settings of a role.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: Option<RoleSettings>,
    /// The account revision before which the tokens of this identity are revoked.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) sessions_from: u64,
    /// The lowercase names that a user had before. A `Deny` for one of them still applies.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) former_names: BTreeSet<String>,
}

/// The settings that only a role has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleSettings {
    /// The policy that says who may assume the role.
    pub trust: TrustPolicy,
    /// A description for people.
    pub description: String,
    /// The duration of the longest session, in seconds.
    pub max_session_seconds: u32,
}

/// A policy that is part of one user, group or role.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InlinePolicy {
    /// The name, as it was given.
    pub name: String,
    /// The policy.
    pub document: IdentityPolicy,
}

/// A reference to a managed policy, by its lowercase name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PolicyId {
    /// A policy that every account has.
    Builtin(String),
    /// A policy that the account created.
    Custom(String),
}

/// A named policy that can be attached to many users, groups and roles.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedPolicy {
    /// The unique ID, which is never reused.
    pub id: String,
    /// The name, as it was given.
    pub name: String,
    /// The path, which starts and ends with a slash.
    pub path: String,
    /// A description for people.
    pub description: String,
    /// The creation time.
    pub created: UnixMillis,
    /// The tags.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tags: TagMap,
    /// The versions, oldest first.
    pub versions: Vec<PolicyVersion>,
    /// The number of the version that is in effect.
    pub default_version: u32,
    /// The highest version number so far. Numbers are never reused.
    pub(super) last_version: u32,
    /// Whether the policy is built in. Such a policy is not stored, and cannot be changed.
    #[serde(skip)]
    pub is_builtin: bool,
}

/// One version of a managed policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyVersion {
    /// The number, which IAM shows as `v1`, `v2` and so on.
    pub number: u32,
    /// The creation time.
    pub created: UnixMillis,
    /// The policy.
    pub document: IdentityPolicy,
}

impl ManagedPolicy {
    /// Returns the reference that attaches this policy.
    #[must_use]
    pub fn reference(&self) -> PolicyId {
        let name = self.name.to_ascii_lowercase();
        if self.is_builtin { PolicyId::Builtin(name) } else { PolicyId::Custom(name) }
    }

    /// Returns one version.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the version does not exist.
    pub fn version(&self, number: u32) -> Result<&PolicyVersion, IamError> {
        let found = self.versions.iter().find(|version| version.number == number);
        found.ok_or_else(|| {
            IamError::NoSuchEntity(format!("The policy {} has no version v{number}.", self.name))
        })
    }

    /// Returns the document that is in effect. A policy without its default version denies everything.
    #[must_use]
    pub fn document(&self) -> IdentityPolicy {
        let document = self.version(self.default_version).map(|version| version.document.clone());
        document.unwrap_or_else(|_| IdentityPolicy::from_valid(String::new()))
    }

    /// Returns the creation time of the newest version.
    #[must_use]
    pub fn updated(&self) -> UnixMillis {
        self.versions.last().map_or(self.created, |version| version.created)
    }
}

/// An OpenID Connect provider that the trust policies of the account may name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcProvider {
    /// The issuer's URL, with its scheme.
    pub url: String,
    /// The audiences whose tokens are accepted.
    pub client_ids: Vec<String>,
    /// Certificate thumbprints. They are stored for clients, but the operator's configuration decides
    /// which certificates a node trusts.
    pub thumbprints: Vec<String>,
    /// The creation time.
    pub created: UnixMillis,
    /// The tags.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tags: TagMap,
}

impl OidcProvider {
    /// Returns the URL without its scheme, which is how ARNs and condition keys name the provider.
    #[must_use]
    pub fn name(&self) -> &str {
        self.url.split_once("://").map_or(&self.url, |(_, name)| name)
    }
}

/// A secret access key. Its `Debug` output omits the value.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// An access key of a user, or an additional root key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKey {
    /// The access key ID.
    pub id: String,
    /// The secret.
    pub secret: Secret,
    /// The lowercase name of the user, or `None` for a root key.
    pub user: Option<String>,
    /// The creation time.
    pub created: UnixMillis,
    /// Whether the key is disabled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_disabled: bool,
    /// The time at which the key stops working.
    #[serde(default, skip_serializing_if = "is_default")]
    pub expires: Option<UnixMillis>,
    /// A policy that narrows the rights of the key and of its sessions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub policy: Option<IdentityPolicy>,
    /// A name for people.
    #[serde(default, skip_serializing_if = "is_default")]
    pub name: String,
    /// A description for people.
    #[serde(default, skip_serializing_if = "is_default")]
    pub description: String,
    /// The account revision before which the tokens that this key obtained are revoked.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) sessions_from: u64,
    /// The value of `sessions_from` when the key's own user disabled it. Any later revocation
    /// outdates it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) disabled_by_user_at: Option<u64>,
}

impl AccessKey {
    /// Returns whether the key is disabled, and not known to be disabled only by its own user.
    #[must_use]
    pub fn is_disabled_by_administrator(&self) -> bool {
        self.is_disabled && self.disabled_by_user_at != Some(self.sessions_from)
    }

    /// Returns whether the key is neither disabled nor expired.
    #[must_use]
    pub fn is_usable(&self, now: UnixMillis) -> bool {
        !self.is_disabled && self.expires.is_none_or(|expires| now < expires)
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Account {
    /// Creates an account without identities.
    #[must_use]
    pub const fn new(owner: OwnerId) -> Self {
        Self {
            owner,
            revision: 0,
            sessions_from: 0,
            users: BTreeMap::new(),
            groups: BTreeMap::new(),
            roles: BTreeMap::new(),
            policies: BTreeMap::new(),
            providers: BTreeMap::new(),
            keys: BTreeMap::new(),
            revoked_people: None,
            skipped: Vec::new(),
            deleted_keys: Vec::new(),
        }
    }

    /// Returns the owner ID.
    #[must_use]
    pub const fn owner(&self) -> &OwnerId {
        &self.owner
    }

    /// Returns the number that stands for the account in ARNs.
    #[must_use]
    pub fn number(&self) -> AccountNumber {
        AccountNumber::of(&self.owner.0)
    }

    /// Returns the ARN of an IAM resource of this account, such as `root` or `user/ann`.
    #[must_use]
    pub fn arn(&self, resource: &str) -> String {
        format!("arn:aws:iam::{}:{resource}", self.number())
    }

    /// Returns the ARN of a user, a group or a role.
    #[must_use]
    pub fn identity_arn(&self, identity: &Identity) -> String {
        self.arn(&format!("{}{}{}", identity.kind.noun(), identity.path, identity.name))
    }

    /// Returns the ARN of a managed policy.
    #[must_use]
    pub fn policy_arn(&self, policy: &ManagedPolicy) -> String {
        match policy.is_builtin {
            true => format!("{}{}", builtin::ARN_PREFIX, policy.name),
            false => self.arn(&format!("policy{}{}", policy.path, policy.name)),
        }
    }

    /// Returns the ARN of an OIDC provider.
    #[must_use]
    pub fn provider_arn(&self, provider: &OidcProvider) -> String {
        self.arn(&format!("oidc-provider/{}", provider.name()))
    }

    pub(super) const fn table(&self, kind: IdentityKind) -> &BTreeMap<String, Arc<Identity>> {
        match kind {
            IdentityKind::User => &self.users,
            IdentityKind::Group => &self.groups,
            IdentityKind::Role => &self.roles,
        }
    }

    pub(super) const fn table_mut(
        &mut self,
        kind: IdentityKind,
    ) -> &mut BTreeMap<String, Arc<Identity>> {
        match kind {
            IdentityKind::User => &mut self.users,
            IdentityKind::Group => &mut self.groups,
            IdentityKind::Role => &mut self.roles,
        }
    }

    /// Returns the users, the groups or the roles, ordered by lowercase name.
    pub fn identities(&self, kind: IdentityKind) -> impl Iterator<Item = &Arc<Identity>> {
        self.table(kind).values()
    }

    /// Returns the user, group or role with this name, in any case.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn identity(&self, kind: IdentityKind, name: &str) -> Result<&Arc<Identity>, IamError> {
        let found = self.table(kind).get(&name.to_ascii_lowercase());
        found.ok_or_else(|| IamError::missing(kind.noun(), name))
    }

    /// Returns the members of a group.
    pub fn members(&self, group: &Identity) -> impl Iterator<Item = &Arc<Identity>> + use<'_> {
        let name = group.name.to_ascii_lowercase();
        self.users.values().filter(move |user| user.groups.contains(&name))
    }

    /// Returns the groups of a user.
    pub fn groups_of<'a>(&'a self, user: &'a Identity) -> impl Iterator<Item = &'a Arc<Identity>> {
        user.groups.iter().filter_map(|name| self.groups.get(name))
    }

    /// Returns the policies that the account created, ordered by lowercase name.
    pub fn custom_policies(&self) -> impl Iterator<Item = &Arc<ManagedPolicy>> {
        self.policies.values()
    }

    /// Returns a managed policy.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn policy(&self, reference: &PolicyId) -> Result<&Arc<ManagedPolicy>, IamError> {
        let (found, name) = match reference {
            PolicyId::Builtin(name) => (builtin::find(name), name),
            PolicyId::Custom(name) => (self.policies.get(name), name),
        };
        found.ok_or_else(|| IamError::missing("policy", name))
    }

    /// Returns the managed policy with this name. A policy of the account hides a built-in policy.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn policy_by_name(&self, name: &str) -> Result<&Arc<ManagedPolicy>, IamError> {
        let lowercase = name.to_ascii_lowercase();
        let found = self.policies.get(&lowercase).or_else(|| builtin::find(&lowercase));
        found.ok_or_else(|| IamError::missing("policy", name))
    }

    /// Returns the managed policy with this ARN.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist in this account.
    pub fn policy_by_arn(&self, arn: &str) -> Result<&Arc<ManagedPolicy>, IamError> {
        let name = arn.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
        let mut candidates = self.policies.get(&name).into_iter().chain(builtin::find(&name));
        candidates
            .find(|policy| self.policy_arn(policy).eq_ignore_ascii_case(arn))
            .ok_or_else(|| IamError::NoSuchEntity(format!("The policy {arn} does not exist.")))
    }

    /// Returns the managed policies of a user, a group or a role.
    pub fn attached_to<'a>(
        &'a self,
        identity: &'a Identity,
    ) -> impl Iterator<Item = &'a Arc<ManagedPolicy>> {
        identity.attached.iter().filter_map(|reference| self.policy(reference).ok())
    }

    /// Returns the users, groups and roles to which a managed policy is attached.
    pub fn holders_of(
        &self,
        policy: &ManagedPolicy,
    ) -> impl Iterator<Item = &Arc<Identity>> + use<'_> {
        let reference = policy.reference();
        let all = self.users.values().chain(self.groups.values()).chain(self.roles.values());
        all.filter(move |identity| identity.attached.contains(&reference))
    }

    /// Returns the OIDC providers, ordered by name.
    pub fn providers(&self) -> impl Iterator<Item = &OidcProvider> {
        self.providers.values()
    }

    /// Returns the OIDC provider with this [name](OidcProvider::name).
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if it does not exist.
    pub fn provider(&self, name: &str) -> Result<&OidcProvider, IamError> {
        self.providers.get(name).ok_or_else(|| IamError::missing("OIDC provider", name))
    }

    /// Returns all access keys except the account's credential, ordered by ID.
    pub fn keys(&self) -> impl Iterator<Item = &Arc<AccessKey>> {
        self.keys.values()
    }

    /// Returns the access keys of a user, or the additional root keys if `user` is `None`.
    pub fn keys_of(&self, user: Option<&str>) -> impl Iterator<Item = &Arc<AccessKey>> + use<'_> {
        let user = user.map(str::to_ascii_lowercase);
        self.keys.values().filter(move |key| key.user == user)
    }

    /// Returns the access key with this ID.
    ///
    /// # Errors
    /// Returns [`IamError::NoSuchEntity`] if the account has no such key.
    pub fn key(&self, id: &str) -> Result<&Arc<AccessKey>, IamError> {
        let missing = || IamError::NoSuchEntity(format!("The access key {id} cannot be found."));
        self.keys.get(id).ok_or_else(missing)
    }

    /// Returns whether `key` is the key whose ID is the name of its user.
    #[must_use]
    pub fn is_user_key(&self, key: &AccessKey) -> bool {
        let user = key.user.as_ref().and_then(|name| self.users.get(name));
        user.is_some_and(|user| user.name == key.id)
    }

    /// Returns a policy that denies everything if one of the user's groups is disabled, as in MinIO.
    /// Skipping the group's policies instead would also lift their restrictions.
    pub(super) fn suspension(&self, user: &Identity) -> Option<IdentityPolicy> {
        let is_suspended = self.groups_of(user).any(|group| group.is_disabled);
        is_suspended.then(IdentityPolicy::denying_everything)
    }

    /// Returns the policies of a user or a role, including those of a user's groups.
    #[must_use]
    pub fn effective_policies(&self, identity: &Identity) -> Vec<IdentityPolicy> {
        if let Some(denial) = self.suspension(identity) {
            return vec![denial];
        }
        let (mut policies, mut attached) = (Vec::new(), BTreeSet::new());
        for holder in self.groups_of(identity).map(|group| &**group).chain([identity]) {
            policies.extend(holder.inline.values().map(|inline| inline.document.clone()));
            attached.extend(&holder.attached);
        }
        // A later release may attach a built-in policy that this one lacks, and which may deny.
        policies.extend(attached.into_iter().map(|reference| match self.policy(reference) {
            Ok(policy) => policy.document(),
            Err(_) => IdentityPolicy::from_valid(String::new()),
        }));
        policies
    }
}
