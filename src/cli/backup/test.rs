//! The `quorate backup test` command, which reads the latest state of the backup as a restore would.
//!
//! An empty backup is readable, so the command also has the cluster compare each bucket with its copy.

use std::collections::BinaryHeap;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use futures_util::{StreamExt as _, stream};
use http::Method;
use http_body_util::BodyExt as _;
use serde::Serialize;

use quorate_admin::admin_api::endpoints;
use quorate_base::codec::Md5;
use quorate_base::types::{ByteCount, Cut, counted, with_causes};
use quorate_macros::boxed;
use quorate_network::client::s3::{RemoteHead, S3Client, S3Request};
use quorate_registry::backup::backup_label;
use quorate_sync::archive::{ArchiveError, Manifest, ManifestBucket, Snapshot};
use quorate_sync::backup::{BackupStatus, RecordTestRequest};
use quorate_sync::bucket_replication::VerifyReplicasRequest;
use quorate_sync::restore::RestoreBackupRequest;

use crate::report::{Exit, Report};
use crate::table::Table;
use crate::terminal::escape;
use crate::{OutputFormat, replication};

use super::archive::{COMPARED, PENDING, save};
use super::archive_test::ArchiveTest;
use super::contents::Contents;
use super::inventory::Source;
use super::{Pair, PairArgs, show};

/// The number of damaged files that a test reports to the cluster, which finds missing ones by itself.
const DAMAGED_MAX: usize = 500;
const CONCURRENT_READS: usize = 8;
/// The number of versions that a full test reads before it lists more.
const BATCH_VERSIONS: usize = 1_000;

#[derive(Args, Debug)]
pub(crate) struct TestArgs {
    /// Number of random versions, and of entries, to read in each bucket
    #[arg(long, value_name = "COUNT", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    sample: u32,
    /// Read all versions and entries
    #[arg(long, conflicts_with = "sample")]
    all: bool,
    #[command(flatten)]
    pub(super) pair: PairArgs,
}

/// The data that was read from one copy.
#[derive(Default, Serialize)]
pub(super) struct Tested {
    bucket: String,
    /// Whether the data is that of a copy, and not of the archive.
    is_copy: bool,
    pub(super) versions: u64,
    pub(super) entries: u64,
    pub(super) bytes: u64,
    /// The number of versions that only a client's key can decrypt.
    skipped: u64,
}

#[derive(Default, Serialize)]
struct Summary {
    buckets: Vec<Tested>,
    failures: Vec<String>,
    /// The files of the archive that are missing or damaged.
    damaged: Vec<String>,
    #[serde(skip)]
    retention_days: Option<u32>,
    /// Whether this cluster is the source of the backup, and has recorded the result.
    is_recorded: bool,
}

fn render(summary: &Summary) -> String {
    let mut table =
        Table::new(&["Bucket", ">Versions read", ">Entries read", ">Bytes", ">SSE-C skipped"]);
    for it in &summary.buckets {
        let [versions, entries, skipped] =
            [it.versions, it.entries, it.skipped].map(|it| it.to_string());
        table.row([
            format!("{}{}", escape(&it.bucket), if it.is_copy { " (copy)" } else { "" }),
            versions,
            entries,
            ByteCount(it.bytes).to_string(),
            skipped,
        ]);
    }
    let mut text = if summary.buckets.is_empty() { String::new() } else { table.render() };
    text.extend(summary.failures.iter().map(|it| format!("FAILED {}\n", escape(it))));
    if !summary.is_recorded {
        text += "This cluster is not the backup's source, so nothing was compared or recorded.\n";
    }
    text + if summary.failures.is_empty() {
        "The backup has passed the test.\n"
    } else {
        "Next: remove the causes, and repeat the test; 'quorate backup setup' resends missing data\n"
    }
}

/// A version to read. A sample consists of those with the smallest ranks.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    rank: [u8; 16],
    key: String,
    version: String,
    size: u64,
}

/// Reads a version, and returns its size, or `None` if it needs a client's key. The store checks its own
/// checksums, and this function checks the length and an ETag that is a digest.
#[boxed]
async fn read_version(client: &S3Client, candidate: &Candidate) -> anyhow::Result<Option<u64>> {
    let version = Some(candidate.version.as_str()).filter(|it| !it.is_empty());
    let request = S3Request::new(Method::GET, &candidate.key).optional_query("versionId", version);
    let (parts, mut body) = match client.read_stored(request).await {
        Err(error) if error.code() == "InvalidRequest" => return Ok(None),
        response => response?.into_parts(),
    };
    let (head, mut digest, mut length) = (RemoteHead::of(parts.headers)?, Md5::default(), 0);
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(|error| anyhow!("{error}"))?.into_data().unwrap_or_default();
        digest.update(&data);
        length += data.len() as u64;
    }
    ensure!(length == candidate.size, "it has {length} instead of {} bytes", candidate.size);
    let is_digest = head.etag.len() == 32 && head.header("x-amz-server-side-encryption").is_none();
    ensure!(
        !is_digest || head.etag == hex::encode(digest.finish()),
        "its data does not match its ETag"
    );
    Ok(Some(length))
}

impl Tested {
    #[boxed]
    async fn read_versions(
        &mut self,
        client: &S3Client,
        candidates: Vec<Candidate>,
    ) -> anyhow::Result<()> {
        let reads: Vec<_> = candidates.iter().map(|it| read_version(client, it)).collect();
        let mut results =
            stream::iter(reads).buffered(CONCURRENT_READS).zip(stream::iter(&candidates));
        while let Some((result, candidate)) = results.next().await {
            match result.with_context(|| format!("cannot read {:?}", candidate.key))? {
                Some(bytes) => {
                    (self.versions, self.bytes) = (self.versions + 1, self.bytes + bytes)
                }
                None => self.skipped += 1,
            }
        }
        Ok(())
    }

    /// Reads `limit` versions and entries, or all of them.
    #[boxed]
    async fn read(&mut self, contents: Contents<'_>, limit: Option<u32>) -> anyhow::Result<()> {
        let (mut versions, mut chosen) = (contents.versions()?, BinaryHeap::new());
        while let Some(found) = versions.next().await? {
            let (key, version, size) = (found.object.key, found.version_id, found.object.size);
            let rank = Md5::of(format!("{}/{version}/{key}", contents.cut.time).as_bytes());
            chosen.extend((!found.is_delete_marker).then_some(Candidate {
                rank,
                key,
                version,
                size,
            }));
            match limit {
                Some(limit) if chosen.len() > limit as usize => drop(chosen.pop()),
                None if chosen.len() >= BATCH_VERSIONS => {
                    self.read_versions(&versions.client, std::mem::take(&mut chosen).into_vec())
                        .await?;
                    show(&format!("{}: read {}.", self.bucket, counted(self.versions, "version")));
                }
                _ => {}
            }
        }
        self.read_versions(&versions.client, chosen.into_vec()).await?;
        let mut entries = contents.entries().await?;
        while limit.is_none_or(|it| self.entries < it.into())
            && let Some(records) = entries.next_records().await?
        {
            self.entries += records.len() as u64;
        }
        Ok(())
    }
}

/// Checks that the copy of a local bucket lacks nothing but pending changes, and that those advance.
#[boxed]
async fn compare(
    pair: &Pair,
    bucket: &str,
    source: &ManifestBucket,
    args: &TestArgs,
) -> anyhow::Result<()> {
    let (target, deep) = (backup_label(bucket), args.all && source.is_exact);
    let request = VerifyReplicasRequest { target: Some(target.clone()), repair: false, deep };
    for result in replication::verify(&pair.local.admin, bucket, &request).await?.targets {
        if let Some(fault) = result.describe_gap() {
            bail!("{fault}");
        }
    }
    let states =
        pair.local.admin.call(endpoints::BUCKET_REPLICATION, [bucket], &()).await?.replications;
    let own = states.into_iter().find(|it| it.target == target);
    own.and_then(|it| it.last_error.or(it.erasable)).map_or(Ok(()), |error| Err(anyhow!(error)))
}

/// Tests the archived buckets, and has the cluster read the archive as a restore would.
#[boxed]
async fn examine_archive(
    pair: &Pair,
    args: &TestArgs,
    snapshot: &Snapshot,
    summary: &mut Summary,
) -> anyhow::Result<()> {
    let mut test = ArchiveTest::new(snapshot).await?;
    summary
        .failures
        .extend(test.damaged.first().map(|it| format!("the archive's file {it} is missing")));
    for bucket in &snapshot.commit.buckets {
        show(&format!("Testing the backup of {}.", bucket.name));
        let mut tested = Tested { bucket: bucket.name.clone(), ..Tested::default() };
        let result = Box::pin(test.test_bucket(
            bucket,
            Some(args.sample).filter(|_| !args.all),
            &mut tested,
        ))
        .await;
        summary.failures.extend(
            result.err().map(|it| format!("{}: {}", bucket.name, with_causes(it.as_ref()))),
        );
        summary.buckets.push(tested);
    }
    summary.damaged.extend(test.damaged);
    summary.failures.extend(snapshot.doubts.iter().cloned());
    let passphrase = args.pair.access.passphrase()?;
    let request =
        RestoreBackupRequest { passphrase, with_settings: true, dry_run: true, ..<_>::default() };
    pair.start_restore(snapshot, request).await.map(drop)
}

/// Returns the last manifest, after it has tested the archive.
#[boxed]
async fn last_manifest(
    pair: &Pair,
    args: &TestArgs,
    summary: &mut Summary,
) -> anyhow::Result<(Manifest, Option<Snapshot>)> {
    let passphrase = args.pair.access.passphrase()?;
    if let Some(snapshot) = pair.history().await?.open(&passphrase, None).await? {
        let manifest = Manifest::read(&snapshot.provider, &snapshot.commit).await;
        if let Err(ArchiveError::Damaged(path)) = &manifest {
            summary.damaged.push(path.clone());
        }
        examine_archive(pair, args, &snapshot, summary).await?;
        return Ok((manifest?, Some(snapshot)));
    }
    let manifest =
        if pair.backup.provided.is_none() { pair.inventory.manifest(None).await? } else { None };
    let manifest = manifest.context("the backup is empty")?;
    pair.preview((manifest.export.clone(), None), passphrase)
        .await
        .context("cannot open the settings")?;
    Ok((manifest, None))
}

#[boxed]
async fn examine(
    pair: &Pair,
    args: &TestArgs,
    mut status: BackupStatus,
    summary: &mut Summary,
) -> anyhow::Result<()> {
    let source = if pair.backup.provided.is_none() { pair.inventory.source().await? } else { None };
    // A cluster whose backup was wiped is still its source.
    summary.is_recorded &= match pair.backup.provided {
        Some(_) => status.id == pair.backup.provided_id(),
        None => source.as_ref().is_none_or(|it| it.cluster == pair.local.id),
    };
    if summary.is_recorded {
        (status, _) = save(&pair.local.admin, PENDING, None).await?;
    } else {
        status = BackupStatus::default();
    }
    let (manifest, snapshot) = last_manifest(pair, args, summary).await?;
    summary
        .failures
        .extend(manifest.export.omitted.iter().map(|it| format!("the backup lacks the {it}")));
    let is_archived =
        |name: &str| snapshot.as_ref().is_some_and(|it| it.commit.bucket(name).is_some());
    for it in status
        .buckets
        .iter()
        .filter(|it| !manifest.buckets.contains_key(&it.bucket) && !is_archived(&it.bucket))
    {
        summary.failures.push(format!(
            "{}: {}",
            it.bucket,
            it.problem.as_deref().unwrap_or("it has no copy yet")
        ));
    }
    examine_copies(pair, args, (&manifest, &status, source.as_ref()), summary).await;
    if summary.is_recorded && summary.failures.is_empty() {
        show("Comparing the cluster with the archive.");
        (status, _) = save(&pair.local.admin, COMPARED, None).await?;
        summary.failures.extend(
            status
                .buckets
                .iter()
                .filter_map(|it| Some(format!("{}: {}", it.bucket, it.problem.as_ref()?))),
        );
        if let Some(source) = source.filter(|_| status.retention_days.is_none()) {
            let days = pair.longest_retention(&source).await?;
            summary.retention_days = Some(days);
            pair.backup.expire_deleted_files(days).await?;
        }
    }
    summary.failures.extend(status.settings_problem.iter().map(|it| format!("settings: {it}")));
    Ok(())
}

#[boxed]
async fn examine_copies(
    pair: &Pair,
    args: &TestArgs,
    (manifest, status, source): (&Manifest, &BackupStatus, Option<&Source>),
    summary: &mut Summary,
) {
    let (local, mut failures) = (|| status.buckets.iter(), Vec::new());
    for (name, bucket) in manifest.buckets.iter() {
        show(&format!("Testing the backup of {name}."));
        let cut = Cut { time: pair.now(), arrived_by: pair.now() };
        let (contents, known) =
            (Contents { backup: &pair.backup, bucket, cut }, local().find(|it| it.bucket == *name));
        let mut tested = Tested { bucket: name.clone(), is_copy: true, ..Tested::default() };
        let result = async {
            known.and_then(|it| it.problem.clone()).map_or(Ok(()), |it| Err(anyhow!(it)))?;
            ensure!(contents.exists().await?, "its copy {} is missing or was emptied", bucket.copy);
            tested.read(contents, Some(args.sample).filter(|_| !args.all)).await?;
            if let Some(source) = source.filter(|_| known.is_some()) {
                compare(pair, name, bucket, args).await?;
                pair.retain(source, &bucket.copy, None).await?;
            }
            ensure!(bucket.is_complete, "its copy is not complete yet");
            anyhow::Ok(())
        };
        failures.extend(
            Box::pin(result).await.err().map(|it| format!("{name}: {}", with_causes(it.as_ref()))),
        );
        summary.buckets.push(tested);
    }
    summary.failures.extend(failures);
}

#[boxed]
pub(super) async fn run(
    pair: &Pair,
    args: &TestArgs,
    output: OutputFormat,
) -> anyhow::Result<Report> {
    // A missing passphrase says nothing about the backup.
    args.pair.access.passphrase()?;
    let status = pair.local.admin.get(endpoints::GET_BACKUP).await?;
    let mut summary = Summary { is_recorded: status.destination.is_some(), ..Summary::default() };
    let result = examine(pair, args, status, &mut summary).await;
    summary.failures.extend(result.err().map(|it| with_causes(it.as_ref())));
    if summary.is_recorded {
        let test = RecordTestRequest {
            is_full: args.all,
            items: summary.buckets.iter().map(|it| it.versions + it.entries).sum(),
            bytes: summary.buckets.iter().map(|it| it.bytes).sum(),
            failure: summary.failures.first().cloned(),
            damaged: summary.damaged.iter().take(DAMAGED_MAX).cloned().collect(),
            retention_days: summary.retention_days,
        };
        pair.local.admin.call(endpoints::RECORD_BACKUP_TEST, [], &test).await?;
    }
    let exit = if summary.failures.is_empty() { Exit::Ok } else { Exit::Failed };
    Ok(Report::formatted(output, &summary, render)?.exit(exit))
}
