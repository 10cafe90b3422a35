//! Probes: uncontended requests that exercise the disks and the bulk connections of all replicas,
//! whatever the workload is.

use std::sync::atomic::Ordering;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures_util::future::join_all;

use super::Trial;
use crate::client::Outcome;
use crate::testbed::Testbed;

/// The bucket of the probes. Its objects and keys are `strong`.
pub(super) const BUCKET: &str = "probes";

/// Length in bytes of a body that is streamed to its replicas.
pub(super) const STREAMED_BYTES: usize = 1_300_000;

pub(super) fn create_bucket(testbed: &Testbed) -> anyhow::Result<()> {
    let owner = testbed.client().access_key_id();
    let command =
        ["bucket", "create", BUCKET, "--kv", "strong", "--level", "strong", "--owner", owner];
    testbed.cluster().command(&command).map(drop)
}

/// Returns the result of a request that must succeed.
pub(super) fn served<T>(outcome: Outcome<T>) -> anyhow::Result<T> {
    match outcome {
        Outcome::Ok(result) => Ok(result),
        Outcome::Fail(reason) | Outcome::Info(reason) => bail!(reason),
    }
}

/// Returns a body of `length` bytes that ends with its path and a line break. The path marks the
/// body in a segment file.
pub(super) fn body(path: &str, length: usize) -> Bytes {
    let padding = vec![b'.'; length.saturating_sub(path.len() + 1)];
    [&padding, path.as_bytes(), b"\n"].concat().into()
}

impl Trial<'_> {
    /// Returns the path of an unused key.
    pub(super) fn new_path(&self) -> String {
        format!("/{BUCKET}/{}-{}", self.fault, self.keys.fetch_add(1, Ordering::Relaxed))
    }

    /// Writes, reads, lists and deletes an object of `length` bytes through `node`.
    pub(super) async fn probe(&self, node: usize, length: usize) -> anyhow::Result<()> {
        let (client, s3, path) = (self.testbed.client(), self.location(node).s3, self.new_path());
        let failed = |request: &str| format!("{request} through n{node} failed ({length} bytes)");
        let written = body(&path, length);
        served(client.put(s3, &path, written.clone()).await).with_context(|| failed("PUT"))?;
        let read = served(client.get(s3, &path).await).with_context(|| failed("GET"))?;
        ensure!(read == Some(written), "n{node} did not return the body of {path}");
        let keys = served(client.list(s3, BUCKET, "").await).with_context(|| failed("LIST"))?;
        ensure!(keys.iter().any(|key| path.ends_with(key)), "n{node} did not list {path}");
        served(client.delete(s3, &path).await).with_context(|| failed("DELETE"))
    }

    /// Requires one probe through each healthy gateway to succeed.
    pub(super) async fn probe_gateways(&self) {
        let probes = self.gateways().into_iter().map(|node| self.probe(node, STREAMED_BYTES));
        join_all(probes).await.into_iter().for_each(|result| self.require(result));
    }
}
