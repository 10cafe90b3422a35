//! Resolution of an access key ID and a session token to a principal.

use std::sync::Arc;

use crate::cache::RegistryCache;
use crate::records::{Credential, OwnerId};
use crate::service::Registry;
use crate::settings::policy::IdentityPolicy;
use quorate_base::env::UnixMillis;
use quorate_network::signature::{AuthCode, AuthError, KeyLookup};

use super::account::{Account, Identity};
use super::error::PrincipalError;
use super::principal::{Principal, Subject};
use super::sessions::{EarlierSession, ParentKey, Session, StoredSubject, fingerprint};

/// Checks a token that was issued at the account revision `issued`. The token is revoked if that
/// revision is below any of `floors`.
fn check_revision(account: &Account, issued: u64, floors: &[u64]) -> Result<(), PrincipalError> {
    let is_revoked =
        issued < account.all_sessions_from() || floors.iter().any(|floor| issued < *floor);
    match () {
        () if issued > account.revision => Err(PrincipalError::Behind),
        () if is_revoked => Err(PrincipalError::InvalidToken),
        () => Ok(()),
    }
}

/// Returns the role of a session that was issued at the account revision `issued`, unless the role has
/// been deleted or disabled, or has revoked the session.
fn valid_role<'a>(
    account: &'a Account,
    (name, id): (&str, &str),
    issued: u64,
) -> Result<&'a Arc<Identity>, PrincipalError> {
    let role = account.roles.get(name).filter(|role| role.id == id && !role.is_disabled);
    let role = role.ok_or(PrincipalError::InvalidToken)?;
    check_revision(account, issued, &[role.sessions_from]).map(|()| role)
}

/// Returns the policies of a session without a role, or `None` if one has been deleted. The others
/// must not apply alone, because the deleted policy may have restricted them.
fn external_policies(
    account: &Account,
    names: &[String],
    ids: &[String],
) -> Option<Vec<IdentityPolicy>> {
    let named = names.iter().map(|name| account.policy_by_name(name).ok());
    let named = named.collect::<Option<Vec<_>>>()?;
    let is_complete = ids.iter().all(|id| named.iter().any(|policy| policy.id == *id));
    is_complete.then(|| named.iter().map(|policy| policy.document()).collect())
}

impl RegistryCache {
    /// Returns the account's credential and its identities, or `None` if the account does not exist
    /// or its row is unreadable.
    pub(super) fn account(&self, owner: &OwnerId) -> Option<(Arc<Credential>, Arc<Account>)> {
        let root = self.credential_of(owner)?;
        let account = self.identities().get(owner);
        Some((root, account.unwrap_or_else(|| Some(Arc::new(Account::new(owner.clone()))))?))
    }

    /// Returns the existing accounts that have an access key with this ID, with their credentials.
    pub(crate) fn accounts_with_key(&self, id: &str) -> Vec<(Arc<Credential>, Arc<Account>)> {
        let with_root =
            |account: Arc<Account>| Some((self.credential_of(&account.owner)?, account));
        self.identities().with_key(id).into_iter().filter_map(with_root).collect()
    }

    pub(super) fn principal(
        &self,
        access_key_id: &str,
        token: Option<&str>,
        now: UnixMillis,
    ) -> Result<Principal, PrincipalError> {
        let Some(token) = token else {
            return self.key_principal(access_key_id, now);
        };
        let open = || {
            Session::open(self.secrets(), access_key_id, token).or_else(|error| {
                let shared = self.sites().session_cipher().ok_or(error)?;
                Session::open(&shared, access_key_id, token)
            })
        };
        self.session_principal(self.identities().session(access_key_id, token, open)?, now)
    }

    /// Returns the principal of a long-term key.
    fn key_principal(&self, id: &str, now: UnixMillis) -> Result<Principal, PrincipalError> {
        if self.sites().is_disabled(id) {
            return Err(PrincipalError::UnknownKey);
        }
        if let Some(root) = self.credential(id) {
            let account = self.identities().get(&root.owner).flatten();
            let revision = account.as_ref().map_or(0, |account| account.revision);
            return Ok(Principal { revision, ..root.into() });
        }
        // If two accounts have the ID, neither can use it.
        let [(root, account)] = <[_; 1]>::try_from(self.accounts_with_key(id))
            .map_err(|_| PrincipalError::UnknownKey)?;
        let key = account.keys.get(id).filter(|key| key.is_usable(now));
        let key = key.ok_or(PrincipalError::UnknownKey)?;
        let mut principal = Principal { revision: account.revision, ..root.into() };
        principal.boundaries.extend(key.policy.clone());
        principal.key = Some(Arc::clone(key));
        if let Some(name) = &key.user {
            let user = account.users.get(name).filter(|user| !user.is_disabled);
            let user = user.ok_or(PrincipalError::UnknownKey)?;
            principal.policies = account.effective_policies(user);
            principal.subject = Subject::User(Arc::clone(user));
        }
        principal.identities = Some(account);
        Ok(principal)
    }

    /// Returns the principal of the key that obtained a session, unless that key has changed.
    fn parent_principal(
        &self,
        parent: &ParentKey,
        now: UnixMillis,
    ) -> Result<Principal, PrincipalError> {
        let resolved = self.key_principal(&parent.access_key_id, now);
        let principal = resolved.map_err(|_| PrincipalError::InvalidToken)?;
        // The ID may now belong to another account, whose revisions say nothing about this token.
        if fingerprint(&principal) != parent.fingerprint {
            return Err(PrincipalError::InvalidToken);
        }
        let (_, account) = self.account(principal.account()).ok_or(PrincipalError::InvalidToken)?;
        let of_key = principal.key.as_ref().map_or(0, |key| key.sessions_from);
        let of_user = principal.identity().map_or(0, |user| user.sessions_from);
        check_revision(&account, parent.revision, &[of_key, of_user]).map(|()| principal)
    }

    pub(super) fn session_principal(
        &self,
        session: Arc<Session>,
        now: UnixMillis,
    ) -> Result<Principal, PrincipalError> {
        if now >= session.expires {
            return Err(PrincipalError::ExpiredToken);
        }
        let (root, account) = self.account(&session.account).ok_or(PrincipalError::InvalidToken)?;
        check_revision(&account, session.revision, &[account.person_sessions_from(&session)])?;
        for EarlierSession(owner, revision, subject) in &session.chain {
            let (_, account) = self.account(owner).ok_or(PrincipalError::InvalidToken)?;
            check_revision(&account, *revision, &[account.person_sessions_from(&session)])?;
            match subject {
                StoredSubject::Role { name, id } => {
                    valid_role(&account, (name, id), *revision)?;
                }
                StoredSubject::External { policies, ids } => {
                    external_policies(&account, policies, ids)
                        .ok_or(PrincipalError::InvalidToken)?;
                }
                StoredSubject::Parent => {}
            }
        }
        let parent = session.parent.as_ref().map(|parent| self.parent_principal(parent, now));
        let mut parent = parent.transpose()?;
        let mut boundaries = parent
            .as_mut()
            .map(|parent| std::mem::take(&mut parent.boundaries))
            .unwrap_or_default();
        boundaries.extend(session.boundaries.iter().cloned());
        let (subject, policies) = match &session.subject {
            StoredSubject::Parent => {
                let parent = parent.ok_or(PrincipalError::InvalidToken)?;
                (parent.subject, parent.policies)
            }
            StoredSubject::Role { name, id } => {
                let role = valid_role(&account, (name, id), session.revision)?;
                let mut policies = account.effective_policies(role);
                policies.extend(
                    parent.and_then(|it| it.identities.as_ref()?.suspension(it.identity()?)),
                );
                (Subject::Role(Arc::clone(role)), policies)
            }
            StoredSubject::External { policies, ids } => {
                let deny_all = || vec![IdentityPolicy::from_valid(String::new())];
                (
                    Subject::External,
                    external_policies(&account, policies, ids).unwrap_or_else(deny_all),
                )
            }
        };
        let (revision, session) = (account.revision, Some(session));
        Ok(Principal {
            root,
            revision,
            subject,
            key: None,
            session,
            policies,
            boundaries,
            identities: Some(account),
        })
    }
}

impl Registry {
    /// Returns the lookup that an [`Authenticator`](quorate_network::signature::Authenticator) needs.
    pub const fn principals(&self) -> Principals<'_> {
        Principals(self)
    }

    /// Returns the principal that an access key ID and an optional session token identify. The caller
    /// must still verify that the request was signed with the principal's secret.
    ///
    /// # Errors
    /// Returns [`PrincipalError`] if the key or the token is not valid now.
    pub fn principal(
        &self,
        access_key_id: &str,
        token: Option<&str>,
    ) -> Result<Arc<Principal>, PrincipalError> {
        let now = self.coordinator.context().clock.wall();
        self.cache.principal(access_key_id, token, now).map(Arc::new)
    }
}

/// The lookup of principals for signature verification.
#[derive(Clone, Copy)]
pub struct Principals<'a>(&'a Registry);

impl KeyLookup for Principals<'_> {
    type Credential = Principal;

    fn find(&self, id: &str, token: Option<&str>) -> Result<Arc<Principal>, AuthError> {
        self.0.principal(id, token).map_err(|error| match error {
            PrincipalError::UnknownKey => AuthError::unknown_key(id),
            PrincipalError::InvalidToken => AuthCode::InvalidToken.into(),
            PrincipalError::ExpiredToken => AuthCode::ExpiredToken.into(),
            PrincipalError::Behind => {
                AuthError::with(AuthCode::ServiceUnavailable, error.to_string())
            }
        })
    }
}
