//! The lifecycle rules that limit the history of a backup. Only its owner's key can set them.

use anyhow::ensure;

use quorate_macros::boxed;
use quorate_network::client::s3::S3Client;
use quorate_network::xml::Xml;
use quorate_registry::backup::{COPY_PREFIX, HISTORY_BUCKET};

use crate::kv::history::history_bucket;

use super::Pair;
use super::cluster::configure;
use super::inventory::{Coverage, Source};

/// The age at which an upload that the source has abandoned is aborted, in days.
const UPLOAD_DAYS: u32 = 7;

/// Starts a configuration with one rule for all objects, to which the caller adds the actions.
fn rule() -> Xml {
    let mut xml = Xml::document("LifecycleConfiguration");
    xml.open("Rule").text("ID", "quorate-backup").text("Filter", "").text("Status", "Enabled");
    xml
}

async fn expire_versions(client: &S3Client, days: u32) -> anyhow::Result<()> {
    let mut xml = rule();
    xml.open("Expiration").value("ExpiredObjectDeleteMarker", true).close();
    xml.open("NoncurrentVersionExpiration").value("NoncurrentDays", days).close();
    xml.open("AbortIncompleteMultipartUpload").value("DaysAfterInitiation", UPLOAD_DAYS);
    configure(client, "lifecycle", xml.finish()).await
}

async fn expire_history(client: &S3Client, days: u32) -> anyhow::Result<()> {
    let mut xml = rule();
    xml.open("Expiration").value("Days", days);
    configure(client, "lifecycle", xml.finish()).await
}

impl Pair {
    /// Gives a complete copy the retention `days`, or else its recorded one or the backup's default.
    #[boxed]
    pub(super) async fn retain(
        &self,
        source: &Source,
        copy: &str,
        days: Option<u32>,
    ) -> anyhow::Result<Coverage> {
        let (client, now) = (self.backup.s3(copy)?, self.now());
        let recorded = self.inventory.coverage(copy).await?;
        // The name comes from the source, which must not make another bucket expire.
        ensure!(recorded.is_some() || copy.starts_with(COPY_PREFIX), "bucket {copy} is not a copy");
        let mut coverage = recorded.unwrap_or_else(|| Coverage {
            source: source.cluster.clone(),
            since: source.since,
            retention_days: source.retention_days,
            ..Coverage::default()
        });
        // A longer retention does not bring back the history that has expired.
        if days > Some(coverage.retention_days) {
            coverage.since = coverage.earliest(now);
        }
        coverage.retention_days = days.unwrap_or(coverage.retention_days);
        coverage.filled.get_or_insert(if coverage.is_filled { coverage.since } else { now });
        self.inventory.set_coverage(copy, &coverage).await?;
        expire_versions(&client, coverage.retention_days).await?;
        let history = match coverage.shape {
            Some(_) => history_bucket(&client).await?,
            None => HISTORY_BUCKET.to_owned(),
        };
        if history != HISTORY_BUCKET {
            expire_history(&self.backup.s3(&history)?, coverage.retention_days).await?;
        }
        Ok(coverage)
    }

    pub(super) async fn longest_retention(&self, source: &Source) -> anyhow::Result<u32> {
        let all = self.inventory.coverages().await?.into_iter().map(|it| it.1.retention_days);
        Ok(all.fold(source.retention_days, u32::max))
    }

    /// Gives the manifests and the shared history of entries the longest retention of any copy.
    #[boxed]
    pub(super) async fn retain_shared(&self, source: &Source) -> anyhow::Result<()> {
        let days = self.longest_retention(source).await?;
        if self.backup.cluster.is_some() {
            expire_history(&self.backup.s3(HISTORY_BUCKET)?, days).await?;
        }
        expire_versions(&self.inventory.0, days).await
    }
}
