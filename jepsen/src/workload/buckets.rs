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
            let settings = ["--kv", "strong", "--level", self.level()];
            let owner = ["--owner", client.access_key_id()];
            let command = [&["bucket", "create", bucket][..], &settings[..], &owner[..]].concat();
            cluster.command(&command)?;
            return Ok(());
        }
        let node = cluster.members_places().first().context("the cluster has no members")?.s3;
        let mut outcome = client.create_bucket(node, bucket, Some(self.level())).await;
        if outcome == Outcome::Ok(()) && self.keeps_versions() {
            outcome = client.keep_versions(node, bucket).await;
        }
        match outcome {
            Outcome::Ok(()) => Ok(()),
            Outcome::Fail(reason) | Outcome::Info(reason) => {
                bail!("cannot create the bucket: {reason}")
            }
        }
    }
}
