//! The requests that must succeed promptly through the healthy gateways of a site.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::join;
use http::Method;

use quorate_base::types::NodeId;
use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;

use super::GrayRound;
use crate::scenario::sites::responses::describe;
use crate::scenario::sites::workload::upload;

/// The kinds of bucket that only one site stores. The last has one day of default retention.
pub(super) const STRONG: &str = "strong";
const EVENTUAL: &str = "eventual";
pub(super) const LOCKED: &str = "locked";
/// The size of an object that exceeds the buffers between two nodes.
const LARGE_BYTES: usize = 5 << 20;
/// The time that a request may take to notice that a replica lags.
const LAG_ALLOWANCE: Duration = Duration::from_secs(1);
/// The number of writes after which older response times have less than 2% of the weight.
const RENEWING_WRITES: usize = 30;
const DEFAULT_RETENTION: &str = "<ObjectLockConfiguration>\
    <ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention><Mode>COMPLIANCE</Mode>\
    <Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";

pub(super) fn check_pace(request: &str, usual: Duration, taken: Duration) -> anyhow::Result<()> {
    ensure!(
        taken <= usual * 3 / 2 + LAG_ALLOWANCE,
        "I17: {request} took {taken:?} instead of {usual:?}"
    );
    Ok(())
}

/// Returns the response of a request that had to succeed.
pub(super) fn require(
    request: &str,
    response: anyhow::Result<HttpResponse>,
) -> anyhow::Result<HttpResponse> {
    match response {
        Ok(response) if response.status.is_success() => Ok(response),
        _ => bail!("I17: a healthy gateway failed {request}: {}", describe(&response)),
    }
}

impl GrayRound<'_> {
    pub(super) fn bucket(&self, kind: &str) -> String {
        format!("{kind}-{}", self.site.name)
    }

    /// Returns a name that no other round uses.
    pub(super) fn key(&self, name: &str) -> String {
        format!("{:x}-{name}", self.seed.0)
    }

    pub(super) async fn send(
        &self,
        gateway: NodeId,
        kind: &str,
        request: S3Request,
    ) -> anyhow::Result<HttpResponse> {
        Box::pin(self.site.client_of(gateway).s3(&self.bucket(kind), request)).await
    }

    pub(super) async fn create_bucket(
        &self,
        kind: &str,
        headers: &[(&str, &str)],
    ) -> anyhow::Result<()> {
        let request = S3Request::bucket(Method::PUT);
        let request = headers.iter().fold(request, |request, it| request.header(it.0, it.1));
        require("CreateBucket", self.send(self.healthy[0], kind, request).await).map(drop)
    }

    pub(super) async fn create_buckets(&self) -> anyhow::Result<()> {
        if self.site.node()?.registry().bucket(&self.bucket(STRONG)).is_some() {
            return Ok(());
        }
        self.create_bucket(STRONG, &[("x-quorate-kv", "strong")]).await?;
        self.create_bucket(EVENTUAL, &[("x-quorate-level", "eventual")]).await?;
        self.create_bucket(LOCKED, &[("x-amz-bucket-object-lock-enabled", "true")]).await?;
        let rule = S3Request::bucket(Method::PUT).query("object-lock", "").bytes(DEFAULT_RETENTION);
        require("a lock rule", self.send(self.healthy[0], LOCKED, rule).await)?;
        self.sleep(1).await;
        Ok(())
    }

    /// Lets the gateway measure the healthy cluster. Its wait for a slow node is a multiple of its
    /// recent response times, which still include the faults of the previous round.
    pub(super) async fn renew_response_times(&self) -> anyhow::Result<()> {
        for number in 0..RENEWING_WRITES {
            let put = S3Request::new(Method::PUT, &format!("small{number}")).bytes("data");
            require("a small PUT", self.send(self.healthy[0], STRONG, put).await)?;
        }
        Ok(())
    }

    /// Writes and deletes a large object, and returns the duration of the write.
    pub(super) async fn put_large_object(&self) -> anyhow::Result<Duration> {
        let (started, request) = (self.run.now(), |method| S3Request::new(method, "large"));
        let put = request(Method::PUT).bytes(vec![7; LARGE_BYTES]);
        require("a large PUT", self.send(self.healthy[0], STRONG, put).await)?;
        let taken = self.run.now() - started;
        require("a DELETE", self.send(self.healthy[0], STRONG, request(Method::DELETE)).await)?;
        Ok(taken)
    }

    /// Sends requests until one fails.
    pub(super) async fn send_requests(&self) -> anyhow::Result<()> {
        for (number, gateway) in (0..).zip(self.healthy.into_iter().cycle()) {
            let key = self.key(&number.to_string());
            self.race(&key).await?;
            let (started, list) = (self.run.now(), S3Request::bucket(Method::GET));
            let listed = require("a listing", self.send(gateway, STRONG, list).await)?;
            ensure!(listed.elements("Key").contains(&key), "I9: a listing lacks {key}");
            check_pace("a listing", Duration::from_millis(200), self.run.now() - started)?;
            let (client, bucket) = (self.site.client_of(gateway), self.bucket(EVENTUAL));
            let create = S3Request::new(Method::POST, &key);
            let uploaded =
                Box::pin(upload(&client, (&bucket, &key), create, key.repeat(300))).await;
            require("an upload at the level eventual", uploaded)?;
            // Most failures occur before the cluster has noticed the fault.
            self.run.pause(self.seed.with(number), 0..300 * number.min(20) + 100).await;
        }
        Ok(())
    }

    /// Writes one key through both healthy gateways at once.
    async fn race(&self, key: &str) -> anyhow::Result<()> {
        let put = async |gateway: NodeId| {
            let request = S3Request::new(Method::PUT, key).bytes(gateway.to_string());
            let response = require("a competing PUT", self.send(gateway, STRONG, request).await)?;
            response.header("etag").context("no ETag")
        };
        let (one, other) = join(put(self.healthy[0]), put(self.healthy[1])).await;
        let written = [Some(one?), Some(other?)];
        let read = self.send(self.healthy[1], STRONG, S3Request::new(Method::GET, key)).await;
        ensure!(
            written.contains(&require("a GET", read)?.header("etag")),
            "I2: {key} has neither write"
        );
        self.run.count("races");
        Ok(())
    }
}
