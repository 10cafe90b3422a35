//! The `quorate user key` command, which manages the access keys within an account.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use crate::report::Report;
use crate::table::{Table, format_time};
use crate::terminal::shell_quote;
use quorate_admin::admin_api::{
    AccessKeyCreated, AccessKeyInfo, AccessKeyStatus, CreateAccessKeyRequest, DeleteQuery,
    Endpoint, Query, SetAccessKeyRequest, endpoints,
};
use quorate_base::env::{Clock, OsClock, UnixMillis};
use quorate_base::types::{ParseDurationError, parse_duration};
use quorate_macros::boxed;
use quorate_network::signature::dates;

use super::document::read_policy;
use super::{AccountClient, Force, Resource, printable, render_document, render_fields};

#[derive(Subcommand, Debug)]
pub(crate) enum AccessKeyCommand {
    /// Create an access key and print its secret, which is shown only once
    Create {
        /// User name
        #[arg(required_unless_present = "for_account")]
        user: Option<String>,
        /// Create a key for the account itself, which has all permissions unless --policy narrows
        /// them
        #[arg(long, conflicts_with = "user")]
        for_account: bool,
        /// Use this access key ID instead of generating one
        #[arg(long, value_name = "ID", requires = "secret_access_key")]
        access_key_id: Option<String>,
        /// Use this secret access key instead of generating one
        #[arg(long, value_name = "SECRET", requires = "access_key_id", allow_hyphen_values = true)]
        secret_access_key: Option<String>,
        #[command(flatten)]
        settings: SettingsArgs,
    },
    /// List the access keys of the account or of one user
    List {
        /// User name [default: all users]
        user: Option<String>,
    },
    /// Show an access key and its policy
    Info {
        /// Access key ID
        access_key_id: String,
    },
    /// Change an access key's expiry, policy, name or description
    #[command(group = clap::ArgGroup::new("changes")
        .args(["expires", "policy", "no_policy", "name", "description"])
        .required(true)
        .multiple(true))]
    Set {
        /// Access key ID
        access_key_id: String,
        #[command(flatten)]
        settings: SettingsArgs,
        /// Remove the key's policy, so that the key has all permissions of its user
        #[arg(long, conflicts_with = "policy")]
        no_policy: bool,
    },
    /// Reject all requests of an access key and of its sessions
    Disable {
        /// Access key ID
        access_key_id: String,
    },
    /// Accept the requests of a disabled access key again
    Enable {
        /// Access key ID
        access_key_id: String,
    },
    /// Delete an access key, which also ends its sessions
    Delete {
        /// Access key ID
        access_key_id: String,
    },
}

#[derive(Args, Debug)]
pub(crate) struct SettingsArgs {
    /// Expiry: a duration from now such as 30d, a time such as 2030-01-31T12:00:00Z, or never
    #[arg(long, value_name = "WHEN", value_parser = parse_expiry)]
    expires: Option<Expiry>,
    /// JSON policy file that narrows the key's permissions, or - for standard input
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// Name of the key
    #[arg(long)]
    name: Option<String>,
    /// Description of the key
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

impl SettingsArgs {
    fn into_request(self) -> anyhow::Result<SetAccessKeyRequest> {
        Ok(SetAccessKeyRequest {
            expires_unix_ms: self.expires.map(|expiry| expiry.unix_ms(OsClock::new().wall())),
            policy: self.policy.as_deref().map(read_policy).transpose()?,
            name: self.name,
            description: self.description,
            ..SetAccessKeyRequest::default()
        })
    }
}

/// The value of `--expires`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    Never,
    After(Duration),
    /// A positive number of milliseconds since the Unix epoch.
    At(u64),
}

impl Expiry {
    /// Returns the expiry as the admin API expects it, where 0 means that the key never expires.
    fn unix_ms(self, now: UnixMillis) -> u64 {
        match self {
            Self::Never => 0,
            Self::After(duration) => {
                now.0.saturating_add(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
            }
            Self::At(unix_ms) => unix_ms,
        }
    }
}

fn parse_expiry(text: &str) -> Result<Expiry, String> {
    if text == "never" {
        return Ok(Expiry::Never);
    }
    let expiry = match (dates::parse_iso_millis(text), parse_duration(text)) {
        (Some(time), _) => (time.0 > 0).then_some(Expiry::At(time.0)),
        (None, Err(error @ ParseDurationError::Ambiguous(_))) => return Err(error.to_string()),
        (None, duration) => duration.ok().map(Expiry::After),
    };
    expiry.ok_or_else(|| {
        "use a duration such as 30d, a time such as 2030-01-31T12:00:00Z, or never".to_owned()
    })
}

/// Runs `quorate user key`.
#[boxed]
pub(super) async fn run(
    client: &AccountClient<'_>,
    command: AccessKeyCommand,
) -> anyhow::Result<Report> {
    let unchanged = SetAccessKeyRequest::default();
    let (id, request) = match command {
        AccessKeyCommand::Create {
            user,
            for_account,
            access_key_id,
            secret_access_key,
            settings,
        } => {
            let settings = settings.into_request()?;
            let request = CreateAccessKeyRequest {
                user,
                for_account,
                access_key_id,
                secret_access_key,
                settings,
            };
            let created = client
                .admin
                .call(endpoints::CREATE_ACCESS_KEY, [client.account()], &request)
                .await?;
            return Report::formatted(client.output, &created, render_new_secret);
        }
        AccessKeyCommand::List { user: None } => return client.list::<AccessKeyInfo>().await,
        AccessKeyCommand::List { user: Some(name) } => {
            let user =
                client.admin.call(endpoints::GET_USER, [client.account(), &name], &()).await?;
            return client.report_list(user.access_keys);
        }
        AccessKeyCommand::Info { access_key_id } => {
            return client.info::<AccessKeyInfo>(&access_key_id).await;
        }
        AccessKeyCommand::Delete { access_key_id } => {
            return client.delete::<AccessKeyInfo>(&access_key_id, Force::default()).await;
        }
        AccessKeyCommand::Set { access_key_id, settings, no_policy } => {
            let request = settings.into_request()?;
            (access_key_id, SetAccessKeyRequest { remove_policy: no_policy, ..request })
        }
        AccessKeyCommand::Disable { access_key_id } => {
            (access_key_id, SetAccessKeyRequest { enabled: Some(false), ..unchanged })
        }
        AccessKeyCommand::Enable { access_key_id } => {
            (access_key_id, SetAccessKeyRequest { enabled: Some(true), ..unchanged })
        }
    };
    client.change(endpoints::SET_ACCESS_KEY, &id, &request).await
}

fn render_new_secret(created: &AccessKeyCreated) -> String {
    let holder = created.key.user.as_ref().map(|name| format!("user '{name}'"));
    format!(
        "Access key for {}. Save the secret now; it is not shown again:\n\
         export AWS_ACCESS_KEY_ID={}\n\
         export AWS_SECRET_ACCESS_KEY={}\n",
        holder.as_deref().unwrap_or("the account"),
        shell_quote(&created.key.access_key_id),
        shell_quote(&created.secret_access_key)
    )
}

fn holder(key: &AccessKeyInfo) -> String {
    printable(key.user.as_deref().unwrap_or("(account)"))
}

fn status(key: &AccessKeyInfo) -> String {
    let word = match key.status {
        AccessKeyStatus::Active => "active",
        AccessKeyStatus::Disabled => "disabled",
        AccessKeyStatus::Expired => "expired",
    };
    word.to_owned()
}

fn expiry(key: &AccessKeyInfo) -> String {
    key.expires_unix_ms.map_or_else(|| "never".to_owned(), format_time)
}

impl Resource for AccessKeyInfo {
    const LIST: Endpoint<1, (), Vec<Self>> = endpoints::LIST_ACCESS_KEYS;
    const GET: Endpoint<2, (), Self> = endpoints::GET_ACCESS_KEY;
    const DELETE: Endpoint<2, Query<DeleteQuery>, ()> = endpoints::DELETE_ACCESS_KEY;
    const NOUN: &'static str = "access key";
    const CREATE: &'static str = "quorate user key create USER";

    fn render(&self) -> String {
        let mut text = render_fields(&[
            ("Access key ID", self.access_key_id.clone()),
            ("User", holder(self)),
            ("Status", status(self)),
            ("Created", format_time(self.created_unix_ms)),
            ("Expires", expiry(self)),
            ("Name", self.name.clone()),
            ("Description", self.description.clone()),
        ]);
        text.extend(self.policy.iter().map(|policy| render_document("Narrowed by", policy)));
        text
    }

    fn render_list(all: &[Self]) -> String {
        let mut table =
            Table::new(&["Access key ID", "User", "Status", "Expires", "Narrowed", "Name"]);
        for key in all {
            table.row([
                printable(&key.access_key_id),
                holder(key),
                status(key),
                expiry(key),
                if key.policy.is_some() { "yes" } else { "no" }.to_owned(),
                printable(&key.name),
            ]);
        }
        table.render()
    }
}

#[cfg(test)]
mod tests {
    use super::parse_expiry;
    use quorate_base::env::UnixMillis;

    #[test]
    fn expiry_is_a_duration_a_time_or_never() {
        let unix_ms = |text| parse_expiry(text).map(|expiry| expiry.unix_ms(UnixMillis(5)));

        assert_eq!(unix_ms("never"), Ok(0));
        assert_eq!(unix_ms("2d"), Ok(172_800_005));
        assert_eq!(unix_ms("1970-01-01T01:00:01+01:00"), Ok(1_000));
        // The epoch itself must not be mistaken for "never".
        for invalid in ["1970-01-01T00:00:00Z", "1969-01-01T00:00:00Z", "tomorrow", ""] {
            assert!(unix_ms(invalid).is_err(), "{invalid}");
        }
    }
}
