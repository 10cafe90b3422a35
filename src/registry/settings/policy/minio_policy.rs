//! The statements of a document, read in MinIO's dialect.

use super::minio_statement::{Fields, MinioStatement};
use super::statement::{Effect, PolicyKind};
use super::{MalformedPolicy, PolicyDecision, PolicyQuery, parse_document};

/// The number of IAM actions to which the `admin:` actions of one document may expand.
const IAM_ACTIONS_MAX: usize = 200;

/// The parsed statements of one document.
#[derive(Debug)]
pub(super) struct MinioPolicy {
    pub(super) statements: Vec<MinioStatement>,
    /// The number of substring searches that one evaluation may need.
    pub(super) searches: usize,
}

/// Returns the unparsed statements of a document.
fn statements_of(text: &str) -> Result<Vec<Fields>, MalformedPolicy> {
    let (mut statements, mut budget) = (Vec::new(), IAM_ACTIONS_MAX);
    for statement in parse_document(text, PolicyKind::Identity)?.0 {
        statements.extend(Fields::split(statement, &mut budget)?);
    }
    Ok(statements)
}

impl MinioPolicy {
    pub(super) fn parse(text: &str) -> Result<Self, MalformedPolicy> {
        let mut statements: Vec<MinioStatement> = Vec::new();
        for fields in statements_of(text)? {
            statements.extend(MinioStatement::parse(fields)?);
        }
        Ok(Self { searches: statements.iter().map(|it| it.base.searches()).sum(), statements })
    }

    /// Evaluates a request for which MinIO checks the action `name`.
    pub(super) fn evaluate(&self, query: &PolicyQuery<'_>, name: &str) -> PolicyDecision {
        let action = query.action.to_ascii_lowercase();
        let query = PolicyQuery { action: &action, ..*query };
        let mut decision = PolicyDecision::Silent;
        for statement in self.statements.iter().filter(|it| it.applies(&query, name)) {
            if statement.base.effect == Effect::Deny {
                return PolicyDecision::Denied;
            }
            decision = PolicyDecision::Allowed;
        }
        decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_actions_are_limited_across_statements() {
        // A Deny of all admin actions stands for one IAM action.
        let parse = |counts: [usize; 2]| {
            let statements = counts.map(
                |count| serde_json::json!({ "Effect": "Deny", "Action": vec!["admin:*"; count] }),
            );
            statements_of(&serde_json::json!({ "Statement": statements }).to_string()).map(drop)
        };

        parse([100, 100]).unwrap();
        assert!(parse([100, 101]).unwrap_err().to_string().contains("too many admin actions"));
    }
}
