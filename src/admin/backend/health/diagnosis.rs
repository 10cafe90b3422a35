//! A finding with the typed facts from which later steps adapt it. They may reword its text, but
//! decide nothing by it.

use std::ops::{Deref, DerefMut};

use super::codes::HealthCode;
use crate::admin_api::Finding;

/// The kind of a finding's next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Remedy {
    /// A step without a precondition.
    Plain,
    /// A change of the layout, which needs a majority of the metadata voters.
    ChangeLayout,
    /// The export of a last replica, which no other advice may replace.
    Salvage,
}

/// A finding before its conversion into the form of the API.
#[derive(Debug)]
pub(crate) struct Diagnosis {
    pub(crate) finding: Finding,
    /// The name of the node that the finding is about, if it is about one node.
    pub(crate) node: Option<String>,
    pub(crate) remedy: Remedy,
}

impl Diagnosis {
    /// Attributes `finding` to the node called `node`.
    pub(crate) fn about(node: &str, finding: Finding) -> Self {
        Self { node: Some(node.to_owned()), ..finding.into() }
    }

    pub(crate) fn with_remedy(self, remedy: Remedy) -> Self {
        Self { remedy, ..self }
    }
}

impl HealthCode {
    /// Creates a finding about the node called `node`.
    pub(crate) fn diagnosis(
        self,
        node: &str,
        summary: impl Into<String>,
        next: impl Into<String>,
    ) -> Diagnosis {
        Diagnosis::about(node, self.finding(summary, next))
    }
}

impl From<Finding> for Diagnosis {
    fn from(finding: Finding) -> Self {
        Self { finding, node: None, remedy: Remedy::Plain }
    }
}

impl Deref for Diagnosis {
    type Target = Finding;

    fn deref(&self) -> &Self::Target {
        &self.finding
    }
}

impl DerefMut for Diagnosis {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.finding
    }
}

/// Converts findings that are not about one node.
pub(crate) fn general(
    findings: impl IntoIterator<Item = Finding>,
) -> impl Iterator<Item = Diagnosis> {
    findings.into_iter().map(Diagnosis::from)
}
