//! The session tags of a token, in both formats of AWS STS: one nested claim, or one claim for each
//! tag, which Entra ID sends. A policy can deny by a tag, so an unreadable tag invalidates the token.

use serde_json::Value;

use quorate_registry::identities::TRANSITIVE_TAGS;
use quorate_registry::identities::limits::TAGS_MAX;

use super::claims::{self, Values};
use super::oidc::{Claims, TokenError, is_structured, texts};

/// The name of the nested claim, and the prefix of the flattened claims.
const TAGS_CLAIM: &str = "https://aws.amazon.com/tags";

/// The session tags of one token.
#[derive(Default)]
pub(super) struct SessionTags {
    /// The values by tag key. A tag in a token can have several values.
    pub(super) values: Values,
    /// The keys of the tags that must also apply after the session assumes a role.
    transitive: Vec<String>,
}

impl SessionTags {
    pub(super) fn of(claims: &Claims) -> Result<Self, TokenError> {
        let is_about_tags = |name: &String| name.to_ascii_lowercase().starts_with(TAGS_CLAIM);
        let mut tags = Self::default();
        let mut present = claims.outermost().iter().filter(|(name, _)| is_about_tags(name));
        let read = present.try_for_each(|(name, it)| tags.add(name.strip_prefix(TAGS_CLAIM)?, it));
        let is_complete = read.is_some() && !claims::distributed(claims).any(is_about_tags);
        is_complete.then_some(tags).ok_or(TokenError::Claim(TAGS_CLAIM))
    }

    /// Adds the value at `path`, which is the end of its flattened name. Returns `None` if the value
    /// is invalid.
    fn add(&mut self, path: &str, value: &Value) -> Option<()> {
        match (path, value) {
            // Keycloak wraps the claim's object in a list.
            ("", Value::Array(items)) => items.iter().try_for_each(|item| self.add(path, item)),
            ("" | "/principal_tags", Value::Object(members)) => {
                members.iter().try_for_each(|(name, it)| self.add(&format!("{path}/{name}"), it))
            }
            _ if is_structured(value) => None,
            ("/transitive_tag_keys", _) => {
                self.transitive.extend(texts(value));
                Some(())
            }
            _ => self.add_tag(path.strip_prefix("/principal_tags/")?, texts(value)),
        }
    }

    fn add_tag(&mut self, key: &str, values: Vec<String>) -> Option<()> {
        // Condition keys ignore case, so one of two such tags would replace the other.
        let mut namesakes = self.values.iter().filter(|(other, _)| other.eq_ignore_ascii_case(key));
        if key.is_empty() || values.is_empty() || namesakes.any(|(_, other)| *other != values) {
            return None;
        }
        self.values.insert(key.to_owned(), values);
        (self.values.len() <= TAGS_MAX).then_some(())
    }

    /// Returns the entries that the session stores.
    pub(super) fn into_session_values(self) -> Values {
        let tags = self.values.into_iter().map(|(key, it)| (format!("aws:PrincipalTag/{key}"), it));
        let transitive = Some(self.transitive).filter(|keys| !keys.is_empty());
        tags.chain(transitive.map(|keys| (TRANSITIVE_TAGS.to_owned(), keys))).collect()
    }
}
