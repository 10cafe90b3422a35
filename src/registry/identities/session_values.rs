//! The condition values that a session has from an identity provider, under `jwt:` and `ldap:`.
//!
//! # Invariants
//! 1. A session that assumes a role passes these values on, so it cannot escape a `Deny` on them.
//! 2. A value that does not fit in the token is *unknown*, not absent. A `Deny` that depends on it
//!    applies, and an `Allow` does not.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::error::RegistryError;
use crate::settings::policy::ConditionKey;
use quorate_base::codec::encode_format;

use super::limits::TOKEN_BYTES_MAX;
use super::principal::Principal;
use super::sessions::{Session, StoredSubject};

/// The entry of a session's values that lists the keys with unknown values. It is not a valid
/// condition key.
pub const UNKNOWN_KEYS: &str = "unknown";
/// The item of [`UNKNOWN_KEYS`] that stands for every provider key that the session lacks.
pub const ALL_ABSENT_KEYS: &str = "*";
/// The entry of a session's values that lists its transitive tags. It is not a valid condition key.
pub const TRANSITIVE_TAGS: &str = "transitive";

/// The keys that identify a person. A token always has them, because revocations refer to them.
pub(super) const PERSON_KEYS: [&str; 5] =
    ["jwt:sub", "jwt:preferred_username", "jwt:email", "ldap:user", "ldap:username"];
/// The further keys that a session without a role always has.
const EXTERNAL_KEYS: [&str; 4] = ["jwt:aud", "jwt:name", "jwt:upn", "jwt:groups"];
const ISSUER_KEY: &str = "jwt:iss";
const PROVIDER_KEY: &str = "aws:federatedprovider";

/// The size up to which an encoded session fits in a token, in bytes. The margin covers the salt,
/// the authentication tag and the header of the list of unknown keys.
const SESSION_BYTES_MAX: usize = TOKEN_BYTES_MAX / 4 * 3 - 48;

fn is_provider_key(key: &str) -> bool {
    key.starts_with("jwt:") || key.starts_with("ldap:")
}

fn tag_key(tag: &str) -> String {
    format!("aws:principaltag/{}", tag.to_ascii_lowercase())
}

impl Session {
    /// Returns the values of a lowercase condition key.
    pub(super) fn value(&self, key: &str) -> Option<&Vec<String>> {
        self.values.get(key).or_else(|| self.values.get(&*self.stored_key(key)))
    }

    /// Returns the key under which a value with several names is stored.
    fn stored_key<'a>(&self, key: &'a str) -> Cow<'a, str> {
        match key {
            "aws:groups" if self.values.contains_key("ldap:user") => "ldap:groups".into(),
            "aws:groups" => "jwt:groups".into(),
            _ => self.claim_in(key).map_or(key.into(), |claim| format!("jwt:{claim}").into()),
        }
    }

    /// Returns the claim in a key of the form `ISSUER:CLAIM`, if the key names the session's issuer.
    fn claim_in<'a>(&self, key: &'a str) -> Option<&'a str> {
        let after =
            |key: &str, start: &str| Some(self.values.get(key)?.first()?.split_once(start)?.1);
        let issuer = after(ISSUER_KEY, "://").or_else(|| after(PROVIDER_KEY, ":oidc-provider/"))?;
        let (prefix, rest) = key.split_at_checked(issuer.len())?;
        // An issuer without a port must not supply the claims of one with a port.
        let is_port = |claim: &&str| {
            !issuer.contains([':', '/']) && claim.starts_with(|c: char| c.is_ascii_digit())
        };
        rest.strip_prefix(':')
            .filter(|claim| prefix.eq_ignore_ascii_case(issuer) && !is_port(claim))
    }

    /// Returns the values that pass to the session of a role that this session assumes.
    pub(super) fn inherited_values(&self) -> BTreeMap<String, Vec<String>> {
        let mut values = self.values.clone();
        values.retain(|key, _| {
            is_provider_key(key) || [UNKNOWN_KEYS, TRANSITIVE_TAGS].contains(&key.as_str())
        });
        values.extend(self.transitive_tags().map(|(key, it)| (tag_key(key), it.clone())));
        values
    }

    fn transitive_tags(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        let keys = self.values.get(TRANSITIVE_TAGS).into_iter().flatten();
        keys.filter_map(|key| Some((key, self.values.get(&tag_key(key))?)))
    }

    /// Returns whether the identity provider may have a value for a key that `values` lacks.
    fn may_lack(&self, key: &str) -> bool {
        let has = |key: &str| self.values.contains_key(key);
        let is_of_other_provider = match key.starts_with("ldap:") {
            true => has(ISSUER_KEY) || has(PROVIDER_KEY),
            false => has("ldap:user"),
        };
        if self.parent.is_some() || !is_provider_key(key) || is_of_other_provider {
            return false;
        }
        let is_external = matches!(self.subject, StoredSubject::External { .. });
        let is_always_kept = is_external && !self.can_omit(key);
        let mut unknown = self.values.get(UNKNOWN_KEYS).into_iter().flatten();
        !(self.has_all_values || is_always_kept)
            || unknown.any(|it| it == ALL_ABSENT_KEYS || it == key)
    }

    fn can_omit(&self, key: &str) -> bool {
        let is_external = matches!(self.subject, StoredSubject::External { .. });
        let is_required = key == ISSUER_KEY
            || PERSON_KEYS.contains(&key)
            || (is_external && EXTERNAL_KEYS.contains(&key));
        is_provider_key(key) && !is_required
    }

    /// Makes the largest provider values unknown until the session fits in a token.
    pub(super) fn omit_oversized_values(&mut self) -> Result<(), RegistryError> {
        let mut excess = encode_format(&*self)?.len().saturating_sub(SESSION_BYTES_MAX);
        let optional = self.values.iter().filter(|(key, _)| excess > 0 && self.can_omit(key));
        let mut by_size: Vec<(usize, String)> = optional
            .map(|(key, values)| (values.iter().map(|it| it.len() + 1).sum(), key.clone()))
            .collect();
        by_size.sort();
        while excess > 0
            && let Some((bytes, key)) = by_size.pop()
        {
            self.values.remove(&key);
            self.values.entry(UNKNOWN_KEYS.to_owned()).or_default().push(key);
            excess = excess.saturating_sub(bytes);
        }
        if excess > 0
            && let Some(unknown) = self.values.get_mut(UNKNOWN_KEYS)
        {
            *unknown = vec![ALL_ABSENT_KEYS.to_owned()];
        }
        Ok(())
    }
}

impl Principal {
    /// Returns the keys and values of the session tags that pass to an assumed role.
    #[must_use]
    pub fn transitive_tags(&self) -> Vec<(&String, &Vec<String>)> {
        self.session.iter().flat_map(|session| session.transitive_tags()).collect()
    }

    /// Returns whether the identity provider may have a value for `key` that the session lacks.
    #[must_use]
    pub fn has_unknown_value(&self, key: &ConditionKey) -> bool {
        let (ConditionKey::Named(key), Some(session)) = (key, &self.session) else { return false };
        session.value(key).is_none() && session.may_lack(&session.stored_key(key))
    }
}
