//! The `quorate key` command, which manages S3 credentials and grants them access to other
//! accounts' buckets.

use clap::Subcommand;

use quorate_admin::admin_api::{
    CreateKeyRequest, DeleteQuery, GrantRequest, KeyCreated, KeyReport, SetKeyRequest, endpoints,
};
use quorate_macros::boxed;
use quorate_registry::settings::{Right, Rights};

use super::OutputFormat;
use super::bucket::QuotaArgs;
use super::client::AdminClient;
use super::rate_limits::{RateLimitArgs, format_cell};
use super::report::Report;
use super::table::{Table, format_time};
use super::terminal::shell_quote;

#[derive(Subcommand, Debug)]
pub(super) enum KeyCommand {
    /// Create a credential and print its secret, which is shown only once
    Create {
        /// Descriptive name for the credential
        name: String,
        /// Use this access key ID instead of generating one
        #[arg(long, value_name = "ID", requires = "secret_access_key")]
        access_key_id: Option<String>,
        /// Use this secret access key instead of generating one
        #[arg(long, value_name = "SECRET", requires = "access_key_id", allow_hyphen_values = true)]
        secret_access_key: Option<String>,
    },
    /// List all credentials
    List,
    /// Show a credential and its buckets
    Info {
        /// Access key ID of the credential
        access_key_id: String,
    },
    /// Set the rate limits of a credential's account, or the combined quota of its buckets
    #[command(group = clap::ArgGroup::new("changes").required(true).multiple(true))]
    Set {
        /// Access key ID of the credential
        access_key_id: String,
        #[command(flatten)]
        quota: QuotaArgs,
        #[command(flatten)]
        rate_limits: RateLimitArgs,
    },
    /// Grant a credential permissions on a bucket
    #[command(group = clap::ArgGroup::new("rights").required(true).multiple(true))]
    Grant {
        /// Access key ID of the credential
        access_key_id: String,
        /// Bucket name; the bucket may belong to any account
        bucket: String,
        /// Allow listing the bucket and reading its objects
        #[arg(long, group = "rights")]
        read: bool,
        /// Allow writing, tagging and deleting objects
        #[arg(long, group = "rights")]
        write: bool,
        /// Allow everything that the bucket owner can do, including changing the bucket's settings
        /// and policy, and deleting the bucket
        #[arg(long, group = "rights")]
        owner: bool,
    },
    /// Revoke a credential's permissions on a bucket (all of them, unless flags select some)
    Revoke {
        /// Access key ID of the credential
        access_key_id: String,
        /// Bucket name
        bucket: String,
        /// Revoke the read permission
        #[arg(long)]
        read: bool,
        /// Revoke the write permission
        #[arg(long)]
        write: bool,
        /// Revoke the owner permission
        #[arg(long)]
        owner: bool,
    },
    /// Replace a credential's secret and print the new one once; the old secret stops working
    Rotate {
        /// Access key ID of the credential
        access_key_id: String,
    },
    /// Delete a credential without deleting its buckets
    Delete {
        /// Access key ID of the credential
        access_key_id: String,
        /// Also delete the users, groups, roles and policies of the credential's account
        #[arg(long)]
        force: bool,
    },
}

impl KeyCommand {
    pub(super) const fn withdraws_access(&self) -> bool {
        matches!(self, Self::Delete { .. } | Self::Revoke { .. } | Self::Rotate { .. })
    }
}

/// Runs `quorate key`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: KeyCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        KeyCommand::Create { name, access_key_id, secret_access_key } => {
            let request = CreateKeyRequest { name, access_key_id, secret_access_key };
            let key = admin.call(endpoints::CREATE_KEY, [], &request).await?;
            Report::formatted(output, &key, render_new_secret)
        }
        KeyCommand::List => {
            let keys = admin.get(endpoints::LIST_KEYS).await?;
            Report::formatted(output, &keys, |keys| render_keys(keys))
        }
        KeyCommand::Info { access_key_id } => {
            let key = admin.call(endpoints::GET_KEY, [&access_key_id], &()).await?;
            Report::formatted(output, &key, |key| render_keys(std::slice::from_ref(key)))
        }
        KeyCommand::Set { access_key_id, quota, rate_limits } => {
            let key = set_limits(admin, &access_key_id, quota, rate_limits).await?;
            Report::formatted(output, &key, |key| render_keys(std::slice::from_ref(key)))
        }
        KeyCommand::Grant { access_key_id, bucket, read, write, owner } => {
            let grant = Rights { read, write, owner }.list();
            let request = GrantRequest { access_key_id, grant, revoke: Vec::new() };
            change_grant(admin, &bucket, request, output).await
        }
        KeyCommand::Revoke { access_key_id, bucket, read, write, owner } => {
            let selected = Rights { read, write, owner };
            let revoke = if selected.is_empty() { Rights::all() } else { selected }.list();
            let request = GrantRequest { access_key_id, grant: Vec::new(), revoke };
            change_grant(admin, &bucket, request, output).await
        }
        KeyCommand::Rotate { access_key_id } => {
            let key = admin.call(endpoints::ROTATE_KEY, [&access_key_id], &()).await?;
            Report::formatted(output, &key, render_new_secret)
        }
        KeyCommand::Delete { access_key_id, force } => {
            admin.call(endpoints::DELETE_KEY, [&access_key_id], &DeleteQuery { force }).await?;
            Report::formatted(output, &serde_json::json!({ "deleted": access_key_id }), |_| {
                format!("Deleted credential {access_key_id}.\n")
            })
        }
    }
}

/// Changes the quota and the rate limits of a credential, and returns the credential.
async fn set_limits(
    admin: &AdminClient,
    access_key_id: &str,
    quota: QuotaArgs,
    rate_limits: RateLimitArgs,
) -> anyhow::Result<KeyReport> {
    let change = rate_limits.change()?;
    if quota.is_given() {
        let request = SetKeyRequest { max_bytes: quota.quota, max_objects: quota.max_objects };
        let key = admin.call(endpoints::SET_KEY, [access_key_id], &request).await?;
        if change.is_empty() {
            return Ok(key);
        }
    }
    let key = admin.call(endpoints::SET_KEY_RATE_LIMITS, [access_key_id], &change).await?;
    Ok(key)
}

async fn change_grant(
    admin: &AdminClient,
    bucket: &str,
    request: GrantRequest,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let bucket = admin.call(endpoints::CHANGE_GRANT, [bucket], &request).await?;
    Report::formatted(output, &bucket, |bucket| {
        let mut grants = bucket.grants.iter();
        let key = &request.access_key_id;
        match grants.find(|grant| grant.access_key_id.as_ref() == Some(key)) {
            Some(grant) => {
                let granted = format_rights(&grant.rights);
                format!(
                    "Credential {key} has these permissions on bucket {}: {granted}.\n",
                    bucket.name
                )
            }
            None => format!("Credential {key} has no grant on bucket {}.\n", bucket.name),
        }
    })
}

/// Formats permissions as a comma-separated list.
pub(super) fn format_rights(rights: &[Right]) -> String {
    rights.iter().map(Right::to_string).collect::<Vec<_>>().join(",")
}

fn render_new_secret(key: &KeyCreated) -> String {
    format!(
        "Credential '{}' (owner {}). Save the secret now; it is not shown again:\n\
         export AWS_ACCESS_KEY_ID={}\n\
         export AWS_SECRET_ACCESS_KEY={}\n\
         Next: aws --endpoint-url http://NODE:9000 s3 mb s3://my-bucket\n",
        key.name,
        key.owner_id,
        shell_quote(&key.access_key_id),
        shell_quote(&key.secret_access_key)
    )
}

fn render_keys(keys: &[KeyReport]) -> String {
    if keys.is_empty() {
        return "There are no credentials.\nNext: quorate key create NAME\n".to_owned();
    }
    let mut table = Table::new(&[
        "Access key ID",
        "Name",
        "Account",
        "Created",
        "Buckets",
        "Grants",
        "Quota",
        "Rate limits",
        "Owner",
    ]);
    for KeyReport { key, account_number, rate_limits } in keys {
        table.row([
            key.access_key_id.clone(),
            key.name.clone(),
            account_number.clone(),
            format_time(key.created_unix_ms),
            key.buckets.join(", "),
            key.grants
                .iter()
                .map(|grant| format!("{}:{}", grant.bucket, format_rights(&grant.rights)))
                .collect::<Vec<_>>()
                .join(" "),
            if key.quota.is_none() { "-".to_owned() } else { key.quota.to_string() },
            format_cell(rate_limits),
            key.owner_id.clone(),
        ]);
    }
    table.render()
}
