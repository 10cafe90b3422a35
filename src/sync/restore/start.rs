//! The start of a restore: its checks, the settings that it imports, and its jobs. Every step can be repeated.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use quorate_macros::boxed;
use quorate_registry::backup::{
    TRANSFERRED, Withheld, close_unseen_buckets, denials_of_bucket, forget_copy, hand_over,
    pause_expiry, rename_bucket, withhold_bucket_access,
};
use quorate_registry::identities::Secret;
use quorate_registry::settings::SettingsChange;
use quorate_registry::{
    BucketEntry, BucketName, CompressionMode, Entry, ExportKey, OwnerId, Registry, RemoteBucket,
    Target,
};

use crate::archive::{
    ArchiveError, ArchiveKey, ArchivedBucket, Commit, CommitName, Manifest, Provider,
};
use crate::bucket_replication::Replicator;
use crate::target_clients::s3_client;

use super::job::{Job, RestoreMode, RestoreState, RestoreStatus};

/// One bucket of a restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoredBucket {
    /// Its name in the backup.
    pub from: String,
    /// Its name in this cluster.
    pub into: String,
}

/// A request to restore from an archive.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RestoreBackupRequest {
    /// The URL of the provider's S3 API.
    pub url: String,
    /// Its region.
    pub region: String,
    /// The bucket of the archive.
    pub archive_bucket: String,
    /// The ID of an access key that can read it. The cluster stores the key until the restore has finished.
    pub access_key_id: String,
    /// The secret of that key.
    pub secret_access_key: String,
    /// The PEM certificates to trust; `null` for the system's root certificates.
    pub ca_pem: Option<String>,
    /// The passphrase of the archive.
    pub passphrase: String,
    /// The path of the commit to restore.
    pub commit: String,
    /// Whether that commit was chosen for being the last one.
    pub is_latest: bool,
    /// The paths of later commits, whose revocations apply, oldest first.
    pub later_commits: Vec<String>,
    /// The paths of the last commits with buckets that were deleted later, each with their names. The revocations
    /// of those buckets apply.
    pub last_commits: BTreeMap<String, Vec<String>>,
    /// Whether to bring back the access that was revoked later.
    pub undo_revocations: bool,
    /// The buckets to fill.
    pub buckets: Vec<RestoredBucket>,
    /// The buckets that the caller fills from exact copies. They only get their settings.
    pub copies: Vec<RestoredBucket>,
    /// Whether to import all settings, identities and keys, and not only those of the buckets.
    pub with_settings: bool,
    /// The account that owns the new buckets; `null` for their original owners.
    pub account: Option<String>,
    /// The prefix of the keys to restore.
    pub prefix: String,
    /// The treatment of the buckets.
    pub mode: RestoreMode,
    /// Whether a bucket may get a name to which the Deny statements of identities do not apply.
    pub force: bool,
    /// Whether to enable the paused lifecycle rules of finished restores instead.
    pub resume_lifecycle: bool,
    /// Whether to check the request, and change nothing.
    pub dry_run: bool,
}

fn refusal(reason: impl std::fmt::Display) -> ArchiveError {
    ArchiveError::Other(reason.to_string())
}

/// A restore that has passed its checks.
pub struct PreparedRestore {
    /// The entries that the caller imports between [`PreparedRestore::announce`] and [`PreparedRestore::begin`].
    pub entries: Vec<Entry>,
    /// The access that stays revoked.
    pub withheld: Withheld,
    /// The reason that later revocations are unknown.
    pub doubt: Option<String>,
    jobs: Vec<Job>,
    /// The compression of the new buckets, which their entries lack, by name and owner.
    compression: Vec<(BucketName, OwnerId, CompressionMode)>,
}

/// An opened commit with its settings.
struct Source {
    access: (Target, ExportKey),
    name: CommitName,
    commit: Commit,
    entries: Vec<Entry>,
}

impl RestoreBackupRequest {
    #[boxed]
    async fn open(&self, replicator: &Replicator, path: &str) -> Result<Source, ArchiveError> {
        let (registry, context) =
            (replicator.catalog.registry(), replicator.catalog.coordinator().context());
        let name =
            CommitName::parse(path).ok_or_else(|| refusal(format!("{path:?} is not a commit")))?;
        let remote = RemoteBucket {
            bucket: self.archive_bucket.clone(),
            region: self.region.clone(),
            access_key_id: self.access_key_id.clone(),
            secret_access_key: Secret(self.secret_access_key.clone()),
        };
        let target = Target::new("restore", self.url.parse().map_err(refusal)?);
        let target = Target { s3: Some(remote), ca_pem: self.ca_pem.clone(), ..target };
        target.validate().map_err(refusal)?;
        let key =
            registry.derive_key(&self.passphrase, name.salt().to_owned()).await.map_err(refusal)?;
        let client = s3_client(&target, &replicator.connector, &context.clock).map_err(refusal)?;
        let provider =
            Provider::new(client, ArchiveKey::of(&key), &name.lineage, Some(context.tasks.clone()));
        let commit = provider.commit(&name).await?;
        let export = Manifest::read(&provider, &commit).await?.export;
        let entries =
            registry.open_export(&export, Some(&self.passphrase), None).await.map_err(refusal)?;
        Ok(Source { access: (target, key), name, commit, entries })
    }

    /// Returns the settings with which a bucket is created.
    fn settings_of(
        &self,
        registry: &Registry,
        source: &Source,
        bucket: &RestoredBucket,
    ) -> Result<BucketEntry, ArchiveError> {
        let RestoredBucket { from, into } = bucket;
        let found = source.entries.iter().find_map(|entry| match entry {
            Entry::Bucket(it) if it.name.as_str() == from => Some(BucketEntry::clone(it)),
            _ => None,
        });
        let mut entry = found
            .ok_or_else(|| refusal(format!("the backup has no bucket '{from}' from that time")))?;
        if from == into {
            return Ok(entry);
        } else if self.mode != RestoreMode::New {
            return Err(refusal("a restore in place cannot change the name of its bucket"));
        }
        let mut denials = denials_of_bucket(&source.entries, from, into);
        denials.extend(registry.local_denials_of_bucket(from, into));
        if let Some(first) = denials.first().filter(|_| !self.force) {
            return Err(refusal(format!(
                "{first} denies access to {from}, but would not deny it to {into}; extend it, and add --force"
            )));
        }
        rename_bucket(&mut entry, into.parse().map_err(refusal)?).map_err(refusal)?;
        Ok(entry)
    }

    /// Returns `new`, or the job that an earlier command has started for the same purpose.
    fn continued(&self, registry: &Registry, new: Job) -> Result<Job, ArchiveError> {
        let RestoreStatus { bucket: into, from, .. } = &new.status;
        let (bucket, earlier) =
            (registry.bucket(into), Job::of(registry, into).filter(|it| !it.is_obsolete(registry)));
        let is_same = |it: &Job| {
            (&it.commit, it.slot, &it.prefix, it.mode)
                == (&new.commit, new.slot, &new.prefix, new.mode)
        };
        let is_running =
            earlier.as_ref().is_some_and(|it| it.status.state == RestoreState::Running);
        let beside = format!("restore beside it with '{from} --as NAME', or add --in-place");
        match (bucket, earlier) {
            (Some(_), Some(it)) if is_same(&it) && it.has_withheld && self.undo_revocations => {
                Err(refusal(format!(
                    "bucket {into} is from a restore that has withheld access; restore into a new cluster, or with --as"
                )))
            }
            // The bucket may have changed since, and the cause of a difference may be gone.
            (Some(_), Some(it))
                if is_same(&it)
                    && it.status.state == RestoreState::Finished
                    && new.mode == RestoreMode::New
                    && !self.resume_lifecycle =>
            {
                let (is_comparing, paused_rules) =
                    (it.status.differences == 0, it.paused_rules.clone());
                Ok(Job {
                    id: it.id,
                    paused_rules,
                    is_comparing,
                    has_withheld: it.has_withheld,
                    ..new
                })
            }
            (Some(_), Some(it))
                if is_same(&it)
                    && it.id.is_some()
                    && (is_running || new.mode == RestoreMode::New) =>
            {
                let access = new.access.filter(|_| is_running);
                Ok(Job { access, generation: new.generation, ..Job::clone(&it) })
            }
            (Some(_), _) if is_running => Err(refusal(format!(
                "bucket {into} is being restored to another time; see 'quorate backup status', or run 'quorate backup cancel {into}'"
            ))),
            (None, _) if new.mode == RestoreMode::New => Ok(new),
            (None, _) => Err(refusal(format!("bucket {into} does not exist; omit --in-place"))),
            (Some(bucket), _) if new.mode != RestoreMode::New => match bucket.owner == new.owner {
                _ if bucket.settings.kv != new.kv => {
                    Err(refusal(format!("bucket {into} has another key-value mode; {beside}")))
                }
                true => Ok(Job { id: Some(bucket.id), ..new }),
                false => Err(refusal(format!(
                    "bucket {into} has another owner than in the backup; confirm that owner with --account"
                ))),
            },
            (Some(_), Some(it)) if it.id.is_none() => Ok(new),
            (Some(_), Some(_)) => Err(refusal(format!(
                "bucket {into} is from a finished restore to another time, which 'quorate backup status' shows; {beside}"
            ))),
            (Some(_), None) => Err(refusal(format!("bucket {into} exists; {beside}"))),
        }
    }

    /// Takes the access from `source` that the later commit, or this cluster, has revoked. Returns that access,
    /// and the reason that it may be incomplete.
    #[boxed]
    async fn withhold(
        &self,
        replicator: &Replicator,
        source: &mut Source,
    ) -> Result<(Withheld, Option<String>), ArchiveError> {
        let (registry, mut withheld) = (replicator.catalog.registry(), Withheld::default());
        if self.undo_revocations || self.resume_lifecycle || self.mode != RestoreMode::New {
            return Ok((withheld, None));
        }
        let is_wanted = |entry: &mut Entry| {
            let mut names = self.buckets.iter().chain(&self.copies);
            self.with_settings
                || matches!(entry, Entry::Bucket(it) if names.any(|own| own.from == it.name.as_str()))
        };
        let (mut wanted, mut doubt) =
            (Vec::from_iter(source.entries.extract_if(.., is_wanted)), None);
        let mut saved = registry.saved_deletions(&wanted, &wanted);
        // The last policies of deleted buckets come first, because they may read the tags of identities.
        let (deleted, mut gone) =
            (self.last_commits.iter().map(|it| (it.0, Some(it.1))), Vec::new());
        for (commit, names) in deleted.chain(self.later_commits.iter().map(|it| (it, None))) {
            // An attacker may have written that commit, and must not be able to prevent the restore.
            let mut entries = match self.open(replicator, commit).await {
                Ok(it) => Some(it.entries),
                Err(error) if error.is_transient() => return Err(error),
                Err(error) => {
                    doubt = Some(format!("access that was revoked later may return: {error}"));
                    None
                }
            };
            if let Some(names) = names {
                let is_named = |it: &Entry| matches!(it, Entry::Bucket(it) if names.contains(&it.name.to_string()));
                let last = Vec::from_iter(entries.into_iter().flatten().filter(is_named));
                withheld.narrowed.extend(withhold_bucket_access(&mut wanted, &last));
                saved.extend(registry.saved_deletions(&wanted, &last));
                gone.extend(last);
                continue;
            }
            if let Some(later) = &entries {
                saved.extend(registry.saved_deletions(&wanted, later));
                let found = registry.withhold_from_import(&mut wanted, later);
                withheld.revoked.extend(found.revoked);
                withheld.narrowed.extend(found.narrowed);
            }
            let seen = entries.get_or_insert_default();
            // The deletions are those of the last lineage.
            if self.later_commits.last() == Some(commit) {
                seen.append(&mut gone);
            }
            withheld.narrowed.extend(close_unseen_buckets(&mut wanted, seen));
        }
        withheld.narrowed.extend(registry.close_unsaved_deletions(&mut wanted, &saved));
        withheld.narrowed.extend(registry.withhold_local_revocations(&mut wanted));
        // The operator has chosen the owner.
        withheld.narrowed.retain(|it| self.account.is_none() || !it.ends_with(TRANSFERRED));
        withheld.narrowed.extend(registry.unimported_identities(&wanted));
        withheld.narrowed.dedup();
        source.entries.extend(wanted);
        Ok((withheld, doubt))
    }

    /// Names a bucket that an earlier run has created, and that gives access which `source` no longer gives.
    fn kept_access(
        &self,
        registry: &Registry,
        source: &Source,
        owner: Option<&OwnerId>,
    ) -> Option<String> {
        let gives_more = |bucket: &&RestoredBucket| {
            let Ok(mut entry) = self.settings_of(registry, source, bucket) else { return false };
            hand_over(&mut entry, owner);
            let wanted = [Entry::Bucket(Box::new(entry))];
            let mut own = Vec::from_iter(registry.entry(&wanted[0].key()).entry);
            !withhold_bucket_access(&mut own, &wanted).is_empty()
        };
        let bucket = self.buckets.iter().chain(&self.copies).find(gives_more)?;
        Some(format!("bucket {} exists already, and keeps the access that it gives", bucket.into))
    }

    /// Refuses to delete the objects that `commit` may merely lack.
    fn check_overwrite(
        &self,
        commit: &Commit,
        bucket: &ArchivedBucket,
    ) -> Result<(), ArchiveError> {
        let is_partial = bucket.saved_until.0 == 0
            || bucket.saved_until < commit.collected
            || bucket.problem.is_some();
        if self.mode == RestoreMode::Overwrite && is_partial {
            return Err(refusal(
                "that backup is incomplete, so --force would delete what it lacks; choose another --to, or omit --force",
            ));
        }
        Ok(())
    }

    /// Reads the archive as the jobs will, and checks the request. `owner` is the account that it names.
    ///
    /// # Errors
    /// Returns an error if the archive cannot be read, or if a bucket is in the way.
    #[boxed]
    pub async fn prepare(
        &self,
        replicator: &Replicator,
        owner: Option<OwnerId>,
    ) -> Result<PreparedRestore, ArchiveError> {
        let (registry, context) =
            (replicator.catalog.registry(), replicator.catalog.coordinator().context());
        let mut source = self.open(replicator, &self.commit).await?;
        let (withheld, doubt) = self.withhold(replicator, &mut source).await?;
        let has_withheld = !withheld.revoked.is_empty() || !withheld.narrowed.is_empty();
        let entries = if self.with_settings { source.entries.clone() } else { Vec::new() };
        let doubt = doubt.or_else(|| {
            self.kept_access(registry, &source, owner.as_ref()).filter(|_| has_withheld)
        });
        let (jobs, compression) = <_>::default();
        let mut prepared = PreparedRestore { entries, withheld, doubt, jobs, compression };
        for bucket in self.copies.iter().filter(|it| registry.bucket(&it.into).is_none()) {
            let mut entry = self.settings_of(registry, &source, bucket)?;
            hand_over(&mut entry, owner.as_ref());
            prepared.add_bucket(entry, &source, bucket);
        }
        for bucket in &self.buckets {
            let missing =
                || refusal(format!("the backup has no bucket '{}' from that time", bucket.from));
            let archived = source.commit.bucket(&bucket.from).ok_or_else(missing)?;
            self.check_overwrite(&source.commit, archived)?;
            let mut entry = self.settings_of(registry, &source, bucket)?;
            hand_over(&mut entry, owner.as_ref());
            forget_copy(&mut entry, &bucket.from);
            let paused_rules =
                if self.mode == RestoreMode::New { pause_expiry(&mut entry) } else { Vec::new() };
            let (from, saved_unix_ms, items) =
                (bucket.from.clone(), source.name.time.0, archived.items);
            let job = Job {
                // The document is JSON, whose readers may not represent larger integers.
                generation: context.entropy.next_u64() >> 12,
                access: Some(source.access.clone()),
                commit: self.commit.clone(),
                slot: archived.slot,
                prefix: self.prefix.clone(),
                mode: self.mode,
                owner: entry.owner.clone(),
                kv: entry.settings.kv,
                id: None,
                paused_rules,
                has_withheld,
                is_comparing: false,
                position: String::new(),
                status: RestoreStatus {
                    bucket: bucket.into.clone(),
                    from,
                    saved_unix_ms,
                    is_latest: self.is_latest,
                    with_settings: self.with_settings,
                    items,
                    ..<_>::default()
                },
            };
            let job = self.continued(registry, job)?;
            prepared.entries.retain(|it| !matches!(it, Entry::Bucket(it) if it.name == entry.name));
            if job.id.is_none() {
                prepared.add_bucket(entry, &source, bucket);
            }
            prepared.jobs.push(job);
        }
        Ok(prepared)
    }
}

impl PreparedRestore {
    fn add_bucket(&mut self, entry: BucketEntry, source: &Source, bucket: &RestoredBucket) {
        let mode = CompressionMode::in_entries(&source.entries, &bucket.from);
        self.compression.extend(mode.map(|it| (entry.name.clone(), entry.owner.clone(), it)));
        self.entries.push(Entry::Bucket(Box::new(entry)));
    }

    async fn store(registry: &Registry, job: &Job) -> Result<(), ArchiveError> {
        Ok(Job::change(registry, &job.status.bucket, &|stored| *stored = Some(job.clone())).await?)
    }

    /// Records that the buckets which the import creates belong to this restore.
    ///
    /// # Errors
    /// Returns an error if the metadata voters have no quorum.
    #[boxed]
    pub async fn announce(&self, registry: &Registry) -> Result<(), ArchiveError> {
        for job in self.jobs.iter().filter(|it| it.id.is_none()) {
            Self::store(registry, &Job { access: None, ..job.clone() }).await?;
        }
        Ok(())
    }

    /// Starts the jobs.
    ///
    /// # Errors
    /// Returns an error if the metadata voters have no quorum, or if another account has taken a name.
    #[boxed]
    pub async fn begin(self, registry: &Registry) -> Result<(), ArchiveError> {
        for (name, owner, mode) in &self.compression {
            if registry.bucket(name.as_str()).is_some_and(|it| it.owner == *owner) {
                registry.set_compression(name, *mode).await?;
            }
        }
        let (mut taken, target) =
            (None, self.jobs.iter().find_map(|it| Some(it.access.as_ref()?.0.clone())));
        // The command may have replaced the key with which other jobs read the same archive.
        let place = |it: &Target| (it.url.clone(), it.s3.as_ref().map(|it| it.bucket.clone()));
        let renew = |stored: &mut Option<Job>| {
            let Some((job, target)) = stored.as_mut().zip(target.as_ref()) else { return };
            if let Some((old, _)) =
                job.access.as_mut().filter(|it| it.0 != *target && place(&it.0) == place(target))
            {
                (*old, job.generation) = (target.clone(), job.generation + 1);
            }
        };
        for job in Job::all(registry).iter().filter(|it| it.access.is_some()) {
            Job::change(registry, &job.status.bucket, &renew).await?;
        }
        for mut job in self.jobs.into_iter().filter(|it| it.status.state != RestoreState::Finished)
        {
            let own = registry
                .bucket(&job.status.bucket)
                .filter(|it| it.owner == job.owner && it.settings.kv == job.kv);
            (job.id, job.status.state) = (job.id.or(own.map(|it| it.id)), RestoreState::Running);
            match job.id {
                Some(_) => Self::store(registry, &job).await?,
                None => taken = Some(job.status.bucket),
            }
        }
        taken.map_or(Ok(()), |name| {
            Err(refusal(format!("another account has created bucket {name}; restore it with --as")))
        })
    }

    /// Enables the lifecycle rules that the finished jobs have paused.
    ///
    /// # Errors
    /// Returns an error if a job has not finished, or if the metadata voters have no quorum.
    #[boxed]
    pub async fn resume_lifecycle(self, registry: &Registry) -> Result<(), ArchiveError> {
        if self.jobs.iter().any(|it| it.status.state != RestoreState::Finished) {
            return Err(refusal(
                "--resume-lifecycle needs a finished restore that has shown what its paused rules would remove",
            ));
        }
        for mut job in self.jobs.into_iter().filter(|it| !it.paused_rules.is_empty()) {
            let Some(bucket) = job.id.and_then(|id| registry.bucket_by_id(id)) else { continue };
            let mut rules = bucket.settings.lifecycle.clone();
            rules.iter_mut().for_each(|rule| {
                rule.enabled |= job.paused_rules.iter().any(|it| it.id == rule.id)
            });
            registry
                .change_settings(
                    &bucket,
                    SettingsChange::Lifecycle(rules, bucket.settings.small_objects),
                )
                .await?;
            (job.paused_rules, job.status.expiry) = (Vec::new(), None);
            Self::store(registry, &job).await?;
        }
        Ok(())
    }
}
