//! The steps that fill one restored bucket from its backup, and return it to the chosen time.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use quorate_admin::admin_api::{DeleteQuery, ErrorKind, SetUserRequest, endpoints};
use quorate_base::types::{ExponentialBackoff, counted};
use quorate_macros::boxed;
use quorate_sync::bucket_replication::{ReplicationCondition, VerifyReplicasRequest};

use crate::kv::history::History;
use crate::{kv, replication, restore};

use super::cluster::{AccessKey, NewTarget, replication_rule, set_rule, unless};
use super::inventory::label;
use super::{Pair, show};

const POLL: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(100), Duration::from_secs(2));
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The time after which a replication that fails without any progress ends the command.
const STALL_MAX: Duration = Duration::from_secs(60);
/// The number of verifications, each of which repairs the differences that it finds.
const VERIFICATIONS_MAX: usize = 3;

/// The transfer from the backup of the bucket `from` into the local bucket `into`.
pub(super) struct Transfer<'a> {
    pub(super) pair: &'a Pair,
    pub(super) from: &'a str,
    pub(super) into: &'a str,
    /// A key of the local bucket's owner.
    pub(super) key: &'a AccessKey,
}

impl Transfer<'_> {
    /// Returns the name of the backup's temporary target, and of its rule.
    fn target(&self) -> String {
        format!("restore-{}", label(&format!("{}/{}", self.into, self.pair.local.id)))
    }

    /// Sends `request` for the source's user at the backup.
    async fn change_sender(&self, request: SetUserRequest) -> anyhow::Result<()> {
        let (Pair { backup, owner, .. }, user) = (self.pair, label(self.from));
        let changed = backup.admin.call(endpoints::SET_USER, [&owner.id, &user], &request).await;
        unless(ErrorKind::NotFound, changed).map(drop)
    }

    /// Keeps the source from changing the backup. Its changes stay pending meanwhile.
    pub(super) async fn suspend_source(&self) -> anyhow::Result<()> {
        self.change_sender(SetUserRequest { enabled: Some(false), ..<_>::default() }).await
    }

    pub(super) async fn resume_source(&self) -> anyhow::Result<()> {
        self.change_sender(SetUserRequest { enabled: Some(true), ..<_>::default() }).await
    }

    #[boxed]
    async fn await_backlog(&self, target: &str) -> anyhow::Result<()> {
        let backup = &self.pair.backup;
        let (mut pause, mut progress) = (POLL.first(), String::new());
        let (mut advanced, mut shown) = (backup.clock.monotonic(), backup.clock.monotonic());
        loop {
            let report = backup.admin.call(endpoints::BUCKET_REPLICATION, [self.from], &()).await?;
            let state = report.replications.into_iter().find(|it| it.target == target);
            let state = state.context("the backup's replication rule was removed")?;
            let (now, cause) = (backup.clock.monotonic(), state.last_error.unwrap_or_default());
            let queued = state.backfill.map(|it| format!(", {} scanned", it.scanned));
            let current = format!("{} pending{}", state.pending, queued.unwrap_or_default());
            if current != progress {
                (progress, advanced) = (current, now);
            }
            match state.condition {
                ReplicationCondition::Backfilling | ReplicationCondition::Replicating => {}
                ReplicationCondition::Failing | ReplicationCondition::Unknown => ensure!(
                    now.since(advanced) < STALL_MAX,
                    "the backup cannot replicate to {}: {cause}",
                    self.pair.local.addresses.s3_url
                ),
                // The verification decides about every other condition.
                _ => return Ok(()),
            }
            if now.since(shown) >= PROGRESS_INTERVAL {
                show(format!("{}: {progress}. {cause}", self.into).trim_end());
                shown = now;
            }
            backup.clock.sleep(pause).await;
            pause = POLL.after(pause);
        }
    }

    /// Replicates all versions and entries, reads them on both sides, and returns their number.
    #[boxed]
    pub(super) async fn copy(&self) -> anyhow::Result<u64> {
        let (Pair { local, backup, owner, .. }, name) = (self.pair, &self.target());
        let Self { from, into, key, .. } = *self;
        let new = NewTarget { name, source: from, cluster: local, bucket: into, key };
        let arn = backup.put_target(new).await?;
        set_rule(&backup.s3(owner, from)?, name, &replication_rule(name, &arn)).await?;

        let request =
            VerifyReplicasRequest { target: Some(name.clone()), repair: true, deep: true };
        let mut differences = String::new();
        for _ in 0..VERIFICATIONS_MAX {
            self.await_backlog(name).await?;
            show(&format!("{into}: verifying the copy."));
            let report = replication::verify(&backup.admin, from, &request).await?;
            if report.in_sync {
                return Ok(report.targets.iter().map(|it| it.source_objects).sum());
            }
            differences = replication::render_verification(&report);
        }
        show(differences.trim_end());
        bail!("the copy differs from the backup")
    }

    /// Removes the backup's temporary rule and target.
    #[boxed]
    pub(super) async fn disconnect(&self) -> anyhow::Result<()> {
        let (Pair { backup, owner, .. }, name) = (self.pair, self.target());
        set_rule(&backup.s3(owner, self.from)?, &name, "").await?;
        let query = DeleteQuery::default();
        let removed = backup.admin.call(endpoints::REMOVE_TARGET, [&name], &query).await;
        unless(ErrorKind::NotFound, removed).map(drop)
    }

    /// Returns the copy's objects and entries to their state at the end of `second`.
    #[boxed]
    pub(super) async fn rewind(&self, second: u64) -> anyhow::Result<()> {
        let Pair { local, backup, owner, .. } = self.pair;
        let signing = || local.signing(self.key);
        restore::rewind(self.into, second, &local.addresses.s3_url, signing()).await?;
        let url = &backup.addresses.s3_url;
        let history = History::after(second, self.from, url, &backup.signing(owner)).await?;
        let keys = kv::rewind(history, self.into, &local.addresses.kv_url, signing()).await?;
        if keys > 0 {
            show(&format!("{}: returned {} to earlier values.", self.into, counted(keys, "key")));
        }
        Ok(())
    }
}
