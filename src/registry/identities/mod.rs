//! Identities: the users, groups, roles, policies and access keys of each account, and sessions.
//!
//! An *account* is an owner ID. It exists while its credential, the *root key*, exists. Buckets,
//! objects, grants and quotas belong to the account, never to one of its users.
//!
//! All identities of an account form one [`Account`] value, which is committed in one row (`storage`).
//! Unique names, renaming and the checks before a deletion therefore need only one compare-and-swap,
//! and a node never sees a user without the policies that restrict it.
//!
//! # Invariants
//! 1. A [`Principal`] is resolved from this node's replica for every request, so a change to a user, a
//!    key or a policy also applies to the sessions that already exist.
//! 2. A session never has more rights than the policy of the key that created it, or than any session
//!    policy in its chain.

mod access_keys;
mod account;
mod builtin;
mod context;
mod edit;
mod error;
mod freed_names;
mod identity_changes;
mod index;
mod named_objects;
mod names;
mod policies;
mod principal;
mod providers;
mod resolve;
mod retained;
mod revocation;
mod session_values;
mod sessions;
mod storage;
mod withheld;
mod withheld_rights;

pub use access_keys::NewAccessKey;
pub use account::{
    AccessKey, Account, Identity, IdentityKind, InlinePolicy, ManagedPolicy, OidcProvider,
    PolicyId, PolicyVersion, RoleSettings, Secret, TagMap,
};
pub use builtin::builtin_policies;
pub use context::CallContext;
pub use edit::AccountEdit;
pub use error::{IamError, PrincipalError};
pub use principal::{Principal, PrincipalKind};
pub use revocation::OperatorSignIn;
pub use session_values::{ALL_ABSENT_KEYS, TRANSITIVE_TAGS, UNKNOWN_KEYS};
pub use sessions::{SessionCredentials, SessionRequest, SessionSubject};
pub use withheld::{Withheld, withhold_later_revocations};

pub(super) use index::IdentityIndex;
pub(super) use storage::{account_of_row, is_account_log_row, is_account_row};
pub(super) use withheld::account_in;

/// The limits on the identities of one account.
pub mod limits {
    /// The size of an encoded account, which includes the text of all its policies.
    pub const ACCOUNT_BYTES_MAX: usize = 2 << 20;
    /// The number of users.
    pub const USERS_MAX: usize = 5_000;
    /// The number of groups.
    pub const GROUPS_MAX: usize = 1_000;
    /// The number of roles.
    pub const ROLES_MAX: usize = 1_000;
    /// The number of managed policies.
    pub const POLICIES_MAX: usize = 1_500;
    /// The number of OIDC providers.
    pub const PROVIDERS_MAX: usize = 100;
    /// The number of versions of one managed policy.
    pub const POLICY_VERSIONS_MAX: usize = 5;
    /// The number of managed policies, and also of inline policies, of one user, group or role.
    pub const POLICIES_PER_IDENTITY_MAX: usize = 20;
    /// The number of groups of one user.
    pub const GROUPS_PER_USER_MAX: usize = 20;
    /// The number of access keys of one user, or of additional root keys.
    pub const KEYS_PER_HOLDER_MAX: usize = 100;
    /// The number of tags of one entity or session.
    pub const TAGS_MAX: usize = 50;
    /// The size of a session token. Many proxies reject a header of 8 KiB.
    pub const TOKEN_BYTES_MAX: usize = 6 << 10;
    /// The shortest session, in seconds.
    pub const SESSION_SECONDS_MIN: u32 = 900;
    /// The default for the longest session of a role, in seconds.
    pub const ROLE_SESSION_SECONDS_DEFAULT: u32 = 3_600;
    /// The longest session of a role, in seconds.
    pub const ROLE_SESSION_SECONDS_MAX: u32 = 43_200;
    /// The longest session of any kind, in seconds.
    pub const SESSION_SECONDS_MAX: u32 = 129_600;
    /// The size of all policies of one caller together.
    pub const POLICY_BYTES_PER_CALLER_MAX: usize = 256 << 10;
    /// The size of the policies, names and descriptions of all access keys of one user. Users may
    /// create keys for themselves, and must not be able to fill their account.
    pub const KEY_BYTES_PER_USER_MAX: usize = 128 << 10;
    /// The number of substring searches that all policies of one caller may need together.
    pub const SEARCHES_PER_CALLER_MAX: usize = 1_024;
}

#[cfg(test)]
mod tests;
