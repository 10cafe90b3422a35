//! The `quorate group` command.

use clap::Subcommand;

use crate::report::Report;
use crate::table::{Table, format_time};
use quorate_admin::admin_api::{
    CreateGroupRequest, DeleteQuery, Endpoint, GroupInfo, Query, SetGroupRequest, endpoints,
};
use quorate_macros::boxed;

use super::bindings::{BindingCommand, policy_names, render_inline};
use super::{AccountClient, Force, Resource, printable, render_fields};

#[derive(Subcommand, Debug)]
pub(crate) enum GroupCommand {
    /// Create a group
    Create {
        /// Group name
        name: String,
        /// Add this user to the group (repeatable)
        #[arg(long = "member", value_name = "USER")]
        members: Vec<String>,
        /// Attach this managed policy (repeatable)
        #[arg(long = "policy", value_name = "POLICY")]
        policies: Vec<String>,
        /// Path in the group's ARN [default: /]
        #[arg(long)]
        path: Option<String>,
    },
    /// List the groups
    List,
    /// Show a group's members and policies
    Info {
        /// Group name
        name: String,
    },
    /// Add users to a group
    Add {
        /// Group name
        name: String,
        /// User names
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
    /// Remove users from a group
    Remove {
        /// Group name
        name: String,
        /// User names
        #[arg(required = true, value_name = "USER")]
        users: Vec<String>,
    },
    /// Deny every request of a group's members, regardless of their other policies
    Disable {
        /// Group name
        name: String,
    },
    /// Restore the rights of a disabled group's members
    Enable {
        /// Group name
        name: String,
    },
    #[command(flatten)]
    Binding(BindingCommand),
    /// Delete a group; its members are not deleted
    Delete {
        /// Group name
        name: String,
        #[command(flatten)]
        force: Force,
    },
}

/// Runs `quorate group`.
#[boxed]
pub(super) async fn run(
    client: &AccountClient<'_>,
    command: GroupCommand,
) -> anyhow::Result<Report> {
    let unchanged = SetGroupRequest::default();
    let (name, request) = match command {
        GroupCommand::Create { name, members, policies, path } => {
            let next = format!("quorate group add {name} USER");
            let request = CreateGroupRequest { name, path, members, policies };
            return client.create(endpoints::CREATE_GROUP, &request, &next).await;
        }
        GroupCommand::List => return client.list::<GroupInfo>().await,
        GroupCommand::Info { name } => return client.info::<GroupInfo>(&name).await,
        GroupCommand::Delete { name, force } => {
            return client.delete::<GroupInfo>(&name, force).await;
        }
        GroupCommand::Add { name, users } => {
            (name, SetGroupRequest { add_members: users, ..unchanged })
        }
        GroupCommand::Remove { name, users } => {
            (name, SetGroupRequest { remove_members: users, ..unchanged })
        }
        GroupCommand::Disable { name } => {
            (name, SetGroupRequest { enabled: Some(false), ..unchanged })
        }
        GroupCommand::Enable { name } => {
            (name, SetGroupRequest { enabled: Some(true), ..unchanged })
        }
        GroupCommand::Binding(command) => {
            let (name, policies) = command.into_changes()?;
            (name, SetGroupRequest { policies, ..unchanged })
        }
    };
    client.change(endpoints::SET_GROUP, &name, &request).await
}

fn status(group: &GroupInfo) -> String {
    if group.enabled { "enabled" } else { "disabled" }.to_owned()
}

impl Resource for GroupInfo {
    const LIST: Endpoint<1, (), Vec<Self>> = endpoints::LIST_GROUPS;
    const GET: Endpoint<2, (), Self> = endpoints::GET_GROUP;
    const DELETE: Endpoint<2, Query<DeleteQuery>, ()> = endpoints::DELETE_GROUP;
    const NOUN: &'static str = "group";
    const CREATE: &'static str = "quorate group create NAME";

    fn render(&self) -> String {
        render_fields(&[
            ("Group", self.name.clone()),
            ("ARN", self.arn.clone()),
            ("Status", status(self)),
            ("Created", format_time(self.created_unix_ms)),
            ("Members", self.members.join(", ")),
            ("Policies", policy_names(&self.policies)),
        ]) + &render_inline(&self.policies)
    }

    fn render_list(all: &[Self]) -> String {
        let mut table = Table::new(&["Group", "Status", ">Members", "Policies", "Created"]);
        for group in all {
            table.row([
                printable(&group.name),
                status(group),
                group.members.len().to_string(),
                policy_names(&group.policies),
                format_time(group.created_unix_ms),
            ]);
        }
        table.render()
    }
}
