//! The policies that accounts store: identity policies, and the trust policies of roles.
//!
//! A stored policy is parsed when it is first evaluated, because every change to an account loads
//! all of its policies again.

use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use super::minio_policy::MinioPolicy;
use super::statement::{Effect, PolicyKind, Statement};
use super::{
    MalformedPolicy, PolicyDecision, PolicyQuery, ResourceDecision, check_new, check_size,
    denies_by_name, evaluate, minio_action, minio_storage, parse_statements, parse_within_limits,
};

/// The text of a policy and its statements. It is cheap to clone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Document(Arc<Contents>);

#[derive(Debug)]
struct Contents {
    /// The document as it was written.
    text: String,
    dialect: Dialect,
    as_aws: OnceLock<Option<Parsed>>,
    as_minio: OnceLock<Option<MinioPolicy>>,
}

/// The dialect in which a policy was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Dialect {
    Aws,
    Minio,
}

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
    fn new(text: String, dialect: Dialect) -> Self {
        Self(Arc::new(Contents {
            text,
            dialect,
            as_aws: OnceLock::new(),
            as_minio: OnceLock::new(),
        }))
    }

    fn as_minio(&self) -> Option<&MinioPolicy> {
        self.0.as_minio.get_or_init(|| MinioPolicy::parse(self.text()).ok()).as_ref()
    }

    fn parse(text: &str, kind: PolicyKind) -> Result<Self, MalformedPolicy> {
        // Editors on Windows put a byte order mark at the start of a file.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        if minio_storage::decode(text).is_some() {
            let reason =
                "The Id of the policy holds another policy; remove the Id, or submit that policy";
            return Err(MalformedPolicy::new(reason));
        }
        let statements = parse_within_limits(text, kind)?;
        let document = Self::new(text.to_owned(), Dialect::Aws);
        document.0.as_aws.get_or_init(|| Some(statements.into()));
        Ok(document)
    }

    fn text(&self) -> &str {
        &self.0.text
    }

    /// Returns the statements, or `None` if this release cannot parse the text.
    fn statements(&self, kind: PolicyKind) -> Option<&[Statement]> {
        self.parsed(kind).map(|parsed| &parsed.statements[..])
    }

    fn parsed(&self, kind: PolicyKind) -> Option<&Parsed> {
        self.0
            .as_aws
            .get_or_init(|| parse_statements(self.text(), kind).ok().map(Parsed::from))
            .as_ref()
    }
}

impl From<String> for Document {
    fn from(text: String) -> Self {
        match minio_storage::decode(&text) {
            Some(written) => Self::new(written, Dialect::Minio),
            None => Self::new(text, Dialect::Aws),
        }
    }
}

impl From<Document> for String {
    fn from(document: Document) -> Self {
        let text = document.text();
        match document.0.dialect {
            Dialect::Minio => minio_storage::encode(text),
            Dialect::Aws => text.to_owned(),
        }
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Self) -> bool {
        self.text() == other.text() && self.0.dialect == other.0.dialect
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

    pub(crate) fn denying_everything() -> Self {
        Self::from_valid(
            r#"{"Statement":[{"Effect":"Deny","Action":"*","Resource":"*"}]}"#.to_owned(),
        )
    }

    /// Wraps text that was validated earlier. If the text is invalid, the policy denies everything.
    pub(crate) fn from_valid(text: String) -> Self {
        Self(Document::new(text, Dialect::Aws))
    }

    /// Parses and validates a policy in MinIO's dialect.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first invalid or unsupported element.
    pub fn parse_minio(text: &str) -> Result<Self, MalformedPolicy> {
        let text = text.trim_start_matches('\u{feff}');
        check_size(text)?;
        check_new(MinioPolicy::parse(text)?.statements.iter().map(|it| &it.base))?;
        Ok(Self(Document::new(text.to_owned(), Dialect::Minio)))
    }

    /// Parses an edited text of this policy in the same dialect, so that the statements which the edit
    /// leaves alone keep their meaning.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first invalid or unsupported element.
    pub fn edited(&self, text: &str) -> Result<Self, MalformedPolicy> {
        if self.is_minio() { Self::parse_minio(text) } else { Self::parse(text) }
    }

    /// Returns whether both values are the same policy, and not merely equal.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0.0, &other.0.0)
    }

    /// Returns whether the policy is in MinIO's dialect.
    #[must_use]
    pub fn is_minio(&self) -> bool {
        self.0.0.dialect == Dialect::Minio
    }

    /// Returns the original text of the policy.
    #[must_use]
    pub fn text(&self) -> &str {
        self.0.text()
    }

    /// Evaluates the policy against a request.
    #[must_use]
    pub fn evaluate(&self, query: &PolicyQuery<'_>) -> PolicyDecision {
        match self.is_minio() {
            true => self.evaluate_as_minio(query, minio_action(query.action)),
            false => evaluate(self.0.statements(PolicyKind::Identity), query).into(),
        }
    }

    /// Evaluates the text in MinIO's dialect, for a request for which MinIO checks the action `name`.
    pub(crate) fn evaluate_as_minio(&self, query: &PolicyQuery<'_>, name: &str) -> PolicyDecision {
        self.0.as_minio().map_or(PolicyDecision::Denied, |policy| policy.evaluate(query, name))
    }

    fn has_statement(&self, test: impl Fn(&Statement) -> bool) -> bool {
        match self.is_minio() {
            true => {
                self.0.as_minio().is_some_and(|it| it.statements.iter().any(|it| test(&it.base)))
            }
            false => self.0.statements(PolicyKind::Identity).unwrap_or_default().iter().any(test),
        }
    }

    /// Returns whether the policy denies any request. A policy that cannot be parsed denies all.
    pub(crate) fn may_deny(&self) -> bool {
        !self.has_statement(|it| it.effect == Effect::Allow)
            || self.has_statement(|it| it.effect == Effect::Deny)
    }

    /// Returns whether a `Deny` that lists the action applies. A `NotAction` lists nothing.
    pub(crate) fn lists_denial(&self, query: &PolicyQuery<'_>) -> bool {
        let (name, action) = (minio_action(query.action), query.action.to_ascii_lowercase());
        let query = PolicyQuery { action: &action, ..*query };
        let is_listing = |it: &Statement| it.effect == Effect::Deny && !it.actions.is_inverted;
        if !self.is_minio() {
            return self.has_statement(|it| is_listing(it) && it.applies(&query));
        }
        let mut statements = self.0.as_minio().into_iter().flat_map(|it| &it.statements);
        statements.any(|it| is_listing(&it.base) && it.applies(&query, name))
    }

    /// Returns whether an `Allow` expressly leaves out `action` on a resource that starts with `prefix`.
    pub(crate) fn excepts(&self, action: &str, prefix: &str) -> bool {
        let action = action.to_ascii_lowercase();
        self.has_statement(|it| it.excepts(&action, prefix))
    }

    /// Returns the number of substring searches that one evaluation may need.
    pub(crate) fn searches(&self) -> usize {
        match self.is_minio() {
            true => self.0.as_minio().map_or(0, |parsed| parsed.searches),
            false => self.0.parsed(PolicyKind::Identity).map_or(0, |parsed| parsed.searches),
        }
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

    /// Wraps text that was validated earlier. If the text is invalid, the policy denies everything.
    pub(crate) fn from_valid(text: String) -> Self {
        Self(Document::new(text, Dialect::Aws))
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

    /// Returns whether a statement that names the requester denies the request.
    pub(crate) fn denies_by_name(&self, query: &PolicyQuery<'_>) -> bool {
        denies_by_name(self.0.statements(PolicyKind::Trust), query)
    }
}
