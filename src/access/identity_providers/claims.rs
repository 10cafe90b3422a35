//! The translation of a token's claims into condition keys and the name of a session.

use std::collections::BTreeMap;

use ring::digest::{SHA256, digest};
use serde_json::Value;

use quorate_registry::identities::{ALL_ABSENT_KEYS, UNKNOWN_KEYS};

use super::oidc::{Claims, is_structured, texts};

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
    for (name, value) in claims.flattened() {
        let texts = texts(value);
        if texts.is_empty() || is_structured(value) {
            continue;
        }
        // A claim such as `SUB` must not replace `sub`.
        let lowercase = name.to_ascii_lowercase();
        if lowercase == name || claims.get(&lowercase).is_none() {
            values.entry(lowercase).or_insert(texts);
        }
    }
    values.insert("aud".to_owned(), vec![audience.to_owned()]);
    values
}

/// Returns the claims that the issuer replaced with a reference to another server (OpenID Connect
/// Core, section 5.6.2). A node never follows such a reference.
pub(super) fn distributed(claims: &Claims) -> impl Iterator<Item = &String> {
    let names = claims.get("_claim_names").and_then(Value::as_object);
    names.into_iter().flat_map(|names| names.keys())
}

/// Returns the lowercase condition keys of the claims that the user has, but whose values are
/// missing from the token or are not text.
pub(super) fn unknown_keys(claims: &Claims, prefix: &str) -> Vec<String> {
    let structured = claims.flattened().into_iter().filter(|(_, value)| is_structured(value));
    // Entra ID sends this claim in place of a long list of groups.
    let groups = claims.get("hasgroups").map(|_| "groups".to_owned());
    let names = distributed(claims).cloned().chain(structured.map(|(name, _)| name)).chain(groups);
    names.map(|name| format!("{prefix}:{name}").to_ascii_lowercase()).collect()
}

/// Returns all claims as condition keys with the prefix `jwt`, and lists those that are unknown.
pub(super) fn session_values(claims: &Claims, audience: &str) -> Values {
    let named = by_condition_name(claims, audience).into_iter();
    let mut values: Values = named.map(|(name, texts)| (format!("jwt:{name}"), texts)).collect();
    let mut unknown = unknown_keys(claims, "jwt");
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
