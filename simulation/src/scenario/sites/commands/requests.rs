//! The operator's requests to the admin API and the S3 API.

use anyhow::{Context, anyhow, ensure};
use http::{Method, StatusCode};
use serde_json::Value;

use quorate_admin::admin_api::endpoints;
use quorate_network::client::HttpResponse;
use quorate_network::client::s3::S3Request;

use super::Commands;
use crate::scenario::sites::responses::describe;
use crate::scenario::sites::{Run, SETTLE_TIMEOUT};
use crate::sites::{ACCESS_KEY, Client, Site};

impl Commands {
    async fn send(&self, client: Client, request: &str) -> anyhow::Result<HttpResponse> {
        let mut words = request.splitn(3, ' ');
        let [name, arguments, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let (arguments, query) = arguments.split_once('?').unwrap_or((arguments, ""));
        match name.split_once(':') {
            Some(("mc", name)) => {
                return self.keyring.send_minio(&client, name, (arguments, query), body).await;
            }
            Some(action) => {
                return self.keyring.send_action(&client, action, arguments, body).await;
            }
            None => {}
        }
        if let Some(operation) = endpoints::ALL.iter().find(|it| it.name == name) {
            let mut arguments = arguments.split(',');
            let segments =
                operation.path.split('/').map(|segment| match segment.starts_with('{') {
                    true => arguments.next().unwrap_or_default(),
                    false => segment,
                });
            let path = format!("{}?{query}", segments.collect::<Vec<_>>().join("/"));
            return client.admin((operation.method.clone(), path.as_str()), body).await;
        }
        let request = match name {
            _ if name.starts_with("Get") => S3Request::bucket(Method::GET),
            _ if name.starts_with("Delete") => S3Request::bucket(Method::DELETE),
            _ => S3Request::bucket(Method::PUT).bytes(body.to_owned()),
        };
        let request = if query.is_empty() { request } else { request.query(query, "") };
        let (key, bucket) = arguments.split_once('@').unwrap_or((ACCESS_KEY, arguments));
        client.with_key(key).s3(bucket, request).await
    }

    /// Returns the result of a probe at one member.
    pub(in crate::scenario::sites) async fn observe(
        &self,
        site: &Site,
        member: u64,
        probe: &str,
    ) -> anyhow::Result<String> {
        if let Some(bucket) = probe.strip_prefix("RECORD ") {
            let node = site.cluster.node(site.member(member)).context("the node is down")?;
            let record = node.registry().bucket(bucket).context("the bucket is missing")?;
            return Ok(format!("{record:?}"));
        }
        let response = Box::pin(self.send(site.client(member), probe)).await?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        ensure!(!response.status.is_server_error(), "I8: {} fails {probe}: {text}", site.name);
        Ok(text)
    }
}

impl Run {
    /// Sends a request of the form `NAME ARGUMENTS BODY` to one member.
    ///
    /// For an admin endpoint, the arguments are its path parameters with commas between them, or
    /// `-`. For an S3 operation, they are `bucket` or `KEY@bucket`. Both may end with a query.
    /// `identity_apis.rs` describes the names that have a prefix, such as `iam:`.
    pub(in crate::scenario::sites) async fn call(
        &self,
        (site, member): (&Site, u64),
        request: &str,
    ) -> anyhow::Result<HttpResponse> {
        let started = self.now();
        let response = Box::pin(self.commands.send(site.client(member), request)).await;
        let outcome = match &response {
            Ok(response) if response.status.is_success() => response.kind(),
            _ => describe(&response),
        };
        let text = format!("{} got {request:.90} at {started:?}: {outcome}", site.name);
        self.note(&text);
        if response.as_ref().is_ok_and(|it| it.status == StatusCode::INTERNAL_SERVER_ERROR)
            && !self.ledger.borrow().has_random_faults
        {
            self.judge(Err(anyhow!("I7: {text}")));
        }
        self.commands.issued.borrow_mut().extend(request.split(' ').next().map(str::to_owned));
        response
    }

    /// Sends a request once, and returns the JSON of a successful response.
    pub(in crate::scenario::sites) async fn call_ok(
        &self,
        site: &Site,
        request: &str,
    ) -> anyhow::Result<Value> {
        match self.call((site, 0), request).await {
            Ok(it) if it.status.is_success() => {
                Ok(serde_json::from_slice(&it.body).unwrap_or_default())
            }
            failed => Err(anyhow!("I8: {} fails {request:.90}: {}", site.name, describe(&failed))),
        }
    }

    /// Repeats a request until it has succeeded and finished.
    pub(in crate::scenario::sites) async fn demand(
        &self,
        site: &Site,
        request: &str,
    ) -> anyhow::Result<Value> {
        let attempt = async || {
            let report = self.call_ok(site, request).await?;
            let is_running = report["finished"] == false || report["running"] == true;
            ensure!(!is_running, "I8: {request:.90} does not finish: {report}");
            Ok(report)
        };
        self.deployment.eventually(SETTLE_TIMEOUT, attempt).await
    }
}
