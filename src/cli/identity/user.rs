//! The `quorate user` command.

use clap::Subcommand;

use crate::report::Report;
use crate::table::{Table, format_time};
use quorate_admin::admin_api::{
    AccessKeyInfo, CreateUserRequest, DeleteQuery, Endpoint, Query, SetUserRequest, UserInfo,
    endpoints,
};
use quorate_macros::boxed;

use super::access_key::{self, AccessKeyCommand};
use super::bindings::{BindingCommand, policy_names, render_inline};
use super::{AccountClient, Force, Resource, printable, render_fields};

#[derive(Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// Create a user, who has no permissions until a policy allows them
    Create {
        /// User name
        name: String,
        /// Add the user to this group (repeatable)
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Attach this managed policy (repeatable)
        #[arg(long = "policy", value_name = "POLICY")]
        policies: Vec<String>,
        /// Path in the user's ARN [default: /]
        #[arg(long)]
        path: Option<String>,
    },
    /// List the users
    List,
    /// Show a user's groups, policies and access keys
    Info {
        /// User name
        name: String,
    },
    /// Reject all requests of a user's access keys and sessions
    Disable {
        /// User name
        name: String,
    },
    /// Accept the requests of a disabled user again
    Enable {
        /// User name
        name: String,
    },
    #[command(flatten)]
    Binding(BindingCommand),
    /// Create, list, change or delete access keys
    #[command(subcommand)]
    Key(AccessKeyCommand),
    /// Invalidate all temporary credentials of a user; its access keys keep working
    RevokeSessions {
        /// User name
        name: String,
    },
    /// Delete a user; with --force, also delete its access keys and inline policies
    Delete {
        /// User name
        name: String,
        #[command(flatten)]
        force: Force,
    },
}

/// Runs `quorate user`.
#[boxed]
pub(super) async fn run(
    client: &AccountClient<'_>,
    command: UserCommand,
) -> anyhow::Result<Report> {
    let unchanged = SetUserRequest::default();
    let (name, request) = match command {
        UserCommand::Create { name, groups, policies, path } => {
            let next = format!("quorate user key create {name}");
            let request = CreateUserRequest { name, path, groups, policies };
            return client.create(endpoints::CREATE_USER, &request, &next).await;
        }
        UserCommand::List => return client.list::<UserInfo>().await,
        UserCommand::Info { name } => return client.info::<UserInfo>(&name).await,
        UserCommand::Key(command) => return access_key::run(client, command).await,
        UserCommand::RevokeSessions { name } => {
            return client.revoke_sessions(endpoints::REVOKE_USER_SESSIONS, &name).await;
        }
        UserCommand::Delete { name, force } => {
            return client.delete::<UserInfo>(&name, force).await;
        }
        UserCommand::Disable { name } => {
            (name, SetUserRequest { enabled: Some(false), ..unchanged })
        }
        UserCommand::Enable { name } => (name, SetUserRequest { enabled: Some(true), ..unchanged }),
        UserCommand::Binding(command) => {
            let (name, policies) = command.into_changes()?;
            (name, SetUserRequest { policies, ..unchanged })
        }
    };
    client.change(endpoints::SET_USER, &name, &request).await
}

fn status(user: &UserInfo) -> String {
    if user.enabled { "enabled" } else { "disabled" }.to_owned()
}

impl Resource for UserInfo {
    const LIST: Endpoint<1, (), Vec<Self>> = endpoints::LIST_USERS;
    const GET: Endpoint<2, (), Self> = endpoints::GET_USER;
    const DELETE: Endpoint<2, Query<DeleteQuery>, ()> = endpoints::DELETE_USER;
    const NOUN: &'static str = "user";
    const CREATE: &'static str = "quorate user create NAME";

    fn render(&self) -> String {
        let mut text = render_fields(&[
            ("User", self.name.clone()),
            ("ARN", self.arn.clone()),
            ("Status", status(self)),
            ("Created", format_time(self.created_unix_ms)),
            ("Groups", self.groups.join(", ")),
            ("Policies", policy_names(&self.policies)),
        ]);
        if !self.access_keys.is_empty() {
            text.push('\n');
            text.push_str(&AccessKeyInfo::render_list(&self.access_keys));
        }
        text + &render_inline(&self.policies)
    }

    fn render_list(all: &[Self]) -> String {
        let mut table = Table::new(&["User", "Status", ">Keys", "Groups", "Policies", "Created"]);
        for user in all {
            table.row([
                printable(&user.name),
                status(user),
                user.access_keys.len().to_string(),
                printable(&user.groups.join(", ")),
                policy_names(&user.policies),
                format_time(user.created_unix_ms),
            ]);
        }
        table.render()
    }
}
