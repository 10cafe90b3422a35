//! Bucket creation for workloads.

use anyhow::{Context, bail};

use super::Workload;
use crate::client::{Client, Outcome};
use crate::cluster::Cluster;

impl Workload {
    /// Creates a bucket with the consistency level and the settings that the workload needs.
    ///
    /// # Errors
    /// Returns an error if the cluster rejects a request.
    pub async fn make_bucket(
        self,
        cluster: &Cluster,
        client: &Client,
        bucket: &str,
    ) -> anyhow::Result<()> {
        if self.has_strong_keys() {
            // The S3 API cannot set this option, so use the CLI.
            let kept = ["--kv", "strong", "--level", self.level()];
            let owner = ["--owner", client.access_key_id()];
            let command = [&["bucket", "create", bucket][..], &kept[..], &owner[..]].concat();
            cluster.command(&command)?;
            return Ok(());
        }
        let node = cluster.members_places().first().context("the cluster has no members")?.s3;
        let mut made = client.create_bucket(node, bucket, Some(self.level())).await;
        if made == Outcome::Ok(()) && self.keeps_versions() {
            made = client.keep_versions(node, bucket).await;
        }
        match made {
            Outcome::Ok(()) => Ok(()),
            Outcome::Fail(why) | Outcome::Info(why) => bail!("cannot create the bucket: {why}"),
        }
    }
}
