//! The `quorate policy` command, which manages an account's managed policies.

use std::path::PathBuf;

use anyhow::Context;
use clap::Subcommand;

use crate::report::Report;
use crate::table::{Table, format_time};
use quorate_admin::admin_api::{
    CreatePolicyRequest, DeleteQuery, Endpoint, PolicyInfo, PolicyVersionInfo, Query,
    SetPolicyRequest, endpoints,
};
use quorate_macros::boxed;

use super::document::read_policy;
use super::{AccountClient, Force, Resource, printable, render_document, render_fields};
use crate::terminal::escape_json;

#[derive(Subcommand, Debug)]
pub(crate) enum PolicyCommand {
    /// Create a managed policy from a file
    Create {
        /// Policy name
        name: String,
        /// JSON policy file, or - for standard input
        file: PathBuf,
        /// Description of the policy
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Path in the policy's ARN [default: /]
        #[arg(long)]
        path: Option<String>,
    },
    /// List the account's policies and the built-in policies
    List,
    /// Show a policy, its versions and the identities that it is attached to
    Info {
        /// Name or ARN of the policy
        name: String,
    },
    /// Print only the JSON document of a policy
    Show {
        /// Name or ARN of the policy
        name: String,
        /// Version ID, such as v2 [default: the version that is in effect]
        #[arg(long, value_name = "ID")]
        version: Option<String>,
    },
    /// Store a new version of a policy and put it into effect
    Update {
        /// Name or ARN of the policy
        name: String,
        /// JSON policy file, or - for standard input
        file: PathBuf,
        /// Delete this old version first, because a policy stores at most five versions
        #[arg(long, value_name = "ID")]
        delete_version: Option<String>,
    },
    /// Put a stored version of a policy into effect
    SetDefault {
        /// Name or ARN of the policy
        name: String,
        /// Version ID, such as v2
        version: String,
    },
    /// Delete a version that is not in effect
    DeleteVersion {
        /// Name or ARN of the policy
        name: String,
        /// Version ID, such as v2
        version: String,
    },
    /// Delete a policy with all of its versions; with --force, detach it first
    Delete {
        /// Name or ARN of the policy
        name: String,
        #[command(flatten)]
        force: Force,
    },
}

/// Runs `quorate policy`.
#[boxed]
pub(super) async fn run(
    client: &AccountClient<'_>,
    command: PolicyCommand,
) -> anyhow::Result<Report> {
    let unchanged = SetPolicyRequest::default();
    let (name, request) = match command {
        PolicyCommand::Create { name, file, description, path } => {
            let next = format!("quorate user attach USER {name}");
            let document = read_policy(&file)?;
            let request = CreatePolicyRequest { name, document, path, description };
            return client.create(endpoints::CREATE_POLICY, &request, &next).await;
        }
        PolicyCommand::List => return client.list::<PolicyInfo>().await,
        PolicyCommand::Info { name } => return client.info::<PolicyInfo>(&name).await,
        PolicyCommand::Show { name, version } => return show(client, &name, version).await,
        PolicyCommand::Delete { name, force } => {
            return client.delete::<PolicyInfo>(&name, force).await;
        }
        PolicyCommand::Update { name, file, delete_version } => {
            let document = Some(read_policy(&file)?);
            (name, SetPolicyRequest { document, delete_version, ..unchanged })
        }
        PolicyCommand::SetDefault { name, version } => {
            (name, SetPolicyRequest { default_version: Some(version), ..unchanged })
        }
        PolicyCommand::DeleteVersion { name, version } => {
            (name, SetPolicyRequest { delete_version: Some(version), ..unchanged })
        }
    };
    client.change(endpoints::SET_POLICY, &name, &request).await
}

/// Prints a document. The document is JSON, so both output formats print the same text.
async fn show(
    client: &AccountClient<'_>,
    name: &str,
    version: Option<String>,
) -> anyhow::Result<Report> {
    let policy = client.admin.call(endpoints::GET_POLICY, [client.account(), name], &()).await?;
    let id = version.as_deref().unwrap_or(&policy.default_version);
    let version = policy.versions.iter().find(|version| version.id == id).with_context(|| {
        let next = client.next(&format!("quorate policy info {name}"));
        format!("policy '{name}' has no version '{id}'\n{}", next.trim_end())
    })?;
    Ok(Report::text(escape_json(version.document.trim_end()) + "\n"))
}

fn kind(policy: &PolicyInfo) -> String {
    if policy.built_in { "built-in" } else { "custom" }.to_owned()
}

impl Resource for PolicyInfo {
    const LIST: Endpoint<1, (), Vec<Self>> = endpoints::LIST_POLICIES;
    const GET: Endpoint<2, (), Self> = endpoints::GET_POLICY;
    const DELETE: Endpoint<2, Query<DeleteQuery>, ()> = endpoints::DELETE_POLICY;
    const NOUN: &'static str = "policy";
    const CREATE: &'static str = "quorate policy create NAME FILE";

    fn render(&self) -> String {
        let describe = |version: &PolicyVersionInfo| match self.built_in {
            true => version.id.clone(),
            false => format!("{} ({})", version.id, format_time(version.created_unix_ms)),
        };
        let mut text = render_fields(&[
            ("Policy", self.name.clone()),
            ("ARN", self.arn.clone()),
            ("Type", kind(self)),
            ("Description", self.description.clone()),
            ("Versions", self.versions.iter().map(describe).collect::<Vec<_>>().join(", ")),
            ("Attached to", self.attached_to.join(", ")),
        ]);
        if let Some(version) = self.versions.iter().find(|it| it.id == self.default_version) {
            let heading = format!("Version {} is in effect", version.id);
            text.push_str(&render_document(&heading, &version.document));
        }
        text
    }

    fn render_list(all: &[Self]) -> String {
        let mut table = Table::new(&["Policy", "Type", "Version", ">Attachments", "Description"]);
        for policy in all {
            table.row([
                printable(&policy.name),
                kind(policy),
                policy.default_version.clone(),
                policy.attached_to.len().to_string(),
                printable(&policy.description),
            ]);
        }
        table.render()
    }
}
