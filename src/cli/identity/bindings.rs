//! The subcommands that change the policies of a user, group or role.

use std::path::PathBuf;

use clap::Subcommand;

use quorate_admin::admin_api::{InlinePolicy, PoliciesInfo, PolicyChanges};

use super::document::read_policy;
use super::{printable, render_document};

#[derive(Subcommand, Debug)]
pub(crate) enum BindingCommand {
    /// Attach managed policies
    Attach {
        /// Name of the user, group or role
        name: String,
        /// Names or ARNs of the policies
        #[arg(required = true, value_name = "POLICY")]
        policies: Vec<String>,
    },
    /// Detach managed policies
    Detach {
        /// Name of the user, group or role
        name: String,
        /// Names or ARNs of the policies
        #[arg(required = true, value_name = "POLICY")]
        policies: Vec<String>,
    },
    /// Add or replace an inline policy
    PutPolicy {
        /// Name of the user, group or role
        name: String,
        /// Name of the inline policy
        policy: String,
        /// JSON policy file, or - for standard input
        file: PathBuf,
    },
    /// Delete an inline policy
    DeletePolicy {
        /// Name of the user, group or role
        name: String,
        /// Name of the inline policy
        policy: String,
    },
}

impl BindingCommand {
    /// Returns the name of the user, group or role, and the requested changes.
    pub(super) fn into_changes(self) -> anyhow::Result<(String, PolicyChanges)> {
        let none = PolicyChanges::default();
        Ok(match self {
            Self::Attach { name, policies } => (name, PolicyChanges { attach: policies, ..none }),
            Self::Detach { name, policies } => (name, PolicyChanges { detach: policies, ..none }),
            Self::PutPolicy { name, policy, file } => {
                let inline = InlinePolicy { name: policy, document: read_policy(&file)? };
                (name, PolicyChanges { put_inline: vec![inline], ..none })
            }
            Self::DeletePolicy { name, policy } => {
                (name, PolicyChanges { delete_inline: vec![policy], ..none })
            }
        })
    }
}

/// Returns the names of the attached and inline policies as one table cell.
pub(super) fn policy_names(policies: &PoliciesInfo) -> String {
    let name = |arn: &String| arn.rsplit('/').next().unwrap_or_default().to_owned();
    let inline = policies.inline.iter().map(|policy| format!("{} (inline)", policy.name));
    printable(&policies.attached.iter().map(name).chain(inline).collect::<Vec<_>>().join(", "))
}

/// Renders the documents of the inline policies.
pub(super) fn render_inline(policies: &PoliciesInfo) -> String {
    let render = |policy: &InlinePolicy| {
        render_document(&format!("Inline policy {}", policy.name), &policy.document)
    };
    policies.inline.iter().map(render).collect()
}
