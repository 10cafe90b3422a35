//! The `quorate role` command.

use std::path::PathBuf;

use clap::Subcommand;

use crate::report::Report;
use crate::table::{Table, format_time};
use crate::value_parsers;
use quorate_admin::admin_api::{
    CreateRoleRequest, DeleteQuery, Endpoint, Query, RoleInfo, SetRoleRequest, endpoints,
};
use quorate_base::types::format_seconds;
use quorate_macros::boxed;

use super::bindings::{BindingCommand, policy_names, render_inline};
use super::document::read_policy;
use super::provider::{self, ProviderCommand};
use super::{AccountClient, Force, Resource, printable, render_document, render_fields};

#[derive(Subcommand, Debug)]
pub(crate) enum RoleCommand {
    /// Create a role
    Create {
        /// Role name
        name: String,
        /// JSON trust policy file that specifies who may assume the role, or - for standard input
        trust_policy: PathBuf,
        /// Attach this managed policy (repeatable)
        #[arg(long = "policy", value_name = "POLICY")]
        policies: Vec<String>,
        /// Maximum duration of a session, from 1h to 12h [default: 1h]
        #[arg(long, value_name = "DURATION", value_parser = value_parsers::seconds::<u32>)]
        max_session: Option<u32>,
        /// Description of the role
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
        /// Path in the role's ARN [default: /]
        #[arg(long)]
        path: Option<String>,
    },
    /// List the roles
    List,
    /// Show a role's trust policy and permissions
    Info {
        /// Role name
        name: String,
    },
    /// Change a role's trust policy, session duration or description
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
    Set {
        /// Role name
        name: String,
        /// New JSON trust policy file, or - for standard input
        #[arg(long, group = "changes", value_name = "FILE")]
        trust_policy: Option<PathBuf>,
        /// Maximum duration of a session, from 1h to 12h
        #[arg(long, group = "changes", value_name = "DURATION", value_parser = value_parsers::seconds::<u32>)]
        max_session: Option<u32>,
        /// Description of the role
        #[arg(long, group = "changes", value_name = "TEXT")]
        description: Option<String>,
    },
    #[command(flatten)]
    Binding(BindingCommand),
    /// Register, list, change or delete OpenID Connect providers
    #[command(subcommand)]
    Provider(ProviderCommand),
    /// Invalidate all temporary credentials of a role; callers can still assume it again
    RevokeSessions {
        /// Role name
        name: String,
    },
    /// Delete a role, which also ends its sessions
    Delete {
        /// Role name
        name: String,
        #[command(flatten)]
        force: Force,
    },
}

/// Runs `quorate role`.
#[boxed]
pub(super) async fn run(
    client: &AccountClient<'_>,
    command: RoleCommand,
) -> anyhow::Result<Report> {
    match command {
        RoleCommand::Create { name, trust_policy, policies, max_session, description, path } => {
            let next = format!("quorate role attach {name} POLICY");
            let request = CreateRoleRequest {
                name,
                trust_policy: read_policy(&trust_policy)?,
                path,
                description,
                max_session_seconds: max_session,
                policies,
            };
            client.create(endpoints::CREATE_ROLE, &request, &next).await
        }
        RoleCommand::List => client.list::<RoleInfo>().await,
        RoleCommand::Info { name } => client.info::<RoleInfo>(&name).await,
        RoleCommand::Set { name, trust_policy, max_session, description } => {
            let request = SetRoleRequest {
                trust_policy: trust_policy.as_deref().map(read_policy).transpose()?,
                description,
                max_session_seconds: max_session,
                ..SetRoleRequest::default()
            };
            client.change(endpoints::SET_ROLE, &name, &request).await
        }
        RoleCommand::Binding(command) => {
            let (name, policies) = command.into_changes()?;
            let request = SetRoleRequest { policies, ..SetRoleRequest::default() };
            client.change(endpoints::SET_ROLE, &name, &request).await
        }
        RoleCommand::Provider(command) => provider::run(client, command).await,
        RoleCommand::RevokeSessions { name } => {
            client.revoke_sessions(endpoints::REVOKE_ROLE_SESSIONS, &name).await
        }
        RoleCommand::Delete { name, force } => client.delete::<RoleInfo>(&name, force).await,
    }
}

impl Resource for RoleInfo {
    const LIST: Endpoint<1, (), Vec<Self>> = endpoints::LIST_ROLES;
    const GET: Endpoint<2, (), Self> = endpoints::GET_ROLE;
    const DELETE: Endpoint<2, Query<DeleteQuery>, ()> = endpoints::DELETE_ROLE;
    const NOUN: &'static str = "role";
    const CREATE: &'static str = "quorate role create NAME TRUST_POLICY";

    fn render(&self) -> String {
        let fields = render_fields(&[
            ("Role", self.name.clone()),
            ("ARN", self.arn.clone()),
            ("Description", self.description.clone()),
            ("Created", format_time(self.created_unix_ms)),
            ("Max session", format_seconds(self.max_session_seconds.into())),
            ("Policies", policy_names(&self.policies)),
        ]);
        let trust_policy = render_document("Trust policy", &self.trust_policy);
        format!("{fields}{trust_policy}{}", render_inline(&self.policies))
    }

    fn render_list(all: &[Self]) -> String {
        let mut table = Table::new(&["Role", "Max session", "Policies", "ARN"]);
        for role in all {
            table.row([
                printable(&role.name),
                format_seconds(role.max_session_seconds.into()),
                policy_names(&role.policies),
                printable(&role.arn),
            ]);
        }
        table.render()
    }
}
