//! The `quorate backup setup` command, which prepares the backup and gives the cluster its plan.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use serde::Serialize;

use quorate_admin::admin_api::{BucketInfo, ErrorKind, ExportRequest, endpoints};
use quorate_base::codec::Md5;
use quorate_macros::boxed;
use quorate_network::xml::Xml;
use quorate_registry::backup::{COPY_PREFIX, HISTORY_BUCKET, INVENTORY_BUCKET, backup_label};
use quorate_registry::settings::KvMode;
use quorate_sync::archive::{ArchiveError, Manifest};
use quorate_sync::backup::{BackupState, BackupStatus, ExistingCopy, SetBackupRequest};
use quorate_sync::bucket_replication::exact::ENTRY_HISTORY_TAG;

use crate::OutputFormat;
use crate::bucket::parse_byte_limit;
use crate::report::{Exit, Report};
use crate::table::{Table, format_time};
use crate::terminal::escape;

use super::archive::{PATIENCE, PENDING, POLL_INTERVAL, PROGRESS_INTERVAL, save};
use super::cluster::{AccessKey, BucketShape, configure, create_bucket, unless};
use super::inventory::{Coverage, Source, Step};
use super::status::describe_exposure;
use super::{Pair, PairArgs, show};

const RETENTION_DAYS_DEFAULT: u32 = 30;
/// The number of copies that get the name of their source. The sender's policy must list them.
const NAMED_COPIES_MAX: usize = 48;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum CopiesArg {
    On,
    Off,
}

#[derive(Args, Debug)]
pub(crate) struct SetupArgs {
    /// Buckets to add to the backup [default: all present and future buckets]
    buckets: Vec<String>,
    /// Number of days for which the backup keeps replaced and deleted data [default: the current
    /// retention, or 30]
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..=36_500))]
    retention_days: Option<u32>,
    /// Limit of the uploads to the archive per second, such as 2MiB, or none [default: the current limit, or
    /// none]
    #[arg(long, value_name = "BYTES", value_parser = parse_byte_limit)]
    bandwidth: Option<u64>,
    /// Whether a second cluster also gets a readable exact copy of each versioned bucket, which takes as much
    /// space again [default: the current choice, or on]
    #[arg(long, value_enum, value_name = "STATE")]
    copies: Option<CopiesArg>,
    /// Confirm that this cluster replaces the one that wrote the archive, so that restores choose its state
    #[arg(long)]
    replace: bool,
    /// Change the passphrase, which uploads everything again, or shorten the retention although that deletes
    /// history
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
    /// The reason that the cluster's key can erase the archive.
    erasable: Option<String>,
    /// The steps that are left to the operator.
    remarks: Vec<String>,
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
    text.extend(summary.remarks.iter().map(|it| format!("{it}\n")));
    text.extend(summary.erasable.as_deref().map(describe_exposure));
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
    /// The cluster's backup before this command.
    before: BackupStatus,
}

impl Setup<'_> {
    fn is_named(&self, bucket: &str) -> bool {
        self.args.buckets.is_empty() || self.args.buckets.iter().any(|it| it == bucket)
    }

    fn has_copies(&self) -> bool {
        let current = self.before.destination.is_none() || self.before.has_copies;
        self.pair.backup.cluster.is_some()
            && self.args.copies.map_or(current, |it| it == CopiesArg::On)
    }

    /// Refuses to hide another cluster's archive at a provider, where that cluster would not notice.
    async fn check_succession(&self) -> anyhow::Result<()> {
        if self.args.replace || self.pair.backup.provided.is_none() {
            return Ok(());
        }
        let mut history = self.pair.backup.history(None).await?;
        ensure!(
            history.select(&self.before.lineage) || history.names().next().is_none(),
            "the bucket has the archive of another cluster, which restores would no longer choose; use another \
             bucket, or confirm with --replace that this cluster replaces the other"
        );
        Ok(())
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

    /// Returns whether this cluster has restored a bucket from an archive under its own name.
    fn has_restored(&self) -> bool {
        self.before.restores.iter().any(|it| it.bucket == it.from)
    }

    /// Returns the source of a backup without an inventory.
    fn provided_source(&self) -> Source {
        let id = self.pair.backup.provided_id();
        let current = self.before.retention_days.filter(|_| self.before.id == id);
        let retention_days = self.args.retention_days.or(current).unwrap_or(RETENTION_DAYS_DEFAULT);
        Source { id, cluster: self.pair.local.id.clone(), since: 0, retention_days }
    }

    /// Returns the new record of the source, unless the backup belongs to another cluster.
    #[boxed]
    async fn source(&self) -> anyhow::Result<Source> {
        let Pair { local, inventory, .. } = self.pair;
        if self.pair.backup.provided.is_some() {
            return Ok(self.provided_source());
        }
        let (old, cluster) = (inventory.source().await?, local.id.clone());
        let first = self.coverages.first().map(|it| &it.1.source);
        if let Some(other) =
            old.as_ref().map(|it| &it.cluster).or(first).filter(|it| **it != cluster)
        {
            let mut is_successor = self.has_restored();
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
        let default = retention_days;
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

    /// Returns the retention that a recorded copy will have.
    fn days_of(&self, (copy, old): &(String, Coverage), copies: &[ExistingCopy]) -> u32 {
        let is_changed = self.args.buckets.is_empty()
            || copies.iter().any(|it| it.copy == *copy && self.is_named(&it.bucket));
        self.args.retention_days.filter(|_| is_changed).unwrap_or(old.retention_days)
    }

    /// Returns the retention of the archive, whose settings a restore of any copy needs.
    fn archive_days(&self, source: &Source, copies: &[ExistingCopy]) -> u32 {
        self.coverages
            .iter()
            .map(|it| self.days_of(it, copies))
            .fold(source.retention_days, u32::max)
    }

    /// Refuses a retention that deletes history, and a mistyped passphrase, which only a restore would
    /// otherwise notice.
    #[boxed]
    async fn check(
        &self,
        passphrase: &str,
        source: &Source,
        copies: &[ExistingCopy],
    ) -> anyhow::Result<()> {
        for coverage @ (copy, old) in &self.coverages {
            let days = self.days_of(coverage, copies);
            ensure!(
                days >= old.retention_days,
                "a retention of {days} instead of {} days deletes the older history of {copy}; confirm with --force",
                old.retention_days
            );
        }
        let (days, old) = (
            self.archive_days(source, copies),
            self.before.retention_days.filter(|_| self.before.id == source.id),
        );
        ensure!(
            Some(days) >= old,
            "a retention of {days} instead of {} days deletes the older history of the archive; confirm with --force",
            old.unwrap_or(0)
        );
        let failure =
            "the passphrase does not open the backup's last settings; to change it, add --force";
        let snapshot = match self.pair.history().await?.open(passphrase, None).await {
            Err(ArchiveError::Passphrase) => bail!(failure),
            Err(error) if error.is_transient() => return Err(error.into()),
            opened => opened.ok().flatten(),
        };
        if let Some(snapshot) = snapshot {
            let owner = Manifest::read(&snapshot.provider, &snapshot.commit)
                .await
                .map(|it| it.export.cluster_id);
            let other = owner.ok().filter(|it| {
                *it != source.cluster && self.pair.backup.provided.is_some() && !self.has_restored()
            });
            return other.map_or(Ok(()), |it| Err(anyhow!("the backup holds the buckets of cluster {it}; restore it, or use another bucket")));
        }
        let manifest = if self.pair.backup.provided.is_none() {
            self.pair.inventory.latest_manifest().await?
        } else {
            None
        };
        let Some(manifest) = manifest else { return Ok(()) };
        let opened = self.pair.preview((manifest.export, None), passphrase.to_owned()).await;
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
        if !self.has_copies() {
            return Ok(None);
        }
        let current = status.buckets.iter().find(|it| it.bucket == bucket.name && it.is_exact);
        let current = current.and_then(|it| Some((it.copy.clone()?, it.is_exact)));
        // The source must not gain access to other buckets of the backup by naming them.
        let is_recorded = |copy: &str| self.coverages.iter().any(|it| it.0 == copy);
        let current =
            current.filter(|(copy, _)| copy.starts_with(COPY_PREFIX) || is_recorded(copy));
        if let Some(known) = current.or(self.restored_copy(bucket).await?.filter(|it| it.1)) {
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

    /// Creates the buckets of the backup, and returns the key for the cluster.
    async fn admit(&self, source: &Source, named: &[&ExistingCopy]) -> anyhow::Result<AccessKey> {
        let backup = &self.pair.backup;
        if let Some((_, key)) = &backup.provided {
            return backup.create_archive().await.map(|()| key.clone());
        }
        let named_copies = Vec::from_iter(named.iter().map(|it| it.copy.clone()));
        self.prepare(source, named).await?;
        backup.create_archive().await?;
        backup.put_user(INVENTORY_BUCKET, backup.sender_statements(&named_copies)).await
    }

    /// Prepares the backup, and returns the record of the source after the cluster has its plan.
    #[boxed]
    async fn start(&self, passphrase: String) -> anyhow::Result<Source> {
        let (Pair { local, backup, .. }, source) = (self.pair, self.source().await?);
        let mut status = self.before.clone();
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
            self.check(&passphrase, &source, &copies).await?;
        }
        self.check_succession().await?;
        let named: Vec<_> = copies
            .iter()
            .filter(|it| it.copy == it.bucket && !it.copy.starts_with(COPY_PREFIX))
            .collect();
        let key = self.admit(&source, &named).await?;
        let request = SetBackupRequest {
            id: source.id.clone(),
            url: backup.addresses.s3_url.clone(),
            region: backup.addresses.region.clone(),
            access_key_id: key.id,
            secret_access_key: key.secret,
            ca_pem: backup.addresses.ca_pem()?,
            accepts_exact: self.has_copies(),
            archive_bucket: backup.provided.as_ref().map(|it| it.0.clone()),
            retention_days: Some(self.archive_days(&source, &copies)),
            bandwidth: self.args.bandwidth.or(self.before.bandwidth).filter(|it| *it > 0),
            passphrase,
            chosen,
            copies,
        };
        local.admin.call(endpoints::SET_BACKUP, [], &request).await.map(|_| source)
    }

    /// Waits until every bucket is complete or keeps failing, and the archive says so.
    #[boxed]
    async fn wait(&self) -> anyhow::Result<BackupStatus> {
        let (admin, clock) = (&self.pair.local.admin, &self.pair.local.addresses.environment.clock);
        let [mut advanced, mut shown] = [clock.monotonic(); 2];
        loop {
            let (status, now) = (admin.get(endpoints::GET_BACKUP).await?, clock.monotonic());
            ensure!(status.destination.is_some(), "the backup was stopped");
            let count = |state| {
                status.buckets.iter().filter(|it| it.state.without_following() == state).count()
            };
            let complete = count(BackupState::Complete);
            if count(BackupState::Copying) > 0 {
                advanced = now;
            }
            if complete == status.buckets.len() || now.since(advanced) >= PATIENCE {
                break;
            }
            if now.since(shown) >= PROGRESS_INTERVAL {
                let pending: u64 = status.buckets.iter().map(|it| it.pending).sum();
                show(&format!(
                    "Complete buckets: {complete} of {}. Pending changes: {pending}.",
                    status.buckets.len()
                ));
                shown = now;
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        let (mut status, is_saved) = save(admin, PENDING, None).await?;
        if !is_saved {
            status.settings_problem.get_or_insert("the backup has not saved them".to_owned());
        }
        Ok(status)
    }

    /// Adds the operator's steps for the archive, and returns the time of its first commit.
    #[boxed]
    async fn finish_archive(&self, days: u32, summary: &mut Summary) -> anyhow::Result<u64> {
        summary.remarks.extend(self.pair.backup.expire_deleted_files(days).await?);
        let history = self.pair.history().await?;
        let Some(last) = history.names().next_back() else { return Ok(0) };
        let earlier = BTreeSet::from_iter(
            history.names().map(|it| &it.lineage).filter(|it| **it != last.lineage),
        );
        summary.remarks.extend(earlier.into_iter().map(|it| {
            format!("The earlier history in archive/*/{}/ is not continued by this cluster. Delete it when no cluster writes or needs it.", escape(it))
        }));
        let first = history
            .names()
            .find(|it| it.lineage == last.lineage)
            .map_or(0, |it| it.time.0 / 1_000 + 1);
        Ok(Coverage { since: first, retention_days: days, ..<_>::default() }
            .earliest(self.pair.now()))
    }

    #[boxed]
    async fn finish(&self, source: &Source, status: BackupStatus) -> anyhow::Result<Summary> {
        let mut summary = Summary {
            omitted: status.settings_problem.into_iter().collect(),
            erasable: status.erasable,
            ..<_>::default()
        };
        let archive_days = status.retention_days.unwrap_or(source.retention_days);
        let archived_since = self.finish_archive(archive_days, &mut summary).await?;
        let is_used =
            |copy: &String| status.buckets.iter().any(|it| it.copy.as_ref() == Some(copy));
        summary.unused =
            self.coverages.iter().map(|it| it.0.clone()).filter(|it| !is_used(it)).collect();
        if self.args.copies.is_none() && status.buckets.iter().any(|it| it.is_exact) {
            summary.remarks.push("Versioned buckets are in the archive and in exact copies; --copies off ends the copies.".to_owned());
        }
        for state in status.buckets {
            let Some(copy) =
                state.copy.filter(|_| state.state.without_following() == BackupState::Complete)
            else {
                summary.failed.push(Failure {
                    bucket: state.bucket,
                    error: state.problem.unwrap_or_default(),
                });
                continue;
            };
            let (mut earliest, mut retention_days) = (archived_since, archive_days);
            if state.is_exact {
                let days = self.args.retention_days.filter(|_| self.is_named(&state.bucket));
                let coverage = self.pair.retain(source, &copy, days).await?;
                let copied = coverage.earliest(self.pair.now()).max(coverage.filled.unwrap_or(0));
                (earliest, retention_days) = (earliest.min(copied), coverage.retention_days);
            }
            summary.protected.push(Protected {
                bucket: state.bucket,
                retention_days,
                earliest_unix_ms: earliest * 1_000,
            });
        }
        if self.pair.backup.provided.is_none() {
            self.pair.retain_shared(source).await?;
        }
        Ok(summary)
    }
}

#[boxed]
pub(super) async fn run(
    pair: &Pair,
    args: &SetupArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    let passphrase = args.pair.access.passphrase()?;
    // An unusable passphrase must stop the command before it changes anything.
    let request = ExportRequest { passphrase: Some(passphrase.clone()) };
    pair.local.admin.call_verbatim(endpoints::EXPORT_CLUSTER, [], &request).await?;
    let buckets = pair.local.buckets().await?;
    for name in &args.buckets {
        let is_known = buckets.iter().any(|it| it.name == *name);
        ensure!(is_known, "bucket '{name}' does not exist; see 'quorate bucket list'");
    }
    let coverages =
        if pair.backup.provided.is_none() { pair.inventory.coverages().await? } else { Vec::new() };
    let setup = Setup {
        pair,
        args,
        buckets,
        coverages,
        before: pair.local.admin.get(endpoints::GET_BACKUP).await?,
    };
    let source = setup.start(passphrase).await?;
    show("Waiting for the copies. After an interruption, repeat the command.");
    let summary = setup.finish(&source, setup.wait().await?).await?;
    let is_complete = summary.failed.is_empty() && summary.omitted.is_empty();
    let exit = if is_complete { Exit::Ok } else { Exit::Failed };
    Ok(Report::formatted(output, &summary, render)?.exit(exit))
}
