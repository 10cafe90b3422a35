//! The requests of the benchmark that differ between the key-value API and S3.

use anyhow::bail;
use http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::bucket::KvModeArg;
use quorate_network::client::{ClientRequest, HttpResponse, target};

use super::client::{BenchClient, Failure, Transferred};
use super::content::{Content, ContentBody};

const CONTEXT: &str = "x-quorate-context";

#[derive(Deserialize)]
struct ErrorBody {
    code: String,
    message: String,
}

#[derive(Deserialize)]
struct Page {
    entries: Vec<IgnoredAny>,
}

/// Returns the status and the error code of a response from either API.
pub(super) fn failure_kind(response: &HttpResponse) -> String {
    match serde_json::from_slice::<ErrorBody>(&response.body) {
        Ok(error) => format!("{} {}", response.status.as_u16(), error.code),
        Err(_) => response.kind(),
    }
}

impl BenchClient {
    /// Creates the bucket in `mode`, unless it exists in that mode.
    pub(super) async fn ensure_kv_bucket(&self, mode: KvModeArg) -> anyhow::Result<()> {
        let mode = match mode {
            KvModeArg::Siblings => "siblings",
            KvModeArg::Strong => "strong",
        };
        let request = |method, query: (&str, &str)| {
            let target = target(&self.bucket_path, &[query]);
            self.send(ClientRequest { method, target, ..ClientRequest::default() })
        };
        // A caller that has only a grant on the bucket cannot create it again.
        if let Ok(page) = request(Method::GET, ("limit", "1")).await
            && serde_json::from_slice::<serde_json::Value>(&page.body)
                .is_ok_and(|page| page["kv"] == mode)
        {
            return Ok(());
        }
        let cause = match request(Method::PUT, ("kv", mode)).await {
            Ok(response) if response.status.is_success() => return Ok(()),
            Ok(response) => match serde_json::from_slice::<ErrorBody>(&response.body) {
                Ok(error) => error.message,
                Err(_) => format!(
                    "{}; pass the URL of the key-value API with --endpoint",
                    response.kind()
                ),
            },
            Err(error) => error.to_string(),
        };
        bail!("cannot create bucket '{}' with --kv {mode}: {cause}", self.bucket)
    }

    /// Reads the context that the next [`Self::swap`] of `key` sends.
    pub(super) async fn read_context(&self, key: &str) -> Result<String, Failure> {
        let (method, target) = (Method::HEAD, self.path(key));
        let request = ClientRequest { method, target, ..ClientRequest::default() };
        let response = self.send_expecting_success(request).await?;
        response
            .header(CONTEXT)
            .ok_or_else(|| Failure::Request { kind: "no context".to_owned(), status: None })
    }

    /// Writes `key` with `context`, which is a compare-and-swap in a strong bucket. Returns the
    /// context for the next write.
    pub(super) async fn swap(
        &self,
        key: &str,
        size: u64,
        context: String,
    ) -> Result<Option<String>, Failure> {
        let request = ClientRequest {
            method: Method::PUT,
            target: self.path(key),
            headers: vec![(CONTEXT, context)],
            body: ContentBody::new(Content::for_key(key), size),
        };
        Ok(self.send_expecting_success(request).await?.header(CONTEXT))
    }

    /// Scans the first page under `prefix` and verifies that it has `expected` keys.
    pub(super) async fn scan(&self, prefix: &str, expected: u64) -> Result<Transferred, Failure> {
        let target = target(&self.bucket_path, &[("limit", "1000"), ("prefix", prefix)]);
        let request = ClientRequest { target, ..ClientRequest::default() };
        let response = self.send_expecting_success(request).await?;
        let page = serde_json::from_slice::<Page>(&response.body);
        match page.map_or(0, |page| page.entries.len() as u64) {
            listed if listed == expected => Ok(Transferred::default()),
            listed => Err(Failure::Corruption(format!(
                "{prefix}: listed {listed} keys, expected {expected}"
            ))),
        }
    }
}
