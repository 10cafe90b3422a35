//! The `quorate backup restore` command.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use clap::Args;

use quorate_admin::admin_api::endpoints;
use quorate_base::env::UnixMillis;
use quorate_base::types::{Cut, with_causes};
use quorate_macros::boxed;
use quorate_registry::{RestoreAction, RestoredEntry};
use quorate_sync::archive::{ArchivedBucket, History, Manifest, Snapshot};
use quorate_sync::restore::{
    RestoreBackupRequest, RestoreMode, RestoreState, RestoreStatus, RestoredBucket,
};

use crate::report::Report;
use crate::restore::point_in_time;
use crate::table::format_time;
use crate::{OutputFormat, export};

use super::archive::{PATIENCE, PENDING, ensure_unrivalled, prompt_cut, save};
use super::archive_restore::{doubts, follow};
use super::copy_restore::{Job, Restore, copy_doubts};
use super::inventory::Step;
use super::restore_summary::{Summary, render, render_jobs};
use super::{Pair, PairArgs, show};

/// The value of `--to` for the last saved state.
const LATEST: &str = "latest";
const REVOKED: &str = "access that was revoked later may return";

#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    /// Bucket to restore [default: all buckets, with the identities and keys]
    pub(super) bucket: Option<String>,
    /// Time to return to, such as "2 hours ago" or 2026-03-01T14:05:00Z, or latest for the last saved state; a
    /// time without an offset is local
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    to: String,
    /// Name of the restored bucket, which must not exist [default: the original name]
    #[arg(long = "as", value_name = "NAME", requires = "bucket")]
    pub(super) new_name: Option<String>,
    /// Account that owns the restored bucket [default: its original owner]
    #[arg(long, requires = "bucket")]
    pub(super) account: Option<String>,
    /// Restore only the keys that start with this text
    #[arg(long, requires = "bucket")]
    pub(super) prefix: Option<String>,
    /// Bring the missing current objects and entries back into the existing bucket
    #[arg(long, requires = "bucket", conflicts_with = "new_name")]
    pub(super) in_place: bool,
    /// With --in-place, also overwrite changed keys and delete later ones; with --as, accept that policies of
    /// identities do not restrict the new name
    #[arg(long)]
    force: bool,
    /// Count a change from before --to only if the backup had received it by this time [default: 10
    /// seconds after --to]
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub(super) arrived_by: Option<String>,
    /// Bring back the keys, identities and rights that were revoked after --to, for example by an attacker
    #[arg(long, conflicts_with = "in_place")]
    undo_revocations: bool,
    /// Read the exact copy of each bucket that has one, instead of the archive; the command must keep running
    #[arg(long, conflicts_with_all = ["prefix", "in_place"])]
    from_copy: bool,
    /// Enable the lifecycle rules that a finished restore has paused
    #[arg(long, conflicts_with = "dry_run")]
    resume_lifecycle: bool,
    /// Show the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) pair: PairArgs,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Check,
    Apply,
}

/// The backup at the time to restore.
struct Past {
    cut: Cut,
    manifest: Manifest,
    /// The commit, unless version 0.4.0 wrote the backup of that time.
    snapshot: Option<Snapshot>,
    /// The last commit, if it is another one.
    later: Option<Snapshot>,
    /// The path of that commit, after those at which the lineages in between ended.
    later_commits: Vec<String>,
    /// The last commits with the buckets that were deleted later, and their names.
    last_commits: BTreeMap<String, Vec<String>>,
    /// The reason that later revocations may be unknown.
    doubt: Option<String>,
    /// Whether a lineage that the restore omits was written last.
    has_successor: bool,
}

/// Returns the reason that the revocations of some lineage do not apply. A time that version 0.4.0 saved has no
/// `snapshot`, and is compared only with the `later` one.
fn unread_lineages(
    history: &History,
    snapshot: Option<&Snapshot>,
    later: Option<&Snapshot>,
) -> Option<String> {
    let (first, last) = history.names().next().zip(later.filter(|_| snapshot.is_none()))?;
    (first.lineage != last.name.lineage)
        .then(|| "only the last of several lineages was compared".to_owned())
}

impl RestoreArgs {
    async fn cut(&self, pair: &Pair) -> anyhow::Result<Option<Cut>> {
        let parse = |text: &str| point_in_time::parse_at(text, pair.now());
        let time = Some(self.to.as_str()).filter(|it| *it != LATEST).map(parse).transpose()?;
        let arrived_by = self.arrived_by.as_deref().map(parse).transpose()?;
        ensure!(time.is_some() || arrived_by.is_none(), "--arrived-by needs a time for --to");
        // The state at the end of the current second is not known yet.
        if time == Some(pair.now()) {
            pair.local.addresses.environment.clock.sleep(std::time::Duration::from_secs(1)).await;
        }
        Ok(time
            .map(prompt_cut)
            .map(|it| Cut { arrived_by: arrived_by.unwrap_or(it.arrived_by), ..it }))
    }

    #[boxed]
    async fn past(&self, pair: &Pair) -> anyhow::Result<Past> {
        let (cut, passphrase) = (self.cut(pair).await?, self.pair.access.passphrase()?);
        // Only a later commit shows that an earlier one was still complete.
        let status = pair.local.admin.get(endpoints::GET_BACKUP).await?;
        if status.destination.is_some()
            && cut.is_some_and(|it| status.saved_unix_ms < Some((it.time + 3) * 1_000))
        {
            save(&pair.local.admin, PENDING, Some(PATIENCE)).await?;
        }
        let history = pair.history().await?;
        let snapshot = match self.resumed(pair).await? {
            Some(time) => history.until(time).open(&passphrase, None).await?,
            None => history.open(&passphrase, cut).await?,
        };
        snapshot.iter().try_for_each(|it| ensure_unrivalled(&history, it))?;
        let is_last = history.names().next_back() == snapshot.as_ref().map(|it| &it.name);
        let later = if is_last { Ok(None) } else { history.open(&passphrase, None).await };
        let (later, doubt) = match later {
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(error) => (None, Some(error.to_string())),
            Ok(later) => {
                let doubt = later.as_ref().and_then(|it| it.doubts.first().cloned());
                (later, doubt)
            }
        };
        let doubt = doubt.or_else(|| unread_lineages(&history, snapshot.as_ref(), later.as_ref()));
        let is_wanted = |name: &str| self.bucket.as_ref().is_none_or(|it| it == name);
        let both = later.as_ref().zip(snapshot.as_ref());
        let later_commits =
            both.map(|(later, it)| history.ends_between(&it.name, &later.name)).unwrap_or_default();
        let last_commits =
            both.map(|(later, it)| later.deletions_since(it, &is_wanted)).unwrap_or_default();
        let cut = cut.or(snapshot.as_ref().map(|it| prompt_cut(it.name.time.0 / 1_000)));
        let cut =
            cut.context("the backup has no archive; for one of version 0.4.0, --to needs a time")?;
        let manifest = match &snapshot {
            Some(it) => Some(Manifest::read(&it.provider, &it.commit).await?),
            None if pair.backup.provided.is_some() => None,
            None => pair.inventory.manifest(Some(cut.time)).await?,
        };
        let to = format_time(cut.time * 1_000);
        let missing = || {
            format!(
                "the backup has nothing from {to}; it starts at its setup, and ends with its retention"
            )
        };
        Ok(Past {
            cut,
            manifest: manifest.with_context(missing)?,
            snapshot,
            later,
            later_commits,
            last_commits,
            doubt,
            has_successor: history.hides_successor,
        })
    }

    /// Returns the time of the commit that `latest` meant when the restore began, since that causes new ones.
    async fn resumed(&self, pair: &Pair) -> anyhow::Result<Option<UnixMillis>> {
        if self.to != LATEST {
            return Ok(None);
        }
        let mut restores = pair.local.admin.get(endpoints::LIST_RESTORES).await?.into_iter();
        let name = self.new_name.as_ref().or(self.bucket.as_ref());
        let own = restores.find(|it| {
            name.map_or(it.with_settings, |name| *name == it.bucket)
                && ((it.is_latest && it.state != RestoreState::Finished) || self.resume_lifecycle)
        });
        Ok(own.map(|it| UnixMillis(it.saved_unix_ms)))
    }

    fn request(
        &self,
        past: &Past,
        buckets: &[RestoredBucket],
        stage: Stage,
    ) -> anyhow::Result<RestoreBackupRequest> {
        Ok(RestoreBackupRequest {
            passphrase: self.pair.access.passphrase()?,
            is_latest: self.to == LATEST,
            later_commits: past.later_commits.clone(),
            last_commits: past.last_commits.clone(),
            undo_revocations: self.undo_revocations,
            buckets: buckets.to_vec(),
            with_settings: self.bucket.is_none(),
            account: self.account.clone(),
            prefix: self.prefix.clone().unwrap_or_default(),
            mode: match (self.in_place, self.force) {
                (false, _) => RestoreMode::New,
                (true, false) => RestoreMode::InPlace,
                (true, true) => RestoreMode::Overwrite,
            },
            force: self.force,
            resume_lifecycle: self.resume_lifecycle,
            dry_run: stage == Stage::Check,
            ..RestoreBackupRequest::default()
        })
    }
}

impl Restore<'_> {
    /// Names the saved identities that do not replace this cluster's own. Those of a repeated restore differ from the
    /// backup by its revocations and its temporary keys.
    #[boxed]
    async fn kept_identities(
        &self,
        entries: &[RestoredEntry],
        copies: &[Job],
    ) -> anyhow::Result<Vec<String>> {
        let restores = self.pair.local.admin.get(endpoints::LIST_RESTORES).await?;
        let is_first = !restores.iter().any(|it| it.with_settings)
            && copies.iter().all(|it| it.state.id.is_none());
        let kept = entries
            .iter()
            .filter(|it| it.action == RestoreAction::Keep && it.entry.starts_with("identities"));
        let kept = kept.filter(|_| is_first || self.args.undo_revocations);
        Ok(kept.map(|it| format!("this cluster keeps its own {}", it.entry)).collect())
    }
}

impl Past {
    /// Returns the last manifest of a backup that version 0.4.0 began.
    #[boxed]
    async fn later_manifest(&self, pair: &Pair) -> anyhow::Result<Option<Manifest>> {
        match &self.later {
            Some(it) => Ok(Some(Manifest::read(&it.provider, &it.commit).await?)),
            None => pair.inventory.manifest(None).await,
        }
    }

    /// Returns whether `bucket` comes from its exact copy, which can be complete before the archive is.
    fn prefers_copy(&self, bucket: &ArchivedBucket, args: &RestoreArgs) -> bool {
        let is_unfilled = bucket.saved_until.0 == 0 && args.prefix.is_none() && !args.in_place;
        let copy = self.manifest.buckets.get(&bucket.name);
        copy.is_some_and(|it| args.from_copy || (it.is_complete && is_unfilled))
    }

    /// Fills `summary` with the plan, and returns the buckets that come from the archive.
    #[boxed]
    async fn plan(
        &self,
        restore: &Restore<'_>,
        summary: &mut Summary,
    ) -> anyhow::Result<Vec<RestoredBucket>> {
        let (Restore { pair, args, .. }, export) = (restore, &self.manifest.export);
        let mut names = Vec::from_iter(args.bucket.as_deref());
        if args.bucket.is_none() {
            names.extend(export.contents.iter().filter_map(|it| it.strip_prefix("bucket ")));
            summary.settings_from = Some(format_time(export.created_unix_ms));
        }
        let mut archived = Vec::new();
        for bucket in self
            .snapshot
            .iter()
            .flat_map(|it| &it.commit.buckets)
            .filter(|it| names.contains(&it.name.as_str()) && !self.prefers_copy(it, args))
        {
            let (from, into) =
                (bucket.name.clone(), args.new_name.clone().unwrap_or_else(|| bucket.name.clone()));
            let saved_unix_ms = self.snapshot.as_ref().map_or(0, |it| it.name.time.0);
            summary.archived.push(RestoreStatus {
                bucket: into.clone(),
                from: from.clone(),
                saved_unix_ms,
                items: bucket.items,
                ..<_>::default()
            });
            archived.push(RestoredBucket { from, into });
        }
        names.retain(|name| archived.iter().all(|it| it.from != *name));
        (summary.buckets, summary.without_backup) = restore.plan_all(&self.manifest, names).await?;
        summary
            .without_backup
            .extend(export.omitted.iter().filter(|_| args.bucket.is_none()).cloned());
        if !summary.buckets.is_empty() {
            let later = match &self.later {
                Some(it) if self.snapshot.is_some() => {
                    Manifest::read(&it.provider, &it.commit).await.ok()
                }
                _ => pair.inventory.latest_manifest().await?,
            };
            summary.incomplete = restore
                .incomplete(&summary.buckets, &later.map(|it| it.buckets).unwrap_or_default())
                .await?;
        }
        let is_outdated = self.manifest.renewed_by.is_some_and(|it| it < self.cut.time);
        summary.silent_since = is_outdated.then(|| format_time(export.created_unix_ms));
        if let Some(snapshot) = &self.snapshot {
            let (time, parts) = (
                Some(self.cut.time).filter(|_| args.to != LATEST),
                (!args.in_place, !summary.buckets.is_empty()),
            );
            summary.doubts = doubts(snapshot, time, &archived, parts);
        }
        summary.doubts.extend(summary.buckets.iter().filter_map(|it| it.doubt.clone()));
        let lacks_settings = summary.buckets.iter().filter(|_| !restore.has_settings);
        summary.doubts.extend(lacks_settings.map(|it| {
            format!("bucket {} lacks its policy and other settings, because version 0.4.0 saved it; set any Deny statements again", it.bucket)
        }));
        let withholds = !args.in_place && !args.undo_revocations;
        if self.has_successor && (withholds || args.to == LATEST) {
            summary.doubts.push("this restore omits a later lineage, which was written last, with its changes and revocations".to_owned());
        }
        let doubt = self.doubt.iter().filter(|_| withholds);
        summary.doubts.extend(doubt.map(|it| format!("{REVOKED}: {it}")));
        Ok(archived)
    }

    /// Imports the settings and starts the restores of `archived`, or only checks and shows that.
    #[boxed]
    async fn start(
        &self,
        restore: &Restore<'_>,
        archived: &[RestoredBucket],
        summary: &mut Summary,
        stage: Stage,
    ) -> anyhow::Result<()> {
        let (Restore { pair, args, .. }, dry_run) = (restore, stage == Stage::Check);
        let has_settings = args.bucket.is_none() && !args.resume_lifecycle;
        let single =
            summary.buckets.iter().filter(|_| args.bucket.is_some() && self.snapshot.is_some());
        let copies = Vec::from_iter(
            single
                .map(|it| RestoredBucket { from: it.state.from.clone(), into: it.bucket.clone() }),
        );
        let settings = match &self.snapshot {
            _ if !has_settings && archived.is_empty() && copies.is_empty() => return Ok(()),
            Some(snapshot) => {
                let request =
                    RestoreBackupRequest { copies, ..args.request(self, archived, stage)? };
                let started = pair.start_restore(snapshot, request).await?;
                summary.doubts.extend(started.doubt.filter(|_| dry_run));
                started.settings
            }
            None => {
                let preview = async |later| {
                    let files = (self.manifest.export.clone(), later);
                    pair.preview(files, args.pair.access.passphrase()?).await
                };
                let withholding = async {
                    let later = if args.undo_revocations {
                        None
                    } else {
                        self.later_manifest(pair).await?
                    };
                    preview(later.map(|it| it.export)).await
                };
                // An attacker may have written the later one, and must not be able to prevent the restore.
                let (plan, request) = match Box::pin(withholding).await {
                    Ok(checked) => checked,
                    Err(error)
                        if dry_run || summary.doubts.iter().any(|it| it.starts_with(REVOKED)) =>
                    {
                        summary.doubts.extend(dry_run.then(|| format!("{REVOKED}: {error:#}")));
                        Box::pin(preview(None)).await?
                    }
                    Err(error) => return Err(error),
                };
                if dry_run
                    && request
                        .later
                        .as_ref()
                        .is_some_and(|it| it.cluster_id != request.file.cluster_id)
                {
                    summary
                        .doubts
                        .push(format!("{REVOKED}: another cluster saved the last settings"));
                }
                if !dry_run {
                    pair.local.admin.call(endpoints::IMPORT_CLUSTER, [], &request).await?;
                }
                plan
            }
        };
        summary.withheld.clone_from(&settings.withheld);
        summary.narrowed.clone_from(&settings.narrowed);
        if dry_run && has_settings {
            summary
                .doubts
                .extend(restore.kept_identities(&settings.entries, &summary.buckets).await?);
            show(export::render_entries(&settings).trim_end());
        }
        Ok(())
    }
}

#[boxed]
pub(super) async fn run(
    pair: &Pair,
    args: &RestoreArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let past = args.past(pair).await?;
    let to = if args.to == LATEST { LATEST.to_owned() } else { format_time(past.cut.time * 1_000) };
    let (restore, mut summary) = (
        Restore {
            pair,
            args,
            cut: past.cut,
            has_settings: args.bucket.is_none() || past.snapshot.is_some(),
        },
        Summary {
            to: to.clone(),
            dry_run: args.dry_run,
            in_place: args.in_place,
            ..<_>::default()
        },
    );
    let archived = past.plan(&restore, &mut summary).await?;
    let is_open = |job: &Job| job.state.step != Step::Finished;
    let has_preview =
        !archived.is_empty() || summary.buckets.iter().any(|it| it.state.expiry.is_some());
    ensure!(
        !args.resume_lifecycle || (has_preview && !summary.buckets.iter().any(is_open)),
        "--resume-lifecycle needs a finished restore that has shown what its paused rules would remove"
    );
    if !args.resume_lifecycle && !summary.buckets.iter().any(is_open) {
        let unchecked = |it: &Job| {
            format!("bucket {} was restored earlier, and is not compared again", it.bucket)
        };
        summary.doubts.extend(summary.buckets.iter().map(unchecked));
    }
    past.start(&restore, &archived, &mut summary, Stage::Check).await?;
    if !args.dry_run {
        let resume = format!("repeat the command with --to '{to}'");
        show(&format!(
            "{}To resume after an interruption, {resume}.",
            render_jobs(&summary, "Restoring")
        ));
        for job in summary.buckets.iter_mut().filter(|it| it.state.step == Step::Planned) {
            restore.record(job, Step::Planned).await?;
        }
        past.start(&restore, &archived, &mut summary, Stage::Apply).await?;
        if !archived.is_empty() && !args.resume_lifecycle {
            show("The cluster restores the archived buckets, even if this command ends.");
        }
        let is_due =
            |it: &&mut Job| is_open(it) || (args.resume_lifecycle && it.state.expiry.is_some());
        for job in summary.buckets.iter_mut().filter(is_due) {
            let failure = format!("cannot restore bucket {} (to resume, {resume})", job.bucket);
            let result = restore.restore(job).await.context(failure);
            summary.failed.extend(result.err().map(|it| with_causes(it.as_ref())));
        }
        summary.buckets.retain(|it| !is_open(it));
        if !archived.is_empty() {
            summary.archived = follow(pair, &archived).await?;
            let is_empty = summary.archived.iter().all(|it| it.compared == 0);
            let unmatched = args.prefix.iter().filter(|_| is_empty);
            summary
                .doubts
                .extend(unmatched.map(|it| format!("no key started with {it:?} at that time")));
        }
    }
    summary.doubts.extend(copy_doubts(&summary.buckets, past.snapshot.as_ref()));
    Ok(Report::formatted(output, &summary, render)?.exit(summary.exit()))
}
