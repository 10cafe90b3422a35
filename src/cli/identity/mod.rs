//! The commands `quorate user`, `group`, `policy`, `role` and `session`, which manage the identities
//! of one account through the admin API.

mod access_key;
mod bindings;
mod document;
mod group;
mod policy;
mod provider;
mod role;
mod session;
mod user;

use clap::{Args, Subcommand};
use serde::Serialize;
use serde::de::DeserializeOwned;

use quorate_admin::admin_api::{DEFAULT_ACCOUNT, DeleteQuery, Endpoint, Input, Query};
use quorate_macros::boxed;

use super::OutputFormat;
use super::client::AdminClient;
use super::report::Report;
use super::terminal::escape;

#[derive(Subcommand, Debug)]
pub(super) enum IdentityCommand {
    /// Manage the users of an account and their access keys
    User(InAccount<user::UserCommand>),
    /// Manage groups, whose policies apply to all of their members
    Group(InAccount<group::GroupCommand>),
    /// Manage policies that can be attached to users, groups and roles
    Policy(InAccount<policy::PolicyCommand>),
    /// Manage roles and the OpenID Connect providers that they trust
    Role(InAccount<role::RoleCommand>),
    /// Revoke temporary credentials, including those from LDAP and OpenID Connect
    Session(InAccount<session::SessionCommand>),
}

impl IdentityCommand {
    /// Returns false for the commands that only show or add something.
    pub(super) const fn withdraws_access(&self) -> bool {
        use access_key::AccessKeyCommand as K;
        use provider::ProviderCommand as V;
        use {group::GroupCommand as G, policy::PolicyCommand as P};
        use {role::RoleCommand as R, user::UserCommand as U};
        !match self {
            Self::User(it) => matches!(
                it.command,
                U::Create { .. }
                    | U::List
                    | U::Info { .. }
                    | U::Enable { .. }
                    | U::Key(K::Create { .. } | K::List { .. } | K::Info { .. } | K::Enable { .. })
            ),
            Self::Group(it) => matches!(it.command, G::Create { .. } | G::List | G::Info { .. }),
            Self::Policy(it) => {
                matches!(it.command, P::Create { .. } | P::List | P::Info { .. } | P::Show { .. })
            }
            Self::Role(it) => matches!(
                it.command,
                R::Create { .. }
                    | R::List
                    | R::Info { .. }
                    | R::Provider(V::Add { .. } | V::List | V::Info { .. })
            ),
            Self::Session(_) => false,
        }
    }
}

// A command with the account that it applies to. A doc comment would replace the command's help.
#[derive(Args, Debug)]
pub(super) struct InAccount<C: Subcommand> {
    /// Account to manage: its number, or the name or access key ID of its credential [default: the
    /// root credential's account]
    #[arg(long, global = true, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    account: Option<String>,
    #[command(subcommand)]
    command: C,
}

/// Runs `quorate user`, `group`, `policy`, `role` or `session`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: IdentityCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let client = |account: Option<String>| AccountClient { admin, account, output };
    match command {
        IdentityCommand::User(args) => user::run(&client(args.account), args.command).await,
        IdentityCommand::Group(args) => group::run(&client(args.account), args.command).await,
        IdentityCommand::Policy(args) => policy::run(&client(args.account), args.command).await,
        IdentityCommand::Role(args) => role::run(&client(args.account), args.command).await,
        IdentityCommand::Session(args) => session::run(&client(args.account), args.command).await,
    }
}

/// A type of resource that the admin API serves below an account.
trait Resource: Serialize + DeserializeOwned {
    /// The endpoint that lists the resources of an account.
    const LIST: Endpoint<1, (), Vec<Self>>;
    /// The endpoint that returns one resource.
    const GET: Endpoint<2, (), Self>;
    /// The endpoint that deletes one resource.
    const DELETE: Endpoint<2, Query<DeleteQuery>, ()>;
    /// The noun for one resource, such as `user`.
    const NOUN: &'static str;
    /// The command that creates a resource.
    const CREATE: &'static str;

    /// Renders one resource in detail.
    fn render(&self) -> String;

    /// Renders a table of at least one resource.
    fn render_list(all: &[Self]) -> String;
}

/// Client for the identity routes of one account.
struct AccountClient<'a> {
    admin: &'a AdminClient,
    /// The value of `--account`.
    account: Option<String>,
    output: OutputFormat,
}

impl AccountClient<'_> {
    fn account(&self) -> &str {
        self.account.as_deref().unwrap_or(DEFAULT_ACCOUNT)
    }

    /// Returns a line that suggests `command` for the selected account.
    fn next(&self, command: &str) -> String {
        match self.account.as_deref() {
            None => format!("Next: {command}\n"),
            Some(account) if account.contains(' ') => {
                format!("Next: {command} --account '{account}'\n")
            }
            Some(account) => format!("Next: {command} --account {account}\n"),
        }
    }

    async fn list<R: Resource>(&self) -> anyhow::Result<Report> {
        let all = self.admin.call(R::LIST, [self.account()], &()).await?;
        self.report_list(all)
    }

    fn report_list<R: Resource>(&self, all: Vec<R>) -> anyhow::Result<Report> {
        Report::formatted(self.output, &all, |all| match all.is_empty() {
            true => format!("There are no {}s.\n{}", R::NOUN, self.next(R::CREATE)),
            false => R::render_list(all),
        })
    }

    async fn info<R: Resource>(&self, name: &str) -> anyhow::Result<Report> {
        let found = self.admin.call(R::GET, [self.account(), name], &()).await?;
        Report::formatted(self.output, &found, R::render)
    }

    /// Creates a resource, and suggests the command `next`.
    async fn create<I: Input, R: Resource>(
        &self,
        endpoint: Endpoint<1, I, R>,
        request: &I::Value,
        next: &str,
    ) -> anyhow::Result<Report> {
        let created = self.admin.call(endpoint, [self.account()], request).await?;
        Report::formatted(self.output, &created, |created| created.render() + &self.next(next))
    }

    async fn change<I: Input, R: Resource>(
        &self,
        endpoint: Endpoint<2, I, R>,
        name: &str,
        request: &I::Value,
    ) -> anyhow::Result<Report> {
        let changed = self.admin.call(endpoint, [self.account(), name], request).await?;
        Report::formatted(self.output, &changed, R::render)
    }

    async fn delete<R: Resource>(&self, name: &str, force: Force) -> anyhow::Result<Report> {
        self.admin
            .call(R::DELETE, [self.account(), name], &DeleteQuery { force: force.force })
            .await?;
        Report::formatted(self.output, &serde_json::json!({ "deleted": name }), |_| {
            format!("Deleted {} {name}.\n", R::NOUN)
        })
    }

    async fn revoke_sessions<R: Resource>(
        &self,
        endpoint: Endpoint<2, (), R>,
        name: &str,
    ) -> anyhow::Result<Report> {
        let revoked = self.admin.call(endpoint, [self.account(), name], &()).await?;
        Report::formatted(self.output, &revoked, |_| {
            format!("Revoked all temporary credentials of {} {name}.\n", R::NOUN)
        })
    }
}

#[derive(Args, Clone, Copy, Debug, Default)]
pub(super) struct Force {
    /// Delete it even if other resources depend on it; without this flag, they are listed
    #[arg(long)]
    force: bool,
}

/// Renders one line for each label and its value, with aligned values.
fn render_fields(fields: &[(&str, String)]) -> String {
    let width = fields.iter().map(|(label, _)| label.len() + 1).max().unwrap_or(0);
    let line = |(label, value): &(&str, String)| {
        format!("{:<width$}  {}\n", format!("{label}:"), printable(value))
    };
    fields.iter().map(line).collect()
}

/// Renders a policy document under a heading.
fn render_document(heading: &str, document: &str) -> String {
    let lines = document.trim().lines().map(|line| line.replace('\t', "  "));
    let body: String = lines.map(|line| format!("  {}\n", escape(&line))).collect();
    format!("\n{heading}:\n{body}")
}

/// Returns text from an account for a table cell, or a dash if the text is empty.
fn printable(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { escape(text) }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::{render_document, render_fields};
    use crate::Cli;

    #[test]
    fn documented_commands_parse() {
        for line in [
            "user create ann --group ops --policy readonly --account 123456789012",
            "user --account team list -o json",
            "user attach ann readonly writeonly",
            "user put-policy ann home policy.json",
            "user key create ann --expires 30d --policy -",
            "user key create --for-account --name backup",
            "user key set QK1 --expires never --no-policy",
            "user delete ann --force",
            "group add ops ann bob",
            "policy show reports --version v2",
            "role create ci trust.json --max-session 2h",
            "role provider add https://issuer.example --client-id quorate",
        ] {
            if let Err(error) = Cli::try_parse_from(format!("quorate {line}").split(' ')) {
                panic!("{line}: {error}");
            }
        }
    }

    #[test]
    fn ambiguous_commands_are_usage_errors() {
        for line in [
            "user key create",
            "user key create ann --for-account",
            "user key set QK1",
            "user key set QK1 --policy file --no-policy",
            "user list --account=",
            "user attach ann",
            "role set ci",
        ] {
            let error = Cli::try_parse_from(format!("quorate {line}").split(' ')).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        let fields = [("Name", "a\u{1b}[2J\nb".to_owned()), ("Description", String::new())];

        assert_eq!(render_fields(&fields), "Name:         a\\u{1b}[2J\\nb\nDescription:  -\n");
        assert_eq!(render_document("P", "{\r\n\t\"\u{9b}\"}"), "\nP:\n  {\n    \"\\u{9b}\"}\n");
    }
}
