//! The search for the statement that denies a request, for request traces.
//!
//! Parsing drops and splits statements, so the search reads the text again. A statement's number is
//! therefore its position in the document as it was written.

use super::json::Json;
use super::minio_statement::{Fields, MinioStatement};
use super::statement::{Effect, PolicyKind, Statement};
use super::{IdentityPolicy, Policy, PolicyQuery, TrustPolicy, parse_document};

/// A policy's denial of the S3 action that corresponds to a `kv:` action.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryDenial {
    /// The bucket policy denies this action.
    #[error("the bucket policy denies {0}, which also covers key-value entries")]
    Bucket(&'static str),
    /// A policy of the user, the role, the key or the session denies this action.
    #[error("a policy of the caller denies {0}, which also covers key-value entries")]
    Identity(&'static str),
}

impl Policy {
    /// Returns the first statement that denies the request, in the form `statement 2 (Sid)`.
    #[must_use]
    pub fn denying_statement(&self, query: &PolicyQuery<'_>) -> Option<String> {
        find(self.text(), PolicyKind::Bucket, query, None)
    }
}

impl TrustPolicy {
    /// Works like [`Policy::denying_statement`].
    pub(crate) fn denying_statement(&self, query: &PolicyQuery<'_>) -> Option<String> {
        find(self.text(), PolicyKind::Trust, query, None)
    }
}

impl IdentityPolicy {
    /// Works like [`Policy::denying_statement`]. `name` is the action that MinIO checks.
    pub(crate) fn denying_statement(&self, query: &PolicyQuery<'_>, name: &str) -> Option<String> {
        find(self.text(), PolicyKind::Identity, query, self.is_minio().then_some(name))
    }
}

fn find(
    text: &str,
    kind: PolicyKind,
    query: &PolicyQuery<'_>,
    minio_name: Option<&str>,
) -> Option<String> {
    let action = query.action.to_ascii_lowercase();
    let query = PolicyQuery { action: &action, ..*query };
    let (statements, has_variables) = parse_document(text, kind).ok()?;
    let denies = |json: &Json| {
        let Some(name) = minio_name else {
            let parsed = Statement::parse(json.clone(), kind, has_variables.into());
            return parsed
                .ok()
                .flatten()
                .is_some_and(|it| it.effect == Effect::Deny && it.applies(&query));
        };
        let mut budget = usize::MAX;
        let parts = Fields::split(json.clone(), &mut budget).unwrap_or_default().into_iter();
        let mut parts = parts.filter_map(|fields| MinioStatement::parse(fields).ok().flatten());
        parts.any(|it| it.base.effect == Effect::Deny && it.applies(&query, name))
    };
    let index = statements.iter().position(denies)?;
    let Json::Map(fields) = &statements[index] else { return None };
    Some(match fields.iter().find(|(name, _)| name == "Sid") {
        Some((_, Json::Text(sid))) if !sid.is_empty() => format!("statement {} ({sid})", index + 1),
        _ => format!("statement {}", index + 1),
    })
}
