//! The `quorate backup setup` command, which prepares the backup and gives the cluster its plan.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::Args;
use serde::Serialize;

use quorate_admin::admin_api::{BucketInfo, ErrorKind, ExportRequest, endpoints};
use quorate_base::codec::Md5;
use quorate_macros::boxed;
use quorate_network::xml::Xml;
use quorate_registry::backup::{COPY_PREFIX, HISTORY_BUCKET, INVENTORY_BUCKET, backup_label};
use quorate_registry::settings::KvMode;
use quorate_sync::backup::{BackupState, BackupStatus, ExistingCopy, SetBackupRequest};
use quorate_sync::bucket_replication::exact::ENTRY_HISTORY_TAG;

use crate::OutputFormat;
use crate::report::{Exit, Report};
use crate::table::{Table, format_time};
use crate::terminal::escape;

use super::cluster::{BucketShape, configure, create_bucket, unless};
use super::inventory::{Coverage, Source, Step};
use super::{Pair, PairArgs, show};

const RETENTION_DAYS_DEFAULT: u32 = 30;
/// The number of copies that get the name of their source. The sender's policy must list them.
const NAMED_COPIES_MAX: usize = 48;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which the command waits while all unfinished copies fail.
const PATIENCE: Duration = Duration::from_secs(12);

#[derive(Args, Debug)]
pub(crate) struct SetupArgs {
    /// Buckets to add to the backup [default: all present and future buckets]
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
    /// The reasons that the backup lacks settings.
    omitted: Vec<String>,
    /// The copies that receive no changes.
    unused: Vec<String>,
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
    for problem in &summary.omitted {
        let _ = writeln!(text, "FAILED settings: {}", escape(problem));
    }
    for copy in &summary.unused {
        let _ = writeln!(
            text,
            "The backup's bucket {} has no source now. Delete it when you no longer need it.",
            escape(copy)
        );
    }
    text + "Keep the passphrase and the file of --backup away from this cluster. A restore needs both.\n\
            Next: run 'quorate backup test' regularly\n"
}

struct Setup<'a> {
    pair: &'a Pair,
    args: &'a SetupArgs,
    /// The local buckets.
    buckets: Vec<BucketInfo>,
    /// The records of the backup's copies.
    coverages: Vec<(String, Coverage)>,
}

impl Setup<'_> {
    fn is_named(&self, bucket: &str) -> bool {
        self.args.buckets.is_empty() || self.args.buckets.iter().any(|it| it == bucket)
    }

    /// Returns the copy from which `bucket` was restored under its own name.
    async fn restored_copy(&self, bucket: &BucketInfo) -> anyhow::Result<Option<(String, bool)>> {
        let found = self.pair.inventory.restoration(&self.pair.local, &bucket.name).await?;
        let own = found.filter(|it| it.from == bucket.name && it.id == Some(bucket.id));
        let Some(own) = own else { return Ok(None) };
        ensure!(
            own.step == Step::Finished,
            "bucket {} is being restored; finish that first",
            own.from
        );
        Ok(Some(own.copy.unwrap_or((own.from, true))))
    }

    /// Returns the new record of the source, unless the backup belongs to another cluster.
    #[boxed]
    async fn source(&self) -> anyhow::Result<Source> {
        let Pair { local, inventory, .. } = self.pair;
        let (old, cluster) = (inventory.source().await?, local.id.clone());
        let first = self.coverages.first().map(|it| &it.1.source);
        if let Some(other) =
            old.as_ref().map(|it| &it.cluster).or(first).filter(|it| **it != cluster)
        {
            let mut is_successor = false;
            for bucket in &self.buckets {
                is_successor |= self.restored_copy(bucket).await?.is_some();
            }
            ensure!(
                is_successor,
                "the backup holds the buckets of cluster {other}; restore it, or use another backup"
            );
        }
        let unique = format!("{cluster}/{}", local.addresses.environment.clock.wall().0);
        let (id, retention_days) =
            (hex::encode(Md5::of(unique.as_bytes())), self.args.retention_days);
        let new = Source {
            id,
            cluster,
            since: 0,
            retention_days: retention_days.unwrap_or(RETENTION_DAYS_DEFAULT),
        };
        let Some(old) = old else { return Ok(new) };
        let default = retention_days.filter(|_| self.args.buckets.is_empty());
        let kept =
            Coverage { since: old.since, retention_days: old.retention_days, ..<_>::default() };
        let since = if default > Some(old.retention_days) {
            kept.earliest(self.pair.now())
        } else {
            old.since
        };
        Ok(Source {
            since,
            id: old.id,
            retention_days: default.unwrap_or(old.retention_days),
            ..new
        })
    }

    /// Refuses a retention that deletes history, and a mistyped passphrase, which only a restore would
    /// otherwise notice.
    #[boxed]
    async fn check(&self, passphrase: &str, copies: &[ExistingCopy]) -> anyhow::Result<()> {
        for (copy, old) in &self.coverages {
            let is_changed = self.args.buckets.is_empty()
                || copies.iter().any(|it| it.copy == *copy && self.is_named(&it.bucket));
            let days =
                self.args.retention_days.filter(|_| is_changed).unwrap_or(old.retention_days);
            ensure!(
                days >= old.retention_days,
                "a retention of {days} instead of {} days deletes the older history of {copy}; confirm with --force",
                old.retention_days
            );
        }
        let Some(manifest) = self.pair.inventory.latest_manifest().await? else { return Ok(()) };
        let opened = self.pair.preview(manifest.export, passphrase.to_owned()).await;
        let failure =
            "the passphrase does not open the backup's last settings; to change it, add --force";
        unless(ErrorKind::Invalid, opened)?.map(drop).context(failure)
    }

    /// Returns the copy that `bucket` already has, or should have under its own name.
    #[boxed]
    async fn copy_for(
        &self,
        bucket: &BucketInfo,
        status: &BackupStatus,
        free: &mut usize,
    ) -> anyhow::Result<Option<(String, bool)>> {
        let current = status.buckets.iter().find(|it| it.bucket == bucket.name);
        let current = current.and_then(|it| Some((it.copy.clone()?, it.is_exact)));
        // The source must not gain access to other buckets of the backup by naming them.
        let is_recorded = |copy: &str| self.coverages.iter().any(|it| it.0 == copy);
        let current =
            current.filter(|(copy, _)| copy.starts_with(COPY_PREFIX) || is_recorded(copy));
        if let Some(known) = current.or(self.restored_copy(bucket).await?) {
            return Ok(Some(known));
        }
        let (Pair { local, backup, .. }, name) = (self.pair, &bucket.name);
        let is_own =
            |it: &Coverage| it.source == local.id && it.bucket.is_none_or(|id| id == bucket.id);
        if let Some((_, recorded)) = self.coverages.iter().find(|it| it.0 == *name) {
            return Ok(is_own(recorded).then(|| (name.clone(), true)));
        }
        let Some(cluster) = backup.cluster.as_ref().filter(|_| *free > 0) else { return Ok(None) };
        let is_versioned = status.versioned.contains(name);
        let is_reserved = name.starts_with(INVENTORY_BUCKET) || name == HISTORY_BUCKET;
        let found = cluster.admin.json(endpoints::GET_BUCKET.operation, &[name]).await;
        if is_reserved || !is_versioned || unless(ErrorKind::NotFound, found)?.is_some() {
            return Ok(None);
        }
        *free -= 1;
        Ok(Some((name.clone(), true)))
    }

    /// Creates the inventory, the history of entries, and the copies that the source may not create.
    #[boxed]
    async fn prepare(&self, source: &Source, named: &[&ExistingCopy]) -> anyhow::Result<()> {
        let Pair { backup, inventory, .. } = self.pair;
        let mut tagging = Xml::document("Tagging");
        tagging
            .open("TagSet")
            .open("Tag")
            .text("Key", ENTRY_HISTORY_TAG)
            .text("Value", HISTORY_BUCKET);
        let tagging = tagging.finish();
        if inventory.source().await?.is_none() && backup.cluster.is_some() {
            let is_taken = backup.s3(HISTORY_BUCKET)?.head_bucket().await.is_ok();
            ensure!(
                !is_taken,
                "the backup has a bucket {HISTORY_BUCKET} that this command did not create; delete it"
            );
        }
        create_bucket(&inventory.0, BucketShape::locked(KvMode::default())).await?;
        inventory.set_source(source).await?;
        if backup.cluster.is_some() {
            create_bucket(&backup.s3(HISTORY_BUCKET)?, BucketShape::default()).await?;
            configure(&inventory.0, "tagging", tagging.clone()).await?;
        }
        for bucket in self.buckets.iter().filter(|it| named.iter().any(|copy| copy.copy == it.name))
        {
            let recorded = self.coverages.iter().find(|it| it.0 == bucket.name).map(|it| &it.1);
            if recorded.is_none() {
                let retention_days = self.args.retention_days.unwrap_or(source.retention_days);
                let (source, id) = (source.cluster.clone(), Some(bucket.id));
                let new = Coverage { source, bucket: id, retention_days, ..Coverage::default() };
                inventory.set_coverage(&bucket.name, &new).await?;
            }
            let client = backup.s3(&bucket.name)?;
            create_bucket(&client, BucketShape::locked(bucket.kv)).await?;
            match recorded.and_then(|it| it.shape) {
                // Such a copy has a history bucket and a user of its own.
                Some(_) => backup.remove_user(&backup_label(&bucket.name)).await?,
                None => configure(&client, "tagging", tagging.clone()).await?,
            }
        }
        Ok(())
    }

    /// Prepares the backup, and returns the record of the source after the cluster has its plan.
    #[boxed]
    async fn start(&self, passphrase: String) -> anyhow::Result<Source> {
        let (Pair { local, backup, .. }, source) = (self.pair, self.source().await?);
        let mut status = local.admin.get(endpoints::GET_BACKUP).await?;
        status.buckets.retain(|_| status.id == source.id);
        let earlier =
            if status.destination.is_some() { status.chosen.clone() } else { Some(Vec::new()) };
        let mut chosen = earlier.filter(|_| !self.args.buckets.is_empty());
        if let Some(names) = &mut chosen {
            names.retain(|it| !self.args.buckets.contains(it));
            names.extend(self.args.buckets.iter().cloned());
        }
        let taken = self.coverages.iter().filter(|it| !it.0.starts_with(COPY_PREFIX)).count();
        let (mut copies, mut free) = (Vec::new(), NAMED_COPIES_MAX.saturating_sub(taken));
        for bucket in self
            .buckets
            .iter()
            .filter(|it| chosen.as_ref().is_none_or(|all| all.contains(&it.name)))
        {
            let found = self.copy_for(bucket, &status, &mut free).await?;
            copies.extend(found.map(|(copy, is_exact)| ExistingCopy {
                bucket: bucket.name.clone(),
                copy,
                is_exact,
            }));
        }
        if !self.args.force {
            self.check(&passphrase, &copies).await?;
        }
        let named: Vec<_> = copies
            .iter()
            .filter(|it| it.copy == it.bucket && !it.copy.starts_with(COPY_PREFIX))
            .collect();
        self.prepare(&source, &named).await?;
        let named: Vec<_> = named.iter().map(|it| it.copy.clone()).collect();
        let key = backup.put_user(INVENTORY_BUCKET, backup.sender_statements(&named)).await?;
        let request = SetBackupRequest {
            id: source.id.clone(),
            url: backup.addresses.s3_url.clone(),
            region: backup.addresses.region.clone(),
            access_key_id: key.id,
            secret_access_key: key.secret,
            ca_pem: backup.addresses.ca_pem()?,
            accepts_exact: backup.cluster.is_some(),
            passphrase,
            chosen,
            copies,
        };
        local.admin.call(endpoints::SET_BACKUP, [], &request).await.map(|_| source)
    }

    /// Returns whether the backup's manifest calls all complete copies complete.
    async fn is_described(&self, status: &BackupStatus) -> anyhow::Result<bool> {
        let Some(manifest) = self.pair.inventory.latest_manifest().await? else { return Ok(false) };
        let mut complete = status.buckets.iter().filter(|it| it.state == BackupState::Complete);
        Ok(status.settings_unix_ms.is_some()
            && complete.all(|it| manifest.buckets.get(&it.bucket).is_some_and(|it| it.is_complete)))
    }

    /// Waits until every copy is complete or keeps failing.
    #[boxed]
    async fn wait(&self) -> anyhow::Result<BackupStatus> {
        let (admin, clock) = (&self.pair.local.admin, &self.pair.local.addresses.environment.clock);
        let [mut advanced, mut shown] = [clock.monotonic(); 2];
        loop {
            let (mut status, now) = (admin.get(endpoints::GET_BACKUP).await?, clock.monotonic());
            ensure!(status.destination.is_some(), "the backup was stopped");
            let count = |state| status.buckets.iter().filter(|it| it.state == state).count();
            let (copying, complete) = (count(BackupState::Copying), count(BackupState::Complete));
            if copying > 0 {
                advanced = now;
            }
            if complete == status.buckets.len() && self.is_described(&status).await? {
                return Ok(status);
            }
            if now.since(advanced) >= PATIENCE {
                if !self.is_described(&status).await? {
                    status
                        .settings_problem
                        .get_or_insert("the backup has no current manifest".to_owned());
                }
                return Ok(status);
            }
            if now.since(shown) >= PROGRESS_INTERVAL {
                let states = admin.get(endpoints::REPLICATION).await?.replications;
                let own = states.iter().filter(|it| it.target == backup_label(&it.bucket));
                let pending: u64 = own.map(|it| it.pending).sum();
                show(&format!(
                    "Complete buckets: {complete} of {}. Pending changes: {pending}.",
                    status.buckets.len()
                ));
                shown = now;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    #[boxed]
    async fn finish(&self, source: &Source, status: BackupStatus) -> anyhow::Result<Summary> {
        let mut summary =
            Summary { omitted: status.settings_problem.into_iter().collect(), ..<_>::default() };
        let is_used =
            |copy: &String| status.buckets.iter().any(|it| it.copy.as_ref() == Some(copy));
        summary.unused =
            self.coverages.iter().map(|it| it.0.clone()).filter(|it| !is_used(it)).collect();
        for state in status.buckets {
            let Some(copy) = state.copy.filter(|_| state.state == BackupState::Complete) else {
                summary.failed.push(Failure {
                    bucket: state.bucket,
                    error: state.problem.unwrap_or_default(),
                });
                continue;
            };
            let days = self.args.retention_days.filter(|_| self.is_named(&state.bucket));
            let coverage = self.pair.retain(source, &copy, days).await?;
            let earliest = coverage.earliest(self.pair.now()).max(coverage.filled.unwrap_or(0));
            let (bucket, retention_days) = (state.bucket, coverage.retention_days);
            summary.protected.push(Protected {
                bucket,
                retention_days,
                earliest_unix_ms: earliest * 1_000,
            });
        }
        self.pair.retain_shared(source).await.map(|()| summary)
    }
}

#[boxed]
pub(super) async fn run(
    pair: &Pair,
    args: &SetupArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let passphrase = args.pair.passphrase()?;
    // An unusable passphrase must stop the command before it changes anything.
    let request = ExportRequest { passphrase: Some(passphrase.clone()) };
    pair.local.admin.call_verbatim(endpoints::EXPORT_CLUSTER, [], &request).await?;
    let buckets = pair.local.buckets().await?;
    for name in &args.buckets {
        let is_known = buckets.iter().any(|it| it.name == *name);
        ensure!(is_known, "bucket '{name}' does not exist; see 'quorate bucket list'");
    }
    let setup = Setup { pair, args, buckets, coverages: pair.inventory.coverages().await? };
    let source = setup.start(passphrase).await?;
    show("Waiting for the copies. After an interruption, repeat the command.");
    let summary = setup.finish(&source, setup.wait().await?).await?;
    let is_complete = summary.failed.is_empty() && summary.omitted.is_empty();
    let exit = if is_complete { Exit::Ok } else { Exit::Failed };
    Ok(Report::formatted(output, &summary, render)?.exit(exit))
}
