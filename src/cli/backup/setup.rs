//! The `quorate backup setup` command.

use std::fmt::Write as _;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use http::Method;
use serde::Serialize;
use serde_json::json;

use quorate_admin::admin_api::{
    BucketInfo, CreateAccessKeyRequest, CreateUserRequest, ErrorKind, ExportRequest, InlinePolicy,
    OPERATOR_OWNER_ID, PolicyChanges, RestoreRequest, SetAccessKeyRequest, SetUserRequest,
    endpoints,
};
use quorate_base::types::with_causes;
use quorate_macros::boxed;
use quorate_network::client::s3::{S3Client, S3Request};
use quorate_registry::OnConflict;
use quorate_sync::bucket_replication::exact::ENTRY_HISTORY_TAG;
use quorate_sync::bucket_replication::{ReplicationCondition as Condition, ReplicationMode};

use crate::OutputFormat;
use crate::report::{Exit, Report};
use crate::table::{Table, format_time};
use crate::terminal::escape;

use super::backlog::await_backlog;
use super::cluster::{
    AccessKey, BucketShape, NewTarget, configure, create_bucket, read, replication_rule, set_rule,
    unless,
};
use super::inventory::{Coverage, Step, label};
use super::{Pair, PairArgs, show};

const RULE_ID: &str = "quorate-backup";
const RETENTION_DAYS_DEFAULT: u32 = 30;

#[derive(Args, Debug)]
pub(crate) struct SetupArgs {
    /// Buckets to back up, whose versioning must be enabled [default: all present buckets]
    buckets: Vec<String>,
    /// Number of days for which the backup keeps replaced and deleted data [default: the current
    /// retention, or 30]
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    retention_days: Option<u32>,
    /// Change the passphrase, or shorten the retention although that deletes history
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    pub(super) pair: PairArgs,
}

#[derive(Serialize)]
struct Protected {
    bucket: String,
    retention_days: u32,
    earliest_unix_ms: u64,
}

#[derive(Serialize)]
struct Failure {
    bucket: String,
    error: String,
}

#[derive(Default, Serialize)]
struct Summary {
    protected: Vec<Protected>,
    failed: Vec<Failure>,
    /// The entries of the registry that the export lacks.
    omitted: Vec<String>,
}

impl Summary {
    fn fail(&mut self, bucket: &str, error: &anyhow::Error) {
        self.failed.push(Failure { bucket: bucket.to_owned(), error: with_causes(error.as_ref()) });
    }
}

fn render(summary: &Summary) -> String {
    let mut table = Table::new(&["Bucket", ">Retention", "Restorable from"]);
    for Protected { bucket, retention_days, earliest_unix_ms } in &summary.protected {
        table.row([bucket.clone(), format!("{retention_days}d"), format_time(*earliest_unix_ms)]);
    }
    let mut text = if summary.protected.is_empty() { String::new() } else { table.render() };
    for Failure { bucket, error } in &summary.failed {
        let _ = writeln!(text, "FAILED {bucket}: {}", escape(error));
    }
    for entry in &summary.omitted {
        let _ = writeln!(text, "FAILED {}: the node cannot decrypt it", escape(entry));
    }
    text + "Keep the passphrase and the file of --backup away from this cluster. Repeat the command \
            after you change buckets, identities or keys.\n"
}

/// Returns the policy of the source's user. It can add to the bucket's history, but not shorten it.
fn sender_policy(bucket: &str) -> String {
    let allowed = [
        "s3:Replicate*",
        "s3:PutObjectRetention",
        "s3:PutObjectLegalHold",
        "s3:List*",
        "s3:GetObject*",
        "kv:ListKeys",
        "kv:Replicate",
    ];
    let resources = [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")];
    let statements = json!([
        {"Effect": "Deny", "Action": "s3:DeleteObjectVersion", "Resource": "*"},
        {"Effect": "Allow", "Action": allowed, "Resource": resources},
    ]);
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

fn lifecycle(actions: &str) -> String {
    format!(
        "<LifecycleConfiguration><Rule><ID>{RULE_ID}</ID><Filter></Filter><Status>Enabled</Status>\
         {actions}</Rule></LifecycleConfiguration>"
    )
}

async fn has_lock(client: &S3Client) -> anyhow::Result<bool> {
    let request = S3Request::bucket(Method::GET).query("object-lock", "");
    Ok(read(client, request, "ObjectLockConfigurationNotFoundError").await?.is_some())
}

#[boxed]
async fn shape_of(client: &S3Client, bucket: &BucketInfo) -> anyhow::Result<BucketShape> {
    let request = S3Request::bucket(Method::GET).query("versioning", "");
    let (_, versioning) = client.document(request, "VersioningConfiguration").await?;
    ensure!(
        versioning.text_of("Status") == Some("Enabled"),
        "only versions have a history; run 'aws s3api put-bucket-versioning --bucket {} \
         --versioning-configuration Status=Enabled'",
        bucket.name
    );
    Ok(BucketShape { kv: bucket.kv, has_lock: has_lock(client).await? })
}

struct Setup<'a> {
    pair: &'a Pair,
    args: &'a SetupArgs,
    /// The start of the command, in Unix seconds.
    now: u64,
    /// The buckets that the backup cluster had at that time.
    taken: Vec<BucketInfo>,
}

impl Setup<'_> {
    /// Returns the new coverage of a bucket, unless that would endanger data at the backup.
    #[boxed]
    async fn plan(&self, name: &str, shape: BucketShape) -> anyhow::Result<Coverage> {
        let Pair { local, inventory, .. } = self.pair;
        let (source, days) = (local.id.clone(), self.args.retention_days);
        let Some(old) = inventory.coverage(name).await? else {
            if let Some(it) = self.taken.iter().find(|it| it.name == name || it.name == label(name))
            {
                bail!(
                    "the backup cluster has a bucket {} that this command did not create",
                    it.name
                );
            }
            let retention_days = days.unwrap_or(RETENTION_DAYS_DEFAULT);
            return Ok(Coverage {
                source,
                shape,
                since: self.now,
                retention_days,
                is_filled: false,
            });
        };
        if old.source != source {
            let restored = inventory.restoration(local, name).await?;
            ensure!(
                restored.is_some_and(|it| it.from == name && it.step == Step::Finished),
                "the backup holds the bucket of cluster {}; restore it, or use another backup",
                old.source
            );
        }
        ensure!(old.shape.kv == shape.kv, "its backup has another key-value mode");
        let retention_days = days.unwrap_or(old.retention_days);
        let exists = self.taken.iter().any(|it| it.name == name);
        ensure!(
            retention_days >= old.retention_days || self.args.force,
            "a retention of {retention_days} instead of {} days deletes the older history; confirm \
             with --force",
            old.retention_days
        );
        // A longer retention does not bring back the history that has expired.
        let is_longer = retention_days > old.retention_days;
        let since = match exists {
            true if is_longer => old.earliest(self.now),
            true => old.since,
            false => self.now,
        };
        Ok(Coverage { source, shape, since, retention_days, is_filled: exists && old.is_filled })
    }

    /// Creates the backup of a bucket and the bucket for its history, with their retention.
    #[boxed]
    async fn create_buckets(&self, name: &str, coverage: &Coverage) -> anyhow::Result<()> {
        let (Pair { backup, owner, .. }, days) = (self.pair, coverage.retention_days);
        let (copy, history) = (backup.s3(owner, name)?, backup.s3(owner, &label(name))?);
        create_bucket(&history, None).await?;
        let expiry = format!("<Expiration><Days>{days}</Days></Expiration>");
        configure(&history, "lifecycle", lifecycle(&expiry)).await?;

        create_bucket(&copy, Some(coverage.shape)).await?;
        // The source may have enabled object lock since the first setup. An existing configuration is
        // kept, because it may have a default retention.
        if coverage.shape.has_lock && !has_lock(&copy).await? {
            let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
                        </ObjectLockConfiguration>";
            configure(&copy, "object-lock", lock.to_owned()).await?;
        }
        let expiry = format!(
            "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>\
             <NoncurrentVersionExpiration><NoncurrentDays>{days}</NoncurrentDays>\
             </NoncurrentVersionExpiration>"
        );
        configure(&copy, "lifecycle", lifecycle(&expiry)).await?;
        let tag = format!("<Key>{ENTRY_HISTORY_TAG}</Key><Value>{}</Value>", history.bucket());
        configure(&copy, "tagging", format!("<Tagging><TagSet><Tag>{tag}</Tag></TagSet></Tagging>"))
            .await
    }

    /// Returns a new key for the source. The earlier key is revoked, because an attacker may have it.
    #[boxed]
    async fn create_sender(&self, bucket: &str) -> anyhow::Result<AccessKey> {
        let (backup, account, user) =
            (&self.pair.backup, self.pair.owner.id.as_str(), label(bucket));
        let request = CreateUserRequest { name: user.clone(), ..CreateUserRequest::default() };
        unless(
            ErrorKind::Conflict,
            backup.admin.call(endpoints::CREATE_USER, [account], &request).await,
        )?;
        backup.delete_keys(account, &user).await?;
        let policy = InlinePolicy { name: RULE_ID.to_owned(), document: sender_policy(bucket) };
        let policies = PolicyChanges { put_inline: vec![policy], ..PolicyChanges::default() };
        let request = SetUserRequest { enabled: Some(true), policies };
        backup.admin.call(endpoints::SET_USER, [account, &user], &request).await?;
        let settings = SetAccessKeyRequest { name: Some(user.clone()), ..<_>::default() };
        let request = CreateAccessKeyRequest { user: Some(user), settings, ..<_>::default() };
        backup.create_key(account, &request).await
    }

    #[boxed]
    async fn protect(&self, bucket: &BucketInfo, key: &AccessKey) -> anyhow::Result<Coverage> {
        let (Pair { local, backup, inventory, .. }, name) = (self.pair, bucket.name.as_str());
        let client = local.s3(key, name)?;
        let coverage = self.plan(name, shape_of(&client, bucket).await?).await?;
        inventory.set_coverage(name, &coverage).await?;
        self.create_buckets(name, &coverage).await?;

        let (target, key) = (label(name), &self.create_sender(name).await?);
        let new = NewTarget { name: &target, source: name, cluster: backup, bucket: name, key };
        let arn = local.put_target(new).await?;
        set_rule(&client, RULE_ID, &replication_rule(RULE_ID, &arn)).await?;
        let report = local.admin.call(endpoints::BUCKET_REPLICATION, [name], &()).await?;
        let state = report.replications.into_iter().find(|it| it.target == target);
        if let Some(state) = state.filter(|it| it.mode != Some(ReplicationMode::Exact)) {
            let (url, cause) = (&backup.addresses.s3_url, state.last_error.unwrap_or_default());
            bail!("this cluster's nodes cannot replicate to {url}: {cause}");
        }
        Ok(coverage)
    }

    /// Waits for the copy of a bucket. Its history starts when it is first complete.
    #[boxed]
    async fn fill(&self, bucket: &str, mut coverage: Coverage) -> anyhow::Result<Protected> {
        let Pair { local, inventory, .. } = self.pair;
        let state = await_backlog(local, bucket, &label(bucket)).await?;
        ensure!(
            matches!(state.condition, Condition::CaughtUp | Condition::Replicating),
            "the backup is incomplete: {}",
            state.last_error.unwrap_or_default()
        );
        let now = local.clock.wall().0 / 1_000;
        if !coverage.is_filled {
            (coverage.since, coverage.is_filled) = (now, true);
            inventory.set_coverage(bucket, &coverage).await?;
        }
        Ok(Protected {
            bucket: bucket.to_owned(),
            retention_days: coverage.retention_days,
            earliest_unix_ms: coverage.earliest(now) * 1_000,
        })
    }

    /// Refuses a mistyped passphrase, which would otherwise be noticed only by a restore.
    #[boxed]
    async fn check_passphrase(&self, passphrase: Option<String>) -> anyhow::Result<()> {
        let Pair { local, inventory, .. } = self.pair;
        let earlier = inventory.export_at(self.now).await?.filter(|_| !self.args.force);
        let Some(file) = earlier else { return Ok(()) };
        let request =
            RestoreRequest { file, passphrase, on_conflict: OnConflict::Keep, dry_run: true };
        let plan = local.admin.call(endpoints::IMPORT_CLUSTER, [], &request).await;
        let failure =
            "the passphrase does not open the backup's last export; to change it, add --force";
        unless(ErrorKind::Invalid, plan)?.map(drop).context(failure)
    }

    async fn protect_as_owner(&self, bucket: &BucketInfo) -> anyhow::Result<Coverage> {
        let (local, owner, loan) = (&self.pair.local, &bucket.owner_id, label(&bucket.name));
        ensure!(owner != OPERATOR_OWNER_ID, "it has no owner; run 'quorate bucket set-owner'");
        let result = self.protect(bucket, &local.borrow_key(owner, &loan).await?).await;
        local.delete_keys(owner, &loan).await?;
        result
    }
}

#[boxed]
pub(super) async fn run(
    pair: &Pair,
    args: &SetupArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let Pair { local, backup, inventory, .. } = pair;
    let request = ExportRequest { passphrase: Some(args.pair.passphrase()?) };
    let export = async || local.admin.call_verbatim(endpoints::EXPORT_CLUSTER, [], &request).await;
    // An unusable passphrase must stop the command before it changes anything.
    export().await?;
    let mut buckets = local.buckets().await?;
    for name in &args.buckets {
        let bucket = buckets.iter().find(|it| it.name == *name);
        bucket.with_context(|| {
            format!("bucket '{name}' does not exist; see 'quorate bucket list'")
        })?;
    }
    buckets.retain(|it| args.buckets.is_empty() || args.buckets.contains(&it.name));

    let (now, taken) = (local.clock.wall().0 / 1_000, backup.buckets().await?);
    let (setup, mut summary) = (Setup { pair, args, now, taken }, Summary::default());
    inventory.create().await?;
    setup.check_passphrase(request.passphrase.clone()).await?;
    let mut started = Vec::new();
    for bucket in &buckets {
        show(&format!("Setting up the backup of {}.", bucket.name));
        match setup.protect_as_owner(bucket).await {
            Ok(coverage) => started.push((&bucket.name, coverage)),
            Err(error) => summary.fail(&bucket.name, &error),
        }
    }
    // The export must include the new rules, because an import pauses expiry only where it finds one.
    let file = export().await?;
    inventory.add_export(now, &file).await?;
    summary.omitted = file.omitted;
    show("Waiting for the copies. After an interruption, repeat the command.");
    for (bucket, coverage) in started {
        match setup.fill(bucket, coverage).await {
            Ok(protected) => summary.protected.push(protected),
            Err(error) => summary.fail(bucket, &error),
        }
    }
    let is_complete = summary.failed.is_empty() && summary.omitted.is_empty();
    Ok(Report::formatted(output, &summary, render)?.exit(if is_complete {
        Exit::Ok
    } else {
        Exit::Failed
    }))
}
