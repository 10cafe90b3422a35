//! Result types of the checks.

use serde::Serialize;

/// Conclusion of a check about the endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Verdict {
    /// The endpoints behave like S3.
    Holds,
    /// The endpoints reject the request explicitly, so clients are not misled.
    NotServed,
    /// The endpoints applied a write whose condition was not met.
    Ignored,
    /// The responses contradict the stored data.
    Broken,
    /// Too many responses were lost or unexpected to reach a conclusion.
    Unclear,
}

impl Verdict {
    /// Returns the label for table output. Dangerous verdicts are in capitals.
    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::NotServed => "unsupported",
            Self::Ignored => "IGNORED",
            Self::Broken => "BROKEN",
            Self::Unclear => "unclear",
        }
    }
}

/// Importance of a checked behavior to applications that rely on conditional writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Requirement {
    /// Locks and commit protocols depend on the behavior.
    Required,
    /// The store may reject the request, but must not ignore its condition.
    Optional,
}

/// Result of one check.
#[derive(Debug, Serialize)]
pub(super) struct Finding {
    pub(super) name: &'static str,
    /// Whether the checked behavior is required.
    pub(super) need: Requirement,
    pub(super) verdict: Verdict,
    /// One-line description of the observed behavior.
    pub(super) seen: String,
}

impl Finding {
    /// Returns whether the result is acceptable for applications that rely on conditional writes.
    pub(super) fn is_acceptable(&self) -> bool {
        match self.verdict {
            Verdict::Holds => true,
            Verdict::NotServed => self.need == Requirement::Optional,
            Verdict::Ignored | Verdict::Broken | Verdict::Unclear => false,
        }
    }
}

/// Early end of a check, with its verdict and a one-line description of the observed behavior.
#[derive(Debug)]
pub(super) struct CheckFailure(pub(super) Verdict, pub(super) String);

/// Result of a check: the observed behavior if the check passed, or the reason why it ended early.
pub(super) type CheckResult = Result<String, CheckFailure>;

/// Converts the result of a check into a finding.
pub(super) fn conclude(name: &'static str, need: Requirement, observation: CheckResult) -> Finding {
    let (verdict, observation) = match observation {
        Ok(observation) => (Verdict::Holds, observation),
        Err(CheckFailure(verdict, observation)) => (verdict, observation),
    };
    Finding { name, need, verdict, seen: observation }
}
