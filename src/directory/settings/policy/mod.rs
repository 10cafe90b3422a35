//! Bucket policies: AWS's policy language, as far as it speaks of buckets and their objects.
//!
//! # Invariants
//! 1. Whatever a policy says that is not understood here is refused when it is set
//!    ([`Policy::parse`]): an unknown condition, action, principal or field never counts as met,
//!    and a field that is given twice is no field at all.
//! 2. A statement that denies wins over all that allow, in whatever order they stand.
//! 3. A stored policy that this release cannot read denies everything.

mod actions;
mod condition;
mod fact;
mod json;
mod pattern;
mod principal;
mod statement;

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use json::Json;
use statement::{Effect, Statement};

pub use fact::{Fact, Facts};
pub use principal::Named;

/// AWS's limit for the text of a policy.
pub const POLICY_BYTES_MAX: usize = 20 << 10;

/// So many pieces may stand between two `*`, in all patterns of a policy together. Each is looked
/// for in a whole key or header, for every key of a request.
const SEARCHES_MAX: usize = 256;

/// The versions of the language; both mean the same here, but for variables.
const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];

/// A policy that cannot be taken, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MalformedPolicy(pub String);

impl MalformedPolicy {
    fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

/// A bucket's policy: the text as its owner gave it, and what it says.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Policy {
    text: Arc<str>,
    /// `None` if this release cannot read it.
    statements: Option<Arc<[Statement]>>,
}

/// A caller, as policies know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Who<'a> {
    /// The owner id of the credential that signed.
    pub owner: &'a str,
    /// The credential's name.
    pub name: &'a str,
    /// The credential's access key id.
    pub access_key_id: &'a str,
}

/// How much of a request is known when a policy is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The request's head alone: what is not known yet is taken for the best, so that only what
    /// is refused for certain is refused.
    Early,
    /// Everything: what is not known is taken for the worst.
    Final,
}

/// A request on which a policy is asked for its opinion.
#[derive(Clone, Copy)]
pub struct Question<'a> {
    /// The caller; `None` without a signature.
    pub who: Option<Who<'a>>,
    /// The operation, as `s3:GetObject`.
    pub action: &'a str,
    /// The bucket's name, or that with a slash and the key; `None` if it is not known yet.
    pub resource: Option<&'a str>,
    /// The facts that conditions ask for.
    pub facts: &'a dyn Facts,
    /// How much of it is known.
    pub stage: Stage,
}

/// The opinion of a policy on a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opinion {
    /// A statement denies it: nobody else may allow it.
    Denied,
    /// A statement allows it, and none denies it.
    Allowed,
    /// It says nothing of it.
    Silent,
}

impl Policy {
    /// Reads a policy for that bucket.
    ///
    /// # Errors
    /// [`MalformedPolicy`] naming the first thing that is not understood.
    pub fn parse(text: &str, bucket: &str) -> Result<Self, MalformedPolicy> {
        if text.len() > POLICY_BYTES_MAX {
            let reason = "Policy exceeds the maximum allowed document size.";
            return Err(MalformedPolicy::new(reason));
        }
        let statements = read(text)?;
        if statements.iter().map(Statement::searches).sum::<usize>() > SEARCHES_MAX {
            let reason = "Policy has too many texts with a wildcard on either side.";
            return Err(MalformedPolicy::new(reason));
        }
        match statements.iter().find(|statement| !statement.may_concern(bucket)) {
            Some(_) => Err(MalformedPolicy::new("Policy has invalid resource")),
            None => Ok(Self { text: text.into(), statements: Some(statements.into()) }),
        }
    }

    /// The same policy with the owner id of each principal, as `owner_of` finds it: who gets an access key id
    /// later may be somebody else. `None` if this one names them so already.
    ///
    /// # Errors
    /// [`MalformedPolicy`] naming a principal that is nobody.
    pub fn with_owner_ids(
        &self,
        owner_of: &dyn Fn(Named<'_>) -> Option<String>,
    ) -> Result<Option<Self>, MalformedPolicy> {
        Ok(principal::with_owner_ids(&self.text, owner_of)?.map(Self::from))
    }

    /// The text as it was given.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The policy's opinion on a request.
    #[must_use]
    pub fn opinion(&self, question: &Question<'_>) -> Opinion {
        let Some(statements) = &self.statements else { return Opinion::Denied };
        let says = |effect| {
            let of_effect = statements.iter().filter(|statement| statement.effect == effect);
            of_effect.into_iter().any(|statement| statement.applies(question))
        };
        match () {
            () if says(Effect::Deny) => Opinion::Denied,
            () if says(Effect::Allow) => Opinion::Allowed,
            () => Opinion::Silent,
        }
    }

    /// Whether older nodes do not know one of its condition keys, and so cannot read the policy.
    pub(super) fn has_recent_keys(&self) -> bool {
        self.statements.as_deref().unwrap_or_default().iter().any(Statement::has_recent_keys)
    }

    /// Whether it allows something to everybody, by AWS's definition ("The meaning of public").
    #[must_use]
    pub fn is_public(&self) -> bool {
        let statements = self.statements.as_deref().unwrap_or_default();
        statements.iter().any(Statement::is_public)
    }
}

impl From<String> for Policy {
    fn from(text: String) -> Self {
        let statements = read(&text).ok().map(Arc::from);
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

fn read(text: &str) -> Result<Vec<Statement>, MalformedPolicy> {
    let document = serde_json::from_str::<Json>(text).map_err(|error| {
        MalformedPolicy::new(format!("Policies must be valid JSON, with each field once: {error}"))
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
            ("Statement", Json::List(list)) => statements = Some(list),
            ("Statement", one @ Json::Map(_)) => statements = Some(vec![one]),
            (other, _) => {
                return Err(MalformedPolicy::new(format!("Unknown or misplaced field {other}")));
            }
        }
    }
    let statements = statements.filter(|list| !list.is_empty());
    let statements =
        statements.ok_or_else(|| MalformedPolicy::new("Missing required field Statement"))?;
    let has_variables = version == VERSIONS[0];
    let mut names = std::collections::BTreeSet::new();
    let mut read = Vec::with_capacity(statements.len());
    for statement in statements {
        let statement = Statement::read(statement, has_variables.into())?;
        let name = statement.sid.as_ref().filter(|sid| !sid.is_empty());
        if name.is_some_and(|sid| !names.insert(sid.clone())) {
            let reason = "Statement IDs (SID) in a single policy must be unique.";
            return Err(MalformedPolicy::new(reason));
        }
        read.push(statement);
    }
    Ok(read)
}

#[cfg(test)]
mod tests;
