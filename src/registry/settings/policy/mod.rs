//! AWS's policy language: bucket policies, the policies of users, groups, roles and sessions, and
//! the trust policies of roles.
//!
//! An identity policy that arrived through MinIO's API is read in MinIO's dialect (`minio_statement`).
//!
//! # Invariants
//! 1. A policy with an unsupported element is rejected when it is set ([`Policy::parse`]). An
//!    unknown condition, action, principal or field never counts as a match, and duplicate fields
//!    are rejected.
//! 2. A `Deny` statement overrides every `Allow` statement, regardless of their order.
//! 3. A stored policy that this release cannot parse denies everything.

mod actions;
mod beneficiaries;
mod condition;
mod condition_key;
mod denial;
mod identity;
mod json;
mod minio_actions;
mod minio_policy;
mod minio_statement;
mod minio_storage;
mod narrowing;
mod pattern;
mod principal;
mod renaming;
mod requester;
mod statement;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use json::Json;
use statement::{Effect, PolicyKind, Statement};

pub(crate) use beneficiaries::{Beneficiary, Edit, NameHolder, edit_beneficiaries};
pub(crate) use condition_key::GROUPS_KEY;
pub(crate) use minio_actions::minio_action;
pub(crate) use narrowing::Statements;

pub use condition_key::{ConditionContext, ConditionKey, LOCATION_KEY, TLS_VERSION_KEY};
pub use denial::EntryDenial;
pub use identity::{IdentityPolicy, TrustPolicy};
pub use json::describe_syntax_error;
pub use minio_actions::implied_in_minio;
pub use principal::PrincipalRef;
pub use requester::{AccountNumber, Requester};

/// Maximum size of a policy document in bytes, which is the same as on AWS.
pub const MAX_POLICY_BYTES: usize = 20 << 10;

/// Maximum number of tokens between two `*` wildcards, summed over all patterns of a policy. A
/// token is a run of literal text, a `?` or a variable. For every object key in a request, each
/// such token requires a search through a whole key or header.
const MAX_SEARCHES: usize = 256;

/// The prefix of the ARN of a bucket or an object.
pub const S3_ARN_PREFIX: &str = "arn:aws:s3:::";

/// Supported versions of the policy language. They differ only in that the newer version supports
/// variables.
const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];

/// Error for an invalid policy, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedPolicy(pub String);

impl MalformedPolicy {
    fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

/// Bucket policy, as its original text and its parsed statements.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Policy {
    text: Arc<str>,
    /// Parsed statements, or `None` if this release cannot parse the text.
    statements: Option<Arc<[Statement]>>,
}

/// Identity of an authenticated caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallerIdentity<'a> {
    /// Owner ID of the credential that signed the request.
    pub owner: &'a str,
    /// Name of the credential.
    pub name: &'a str,
    /// Access key ID of the credential.
    pub access_key_id: &'a str,
}

/// Point in request processing at which a policy is evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvaluationStage {
    /// Only the request headers are known. Unknown values are resolved in the caller's favor, so a
    /// request is rejected only if it is certain to be denied.
    Early,
    /// This is the last evaluation. Values that are still unknown are resolved against the caller.
    Final,
}

/// Request against which a policy is evaluated.
#[derive(Clone, Copy)]
pub struct PolicyRequest<'a> {
    /// The caller, or `None` for an anonymous request.
    pub who: Option<CallerIdentity<'a>>,
    /// The action, such as `s3:GetObject`.
    pub action: &'a str,
    /// The resource as `bucket` or `bucket/key`, or `None` if it is not known yet.
    pub resource: Option<&'a str>,
    /// Source of the values of condition keys.
    pub facts: &'a dyn ConditionContext,
    /// Evaluation stage, which determines how unknown values are treated.
    pub stage: EvaluationStage,
}

/// A request of any kind of caller, against which any kind of policy is evaluated.
#[derive(Clone, Copy)]
pub struct PolicyQuery<'a> {
    /// The caller.
    pub requester: Requester<'a>,
    /// The action, such as `s3:GetObject`.
    pub action: &'a str,
    /// The ARN of the resource, or `None` if it is not known yet.
    pub resource: Option<&'a str>,
    /// Source of the values of condition keys.
    pub facts: &'a dyn ConditionContext,
    /// Evaluation stage, which determines how unknown values are treated.
    pub stage: EvaluationStage,
}

/// Result of evaluating a bucket policy or a trust policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceDecision {
    /// A statement explicitly denies the request.
    Denied,
    /// A statement allows the request to the caller itself, or to everyone.
    AllowedForCaller,
    /// A statement allows the request to the caller's account. A user or a role also needs an allow
    /// in its own policies.
    AllowedForAccount,
    /// No statement applies to the request.
    Silent,
}

impl From<ResourceDecision> for PolicyDecision {
    fn from(decision: ResourceDecision) -> Self {
        match decision {
            ResourceDecision::Denied => Self::Denied,
            ResourceDecision::AllowedForCaller | ResourceDecision::AllowedForAccount => {
                Self::Allowed
            }
            ResourceDecision::Silent => Self::Silent,
        }
    }
}

/// Result of evaluating a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyDecision {
    /// A statement explicitly denies the request, which overrides any other grant.
    Denied,
    /// A statement allows the request, and no statement denies it.
    Allowed,
    /// No statement applies to the request.
    Silent,
}

impl Policy {
    /// Parses and validates a policy for `bucket`.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] for the first invalid or unsupported element.
    pub fn parse(text: &str, bucket: &str) -> Result<Self, MalformedPolicy> {
        let statements = parse_within_limits(text, PolicyKind::Bucket)?;
        match statements.iter().find(|statement| !statement.is_scoped_to(bucket)) {
            Some(_) => Err(MalformedPolicy::new("Policy has invalid resource")),
            None => Ok(Self { text: text.into(), statements: Some(statements.into()) }),
        }
    }

    /// Returns this policy with each principal replaced by its owner ID, as returned by
    /// `resolve_owner`. Owner IDs are used because an access key ID may later be reused for another
    /// account. Returns `None` if the policy already uses only owner IDs.
    ///
    /// # Errors
    /// Returns [`MalformedPolicy`] if a principal does not exist.
    pub fn with_owner_ids(
        &self,
        resolve_owner: &dyn Fn(PrincipalRef<'_>) -> Option<String>,
    ) -> Result<Option<Self>, MalformedPolicy> {
        Ok(principal::with_owner_ids(&self.text, resolve_owner)?.map(Self::from))
    }

    /// Returns the original text of the policy.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Evaluates the policy against a request.
    #[must_use]
    pub fn opinion(&self, request: &PolicyRequest<'_>) -> PolicyDecision {
        let resource = request.resource.map(|name| format!("{S3_ARN_PREFIX}{name}"));
        let PolicyRequest { who, action, facts, stage, .. } = *request;
        let requester = who.map_or(Requester::Anonymous, Requester::Root);
        self.evaluate(&PolicyQuery {
            requester,
            action,
            resource: resource.as_deref(),
            facts,
            stage,
        })
        .into()
    }

    /// Evaluates the policy against a request of any kind of caller.
    #[must_use]
    pub fn evaluate(&self, query: &PolicyQuery<'_>) -> ResourceDecision {
        evaluate(self.statements.as_deref(), query)
    }

    /// Returns whether a statement that names the requester denies the request.
    #[must_use]
    pub fn denies_by_name(&self, query: &PolicyQuery<'_>) -> bool {
        denies_by_name(self.statements.as_deref(), query)
    }

    /// Returns whether the policy is public by AWS's definition (S3 user guide, "The meaning of
    /// public").
    #[must_use]
    pub fn is_public(&self) -> bool {
        let statements = self.statements.as_deref().unwrap_or_default();
        statements.iter().any(Statement::is_public)
    }

    /// Returns whether the policy is public, or public for the callers in some network.
    pub(super) fn admits_anonymous(&self) -> bool {
        let statements = self.statements.as_deref().unwrap_or_default();
        statements.iter().any(Statement::admits_anonymous)
    }
}

impl From<String> for Policy {
    fn from(text: String) -> Self {
        let statements = parse_statements(&text, PolicyKind::Bucket).ok().map(Arc::from);
        Self { text: text.into(), statements }
    }
}

impl From<Policy> for String {
    fn from(policy: Policy) -> Self {
        policy.text.as_ref().to_owned()
    }
}

impl PartialEq for Policy {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Policy {}

/// Evaluates `statements`, which are `None` for a policy that this release cannot parse.
fn evaluate(statements: Option<&[Statement]>, query: &PolicyQuery<'_>) -> ResourceDecision {
    let Some(statements) = statements else { return ResourceDecision::Denied };
    let action = query.action.to_ascii_lowercase();
    let query = PolicyQuery { action: &action, ..*query };
    let mut decision = ResourceDecision::Silent;
    for statement in statements.iter().filter(|statement| statement.applies(&query)) {
        decision = match statement.effect {
            Effect::Deny => return ResourceDecision::Denied,
            Effect::Allow if statement.names(query.requester) => ResourceDecision::AllowedForCaller,
            Effect::Allow if decision == ResourceDecision::Silent => {
                ResourceDecision::AllowedForAccount
            }
            Effect::Allow => decision,
        };
    }
    decision
}

/// Parses a new policy, which must stay within the limits on its size and on its evaluation cost.
fn parse_within_limits(text: &str, kind: PolicyKind) -> Result<Vec<Statement>, MalformedPolicy> {
    check_size(text)?;
    let statements = parse_statements(text, kind)?;
    check_new(statements.iter())?;
    if statements.iter().flat_map(Statement::keys).any(|key| key.is_named(GROUPS_KEY)) {
        let reason =
            "The condition key aws:groups is available only in policies of MinIO's admin API";
        return Err(MalformedPolicy::new(reason));
    }
    Ok(statements)
}

fn check_size(text: &str) -> Result<(), MalformedPolicy> {
    if text.len() > MAX_POLICY_BYTES {
        return Err(MalformedPolicy::new("Policy exceeds the maximum allowed document size."));
    }
    Ok(())
}

/// Applies the checks from which stored policies are exempt.
fn check_new<'a>(
    mut statements: impl Iterator<Item = &'a Statement> + Clone,
) -> Result<(), MalformedPolicy> {
    if statements.clone().map(Statement::searches).sum::<usize>() > MAX_SEARCHES {
        let reason = "Policy has too many patterns with a wildcard on both sides.";
        return Err(MalformedPolicy::new(reason));
    }
    statements.try_for_each(Statement::check_keys)
}

/// Returns whether a statement that names the requester denies the request.
fn denies_by_name(statements: Option<&[Statement]>, query: &PolicyQuery<'_>) -> bool {
    let action = query.action.to_ascii_lowercase();
    let query = PolicyQuery { action: &action, ..*query };
    statements
        .unwrap_or_default()
        .iter()
        .any(|it| it.is_denial_of(query.requester) && it.applies(&query))
}

/// Returns the unparsed statements of a document, and whether its version has variables.
fn parse_document(text: &str, kind: PolicyKind) -> Result<(Vec<Json>, bool), MalformedPolicy> {
    let document = serde_json::from_str::<Json>(text).map_err(|error| {
        MalformedPolicy::new(format!(
            "Policies must be valid JSON without duplicate fields: {}",
            describe_syntax_error(text, &error)
        ))
    })?;
    let Json::Map(fields) = document else {
        return Err(MalformedPolicy::new("Policies must be a JSON object"));
    };
    let (mut version, mut statements) = (VERSIONS[1].to_owned(), None);
    for (name, value) in fields {
        match (name.as_str(), value) {
            ("Version", Json::Text(text)) if VERSIONS.contains(&text.as_str()) => version = text,
            ("Version", _) => {
                let reason = "The policy must contain a valid version string";
                return Err(MalformedPolicy::new(reason));
            }
            ("Id", Json::Text(_)) => {}
            // MinIO writes the field in capitals.
            ("ID", Json::Text(_)) if kind == PolicyKind::Identity => {}
            ("Statement", Json::List(list)) => statements = Some(list),
            ("Statement", one @ Json::Map(_)) => statements = Some(vec![one]),
            (other, _) => {
                return Err(MalformedPolicy::new(format!("Unknown or misplaced field {other}")));
            }
        }
    }
    Ok((statements.ok_or_else(missing_statement)?, version == VERSIONS[0]))
}

fn missing_statement() -> MalformedPolicy {
    MalformedPolicy::new("Missing required field Statement")
}

fn parse_statements(text: &str, kind: PolicyKind) -> Result<Vec<Statement>, MalformedPolicy> {
    let (statements, has_variables) = parse_document(text, kind)?;
    if statements.is_empty() {
        return Err(missing_statement());
    }
    let mut sids = std::collections::BTreeSet::new();
    let mut parsed = Vec::with_capacity(statements.len());
    for statement in statements {
        let Some(statement) = Statement::parse(statement, kind, has_variables.into())? else {
            continue;
        };
        let name = statement.sid.as_ref().filter(|sid| !sid.is_empty());
        if name.is_some_and(|sid| !sids.insert(sid.clone())) {
            let reason = "Statement IDs (SID) in a single policy must be unique.";
            return Err(MalformedPolicy::new(reason));
        }
        parsed.push(statement);
    }
    Ok(parsed)
}

#[cfg(test)]
mod identity_tests;
#[cfg(test)]
mod tests;
