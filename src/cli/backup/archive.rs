//! The steps that the commands share for the archive: its preparation, its commits, and requests for a save.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use http::Method;

use quorate_admin::admin_api::{StartedRestore, endpoints};
use quorate_base::types::Cut;
use quorate_macros::boxed;
use quorate_network::client::s3::S3Request;
use quorate_network::xml::Xml;
use quorate_registry::backup::backup_label;
use quorate_sync::archive::{History, LAG_SECONDS_MAX, Snapshot};
use quorate_sync::backup::{BackupStatus, SaveBackupRequest};
use quorate_sync::restore::RestoreBackupRequest;

use crate::client::AdminClient;
use crate::table::format_time;
use crate::terminal::escape;

use super::cluster::{configure, read};
use super::store::{Store, reader_statements};
use super::{Pair, show};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which a command waits for a backup that fails.
pub(super) const PATIENCE: Duration = Duration::from_secs(12);
/// A save of the pending changes.
pub(super) const PENDING: SaveBackupRequest = SaveBackupRequest { compare: false };
/// A save that first compares each bucket with the archive.
pub(super) const COMPARED: SaveBackupRequest = SaveBackupRequest { compare: true };
const RULE_ID: &str = "quorate-backup";

/// Returns the cut at the second `time` that trusts only prompt arrivals.
pub(super) const fn prompt_cut(time: u64) -> Cut {
    Cut { time, arrived_by: time + LAG_SECONDS_MAX }
}

/// Has the cluster save its pending changes, and returns the status once it has, or fails, or `limit` is over.
#[boxed]
pub(super) async fn save(
    admin: &AdminClient,
    request: SaveBackupRequest,
    limit: Option<Duration>,
) -> anyhow::Result<(BackupStatus, bool)> {
    let clock = &admin.environment.clock;
    let number = admin.call(endpoints::SAVE_BACKUP, [], &request).await?.requested_saves;
    let [started, mut working, mut shown] = [clock.monotonic(); 3];
    loop {
        clock.sleep(POLL_INTERVAL).await;
        let (status, now) = (admin.get(endpoints::GET_BACKUP).await?, clock.monotonic());
        if status.settings_problem.is_none() && status.destination.is_some() {
            working = now;
        }
        let is_saved = status.finished_saves >= number;
        if is_saved
            || now.since(working) >= PATIENCE
            || limit.is_some_and(|it| now.since(started) >= it)
        {
            return Ok((status, is_saved));
        }
        if now.since(shown) >= PROGRESS_INTERVAL {
            show(&format!(
                "Saving. Pending changes: {}.",
                status.buckets.iter().map(|it| it.pending).sum::<u64>()
            ));
            shown = now;
        }
    }
}

impl Store {
    #[boxed]
    pub(super) async fn history(&self, lineage: Option<&str>) -> anyhow::Result<History> {
        let mut history = History::list(self.s3(self.archive_bucket())?).await?;
        if let Some(lineage) = lineage {
            ensure!(history.select(lineage), "the archive has no lineage {lineage:?}");
        }
        Ok(history)
    }

    /// Creates the archive's bucket unless it exists. Most providers can enable object lock only now.
    #[boxed]
    pub(super) async fn create_archive(&self) -> anyhow::Result<()> {
        let client = self.s3(self.archive_bucket())?;
        let failure = || format!("cannot use bucket {} at the backup", client.bucket());
        match client.head_bucket().await {
            Err(error) if error.status() == Some(404) => {}
            found => return found.map(drop).with_context(failure),
        }
        let mut location = Xml::document("CreateBucketConfiguration");
        location.text("LocationConstraint", &self.addresses.region);
        let location = Some(location.finish())
            .filter(|_| self.addresses.region != "us-east-1")
            .unwrap_or_default();
        let create = || S3Request::bucket(Method::PUT).bytes(location.clone());
        match client.execute(create().header("x-amz-bucket-object-lock-enabled", "true")).await {
            Err(error) if matches!(error.status(), Some(400 | 501)) => {
                client.execute(create()).await
            }
            created => created,
        }
        .map(drop)
        .with_context(failure)
    }

    /// Lets the provider free the files that were deleted `days` ago. Returns a remark if it will not.
    #[boxed]
    pub(super) async fn expire_deleted_files(&self, days: u32) -> anyhow::Result<Option<String>> {
        let client = self.s3(self.archive_bucket())?;
        let request = S3Request::bucket(Method::GET).query("versioning", "");
        let versioning = client.document(request, "VersioningConfiguration").await;
        if versioning.is_ok_and(|it| it.1.text_of("Status").is_none_or(str::is_empty)) {
            return Ok(None);
        }
        let mut xml = Xml::document("LifecycleConfiguration");
        xml.open("Rule")
            .text("ID", RULE_ID)
            .open("Filter")
            .text("Prefix", "archive/")
            .close()
            .text("Status", "Enabled");
        xml.open("Expiration").value("ExpiredObjectDeleteMarker", true).close();
        xml.open("NoncurrentVersionExpiration").value("NoncurrentDays", days);
        let request = S3Request::bucket(Method::GET).query("lifecycle", "");
        // The operator's own rules are never replaced.
        let is_own = |rules: &String| {
            rules.matches("<ID>").count() == 1 && rules.contains(&format!("<ID>{RULE_ID}"))
        };
        let is_set = match read(&client, request, "NoSuchLifecycleConfiguration").await {
            Ok(rules) if rules.as_ref().is_none_or(is_own) => {
                configure(&client, "lifecycle", xml.finish()).await.is_ok()
            }
            _ => false,
        };
        Ok((!is_set).then(|| {
            format!(
                "If bucket {} is versioned, let it expire noncurrent versions after {days} days.",
                client.bucket()
            )
        }))
    }
}

/// Fails if `snapshot` may be that of another cluster than the operator means.
pub(super) fn ensure_unrivalled(history: &History, snapshot: &Snapshot) -> anyhow::Result<()> {
    let Some(rival) = history.rival_of(&snapshot.name) else { return Ok(()) };
    bail!(
        "two clusters have written this archive at the same time; add --lineage {} for the earlier one, which \
         saved until {}, or --lineage {} for the one that was set up later",
        escape(&rival.lineage),
        format_time(rival.time.0),
        escape(&snapshot.name.lineage)
    )
}

impl Pair {
    /// Lists the commits. A cluster that writes the archive reads its own ones, and not those of a later drill.
    #[boxed]
    pub(super) async fn history(&self) -> anyhow::Result<History> {
        let mut history = self.backup.history(self.lineage.as_deref()).await?;
        if self.lineage.is_none() {
            history.select(&self.local.admin.get(endpoints::GET_BACKUP).await?.lineage);
        }
        Ok(history)
    }

    fn reader_name(&self) -> String {
        backup_label(&self.local.id).replacen("backup", "reader", 1)
    }

    /// Completes `request` with the access to `snapshot`, and sends it.
    #[boxed]
    pub(super) async fn start_restore(
        &self,
        snapshot: &Snapshot,
        request: RestoreBackupRequest,
    ) -> anyhow::Result<StartedRestore> {
        let backup = &self.backup;
        let is_brief = request.dry_run || request.resume_lifecycle || request.buckets.is_empty();
        let key = match &backup.provided {
            Some((_, key)) => key.clone(),
            None => {
                // A running restore has the key of the other user.
                let user = self.reader_name() + if is_brief { "t" } else { "" };
                backup.put_user(&user, reader_statements(backup.archive_bucket())).await?
            }
        };
        let request = RestoreBackupRequest {
            url: backup.addresses.s3_url.clone(),
            region: backup.addresses.region.clone(),
            archive_bucket: backup.archive_bucket().to_owned(),
            access_key_id: key.id,
            secret_access_key: key.secret,
            ca_pem: backup.addresses.ca_pem()?,
            commit: snapshot.name.to_string(),
            ..request
        };
        let started = self.local.admin.call(endpoints::START_RESTORE, [], &request).await;
        if backup.provided.is_none() && is_brief {
            backup.remove_user(&(self.reader_name() + "t")).await?;
        }
        started
    }

    /// Removes the user through which restores read the archive.
    pub(super) async fn remove_reader(&self) -> anyhow::Result<()> {
        if self.backup.provided.is_some() {
            Ok(())
        } else {
            self.backup.remove_user(&self.reader_name()).await
        }
    }
}
