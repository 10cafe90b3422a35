//! The `quorate backup restore` command.

use std::fmt::Write as _;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use serde::Serialize;

use quorate_admin::admin_api::{BucketInfo, DEFAULT_ACCOUNT, ErrorKind, endpoints};
use quorate_base::types::{ByteCount, Cut, counted};
use quorate_macros::boxed;
use quorate_registry::backup::backup_label;
use quorate_sync::backup::{Manifest, ManifestBucket};
use quorate_sync::bucket_replication::ResyncRequest;

use crate::report::{Exit, Report};
use crate::restore::point_in_time;
use crate::table::format_time;
use crate::terminal::escape_lines;
use crate::{OutputFormat, export};

use super::cluster::{BucketShape, create_bucket, unless};
use super::contents::{Contents, Survey};
use super::expiry::{self, Expiry};
use super::inventory::{Restoration, Step};
use super::transfer::Transfer;
use super::{Pair, PairArgs, show};

/// The lag up to which the date of a change is trusted without asking, in seconds.
const LAG_SECONDS_MAX: u64 = 10;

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
    /// Count a change from before --to only if the backup had received it by this time [default: refuse
    /// if that matters]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    arrived_by: Option<String>,
    /// Enable the lifecycle rules that a finished restore has paused
    #[arg(long, conflicts_with = "dry_run")]
    resume_lifecycle: bool,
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
    #[serde(flatten)]
    survey: Survey,
    #[serde(skip)]
    source: ManifestBucket,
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
    /// The buckets whose copies were not known to be complete at that time.
    incomplete: Vec<String>,
    /// The time of the source's last report, if that was long before the time to restore.
    silent_since: Option<String>,
}

fn render_jobs(summary: &Summary, verb: &str) -> String {
    let (Summary { to, .. }, mut text) = (summary, String::new());
    if let Some(time) = &summary.settings_from {
        let _ = writeln!(text, "{verb} the settings, identities and keys of {time}.");
    }
    for Job { bucket, state, survey, .. } in &summary.buckets {
        let (versions, bytes) = (counted(survey.versions, "version"), ByteCount(survey.bytes));
        let _ = writeln!(
            text,
            "{verb} {} at {to} as bucket {bucket}: {versions}, {bytes}.",
            state.from
        );
    }
    if let Some(time) = &summary.silent_since {
        let _ = writeln!(
            text,
            "Warning: the source stopped reporting after {time}, so later changes may be missing."
        );
    }
    for name in &summary.without_backup {
        let _ = writeln!(text, "Warning: {name} has no backup from that time.");
    }
    for name in &summary.incomplete {
        let _ = writeln!(
            text,
            "Warning: {name} may lack data, because its copy was incomplete or lagged then."
        );
    }
    text
}

fn render(summary: &Summary) -> String {
    let (to, verb) = (&summary.to, if summary.dry_run { "Would restore" } else { "Restored" });
    let mut text = render_jobs(summary, verb);
    for job in &summary.buckets {
        let Some(Expiry { current, noncurrent, bytes, examples }) = &job.state.expiry else {
            continue;
        };
        let _ = writeln!(
            text,
            "The paused lifecycle rules of {} would remove {} and {} ({}) at once{}{}.\n\
             Next: to enable them, repeat the command with --to '{to}' --resume-lifecycle",
            job.bucket,
            counted(*current, "current object"),
            counted(*noncurrent, "noncurrent version"),
            ByteCount(*bytes),
            if examples.is_empty() { "" } else { ", starting with " },
            examples.join(", "),
        );
    }
    text += &match (summary.dry_run, &summary.settings_from) {
        (true, _) => format!("Next: repeat the command with --to '{to}' and without --dry-run\n"),
        (false, Some(_)) => {
            "Next: replace exposed keys, and run 'quorate backup setup'\n".to_owned()
        }
        (false, None) => "The bucket's other settings were not restored.\n".to_owned(),
    };
    escape_lines(&text).to_string()
}

struct Restore<'a> {
    pair: &'a Pair,
    args: &'a RestoreArgs,
    cut: Cut,
}

impl Restore<'_> {
    fn contents<'c>(&'c self, bucket: &'c ManifestBucket, state: &Restoration) -> Contents<'c> {
        Contents {
            backup: &self.pair.backup,
            bucket,
            cut: Cut { time: state.to, arrived_by: state.arrived_by },
        }
    }

    /// Returns the state of a new restore, or of the interrupted one that has created `bucket`.
    #[boxed]
    async fn state_of(
        &self,
        from: &str,
        bucket: Option<&BucketInfo>,
    ) -> anyhow::Result<Restoration> {
        let Cut { time: to, arrived_by } = self.cut;
        let new = Restoration { from: from.to_owned(), to, arrived_by, ..Restoration::default() };
        let Some(bucket) = bucket else { return Ok(new) };
        let earlier = self.earlier_restore(bucket).await?.filter(|it| it.from == from);
        let earlier = earlier.with_context(|| {
            format!("bucket {} exists; restore beside it with '{from} --as NAME'", bucket.name)
        })?;
        if earlier.id.is_none() {
            return Ok(new);
        }
        ensure!(
            earlier.copy.is_some() || earlier.step == Step::Finished,
            "bucket {} is from an unfinished restore of an earlier release; finish it with that release, \
             or delete the bucket",
            bucket.name
        );
        ensure!(
            earlier.to == to
                && (self.args.arrived_by.is_none() || earlier.arrived_by == arrived_by),
            "bucket {} is from a restore to another time; resume it with only --to '{}', or restore \
             beside it with '{from} --as NAME'",
            bucket.name,
            format_time(earlier.to * 1_000)
        );
        Ok(earlier)
    }

    /// Returns the job for one bucket, or the reason that the backup does not have it.
    #[boxed]
    async fn plan(
        &self,
        from: &str,
        source: &ManifestBucket,
        existing: &[BucketInfo],
    ) -> anyhow::Result<Result<Job, String>> {
        let coverage = self.pair.inventory.coverage(&source.copy).await?;
        let earliest = coverage.map_or(0, |it| it.earliest(self.pair.now()));
        if self.cut.time < earliest {
            return Ok(Err(format!("its backup starts at {}", format_time(earliest * 1_000))));
        }
        let bucket = self.args.new_name.as_deref().unwrap_or(from).to_owned();
        let mut state = self.state_of(from, existing.iter().find(|it| it.name == bucket)).await?;
        state.copy = Some((source.copy.clone(), source.is_exact));
        let contents = self.contents(source, &state);
        if !contents.exists().await? {
            return Ok(Err(format!(
                "its copy {} is missing, or is newer than that time",
                source.copy
            )));
        }
        let survey = contents.versions()?.survey().await?;
        if survey.late > 0 && self.args.arrived_by.is_none() && state.id.is_none() {
            bail!(
                "the backup of {from} received {} from before that time only later, until {}; either \
                 replication lagged, or an attacker forged the dates\n\
                 Next: add --arrived-by with that time to trust them, or with a time before the attack",
                counted(survey.late, "change"),
                format_time(survey.last_arrival * 1_000)
            );
        }
        Ok(Ok(Job { bucket, state, survey, source: source.clone() }))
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

    #[boxed]
    async fn plan_all(&self, manifest: &Manifest, summary: &mut Summary) -> anyhow::Result<()> {
        let existing = self.pair.local.buckets().await?;
        if let Some(name) = &self.args.bucket {
            let source = manifest.buckets.get(name);
            let source = source
                .with_context(|| format!("the backup has no bucket '{name}' from that time"))?;
            let job = self.plan(name, source, &existing).await?;
            summary
                .buckets
                .push(job.map_err(|cause| anyhow!("cannot restore bucket {name}: {cause}"))?);
            return Ok(());
        }
        for entry in &manifest.export.contents {
            let Some(name) = entry.strip_prefix("bucket ") else { continue };
            let job = match manifest.buckets.get(name) {
                Some(source) => self.plan(name, source, &existing).await?.ok(),
                None => None,
            };
            summary.without_backup.extend(job.is_none().then(|| entry.clone()));
            summary.buckets.extend(job);
        }
        summary.without_backup.extend(manifest.export.omitted.iter().cloned());
        summary.settings_from = Some(format_time(manifest.export.created_unix_ms));
        Ok(())
    }

    /// Returns the buckets whose copies were incomplete or lagged at that time. A cut link is reported
    /// only by a later manifest, or by the source itself.
    #[boxed]
    async fn incomplete(&self, jobs: &[Job]) -> anyhow::Result<Vec<String>> {
        let status = self.pair.local.admin.get(endpoints::GET_BACKUP).await?;
        let later =
            self.pair.inventory.latest_manifest().await?.map(|it| it.buckets).unwrap_or_default();
        let has_lagged = |source: &ManifestBucket| {
            let reported = later
                .values()
                .chain([source])
                .filter(|it| it.copy == source.copy)
                .map(|it| &it.gaps);
            let local = status.buckets.iter().filter(|it| it.copy.as_ref() == Some(&source.copy));
            reported.chain(local.map(|it| &it.gaps)).any(|it| it.contains(self.cut.time))
        };
        let incomplete = jobs.iter().filter(|it| !it.source.is_complete || has_lagged(&it.source));
        Ok(incomplete.map(|it| it.state.from.clone()).collect())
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

    #[boxed]
    async fn advance(&self, transfer: &Transfer<'_>, job: &mut Job) -> anyhow::Result<()> {
        let (pair, ManifestBucket { kv, is_versioned, has_lock, .. }) =
            (self.pair, job.source.clone());
        let client = pair.local.addresses.s3(transfer.key, &job.bucket)?;
        if job.state.id.is_none() {
            if self.args.bucket.is_some() {
                create_bucket(&client, BucketShape { kv, is_versioned, has_lock }).await?;
            }
            let bucket = pair.local.buckets().await?.into_iter().find(|it| it.name == job.bucket);
            let bucket = bucket.context("the bucket was not created")?;
            (job.state.id, job.state.quota) = (Some(bucket.id), bucket.quota);
            self.record(job, Step::Planned).await?;
        }
        pair.lift_obstacles(&client, &mut job.state).await?;
        if job.state.step == Step::Planned {
            let copied = transfer.copy_objects().await?;
            show(&format!("{}: copied and verified {}.", job.bucket, counted(copied, "version")));
            self.record(job, Step::Copied).await?;
        }
        transfer.disconnect().await?;
        let entries = transfer.copy_entries().await?;
        show(&format!("{}: verified {}.", job.bucket, counted(entries, "key-value key")));
        if self.args.bucket.is_none() {
            let now = pair.local.addresses.environment.clock.wall();
            job.state.expiry = expiry::preview(&client, &job.source.expiry, now).await?;
        }
        pair.return_obstacles(&client, &job.state).await?;
        // Replicas are not replicated onward, so this cluster's own backup would miss them.
        let status = pair.local.admin.get(endpoints::GET_BACKUP).await?;
        if status.buckets.iter().any(|it| it.bucket == job.bucket && it.is_exact) {
            let request = ResyncRequest { target: Some(backup_label(&job.bucket)) };
            let resync =
                pair.local.admin.call(endpoints::RESYNC_REPLICATION, [&job.bucket], &request);
            unless(ErrorKind::NotFound, resync.await)?;
        }
        Ok(())
    }

    #[boxed]
    async fn restore(&self, job: &mut Job) -> anyhow::Result<()> {
        let (pair, into, source) = (self.pair, job.bucket.clone(), job.source.clone());
        let (owner, loan) = (self.owner_of(job).await?, backup_label(&format!("{into}/restore")));
        let key = pair.local.borrow_key(&owner, &loan).await?;
        let transfer =
            Transfer { pair, contents: self.contents(&source, &job.state), into: &into, key: &key };
        let result = match job.state.step {
            Step::Finished => {
                job.state.expiry = None;
                expiry::resume(&pair.local.addresses.s3(&key, &into)?, &source.expiry).await
            }
            _ => self.advance(&transfer, job).await,
        };
        // A failed restore must leave neither a rule nor a key behind.
        let released = [transfer.disconnect().await, pair.local.delete_keys(&owner, &loan).await];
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
    let parse = |text: &str| point_in_time::parse_at(text, pair.now());
    let (time, arrived_by) = (parse(&args.to)?, args.arrived_by.as_deref().map(parse).transpose()?);
    // The state at the end of the current second is not known yet.
    if time == pair.now() {
        pair.local.addresses.environment.clock.sleep(std::time::Duration::from_secs(1)).await;
    }
    let cut = Cut { time, arrived_by: arrived_by.unwrap_or(time + LAG_SECONDS_MAX) };
    let (restore, to) = (Restore { pair, args, cut }, format_time(time * 1_000));
    let manifest = pair.inventory.manifest(Some(time)).await?.with_context(|| {
        format!(
            "the backup has nothing from {to}; it starts at its setup, and ends with its retention"
        )
    })?;
    let mut summary = Summary { to: to.clone(), dry_run: args.dry_run, ..Summary::default() };
    restore.plan_all(&manifest, &mut summary).await?;
    summary.incomplete = restore.incomplete(&summary.buckets).await?;
    let is_outdated = manifest.renewed_by.is_some_and(|it| it < time);
    summary.silent_since = is_outdated.then(|| format_time(manifest.export.created_unix_ms));
    let is_open = |job: &Job| job.state.step != Step::Finished;
    let has_preview = summary.buckets.iter().any(|it| it.state.expiry.is_some());
    ensure!(
        !args.resume_lifecycle || (has_preview && !summary.buckets.iter().any(is_open)),
        "--resume-lifecycle needs a finished restore that has shown what its paused rules would remove"
    );
    let mut import = None;
    if args.bucket.is_none() && !args.resume_lifecycle {
        let (plan, request) = pair.preview(manifest.export, args.pair.passphrase()?).await?;
        show(export::render_entries(&plan).trim_end());
        import = Some(request);
    }
    if !args.dry_run {
        let resume = format!("repeat the command with --to '{to}'");
        show(&format!(
            "{}To resume after an interruption, {resume}.",
            render_jobs(&summary, "Restoring")
        ));
        for job in summary.buckets.iter_mut().filter(|it| it.state.step == Step::Planned) {
            restore.record(job, Step::Planned).await?;
        }
        if let Some(request) = &import {
            pair.local.admin.call(endpoints::IMPORT_CLUSTER, [], request).await?;
        }
        let is_due =
            |it: &&mut Job| is_open(it) || (args.resume_lifecycle && it.state.expiry.is_some());
        for job in summary.buckets.iter_mut().filter(is_due) {
            let failure = format!("cannot restore bucket {} (to resume, {resume})", job.bucket);
            restore.restore(job).await.context(failure)?;
        }
    }
    let is_complete =
        summary.without_backup.is_empty() && summary.incomplete.is_empty() && !is_outdated;
    let exit = if is_complete { Exit::Ok } else { Exit::Warn };
    Ok(Report::formatted(output, &summary, render)?.exit(exit))
}
