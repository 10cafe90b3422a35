//! The `quorate session` command, which revokes temporary credentials.

use clap::Subcommand;

use crate::report::Report;
use quorate_admin::admin_api::{RevokeSessionsRequest, SessionsRevoked, endpoints};
use quorate_macros::boxed;

use super::{AccountClient, printable};

#[derive(Subcommand, Debug)]
pub(crate) enum SessionCommand {
    /// Invalidate the temporary credentials of a person or of the whole account
    #[command(group = clap::ArgGroup::new("sessions").required(true))]
    Revoke {
        /// Revoke the sessions of this LDAP user name or distinguished name, or of the person whose
        /// sub, preferred_username or email claim has this value
        #[arg(long, group = "sessions", value_name = "NAME")]
        person: Option<String>,
        /// Revoke all sessions of the account, including those of its users and roles
        #[arg(long, group = "sessions")]
        all: bool,
    },
}

/// Runs `quorate session`.
#[boxed]
pub(super) async fn run(
    client: &AccountClient<'_>,
    command: SessionCommand,
) -> anyhow::Result<Report> {
    let SessionCommand::Revoke { person, all } = command;
    let request = RevokeSessionsRequest { person, all };
    let revoked =
        client.admin.call(endpoints::REVOKE_SESSIONS, [client.account()], &request).await?;
    Report::formatted(client.output, &revoked, render)
}

fn render(SessionsRevoked { account, person }: &SessionsRevoked) -> String {
    match person.as_deref().map(printable) {
        Some(name) => format!(
            "Revoked any temporary credentials of '{name}' in account {account}.\n\
             The cluster does not store sessions, so it cannot check that this name has signed in.\n\
             To prevent new sign-ins, disable the person at the identity provider.\n"
        ),
        None => format!("Revoked all temporary credentials of account {account}.\n"),
    }
}
