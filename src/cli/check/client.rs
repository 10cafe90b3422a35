//! S3 client of the checks. It reads and conditionally writes small objects in one bucket, using
//! the endpoints in round-robin order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use http::{Method, StatusCode};
use parking_lot::Mutex;

use crate::endpoints::EndpointPool;
use crate::signing::SigningArgs;
use quorate_base::env::{Clock, Entropy, Monotonic, OsClock, OsEntropy};
use quorate_base::types::{ExponentialBackoff, SortedMap};
use quorate_network::client::{
    Client, ClientRequest, Condition, HttpResponse, TransportError, target,
};
use quorate_network::xml::Xml;

/// Upper bounds of the random retry delays, in milliseconds.
const BACKOFF_MS: ExponentialBackoff<u32> = ExponentialBackoff::new(200, 2_000);
/// Time for which an endpoint is skipped after it refused or dropped a connection.
const SKIP_AFTER_ERROR: Duration = Duration::from_secs(1);
/// Time for which an endpoint is skipped after a timeout. It is long because each further attempt
/// may cost a full timeout.
const SKIP_AFTER_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Outcome of a write, as far as the response shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// The write took effect.
    Applied,
    /// The write had no effect, because its precondition failed (412, 404) or it conflicted with
    /// another write (409).
    ConditionFailed(String),
    /// The write had no effect, because the store does not support the request or its condition.
    Unsupported(String),
    /// The write may or may not have taken effect.
    Unknown(String),
}

/// Object returned by a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Object {
    /// ETag, quoted as in the response.
    pub(super) etag: String,
    /// Body of the object.
    pub(super) text: String,
}

/// Error for a request that got no response from an endpoint.
#[derive(Debug, thiserror::Error)]
#[error("{via}: {cause}")]
struct NoResponse {
    via: String,
    cause: TransportError,
}

/// Returns whether a request was rejected because of overload, before it had any effect. S3 returns
/// `SlowDown` in that case. A load balancer or a full listener in front of the store returns 503
/// without an S3 error code.
fn is_overloaded(response: &HttpResponse) -> bool {
    matches!(response.kind().as_str(), "503 SlowDown" | "503")
}

/// State of an exponential backoff with a deadline.
struct Backoff {
    max_delay_ms: u32,
    deadline: Monotonic,
}

/// Client for one bucket that tracks the keys that it has written.
pub(super) struct CheckClient {
    endpoints: EndpointPool,
    bucket: String,
    nonce: String,
    client: Client,
    clock: Arc<OsClock>,
    entropy: OsEntropy,
    written: Mutex<BTreeSet<String>>,
}

impl CheckClient {
    /// Creates a client for `bucket` whose keys contain `nonce`.
    pub(super) fn new(
        urls: &[String],
        bucket: &str,
        nonce: &str,
        signing: &SigningArgs,
    ) -> anyhow::Result<Self> {
        let endpoints = EndpointPool::parse(urls)?;
        let (trust, clock) = (endpoints.trust(signing), Arc::new(OsClock::new()));
        Ok(Self {
            endpoints,
            bucket: bucket.to_owned(),
            nonce: nonce.to_owned(),
            client: Client::new(signing.authorization(), &trust, clock.clone(), REQUEST_TIMEOUT)?,
            clock,
            entropy: OsEntropy::new(),
            written: Mutex::default(),
        })
    }

    /// Returns the URL and the first error of each endpoint that has ever failed to respond.
    pub(super) fn failed_endpoints(&self) -> SortedMap<String, String> {
        self.endpoints.failures()
    }

    /// Returns a key that is unique to this run.
    pub(super) fn key(&self, name: &str) -> String {
        format!("quorate-check/{}/{name}", self.nonce)
    }

    pub(super) async fn create_bucket(&self, region: &str) -> anyhow::Result<()> {
        let body = match region {
            "us-east-1" => String::new(),
            _ => {
                let mut xml = Xml::document("CreateBucketConfiguration");
                xml.text("LocationConstraint", region);
                xml.finish()
            }
        };
        let target = target(&format!("/{}", self.bucket), &[]);
        let request = ClientRequest {
            method: Method::PUT,
            target,
            body: body.into(),
            ..ClientRequest::default()
        };
        let response = self.send(request).await?;
        match response.status.is_success() {
            true => Ok(()),
            false => bail!(
                "cannot create bucket '{}': {}\nNext: select an existing bucket with --bucket",
                self.bucket,
                response.kind()
            ),
        }
    }

    /// Writes `text` to `key`, subject to `condition`.
    pub(super) async fn put(
        &self,
        key: &str,
        text: String,
        condition: Condition<'_>,
    ) -> WriteOutcome {
        self.written.lock().insert(key.to_owned());
        self.write(Method::PUT, key, text, condition).await
    }

    /// Deletes `key`, subject to `condition`.
    pub(super) async fn delete(&self, key: &str, condition: Condition<'_>) -> WriteOutcome {
        self.write(Method::DELETE, key, String::new(), condition).await
    }

    async fn write(
        &self,
        method: Method,
        key: &str,
        text: String,
        condition: Condition<'_>,
    ) -> WriteOutcome {
        let headers = condition.header().into_iter().collect();
        let request =
            ClientRequest { method, target: self.target(key), headers, body: text.into() };
        let response = match self.send(request).await {
            Ok(response) => response,
            Err(cause) => return WriteOutcome::Unknown(cause.to_string()),
        };
        let kind = response.kind();
        match response.status {
            status if status.is_success() => WriteOutcome::Applied,
            StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT | StatusCode::NOT_FOUND => {
                WriteOutcome::ConditionFailed(kind)
            }
            status if status == StatusCode::NOT_IMPLEMENTED || status.is_client_error() => {
                WriteOutcome::Unsupported(kind)
            }
            _ => WriteOutcome::Unknown(kind),
        }
    }

    /// Reads `key` through any endpoint that responds.
    pub(super) async fn read(&self, key: &str) -> anyhow::Result<Option<Object>> {
        let mut index = self.next();
        let mut response = self.read_via(index, key).await;
        for _ in 1..self.endpoints.count() {
            if response.is_ok() {
                break;
            }
            index = self.next();
            response = self.read_via(index, key).await;
        }
        self.object(index, response?)
    }

    /// Reads `key` through every endpoint that responds, and returns each result with the
    /// endpoint's URL.
    pub(super) async fn read_everywhere(
        &self,
        key: &str,
    ) -> anyhow::Result<Vec<(String, Option<Object>)>> {
        let (mut results, mut cause) = (Vec::new(), None);
        for index in self.endpoints.available(self.clock.monotonic()) {
            match self.read_via(index, key).await {
                Ok(response) => {
                    let via = self.endpoints.get(index).to_string();
                    results.push((via, self.object(index, response)?));
                }
                Err(error) => cause = Some(error),
            }
        }
        match cause.filter(|_| results.is_empty()) {
            Some(cause) => Err(cause.into()),
            None => Ok(results),
        }
    }

    /// Converts the response to a read into an object, or `None` for a 404.
    fn object(&self, index: usize, response: HttpResponse) -> anyhow::Result<Option<Object>> {
        match response.status {
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::OK => Ok(Some(Object {
                etag: response.header("etag").unwrap_or_default(),
                text: String::from_utf8_lossy(&response.body).into_owned(),
            })),
            _ => {
                let via = self.endpoints.get(index);
                bail!("read via {via} failed with {}", response.kind())
            }
        }
    }

    /// Reads through one endpoint. Reads have no side effects, so a 503 response is retried.
    async fn read_via(&self, index: usize, key: &str) -> Result<HttpResponse, NoResponse> {
        let request = ClientRequest { target: self.target(key), ..ClientRequest::default() };
        let mut backoff = self.backoff();
        loop {
            let response = self.send_once(index, request.clone()).await?;
            let is_unavailable = response.status == StatusCode::SERVICE_UNAVAILABLE;
            if !is_unavailable || !self.pause(&mut backoff).await {
                return Ok(response);
            }
        }
    }

    /// Deletes all objects that this client wrote.
    pub(super) async fn remove_objects(&self) -> anyhow::Result<()> {
        let written = std::mem::take(&mut *self.written.lock());
        for key in &written {
            match self.delete(key, Condition::None).await {
                WriteOutcome::Applied | WriteOutcome::ConditionFailed(_) => {}
                WriteOutcome::Unsupported(kind) | WriteOutcome::Unknown(kind) => {
                    bail!("{key}: {kind}")
                }
            }
        }
        Ok(())
    }

    pub(super) async fn remove_bucket(&self) -> anyhow::Result<()> {
        let target = target(&format!("/{}", self.bucket), &[]);
        let request = ClientRequest { method: Method::DELETE, target, ..ClientRequest::default() };
        let response = self.send(request).await?;
        match response.status.is_success() {
            true => Ok(()),
            false => bail!("cannot delete the bucket: {}", response.kind()),
        }
    }

    fn target(&self, key: &str) -> String {
        target(&format!("/{}/{key}", self.bucket), &[])
    }

    fn next(&self) -> usize {
        self.endpoints.next(self.clock.monotonic())
    }

    fn backoff(&self) -> Backoff {
        Backoff {
            max_delay_ms: BACKOFF_MS.first(),
            deadline: self.clock.monotonic() + REQUEST_TIMEOUT,
        }
    }

    /// Sleeps before a retry. Returns `false` without sleeping if the retry would miss the
    /// deadline.
    async fn pause(&self, backoff: &mut Backoff) -> bool {
        let pause = Duration::from_millis(self.entropy.below(u64::from(backoff.max_delay_ms)));
        backoff.max_delay_ms = BACKOFF_MS.after(backoff.max_delay_ms);
        let is_in_time = self.clock.monotonic() + pause < backoff.deadline;
        if is_in_time {
            self.clock.sleep(pause).await;
        }
        is_in_time
    }

    /// Sends a request to the next endpoint. Retries only if the request certainly had no effect,
    /// which means that it was never sent or was rejected because of overload.
    async fn send(&self, request: ClientRequest) -> Result<HttpResponse, NoResponse> {
        let (mut backoff, mut failures) = (self.backoff(), 0);
        loop {
            let response = self.send_once(self.next(), request.clone()).await;
            let should_retry = match &response {
                Ok(response) => is_overloaded(response) && self.pause(&mut backoff).await,
                Err(NoResponse { cause, .. }) => {
                    failures += 1;
                    cause.is_unsent() && failures < self.endpoints.count()
                }
            };
            if !should_retry {
                return response;
            }
        }
    }

    /// Sends a request to one endpoint without retrying.
    async fn send_once(
        &self,
        index: usize,
        request: ClientRequest,
    ) -> Result<HttpResponse, NoResponse> {
        let endpoint = self.endpoints.get(index);
        self.client.ask(endpoint, request).await.map_err(|cause| {
            let skip_time = if matches!(cause, TransportError::TooLate(_)) {
                SKIP_AFTER_TIMEOUT
            } else {
                SKIP_AFTER_ERROR
            };
            let deadline = self.clock.monotonic() + skip_time;
            self.endpoints.record_failure(index, deadline, &cause.to_string());
            NoResponse { via: endpoint.to_string(), cause }
        })
    }
}
