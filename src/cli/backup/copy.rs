//! The steps that fill one restored bucket from its backup, and return it to the chosen time.

use anyhow::bail;

use quorate_admin::admin_api::{DeleteQuery, ErrorKind, SetUserRequest, endpoints};
use quorate_base::types::counted;
use quorate_macros::boxed;
use quorate_sync::bucket_replication::VerifyReplicasRequest;

use crate::kv::history::History;
use crate::{kv, replication, restore};

use super::backlog::await_backlog;
use super::cluster::{AccessKey, NewTarget, replication_rule, set_rule, unless};
use super::inventory::label;
use super::{Pair, show};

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
        show(&format!("The backup of {} accepts no changes until its restore ends.", self.from));
        self.change_sender(SetUserRequest { enabled: Some(false), ..<_>::default() }).await
    }

    pub(super) async fn resume_source(&self) -> anyhow::Result<()> {
        self.change_sender(SetUserRequest { enabled: Some(true), ..<_>::default() }).await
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
            // The verification decides about any condition that remains.
            await_backlog(backup, from, name).await?;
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
