//! The translation of a token's claims into condition keys, session tags, policy names and the name
//! of a session.

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};
use serde_json::Value;

use quorate_registry::identities::limits::TAGS_MAX;
use quorate_registry::identities::{ALL_ABSENT_KEYS, UNKNOWN_KEYS};

use super::oidc::{Claims, TokenError, texts};

/// The claim that carries session tags, as in AWS STS.
const TAGS_CLAIM: &str = "https://aws.amazon.com/tags";
/// Maximum length of a session's name, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// Number of bytes of a hash that keep the names of different subjects distinct.
const HASH_BYTES: usize = 16;

/// Condition keys or tag keys, with their values.
pub(super) type Values = BTreeMap<String, Vec<String>>;

/// Returns the claims by lowercase name, because condition keys ignore case. `aud` has only the
/// client ID that was accepted.
pub(super) fn by_condition_name(claims: &Claims, audience: &str) -> Values {
    let mut values = Values::new();
    for (name, texts) in claims.flattened() {
        // A claim such as `SUB` must not replace `sub`.
        let lowercase = name.to_ascii_lowercase();
        if lowercase == name || claims.get(&lowercase).is_none() {
            values.entry(lowercase).or_insert(texts);
        }
    }
    values.insert("aud".to_owned(), vec![audience.to_owned()]);
    values
}

/// Returns the lowercase condition keys of the claims that the issuer replaced with a reference to
/// another server (OpenID Connect Core, section 5.6.2). A node never follows such a reference.
pub(super) fn distributed_keys(claims: &Claims, prefix: &str) -> Vec<String> {
    let names = claims.get("_claim_names").and_then(Value::as_object).into_iter().flatten();
    names.map(|(name, _)| format!("{prefix}:{name}").to_ascii_lowercase()).collect()
}

/// Returns all claims as condition keys with the prefix `jwt`, and lists those that are unknown.
pub(super) fn session_values(claims: &Claims, audience: &str) -> Values {
    let named = by_condition_name(claims, audience).into_iter();
    let mut values: Values = named.map(|(name, texts)| (format!("jwt:{name}"), texts)).collect();
    let mut unknown = distributed_keys(claims, "jwt");
    unknown.extend(claims.is_incomplete.then(|| ALL_ABSENT_KEYS.to_owned()));
    if !unknown.is_empty() {
        values.insert(UNKNOWN_KEYS.to_owned(), unknown);
    }
    values
}

/// Returns the listed claims as condition keys of the form `PREFIX:NAME`.
pub(super) fn select(claims: &Values, prefix: &str, names: &[&str]) -> Values {
    let selected = claims.iter().filter(|(name, _)| names.contains(&name.as_str()));
    selected.map(|(name, values)| (format!("{prefix}:{name}"), values.clone())).collect()
}

/// Returns the session tags of a token. Keycloak wraps the claim's object in a list.
pub(super) fn session_tags(claims: &Claims) -> Result<Values, TokenError> {
    let objects: &[Value] = match claims.get(TAGS_CLAIM) {
        None => &[],
        Some(Value::Array(items)) => items,
        Some(object) => std::slice::from_ref(object),
    };
    let mut tags = Values::new();
    for object in objects {
        let members = object["principal_tags"].as_object().ok_or(TokenError::Claim(TAGS_CLAIM))?;
        tags.extend(members.iter().map(|(key, values)| (key.clone(), texts(values))));
    }
    match tags.len() <= TAGS_MAX && tags.values().all(|values| !values.is_empty()) {
        true => Ok(tags),
        false => Err(TokenError::Claim(TAGS_CLAIM)),
    }
}

/// Returns the names in a claim that is a list, or a string of names that are separated by commas.
/// The items of a list are not split, so a group named `a,b` does not grant the policy `b`.
pub(super) fn policy_names(claims: &Claims, claim: &str) -> Vec<String> {
    match claims.get(claim) {
        Some(Value::String(names)) => names.split(',').map(|it| it.trim().to_owned()).collect(),
        _ => claims.values(claim),
    }
}

/// Returns the name under which the console shows a user.
pub(super) fn display_name(claims: &Claims) -> String {
    let mut names = ["preferred_username", "email"].into_iter().flat_map(|it| claims.values(it));
    names.find(|name| !name.is_empty()).unwrap_or_else(|| claims.subject.clone())
}

/// Returns `subject` if it is a valid session name. Otherwise, returns its valid characters with
/// `=` and a hash. A subject that contains `=` is always hashed, so two subjects never share a name.
pub(super) fn session_name(subject: &str) -> String {
    let is_allowed = |c: &char| c.is_ascii_alphanumeric() || "+,.@_-".contains(*c);
    if subject.len() <= NAME_BYTES_MAX && subject.chars().all(|c| is_allowed(&c)) {
        return subject.to_owned();
    }
    let hash = hex::encode(&digest(&SHA256, subject.as_bytes()).as_ref()[..HASH_BYTES]);
    let start = subject.chars().filter(is_allowed).take(NAME_BYTES_MAX - hash.len() - 1);
    format!("{}={hash}", start.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::{NAME_BYTES_MAX, session_name};

    #[test]
    fn different_subjects_get_different_session_names() {
        let hashed = session_name("auth0|ada");

        assert_eq!(session_name("ada@example.org"), "ada@example.org");
        assert!(hashed.starts_with("auth0ada="), "{hashed}");
        assert_ne!(session_name("auth0:ada"), hashed);
        assert_ne!(session_name(&hashed), hashed);
        assert_eq!(session_name(&"a".repeat(255)).len(), NAME_BYTES_MAX);
    }
}
