//! The `quorate target` command, which manages the webhooks, brokers and S3 endpoints that buckets
//! may send events and replicas to.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand, ValueEnum};

use quorate_admin::admin_api::{DeleteQuery, TargetInfo, TargetRequest, TargetTest, endpoints};
use quorate_base::types::{decode_text, format_seconds};
use quorate_macros::boxed;
use quorate_registry::{OverflowPolicy, PayloadFormat, TargetKind};

use super::OutputFormat;
use super::client::AdminClient;
use super::report::{Exit, Report};
use super::table::{Table, format_time, or_dash};

#[derive(Subcommand, Debug)]
pub(super) enum TargetCommand {
    /// Add a target and print the ARN by which buckets refer to it
    ///
    /// The scheme of the URL selects the kind of target. An http or https URL is a webhook, or with
    /// --bucket an S3 endpoint. Brokers are kafka://HOST:9092/TOPIC, nats://HOST:4222/SUBJECT and
    /// amqp://USER:PASSWORD@HOST:5672/VHOST?queue=QUEUE (or ?exchange=EXCHANGE&routing_key=KEY).
    /// For TLS, use kafka+tls, nats+tls or amqps.
    Add {
        /// Name of the target: up to 64 letters, digits, dots, hyphens and underscores
        name: String,
        /// Address of the target; file:PATH or env:VARIABLE reads it from there
        url: String,
        #[command(flatten)]
        settings: Box<TargetArgs>,
    },
    /// List the targets with their backlog, lag and last error
    List,
    /// Show a target's settings and the buckets that use it
    Info {
        /// Name of the target
        name: String,
    },
    /// Change a target's address, secret or limits, and keep its backlog
    Set {
        /// Name of the target
        name: String,
        /// New address; file:PATH or env:VARIABLE reads it from there
        #[arg(long)]
        url: Option<String>,
        #[command(flatten)]
        settings: Box<TargetArgs>,
        /// Remove the token
        #[arg(long, conflicts_with = "auth_token")]
        no_auth_token: bool,
        /// Trust the system's root certificates again
        #[arg(long, conflicts_with = "ca_file")]
        no_ca_file: bool,
        /// Connect without a proxy again
        #[arg(long, conflicts_with = "proxy")]
        no_proxy: bool,
        /// Allow writes to the S3 endpoint again
        #[arg(long, conflicts_with = "read_only")]
        no_read_only: bool,
        /// Send no events to the target; pending events wait, and new writes cause none
        #[arg(long)]
        disable: bool,
        /// Send events to a disabled target again
        #[arg(long, conflicts_with = "disable")]
        enable: bool,
    },
    /// Send a test event, or check that an S3 target accepts listings and uploads (exit code 1 if that fails)
    ///
    /// The test creates no object. It attempts no upload if the target is read-only or only an import uses it.
    Test {
        /// Name of the target
        name: String,
    },
    /// Remove a target that no bucket uses
    Remove {
        /// Name of the target
        name: String,
        /// Also delete the notification and replication rules that use the target, and discard
        /// their pending changes
        #[arg(long)]
        force: bool,
    },
}

/// The settings of a target.
#[derive(Args, Debug)]
pub(super) struct TargetArgs {
    /// Bucket at the S3 endpoint, for replication and imports
    #[arg(long)]
    bucket: Option<String>,
    /// Region of the S3 endpoint [default: us-east-1]
    #[arg(long)]
    region: Option<String>,
    /// Access key ID for the S3 endpoint
    #[arg(long, value_name = "ID")]
    access_key_id: Option<String>,
    /// Secret access key for the S3 endpoint; file:PATH or env:VARIABLE reads it from there
    #[arg(long, value_name = "SECRET", allow_hyphen_values = true)]
    secret_access_key: Option<String>,
    /// Session token of a temporary access key; file:PATH or env:VARIABLE reads it from there
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    session_token: Option<String>,
    /// AWS credentials file (INI or JSON) on every node, which nodes read again when it changes
    #[arg(long, value_name = "PATH")]
    credentials_file: Option<String>,
    /// Profile in the credentials file [default: default]
    #[arg(long, value_name = "NAME")]
    profile: Option<String>,
    /// OpenID Connect token on every node, which nodes exchange for credentials at --sts-url
    #[arg(long, value_name = "PATH")]
    web_identity_token_file: Option<String>,
    /// Role that the web identity assumes
    #[arg(long, value_name = "ARN")]
    role_arn: Option<String>,
    /// STS endpoint for the web identity
    #[arg(long, value_name = "URL")]
    sts_url: Option<String>,
    /// Never write to the S3 endpoint, which is only the origin of imports
    #[arg(long)]
    read_only: bool,
    /// URL of an HTTP proxy for a webhook or an S3 endpoint; file:PATH or env:VARIABLE reads it from there
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
    /// Bearer token of a webhook, or token of a NATS server; file:PATH or env:VARIABLE reads it
    /// from there
    #[arg(long, value_name = "TOKEN", allow_hyphen_values = true)]
    auth_token: Option<String>,
    /// PEM file with the certificates that TLS connections trust [default: the system's roots]
    #[arg(long, value_name = "PATH")]
    ca_file: Option<PathBuf>,
    /// Buckets that may use the target: a name, a pattern such as 'logs-*', account:ACCOUNT, or
    /// '*' for every bucket of every account; repeat the flag or separate entries with commas
    /// [default: the root account, or else the only account]
    #[arg(long, value_name = "BUCKET", value_delimiter = ',')]
    allow: Vec<String>,
    /// Layout of events [default: minio]
    #[arg(long, value_enum)]
    format: Option<FormatArg>,
    /// Number of pending events at which --overflow applies [default: 1000000]
    #[arg(long, value_name = "NUMBER")]
    backlog_limit: Option<u64>,
    /// Treatment of writes at the backlog limit [default: block]
    #[arg(long, value_enum)]
    overflow: Option<OverflowArg>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormatArg {
    /// EventName, Key and Records, as MinIO sends them
    Minio,
    /// Records, as Amazon S3 sends them
    Aws,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OverflowArg {
    /// Reject writes that would cause an event
    Block,
    /// Accept the writes and drop their events
    Drop,
}

pub(super) fn read_text(path: &Path) -> anyhow::Result<String> {
    let context = || format!("cannot read '{}'", path.display());
    let text = decode_text(std::fs::read(path).with_context(context)?).with_context(context)?;
    ensure!(!text.trim().is_empty(), "'{}' is empty", path.display());
    Ok(text)
}

/// Resolves `file:PATH` and `env:VARIABLE`, which keep a secret out of the list of processes.
fn resolve(value: String) -> anyhow::Result<String> {
    let text = match value.split_once(':') {
        Some(("file", path)) => read_text(Path::new(path))?,
        Some(("env", name)) => {
            let text = std::env::var(name).ok().filter(|text| !text.trim().is_empty());
            text.with_context(|| format!("the variable {name} is not set"))?
        }
        _ => return Ok(value),
    };
    Ok(text.trim().to_owned())
}

impl TargetArgs {
    fn into_request(self, url: Option<String>) -> anyhow::Result<TargetRequest> {
        Ok(TargetRequest {
            name: None,
            url: url.map(resolve).transpose()?,
            bucket: self.bucket,
            region: self.region,
            access_key_id: self.access_key_id,
            secret_access_key: self.secret_access_key.map(resolve).transpose()?,
            auth_token: self.auth_token.map(resolve).transpose()?,
            ca_pem: self.ca_file.as_deref().map(read_text).transpose()?,
            allow: Some(self.allow).filter(|allow| !allow.is_empty()),
            format: self.format.map(|format| match format {
                FormatArg::Minio => PayloadFormat::Minio,
                FormatArg::Aws => PayloadFormat::Aws,
            }),
            backlog_limit: self.backlog_limit,
            overflow: self.overflow.map(|overflow| match overflow {
                OverflowArg::Block => OverflowPolicy::Block,
                OverflowArg::Drop => OverflowPolicy::Drop,
            }),
            disabled: None,
            restores: None,
            archived_at: None,
            proxy: self.proxy.map(resolve).transpose()?,
            session_token: self.session_token.map(resolve).transpose()?,
            credentials_file: self.credentials_file,
            profile: self.profile,
            web_identity_token_file: self.web_identity_token_file,
            role_arn: self.role_arn,
            sts_url: self.sts_url,
            read_only: self.read_only.then_some(true),
        })
    }
}

/// Runs `quorate target`.
#[boxed]
pub(super) async fn run(
    admin: &AdminClient,
    command: TargetCommand,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    match command {
        TargetCommand::Add { name, url, settings } => {
            let mut request = settings.into_request(Some(url))?;
            request.name = Some(name);
            let target = admin.call(endpoints::ADD_TARGET, [], &request).await?;
            Report::formatted(output, &target, |report| {
                let TargetInfo { name, arn, kind, .. } = report;
                let (kind, allowed) = (kind.name(), allowed(report));
                format!(
                    "Added {kind} target {name}.\nARN: {arn}\nAllowed: {allowed}\nNext: quorate target test {name}\n"
                )
            })
        }
        TargetCommand::List => {
            let targets = admin.get(endpoints::LIST_TARGETS).await?;
            Report::formatted(output, &targets, |targets| render_list(targets))
        }
        TargetCommand::Info { name } => Report::formatted(
            output,
            &admin.call(endpoints::GET_TARGET, [&name], &()).await?,
            render_info,
        ),
        TargetCommand::Set {
            name,
            url,
            settings,
            no_auth_token,
            no_ca_file,
            no_proxy,
            no_read_only,
            disable,
            enable,
        } => {
            let mut request = settings.into_request(url)?;
            request.auth_token = no_auth_token.then(String::new).or(request.auth_token);
            request.ca_pem = no_ca_file.then(String::new).or(request.ca_pem);
            request.proxy = no_proxy.then(String::new).or(request.proxy);
            request.read_only = no_read_only.then_some(false).or(request.read_only);
            request.disabled = (disable || enable).then_some(disable);
            ensure!(
                request != TargetRequest::default(),
                "no change was specified; see 'quorate target set --help'"
            );
            let target = admin.call(endpoints::SET_TARGET, [&name], &request).await?;
            Report::formatted(output, &target, render_info)
        }
        TargetCommand::Test { name } => {
            let test = admin.call(endpoints::TEST_TARGET, [&name], &()).await?;
            let exit = if test.ok { Exit::Ok } else { Exit::Failed };
            Ok(Report::formatted(output, &test, render_test)?.exit(exit))
        }
        TargetCommand::Remove { name, force } => {
            admin.call(endpoints::REMOVE_TARGET, [&name], &DeleteQuery { force }).await?;
            Report::formatted(output, &serde_json::json!({ "removed": name }), |_| {
                format!("Removed target {name}.\n")
            })
        }
    }
}

fn render_test(test: &TargetTest) -> String {
    let TargetTest { name, node, duration_ms, .. } = test;
    match &test.error {
        None => format!("Target {name} passed the test from node {node} in {duration_ms} ms.\n"),
        Some(error) => format!(
            "Target {name} failed the test from node {node}: {error}\n\
             Next: repair the target, or correct its settings with 'quorate target set {name}'\n"
        ),
    }
}

fn format_lag(pending: u64, seconds: u64) -> String {
    or_dash((pending > 0).then(|| format_seconds(seconds)))
}

fn incomplete_note(target: &TargetInfo) -> String {
    match target.unresponsive_nodes.join(", ") {
        nodes if nodes.is_empty() => nodes,
        nodes => format!("The backlog omits the nodes that did not respond: {nodes}\n"),
    }
}

fn render_list(targets: &[TargetInfo]) -> String {
    let Some(first) = targets.first() else {
        return "There are no targets.\nNext: quorate target add NAME URL\n".to_owned();
    };
    let header = ["Name", "Kind", "ARN", "URL", ">Buckets", ">Pending", ">Lag", "Last error"];
    let mut table = Table::new(&header);
    for target in targets {
        let bucket = target.bucket.as_ref().map(|bucket| format!(" ({bucket})"));
        table.row([
            target.name.clone(),
            target.kind.name().to_owned(),
            target.arn.clone(),
            format!(
                "{}{}{}",
                target.url,
                bucket.unwrap_or_default(),
                if target.disabled { " (disabled)" } else { "" }
            ),
            target.used_by.len().to_string(),
            target.pending.to_string(),
            format_lag(target.pending, target.lag_seconds),
            or_dash(target.last_error.as_ref()),
        ]);
    }
    table.render() + &incomplete_note(first)
}

/// Describes the buckets that may use a target.
fn allowed(target: &TargetInfo) -> String {
    let (entries, owners) = (target.allow.join(", "), target.owners.join(", "));
    if target.allow.iter().any(|entry| entry == "*") {
        "every bucket of every account".to_owned()
    } else if entries.is_empty() {
        "the root account, and the buckets that use the target".to_owned()
    } else if target.allow.iter().all(|entry| entry.starts_with("account:")) {
        entries
    } else if owners.is_empty() {
        format!("{entries} (names apply to every account)")
    } else {
        format!("{entries} (names apply only to the accounts {owners})")
    }
}

fn render_info(target: &TargetInfo) -> String {
    let is_for_events = target.kind != TargetKind::S3;
    let allow = allowed(target);
    let format = if target.format == PayloadFormat::Aws { "aws" } else { "minio" };
    let overflow = if target.overflow == OverflowPolicy::Drop { "drop" } else { "block" };
    let fields = [
        ("Name", Some(target.name.clone())),
        ("Kind", Some(target.kind.name().to_owned())),
        ("ARN", Some(target.arn.clone())),
        ("URL", Some(target.url.clone())),
        ("Bucket", target.bucket.clone()),
        ("Region", target.region.clone()),
        ("Access key ID", target.access_key_id.clone()),
        ("Session token", target.has_session_token.then(|| "set".to_owned())),
        ("Credentials", target.credentials_file.clone()),
        ("Profile", target.profile.clone()),
        ("Web identity", target.web_identity_token_file.clone()),
        ("Role", target.role_arn.clone()),
        ("STS URL", target.sts_url.clone()),
        ("Access", target.read_only.then(|| "read-only".to_owned())),
        ("State", target.disabled.then(|| "disabled".to_owned())),
        ("Proxy", target.proxy.clone()),
        ("Token", target.has_auth_token.then(|| "set".to_owned())),
        ("CA", target.has_ca.then(|| "custom".to_owned())),
        ("Allowed", Some(allow)),
        ("Format", is_for_events.then(|| format.to_owned())),
        (
            "Backlog limit",
            is_for_events.then(|| format!("{}, then {overflow}", target.backlog_limit)),
        ),
        ("Created", Some(format_time(target.created_unix_ms))),
    ];
    let line = |(name, value): (&str, Option<String>)| Some(format!("{name:<15}{}\n", value?));
    let text: String = fields.into_iter().filter_map(line).collect();
    if target.used_by.is_empty() {
        return text + "No bucket uses this target.\n";
    }
    let mut table = Table::new(&["Bucket", "Purpose", ">Pending", ">Lag", "Last error"]);
    for used in &target.used_by {
        table.row([
            used.bucket.clone(),
            used.purpose.name().to_owned(),
            used.pending.to_string(),
            format_lag(used.pending, used.lag_seconds),
            or_dash(used.last_error.as_ref()),
        ]);
    }
    format!("{text}\n{}{}", table.render(), incomplete_note(target))
}
