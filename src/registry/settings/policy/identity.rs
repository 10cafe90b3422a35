//! The policies that accounts store: identity policies, and the trust policies of roles.
//!
//! A stored policy is parsed when it is first evaluated, because every change to an account loads
//! all of its policies again.

use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use super::statement::{Effect, PolicyKind, Statement};
use super::{
    MalformedPolicy, PolicyDecision, PolicyQuery, ResourceDecision, evaluate, parse_statements,
    parse_within_limits,
};

/// The text of a policy and its statements. It is cheap to clone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Document(Arc<(String, OnceLock<Option<Parsed>>)>);

#[derive(Debug)]
struct Parsed {
    statements: Vec<Statement>,
    /// The number of substring searches that one evaluation may need.
    searches: usize,
}

impl From<Vec<Statement>> for Parsed {
    fn from(statements: Vec<Statement>) -> Self {
        Self { searches: statements.iter().map(Statement::searches).sum(), statements }
    }
}

impl Document {
    fn parse(text: &str, kind: PolicyKind) -> Result<Self, MalformedPolicy> {
        // Editors on Windows put a byte order mark at the start of a file.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let statements = parse_within_limits(text, kind)?;
        Ok(Self(Arc::new((text.to_owned(), OnceLock::from(Some(statements.into()))))))
    }

    fn text(&self) -> &str {
        &self.0.0
    }

    /// Returns the statements, or `None` if this release cannot parse the text.
    fn statements(&self, kind: PolicyKind) -> Option<&[Statement]> {
        self.parsed(kind).map(|parsed| &parsed.statements[..])
    }

    fn parsed(&self, kind: PolicyKind) -> Option<&Parsed> {
        self.0.1.get_or_init(|| parse_statements(self.text(), kind).ok().map(Parsed::from)).as_ref()
    }
}

impl From<String> for Document {
    fn from(text: String) -> Self {
        Self(Arc::new((text, OnceLock::new())))
    }
}

impl From<Document> for String {
    fn from(document: Document) -> Self {
        document.text().to_owned()
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text()
    }
}

impl Eq for Document {}

/// The policy of a user, group, role, access key or session. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct IdentityPolicy(Document);

impl IdentityPolicy {
    /// Parses and validates a policy.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first invalid or unsupported element.
    pub fn parse(text: &str) -> Result<Self, MalformedPolicy> {
        Document::parse(text, PolicyKind::Identity).map(Self)
    }

    /// Wraps text that was validated earlier. If the text is invalid, the policy denies everything.
    pub(crate) fn from_valid(text: String) -> Self {
        Self(text.into())
    }

    /// Returns the original text of the policy.
    #[must_use]
    pub fn text(&self) -> &str {
        self.0.text()
    }

    /// Evaluates the policy against a request.
    #[must_use]
    pub fn evaluate(&self, query: &PolicyQuery<'_>) -> PolicyDecision {
        evaluate(self.0.statements(PolicyKind::Identity), query).into()
    }

    /// Returns whether the policy denies an action that feature revision 5 introduced. An older node
    /// cannot parse such a policy, and would deny every request of its holder.
    pub(crate) fn denies_revision_5_actions(&self) -> bool {
        let statements = self.0.statements(PolicyKind::Identity).unwrap_or_default();
        statements.iter().any(|it| it.effect == Effect::Deny && it.has_revision_5_actions())
    }

    /// Returns the number of substring searches that one evaluation may need.
    pub(crate) fn searches(&self) -> usize {
        self.0.parsed(PolicyKind::Identity).map_or(0, |parsed| parsed.searches)
    }
}

/// The policy that says who may assume a role. It is cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TrustPolicy(Document);

impl TrustPolicy {
    /// Parses and validates a policy.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first invalid or unsupported element.
    pub fn parse(text: &str) -> Result<Self, MalformedPolicy> {
        Document::parse(text, PolicyKind::Trust).map(Self)
    }

    /// Returns the original text of the policy.
    #[must_use]
    pub fn text(&self) -> &str {
        self.0.text()
    }

    /// Evaluates the policy against a request.
    #[must_use]
    pub fn evaluate(&self, query: &PolicyQuery<'_>) -> ResourceDecision {
        evaluate(self.0.statements(PolicyKind::Trust), query)
    }
}
