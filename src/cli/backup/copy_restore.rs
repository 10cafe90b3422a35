//! The restore of exact copies, and of the archives of version 0.4.0, which the command drives.

use anyhow::{Context as _, anyhow, bail, ensure};
use serde::Serialize;

use quorate_admin::admin_api::{BucketInfo, DEFAULT_ACCOUNT, ErrorKind, endpoints};
use quorate_base::types::{Cut, SortedMap, counted};
use quorate_macros::boxed;
use quorate_registry::backup::backup_label;
use quorate_sync::archive::{Manifest, ManifestBucket, Snapshot};
use quorate_sync::bucket_replication::ResyncRequest;

use crate::table::format_time;

use super::cluster::{BucketShape, create_bucket, unless};
use super::contents::{Contents, Survey};
use super::inventory::{Restoration, Step};
use super::restore::RestoreArgs;
use super::transfer::Transfer;
use super::{Pair, expiry, show};

/// One bucket of a plan.
#[derive(Serialize)]
pub(super) struct Job {
    pub(super) bucket: String,
    #[serde(flatten)]
    pub(super) state: Restoration,
    #[serde(flatten)]
    pub(super) survey: Survey,
    #[serde(skip)]
    source: ManifestBucket,
    /// The reason that the copy may lack versions that the bucket had.
    #[serde(skip)]
    pub(super) doubt: Option<String>,
}

pub(super) struct Restore<'a> {
    pub(super) pair: &'a Pair,
    pub(super) args: &'a RestoreArgs,
    pub(super) cut: Cut,
    /// Whether the buckets are created with their owners and settings before they are filled.
    pub(super) has_settings: bool,
}

/// Returns the reasons why `jobs` may differ from their sources. Only an archive can prove that they
/// do not, but version 0.4.0, which wrote no `snapshot`, had nothing else.
pub(super) fn copy_doubts(jobs: &[Job], snapshot: Option<&Snapshot>) -> Vec<String> {
    let mut doubts = Vec::new();
    for Job { bucket, state, .. } in jobs {
        if state.expiry.as_ref().is_some_and(|it| it.current + it.noncurrent > 0) {
            doubts.push(format!("bucket {bucket} may have versions that had expired by then"));
        }
        doubts.extend(snapshot.map(|_| {
            format!(
                "bucket {bucket} is from a copy, which lacks owners, ACLs, expiries and possibly the last \
                 seconds, and whose tags and locks were not compared"
            )
        }));
    }
    doubts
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
        let earliest = coverage.as_ref().map_or(0, |it| it.earliest(self.pair.now()));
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
        let has_expired = coverage.and_then(|it| it.filled).is_some_and(|it| it < earliest);
        let doubt = (source.is_versioned && (has_expired || !source.is_exact))
            .then(|| format!("the copy of bucket {from} may lack its older versions"));
        Ok(Ok(Job { bucket, state, survey, source: source.clone(), doubt }))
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

    /// Returns the jobs for the buckets `names`, and the names that have no backup from that time.
    #[boxed]
    pub(super) async fn plan_all(
        &self,
        manifest: &Manifest,
        names: Vec<&str>,
    ) -> anyhow::Result<(Vec<Job>, Vec<String>)> {
        let (existing, mut jobs, mut missing) =
            (self.pair.local.buckets().await?, Vec::new(), Vec::new());
        for name in names {
            let planned = match manifest.buckets.get(name) {
                Some(source) => self.plan(name, source, &existing).await?,
                None => Err(format!("the backup has no bucket '{name}' from that time")),
            };
            match planned {
                Ok(job) => jobs.push(job),
                Err(cause) if self.args.bucket.is_some() => {
                    return Err(anyhow!("cannot restore bucket {name}: {cause}"));
                }
                Err(_) => missing.push(format!("bucket {name}")),
            }
        }
        ensure!(
            jobs.is_empty() || (self.args.prefix.is_none() && !self.args.in_place),
            "--prefix and --in-place need a time at which the archive had the bucket"
        );
        Ok((jobs, missing))
    }

    /// Returns the buckets whose copies were incomplete or lagged at that time. A cut link is reported
    /// only by a later manifest, or by the source itself.
    #[boxed]
    pub(super) async fn incomplete(
        &self,
        jobs: &[Job],
        later: &SortedMap<String, ManifestBucket>,
    ) -> anyhow::Result<Vec<String>> {
        let status = self.pair.local.admin.get(endpoints::GET_BACKUP).await?;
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
        let find = |name: &str| buckets.iter().find(|it| it.name == name);
        let owner = find(&job.bucket).map(|it| it.owner_id.clone()).or(self.args.account.clone());
        match (owner, find(&job.state.from)) {
            (Some(owner), _) => Ok(owner),
            (None, None) => Ok(DEFAULT_ACCOUNT.to_owned()),
            (None, Some(it)) if it.created_unix_ms / 1_000 <= self.cut.time => {
                Ok(it.owner_id.clone())
            }
            (None, Some(it)) => {
                bail!("bucket {} was created again since; name the owner with --account", it.name)
            }
        }
    }

    pub(super) async fn record(&self, job: &mut Job, step: Step) -> anyhow::Result<()> {
        job.state.step = step;
        self.pair.inventory.set_restoration(&self.pair.local, &job.bucket, &job.state).await
    }

    #[boxed]
    async fn advance(
        &self,
        transfer: &Transfer<'_>,
        account: &str,
        job: &mut Job,
    ) -> anyhow::Result<()> {
        let (pair, ManifestBucket { kv, is_versioned, has_lock, .. }) =
            (self.pair, job.source.clone());
        let client = pair.local.addresses.s3(transfer.key, &job.bucket)?;
        if job.state.id.is_none() {
            if !self.has_settings {
                create_bucket(&client, BucketShape { kv, is_versioned, has_lock }).await?;
            }
            let bucket = pair.local.buckets().await?.into_iter().find(|it| it.name == job.bucket);
            let bucket = bucket.context("the bucket was not created")?;
            (job.state.id, job.state.quota) = (Some(bucket.id), bucket.quota);
            self.record(job, Step::Planned).await?;
        }
        pair.lift_obstacles(&client, account, &mut job.state).await?;
        if job.state.step == Step::Planned {
            let copied = transfer.copy_objects().await?;
            show(&format!("{}: copied and verified {}.", job.bucket, counted(copied, "version")));
            self.record(job, Step::Copied).await?;
        }
        transfer.disconnect().await?;
        let entries = transfer.copy_entries().await?;
        show(&format!("{}: verified {}.", job.bucket, counted(entries, "key-value key")));
        if self.has_settings {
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
    pub(super) async fn restore(&self, job: &mut Job) -> anyhow::Result<()> {
        let (pair, into, source) = (self.pair, job.bucket.clone(), job.source.clone());
        let (owner, loan) = (self.owner_of(job).await?, backup_label(&format!("{into}/restore")));
        let (account, key) = pair.local.borrow_access((&owner, &into), &loan).await?;
        let transfer =
            Transfer { pair, contents: self.contents(&source, &job.state), into: &into, key: &key };
        let result = match job.state.step {
            Step::Finished => {
                job.state.expiry = None;
                expiry::resume(&pair.local.addresses.s3(&key, &into)?, &source.expiry).await
            }
            _ => self.advance(&transfer, &account, job).await,
        };
        // A failed restore must leave neither a rule nor a key behind.
        let released =
            [transfer.disconnect().await, pair.local.return_access((&owner, &into), &loan).await];
        result?;
        released.into_iter().collect::<anyhow::Result<()>>()?;
        self.record(job, Step::Finished).await
    }
}
