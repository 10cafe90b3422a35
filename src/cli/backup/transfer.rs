//! The steps that fill one restored bucket. An exact copy is replicated in reverse, and an archive is
//! imported. In both cases, the target selects the state to restore.

use std::time::Duration;

use anyhow::{bail, ensure};

use quorate_admin::admin_api::{
    CancelImportRequest, ErrorKind, StartImportRequest, TargetRequest, endpoints,
};
use quorate_base::types::{ByteCount, counted};
use quorate_macros::boxed;
use quorate_registry::backup::backup_label;
use quorate_sync::bucket_import::ImportPhase;
use quorate_sync::bucket_replication::ResyncRequest;

use crate::kv;
use crate::kv::source::{RecordSource, Scan};

use super::backlog::await_backlog;
use super::cluster::{AccessKey, Cluster, replication_rule, set_rule, unless};
use super::contents::{Contents, Selection, Versions};
use super::store::reader_statements;
use super::{Pair, show};

/// The number of attempts to copy and verify the objects or the entries.
const ATTEMPTS_MAX: usize = 3;
/// The time within which a value may expire while both sides are read, in seconds.
const COMPARISON_SECONDS: u64 = 600;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of polls between two progress messages.
const POLLS_PER_MESSAGE: u64 = 20;
/// The number of polls for which an import may report an obstacle.
const OBSTRUCTED_POLLS_MAX: u64 = 120;

/// The transfer of one state of a copy into the local bucket `into`.
pub(super) struct Transfer<'a> {
    pub(super) pair: &'a Pair,
    pub(super) contents: Contents<'a>,
    pub(super) into: &'a str,
    /// A key of the local bucket's owner.
    pub(super) key: &'a AccessKey,
}

impl Transfer<'_> {
    /// Returns the name of the temporary target, rule and user.
    fn name(&self) -> String {
        backup_label(&format!("{}/{}", self.into, self.pair.local.id))
            .replacen("backup", "return", 1)
    }

    fn exact_backup(&self) -> Option<&Cluster> {
        self.pair.backup.cluster.as_ref().filter(|_| self.contents.bucket.is_exact)
    }

    /// Returns the last error of the replication, because only a verification judges its result.
    #[boxed]
    async fn replicate(&self, backup: &Cluster) -> anyhow::Result<Option<String>> {
        let (name, copy) = (self.name(), self.contents.bucket.copy.as_str());
        let target = self.pair.local.addresses.target(self.key, self.into, copy)?;
        let arn = backup
            .put_target(&name, TargetRequest { restores: Some(self.contents.cut), ..target })
            .await?;
        let report = backup.admin.call(endpoints::BUCKET_REPLICATION, [copy], &()).await?;
        if report.replications.iter().any(|it| it.target == name) {
            let request = ResyncRequest { target: Some(name.clone()) };
            backup.admin.call(endpoints::RESYNC_REPLICATION, [copy], &request).await?;
        } else {
            set_rule(&self.pair.backup.s3(copy)?, &name, &replication_rule(&name, &arn)).await?;
        }
        Ok(await_backlog(backup, copy, &name).await?.last_error)
    }

    #[boxed]
    async fn import(&self) -> anyhow::Result<()> {
        let (Pair { local, backup, .. }, name, into) = (self.pair, self.name(), self.into);
        let copy = &self.contents.bucket.copy;
        let key = backup.put_user(&name, reader_statements(copy)).await?;
        let (archived_at, read_only) = (Some(self.contents.cut.time), Some(true));
        let target =
            TargetRequest { archived_at, read_only, ..backup.addresses.target(&key, copy, into)? };
        local.put_target(&name, target).await?;
        let request = StartImportRequest {
            from: name,
            owner: None,
            bandwidth: None,
            manual_finish: false,
            again: true,
            skip_unsupported: false,
        };
        local.admin.call(endpoints::START_IMPORT, [into], &request).await?;
        let mut obstructed = 0;
        for poll in 1_u64.. {
            local.addresses.environment.clock.sleep(POLL_INTERVAL).await;
            let status = local.admin.call(endpoints::GET_IMPORT, [into], &()).await?.status;
            let obstacle = status.obstacle();
            obstructed = if obstacle.is_some() { obstructed + 1 } else { 0 };
            let obstacle = obstacle.unwrap_or_default();
            match status.state {
                ImportPhase::Finished => break,
                ImportPhase::Cancelled => bail!("the import was cancelled"),
                _ => {
                    ensure!(obstructed < OBSTRUCTED_POLLS_MAX, "the import has stalled: {obstacle}")
                }
            }
            if poll % POLLS_PER_MESSAGE == 0 {
                let (objects, bytes) =
                    (counted(status.copied_objects, "object"), ByteCount(status.copied_bytes));
                show(format!("{into}: copied {objects}, {bytes}. {obstacle}").trim_end());
            }
        }
        Ok(())
    }

    /// Copies the objects, compares both sides, and returns the number of versions.
    #[boxed]
    pub(super) async fn copy_objects(&self) -> anyhow::Result<u64> {
        let selection =
            if self.contents.bucket.is_exact { Selection::All } else { Selection::Current };
        let mut attempt = 1;
        loop {
            let cause = match self.exact_backup() {
                Some(backup) => self.replicate(backup).await?,
                None => self.import().await.map(|()| None)?,
            };
            show(&format!("{}: verifying the copy.", self.into));
            let restored =
                Versions::new(self.pair.local.addresses.s3(self.key, self.into)?, selection);
            match (self.contents.versions()?.compare(restored).await, cause) {
                (Err(_), _) if attempt < ATTEMPTS_MAX => attempt += 1,
                (Err(error), Some(cause)) => bail!("{error:#}; {cause}"),
                (result, _) => return result,
            }
        }
    }

    /// Removes the temporary rule or import, with its target and user.
    #[boxed]
    pub(super) async fn disconnect(&self) -> anyhow::Result<()> {
        let (Pair { local, backup, .. }, name) = (self.pair, self.name());
        if let Some(cluster) = self.exact_backup() {
            set_rule(&backup.s3(&self.contents.bucket.copy)?, &name, "").await?;
            return cluster.remove_target(&name).await;
        }
        let import = local.admin.call(endpoints::GET_IMPORT, [self.into], &()).await;
        let import = unless(ErrorKind::NotFound, import)?.map(|it| it.status);
        if import.is_some_and(|it| it.target == name && !it.state.has_ended()) {
            let request = CancelImportRequest { force: true };
            local.admin.call(endpoints::CANCEL_IMPORT, [self.into], &request).await?;
        }
        local.remove_target(&name).await?;
        backup.remove_user(&name).await
    }

    /// Gives the entries their past values, compares both sides, and returns the number of entries.
    ///
    /// The replication has brought the latest entries of an exact copy. Writing over those lets the
    /// restored values supersede them when the backup is resumed.
    #[boxed]
    pub(super) async fn copy_entries(&self) -> anyhow::Result<u64> {
        let client = || self.pair.local.addresses.kv(self.key);
        for _ in 0..ATTEMPTS_MAX {
            let source = match self.contents.bucket.is_exact {
                true => RecordSource::Changes(Box::new(self.contents.history().await?)),
                false => self.contents.entries().await?,
            };
            kv::restore(source, self.into, client()).await?;
            let horizon = (self.pair.now() + COMPARISON_SECONDS) * 1_000;
            let restored = RecordSource::Scan(Box::new(Scan::new(&client(), self.into)?))
                .fingerprint(horizon)
                .await?;
            if self.contents.entries().await?.fingerprint(horizon).await? == restored {
                return Ok(restored.keys);
            }
        }
        bail!("its key-value entries differ from the backup; keep clients away from the bucket")
    }
}
