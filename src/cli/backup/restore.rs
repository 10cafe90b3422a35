//! The `quorate backup restore` command.

use std::fmt::Write as _;

use anyhow::{Context as _, ensure};
use clap::Args;
use serde::Serialize;

use quorate_admin::admin_api::{
    BucketInfo, DEFAULT_ACCOUNT, RestoreRequest, SetBucketRequest, endpoints,
};
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_registry::OnConflict;
use quorate_registry::settings::Quota;

use crate::report::{Exit, Report};
use crate::restore::point_in_time;
use crate::table::format_time;
use crate::{OutputFormat, export};

use super::cluster::create_bucket;
use super::copy::Transfer;
use super::inventory::{Coverage, Restoration, Step, label};
use super::{Pair, PairArgs, show};

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// Bucket to restore without its settings [default: all buckets, with the settings, identities
    /// and keys]
    bucket: Option<String>,
    /// Time to return to, such as "2 hours ago" or 2026-03-01T14:05:00Z; a time without an offset is
    /// local
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: String,
    /// Name of the restored bucket, which must not exist [default: the original name]
    #[arg(long = "as", value_name = "NAME", requires = "bucket")]
    new_name: Option<String>,
    /// Account that owns the restored bucket [default: the owner of the bucket with the original name,
    /// or the root account]
    #[arg(long, requires = "bucket")]
    account: Option<String>,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) pair: PairArgs,
}

/// One bucket of a plan.
#[derive(Serialize)]
struct Job {
    bucket: String,
    #[serde(flatten)]
    state: Restoration,
    #[serde(skip)]
    coverage: Coverage,
}

#[derive(Default, Serialize)]
struct Summary {
    to: String,
    dry_run: bool,
    /// The time of the restored settings; `None` if only a bucket is restored.
    settings_from: Option<String>,
    buckets: Vec<Job>,
    /// The buckets and entries of the registry of which the backup has nothing from that time.
    without_backup: Vec<String>,
    /// The buckets whose first copy is not known to have finished.
    incomplete: Vec<String>,
}

fn render(summary: &Summary) -> String {
    let (Summary { to, .. }, mut text) = (summary, String::new());
    let verb = if summary.dry_run { "Would restore" } else { "Restored" };
    if let Some(time) = &summary.settings_from {
        let _ = writeln!(text, "{verb} the settings, identities and keys of {time}.");
    }
    for Job { bucket, state, .. } in &summary.buckets {
        let _ = writeln!(text, "{verb} {} at {to} as bucket {bucket}.", state.from);
    }
    for name in &summary.without_backup {
        let _ = writeln!(text, "Warning: {name} has no backup from that time.");
    }
    for name in &summary.incomplete {
        let _ = writeln!(text, "Warning: {name} may lack data, because its setup did not finish.");
    }
    text + &match (summary.dry_run, &summary.settings_from) {
        (true, _) => format!("Next: repeat the command with --to '{to}' and without --dry-run\n"),
        (false, Some(_)) => "Lifecycle rules that delete are disabled.\n\
                             Next: stop the old cluster, replace exposed keys, and run 'quorate backup setup'\n"
            .to_owned(),
        (false, None) => "The bucket has no policy, lifecycle rules or backup yet.\n".to_owned(),
    }
}

struct Restore<'a> {
    pair: &'a Pair,
    args: &'a RestoreArgs,
    /// The second to restore and the current second, in Unix time.
    to: u64,
    now: u64,
}

impl Restore<'_> {
    /// Returns the job for one bucket, or the earliest second of its backup if that is too late.
    #[boxed]
    async fn plan(&self, from: &str, existing: &[BucketInfo]) -> anyhow::Result<Result<Job, u64>> {
        let coverage = self.pair.inventory.coverage(from).await?;
        let coverage = coverage.with_context(|| format!("the backup has no bucket '{from}'"))?;
        if self.to < coverage.earliest(self.now) {
            return Ok(Err(coverage.earliest(self.now)));
        }
        let bucket = self.args.new_name.as_deref().unwrap_or(from).to_owned();
        let (id, quota) = (None, Quota::default());
        let mut state =
            Restoration { from: from.to_owned(), to: self.to, step: Step::Planned, id, quota };
        if let Some(existing) = existing.iter().find(|it| it.name == bucket) {
            let earlier = self.earlier_restore(existing).await?.filter(|it| it.from == from);
            let earlier = earlier.with_context(|| {
                format!("bucket {bucket} exists; restore beside it with '{from} --as NAME'")
            })?;
            ensure!(
                earlier.to == self.to || earlier.step == Step::Planned,
                "bucket {bucket} is from a restore to another time; resume it with --to '{}', or \
                 restore beside it with '{from} --as NAME'",
                format_time(earlier.to * 1_000)
            );
            state = Restoration { to: self.to, ..earlier };
        }
        Ok(Ok(Job { bucket, state, coverage }))
    }

    /// Returns the restore that has created `bucket`. One that stopped before it could record the ID
    /// has stored nothing yet.
    #[boxed]
    async fn earlier_restore(&self, bucket: &BucketInfo) -> anyhow::Result<Option<Restoration>> {
        let Pair { local, inventory, .. } = self.pair;
        let Some(earlier) = inventory.restoration(local, &bucket.name).await? else {
            return Ok(None);
        };
        let is_own = match earlier.id {
            Some(id) => id == bucket.id,
            None => {
                let details =
                    local.admin.json(endpoints::GET_BUCKET.operation, &[&bucket.name]).await?;
                details["holds"]["objects"] == 0
            }
        };
        Ok(is_own.then_some(earlier))
    }

    /// Plans all buckets, and returns the request that restores the registry, if it is wanted.
    #[boxed]
    async fn plan_all(&self, summary: &mut Summary) -> anyhow::Result<Option<RestoreRequest>> {
        let Pair { local, inventory, .. } = self.pair;
        let (names, existing) = (inventory.buckets().await?, local.buckets().await?);
        if let Some(name) = &self.args.bucket {
            summary.buckets.push(self.plan(name, &existing).await?.map_err(|earliest| {
                anyhow::anyhow!("the backup of {name} starts at {}", format_time(earliest * 1_000))
            })?);
            return Ok(None);
        }
        let file = inventory.export_at(self.to).await?;
        let file = file.context("the backup has no settings from that time; name a bucket")?;
        for entry in &file.contents {
            let Some(name) = entry.strip_prefix("bucket ") else { continue };
            match names.iter().any(|it| it == name) {
                true => match self.plan(name, &existing).await? {
                    Ok(job) => summary.buckets.push(job),
                    Err(_) => summary.without_backup.push(entry.clone()),
                },
                false => summary.without_backup.push(entry.clone()),
            }
        }
        summary.without_backup.extend(file.omitted.iter().cloned());
        summary.settings_from = Some(format_time(file.created_unix_ms));
        let passphrase = Some(self.args.pair.passphrase()?);
        Ok(Some(RestoreRequest { file, passphrase, on_conflict: OnConflict::Keep, dry_run: true }))
    }

    #[boxed]
    async fn owner_of(&self, job: &Job) -> anyhow::Result<String> {
        let buckets = self.pair.local.buckets().await?;
        let owner = |name: &str| Some(buckets.iter().find(|it| it.name == name)?.owner_id.clone());
        let owner = owner(&job.bucket).or(self.args.account.clone()).or(owner(&job.state.from));
        Ok(owner.unwrap_or_else(|| DEFAULT_ACCOUNT.to_owned()))
    }

    async fn record(&self, job: &mut Job, step: Step) -> anyhow::Result<()> {
        job.state.step = step;
        self.pair.inventory.set_restoration(&self.pair.local, &job.bucket, &job.state).await
    }

    async fn set_quota(&self, bucket: &str, quota: Quota) -> anyhow::Result<()> {
        let (max_bytes, max_objects) = (quota.bytes.or(Some(0)), quota.objects.or(Some(0)));
        let request = SetBucketRequest { level: None, class: None, max_bytes, max_objects };
        self.pair.local.admin.call(endpoints::SET_BUCKET, [bucket], &request).await.map(drop)
    }

    /// Records the new bucket, and lifts its quota, because a backup can be larger than its source.
    #[boxed]
    async fn claim(&self, transfer: &Transfer<'_>, job: &mut Job) -> anyhow::Result<()> {
        let local = &self.pair.local;
        if self.args.bucket.is_some() {
            create_bucket(&local.s3(transfer.key, &job.bucket)?, Some(job.coverage.shape)).await?;
        }
        if job.state.id.is_none() {
            let bucket = local.buckets().await?.into_iter().find(|it| it.name == job.bucket);
            let bucket = bucket.context("the bucket was not created")?;
            (job.state.id, job.state.quota) = (Some(bucket.id), bucket.quota);
            self.record(job, Step::Planned).await?;
        }
        self.set_quota(&job.bucket, Quota::default()).await
    }

    #[boxed]
    async fn advance(&self, transfer: &Transfer<'_>, job: &mut Job) -> anyhow::Result<()> {
        self.claim(transfer, job).await?;
        if job.state.step == Step::Planned {
            let copied = transfer.copy().await?;
            show(&format!("{}: copied and verified {}.", job.bucket, counted(copied, "version")));
            self.record(job, Step::Copied).await?;
        }
        transfer.disconnect().await?;
        transfer.rewind(self.to).await?;
        self.set_quota(&job.bucket, job.state.quota).await
    }

    #[boxed]
    async fn restore(&self, job: &mut Job) -> anyhow::Result<()> {
        let (pair, from, into) = (self.pair, job.state.from.clone(), job.bucket.clone());
        let (owner, loan) = (self.owner_of(job).await?, label(&format!("{into}/restore")));
        let key = pair.local.borrow_key(&owner, &loan).await?;
        let transfer = Transfer { pair, from: &from, into: &into, key: &key };
        transfer.suspend_source().await?;
        let result = self.advance(&transfer, job).await;
        // A failed restore must neither stop the backup nor leave a rule or a key behind.
        let released = [
            transfer.resume_source().await,
            transfer.disconnect().await,
            pair.local.delete_keys(&owner, &loan).await,
        ];
        result?;
        released.into_iter().collect::<anyhow::Result<()>>()?;
        self.record(job, Step::Finished).await
    }
}

#[boxed]
pub(super) async fn run(
    pair: &Pair,
    args: &RestoreArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let (now, to) = (pair.local.clock.wall().0 / 1_000, point_in_time::parse_now(&args.to)?);
    let (restore, time) = (Restore { pair, args, to, now }, format_time(to * 1_000));
    let mut summary = Summary { to: time.clone(), dry_run: args.dry_run, ..Summary::default() };
    let mut import = restore.plan_all(&mut summary).await?;
    if let Some(request) = &import {
        let plan = pair.local.admin.call(endpoints::IMPORT_CLUSTER, [], request).await?;
        show(export::render_entries(&plan).trim_end());
    }
    if !args.dry_run {
        let resume = format!("repeat the command with --to '{time}'");
        show(&format!("To resume after an interruption, {resume}."));
        for job in summary.buckets.iter_mut().filter(|it| it.state.step == Step::Planned) {
            restore.record(job, Step::Planned).await?;
        }
        if let Some(request) = &mut import {
            request.dry_run = false;
            pair.local.admin.call(endpoints::IMPORT_CLUSTER, [], request).await?;
        }
        for job in summary.buckets.iter_mut().filter(|it| it.state.step != Step::Finished) {
            let failure = format!("cannot restore bucket {} (to resume, {resume})", job.bucket);
            restore.restore(job).await.context(failure)?;
        }
    }
    let unfilled = summary.buckets.iter().filter(|it| !it.coverage.is_filled);
    summary.incomplete = unfilled.map(|it| it.state.from.clone()).collect();
    let is_complete = summary.without_backup.is_empty() && summary.incomplete.is_empty();
    let exit = if is_complete { Exit::Ok } else { Exit::Warn };
    Ok(Report::formatted(output, &summary, render)?.exit(exit))
}
