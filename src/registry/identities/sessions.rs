//! Session tokens. A token is the encrypted description of its session, so any node issues and
//! verifies tokens without storing anything.
//!
//! A token names its user or role, and does not copy their policies. It also records the revision of
//! each account that it depends on. A revocation stores a higher revision, and a node whose replica has
//! a lower revision knows that it is behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::credentials::{generate_credential, random_id};
use crate::error::RegistryError;
use crate::records::OwnerId;
use crate::secret_box::{SecretBox, SecretRole};
use crate::service::Registry;
use crate::settings::policy::IdentityPolicy;
use quorate_base::codec::{Format, decode_format, encode_format};
use quorate_base::env::{Entropy, UnixMillis};

use super::account::{Account, Identity, Secret, TagMap};
use super::error::{IamError, PrincipalError};
use super::limits::{
    POLICIES_PER_IDENTITY_MAX, ROLE_SESSION_SECONDS_DEFAULT, SESSION_SECONDS_MAX,
    SESSION_SECONDS_MIN, TOKEN_BYTES_MAX,
};
use super::names::{check_name, check_tags};
use super::principal::Principal;

/// The prefix of the access key ID of a session.
pub(super) const SESSION_KEY_PREFIX: &str = "ASIA";

/// What a new session acts as.
#[derive(Clone, Copy)]
pub enum SessionSubject<'a> {
    /// The caller itself, which must use a long-term key.
    Caller(&'a Principal),
    /// A role. The trust policy must have been checked against this same `account` value.
    Role {
        /// The account of the role.
        account: &'a Account,
        /// The role.
        role: &'a Identity,
        /// The caller, or `None` for the holder of a web identity token. The policies that narrow the
        /// caller also narrow the new session.
        caller: Option<&'a Principal>,
    },
    /// A person whom an identity provider has authenticated.
    External {
        /// The account in which the person acts.
        account: &'a Account,
        /// The names of the person's managed policies. They are looked up for every request, and
        /// the session loses all rights when one of them is deleted.
        policies: &'a [String],
    },
}

/// The parameters of a new session.
#[derive(Clone)]
pub struct SessionRequest<'a> {
    /// What the session acts as.
    pub subject: SessionSubject<'a>,
    /// The name of the session or of the external person. It may be empty for the caller itself.
    pub name: &'a str,
    /// The duration, in seconds.
    pub seconds: u32,
    /// A policy that narrows the session.
    pub policy: Option<IdentityPolicy>,
    /// Session tags, which become `aws:PrincipalTag/KEY`. Only a session of a role or of an external
    /// person gets them, because a caller must not choose its own tags.
    pub tags: TagMap,
    /// Verified claims, by condition key, such as `jwt:preferred_username` or `issuer.example:sub`.
    pub claims: BTreeMap<String, Vec<String>>,
}

/// Temporary credentials. The `Debug` output omits the secret and the token.
#[derive(Clone, Debug)]
pub struct SessionCredentials {
    /// The access key ID.
    pub access_key_id: String,
    /// The secret access key.
    pub secret: Secret,
    /// The session token.
    pub token: Secret,
    /// The time at which the session ends.
    pub expires: UnixMillis,
    /// The ARN of the session's principal.
    pub arn: String,
    /// The unique ID of the session's principal.
    pub user_id: String,
}

/// The contents of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Session {
    #[serde(rename = "k")]
    pub(super) access_key_id: String,
    #[serde(rename = "s")]
    pub(super) secret: Secret,
    #[serde(rename = "a")]
    pub(super) account: OwnerId,
    #[serde(rename = "r")]
    pub(super) revision: u64,
    #[serde(rename = "u")]
    pub(super) subject: StoredSubject,
    #[serde(rename = "p")]
    pub(super) parent: Option<ParentKey>,
    /// The sessions from which this one was assumed. It ends when any of them is revoked.
    #[serde(rename = "c")]
    pub(super) chain: Vec<EarlierSession>,
    #[serde(rename = "n")]
    pub(super) name: String,
    #[serde(rename = "i")]
    pub(super) issued: UnixMillis,
    #[serde(rename = "e")]
    pub(super) expires: UnixMillis,
    /// The session policy, and those of the sessions from which this one was assumed.
    #[serde(rename = "b")]
    pub(super) boundaries: Vec<IdentityPolicy>,
    /// The values of named condition keys.
    #[serde(rename = "v")]
    pub(super) values: BTreeMap<String, Vec<String>>,
    /// The name of the external person from whose session this one was assumed.
    #[serde(rename = "x", default, skip_serializing_if = "Option::is_none")]
    pub(super) external_name: Option<String>,
    /// Whether a provider key that is neither in `values` nor listed as unknown is absent. An earlier
    /// release kept only some of these keys.
    #[serde(rename = "w", default)]
    pub(super) has_all_values: bool,
}

impl Format for Session {
    const NAME: &'static str = "session token";
    const NUMBER: u16 = 1;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum StoredSubject {
    /// The holder of the parent key.
    Parent,
    /// The role with this name and ID. A role that was created again has another ID.
    Role { name: String, id: String },
    External {
        policies: Vec<String>,
        /// The unique IDs of those policies that the account had created. Another policy with the same
        /// name does not replace one of them.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        ids: Vec<String>,
    },
}

/// The account, the revision and the subject of a session that assumed a role.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct EarlierSession(pub(super) OwnerId, pub(super) u64, pub(super) StoredSubject);

/// The long-term key that obtained a session. The session ends when the key does.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ParentKey {
    #[serde(rename = "k")]
    pub(super) access_key_id: String,
    /// The [`fingerprint`] of the key.
    #[serde(rename = "f")]
    pub(super) fingerprint: u64,
    /// The revision of the key's account.
    #[serde(rename = "r")]
    pub(super) revision: u64,
}

/// Returns a value that changes if a key gets another secret or another account.
pub(super) fn fingerprint(key: &Principal) -> u64 {
    let text = format!("{}:{}", key.account().0, key.secret_access_key());
    let hash = digest(&SHA256, text.as_bytes());
    hash.as_ref().first_chunk().copied().map_or(0, u64::from_le_bytes)
}

fn parent_of(caller: &Principal) -> Option<ParentKey> {
    match &caller.session {
        Some(session) => session.parent.clone(),
        None => Some(ParentKey {
            access_key_id: caller.access_key_id().to_owned(),
            fingerprint: fingerprint(caller),
            revision: caller.revision,
        }),
    }
}

/// Returns the policy without the whitespace between its tokens.
fn minified(policy: IdentityPolicy) -> IdentityPolicy {
    // The text was validated, so it has no duplicate fields that this could drop.
    let value = serde_json::from_str::<serde_json::Value>(policy.text());
    value.map_or(policy, |value| IdentityPolicy::from_valid(value.to_string()))
}

impl SessionRequest<'_> {
    fn check(&self) -> Result<(), IamError> {
        let longest = match self.subject {
            SessionSubject::Caller(caller) if caller.is_session() => {
                let reason = "Temporary credentials cannot obtain another session, except by assuming a role.";
                return Err(IamError::AccessDenied(reason.to_owned()));
            }
            SessionSubject::Role { caller: Some(caller), .. } if caller.is_session() => {
                ROLE_SESSION_SECONDS_DEFAULT
            }
            SessionSubject::Role { role, .. } => {
                role.role.as_ref().map_or(0, |it| it.max_session_seconds)
            }
            SessionSubject::External { policies, .. } => {
                let count = policies.len().saturating_sub(1);
                IamError::check_room(count, POLICIES_PER_IDENTITY_MAX, "policies for a session")?;
                SESSION_SECONDS_MAX
            }
            SessionSubject::Caller(_) => SESSION_SECONDS_MAX,
        };
        if !(SESSION_SECONDS_MIN..=longest).contains(&self.seconds) {
            return Err(IamError::ValidationError(format!(
                "The requested DurationSeconds must be {SESSION_SECONDS_MIN} to {longest} for this session."
            )));
        }
        if !self.name.is_empty() || !matches!(self.subject, SessionSubject::Caller(_)) {
            check_name("session", self.name, 64)?;
        }
        check_tags(&self.tags)
    }

    /// Validates the request, and returns its session.
    pub(super) fn into_session(
        self,
        now: UnixMillis,
        entropy: &dyn Entropy,
    ) -> Result<Session, IamError> {
        self.check()?;
        let (account, revision, subject, caller) = match self.subject {
            SessionSubject::Caller(caller) => {
                (caller.account(), caller.revision, StoredSubject::Parent, Some(caller))
            }
            SessionSubject::Role { account, role, caller } => {
                let (name, id) = (role.name.to_ascii_lowercase(), role.id.clone());
                (account.owner(), account.revision, StoredSubject::Role { name, id }, caller)
            }
            SessionSubject::External { account, policies } => {
                let named = policies.iter().filter_map(|name| account.policy_by_name(name).ok());
                let ids = named.filter(|it| !it.is_builtin).map(|it| it.id.clone()).collect();
                let subject = StoredSubject::External { policies: policies.to_vec(), ids };
                (account.owner(), account.revision, subject, None)
            }
        };
        let earlier = caller.and_then(|caller| caller.session.as_ref());
        let mut boundaries = earlier.map(|session| session.boundaries.clone()).unwrap_or_default();
        boundaries.extend(self.policy.map(minified));
        let mut chain = earlier.map(|session| session.chain.clone()).unwrap_or_default();
        chain.extend(
            earlier.map(|it| EarlierSession(it.account.clone(), it.revision, it.subject.clone())),
        );
        let tags = self.tags.into_iter().filter(|_| !matches!(subject, StoredSubject::Parent));
        let tags = tags.map(|(key, value)| (format!("aws:principaltag/{key}"), vec![value]));
        let inherited = earlier.map(|session| session.inherited_values()).unwrap_or_default();
        let values = self.claims.into_iter().chain(tags).chain(inherited);
        let values = values.map(|(key, values)| (key.to_ascii_lowercase(), values)).collect();
        let external_name = earlier.and_then(|session| match session.subject {
            StoredSubject::External { .. } => Some(session.name.clone()),
            _ => session.external_name.clone(),
        });
        // A session that outlived its caller could renew itself for ever.
        let expires = UnixMillis(now.0.saturating_add(u64::from(self.seconds) * 1000));
        let expires = caller.and_then(Principal::expires).map_or(expires, |end| end.min(expires));
        Ok(Session {
            access_key_id: random_id(entropy, SESSION_KEY_PREFIX, 16),
            secret: Secret(generate_credential(entropy).1),
            account: account.clone(),
            revision,
            subject,
            parent: caller.and_then(parent_of),
            chain,
            name: self.name.to_owned(),
            issued: now,
            expires,
            boundaries,
            values,
            external_name,
            has_all_values: earlier.is_none_or(|session| session.has_all_values),
        })
    }
}

impl Session {
    pub(super) fn seal(
        &self,
        secrets: &SecretBox,
        role: SecretRole,
        entropy: &dyn Entropy,
    ) -> Result<String, IamError> {
        let plaintext = encode_format(self).map_err(RegistryError::from)?;
        let sealed = secrets.seal_token(role, &self.access_key_id, &plaintext, entropy);
        let sealed =
            sealed.map_err(|error| RegistryError::Internal { reason: error.to_string() })?;
        let token = URL_SAFE_NO_PAD.encode(sealed);
        match token.len() <= TOKEN_BYTES_MAX {
            true => Ok(token),
            false => Err(IamError::PackedPolicyTooLarge(format!(
                "The session policy and tags need a token of {} bytes, and the limit is \
                 {TOKEN_BYTES_MAX}. Use a shorter policy.",
                token.len()
            ))),
        }
    }

    pub(super) fn open(
        secrets: &SecretBox,
        access_key_id: &str,
        token: &str,
    ) -> Result<Self, PrincipalError> {
        let sealed = Some(token).filter(|token| token.len() <= TOKEN_BYTES_MAX);
        let sealed = sealed.and_then(|token| URL_SAFE_NO_PAD.decode(token).ok());
        let plaintext = sealed.and_then(|sealed| secrets.open_token(access_key_id, &sealed).ok());
        plaintext.and_then(|bytes| decode_format(&bytes).ok()).ok_or(PrincipalError::InvalidToken)
    }
}

impl Registry {
    /// Issues temporary credentials. The caller must have authorized the request.
    ///
    /// # Errors
    /// Returns [`IamError::ValidationError`] for an invalid name, tag or duration,
    /// [`IamError::AccessDenied`] if a session asks for a session of itself, and
    /// [`IamError::PackedPolicyTooLarge`] if the token would be too long.
    pub fn issue_session(
        &self,
        request: SessionRequest<'_>,
    ) -> Result<SessionCredentials, IamError> {
        let context = self.coordinator.context();
        let now = context.clock.wall();
        let mut session = request.into_session(now, &*context.entropy)?;
        session.omit_oversized_values()?;
        let token = match self.cache.sites().session_cipher() {
            Some(shared) => session.seal(&shared, SecretRole::Current, &*context.entropy)?,
            None => session.seal(self.cache.secrets(), self.active_secret(), &*context.entropy)?,
        };
        let session = Arc::new(session);
        let principal = self.cache.session_principal(Arc::clone(&session), now).map_err(|_| {
            IamError::AccessDenied(
                "The key, user or role was revoked during the request.".to_owned(),
            )
        })?;
        Ok(SessionCredentials {
            access_key_id: session.access_key_id.clone(),
            secret: session.secret.clone(),
            token: Secret(token),
            expires: session.expires,
            arn: principal.arn(),
            user_id: principal.user_id(),
        })
    }
}
