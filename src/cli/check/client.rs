//! S3 client of the checks. It reads and conditionally writes small objects in one bucket, using
//! the endpoints in round-robin order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use http::{Method, StatusCode};
use parking_lot::Mutex;

use crate::cli::caller::Caller;
use crate::cli::endpoints::Endpoints;
use crate::client::{Client, ClientRequest, Condition, HttpResponse, TransportError, target};
use crate::env::{Clock, Entropy, Monotonic, OsClock, OsEntropy};

/// Upper bound of the first retry delay, in milliseconds. The bound doubles with each retry, up to
/// `PAUSE_MAX`.
const PAUSE_FIRST: u64 = 200;
const PAUSE_MAX: u64 = 2_000;
/// Time for which an endpoint is skipped after it refused or dropped a connection.
const AWAY: Duration = Duration::from_secs(1);
/// Time for which an endpoint is skipped after a timeout. It is long because each further attempt
/// may cost a full timeout.
const AWAY_MUTE: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(30);

/// Outcome of a write, as far as the response shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The write took effect.
    Done,
    /// The write had no effect, because its precondition failed (412, 404) or it conflicted with
    /// another write (409).
    NotMet(String),
    /// The write had no effect, because the store does not support the request or its condition.
    NotServed(String),
    /// The write may or may not have taken effect.
    InDoubt(String),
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
#[error("{via}: {silence}")]
struct Unheard {
    via: String,
    silence: TransportError,
}

/// Returns whether a request was rejected because of overload, before it had any effect. S3 returns
/// `SlowDown` in that case. A load balancer or a full listener in front of the store returns 503
/// without an S3 error code.
fn is_too_busy(answer: &HttpResponse) -> bool {
    matches!(answer.kind().as_str(), "503 SlowDown" | "503")
}

/// State of an exponential backoff with a deadline.
struct BackOff {
    most: u64,
    until: Monotonic,
}

/// Client for one bucket that tracks the keys that it has written.
pub(super) struct CheckClient {
    endpoints: Endpoints,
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
        caller: &Caller,
    ) -> anyhow::Result<Self> {
        let endpoints = Endpoints::parse(urls)?;
        let (trust, clock) = (endpoints.trust(caller), Arc::new(OsClock::new()));
        Ok(Self {
            endpoints,
            bucket: bucket.to_owned(),
            nonce: nonce.to_owned(),
            client: Client::new(caller.authorization(), &trust, clock.clone(), PATIENCE)?,
            clock,
            entropy: OsEntropy::new(),
            written: Mutex::default(),
        })
    }

    /// Returns the URL and the first error of each endpoint that has ever failed to respond.
    pub(super) fn silent(&self) -> BTreeMap<String, String> {
        self.endpoints.silent()
    }

    /// Returns a key that is unique to this run.
    pub(super) fn key(&self, name: &str) -> String {
        format!("quorate-check/{}/{name}", self.nonce)
    }

    /// Creates the bucket.
    pub(super) async fn create_bucket(&self, region: &str) -> anyhow::Result<()> {
        let body = match region {
            "us-east-1" => String::new(),
            _ => format!(
                "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">\
                 <LocationConstraint>{region}</LocationConstraint></CreateBucketConfiguration>"
            ),
        };
        let target = target(&format!("/{}", self.bucket), &[]);
        let call = ClientRequest {
            method: Method::PUT,
            target,
            body: body.into(),
            ..ClientRequest::default()
        };
        let answer = self.send(call).await?;
        match answer.status.is_success() {
            true => Ok(()),
            false => bail!(
                "cannot create bucket '{}': {}\nNext: select an existing bucket with --bucket",
                self.bucket,
                answer.kind()
            ),
        }
    }

    /// Writes `text` to `key`, subject to `condition`.
    pub(super) async fn put(&self, key: &str, text: String, condition: Condition<'_>) -> Ending {
        self.written.lock().insert(key.to_owned());
        self.write(Method::PUT, key, text, condition).await
    }

    /// Deletes `key`, subject to `condition`.
    pub(super) async fn delete(&self, key: &str, condition: Condition<'_>) -> Ending {
        self.write(Method::DELETE, key, String::new(), condition).await
    }

    async fn write(
        &self,
        method: Method,
        key: &str,
        text: String,
        condition: Condition<'_>,
    ) -> Ending {
        let headers = condition.header().into_iter().collect();
        let call = ClientRequest { method, target: self.target(key), headers, body: text.into() };
        let answer = match self.send(call).await {
            Ok(answer) => answer,
            Err(silence) => return Ending::InDoubt(silence.to_string()),
        };
        let kind = answer.kind();
        match answer.status {
            status if status.is_success() => Ending::Done,
            StatusCode::PRECONDITION_FAILED | StatusCode::CONFLICT | StatusCode::NOT_FOUND => {
                Ending::NotMet(kind)
            }
            status if status == StatusCode::NOT_IMPLEMENTED || status.is_client_error() => {
                Ending::NotServed(kind)
            }
            _ => Ending::InDoubt(kind),
        }
    }

    /// Reads `key` through any endpoint that responds.
    pub(super) async fn read(&self, key: &str) -> anyhow::Result<Option<Object>> {
        let mut number = self.next();
        let mut answer = self.read_via(number, key).await;
        for _ in 1..self.endpoints.count() {
            if answer.is_ok() {
                break;
            }
            number = self.next();
            answer = self.read_via(number, key).await;
        }
        self.object(number, answer?)
    }

    /// Reads `key` through every endpoint that responds, and returns each result with the
    /// endpoint's URL.
    pub(super) async fn read_everywhere(
        &self,
        key: &str,
    ) -> anyhow::Result<Vec<(String, Option<Object>)>> {
        let (mut shown, mut silence) = (Vec::new(), None);
        for number in self.endpoints.answering(self.clock.monotonic()) {
            match self.read_via(number, key).await {
                Ok(answer) => {
                    let via = self.endpoints.get(number).to_string();
                    shown.push((via, self.object(number, answer)?));
                }
                Err(unheard) => silence = Some(unheard),
            }
        }
        match silence.filter(|_| shown.is_empty()) {
            Some(silence) => Err(silence.into()),
            None => Ok(shown),
        }
    }

    /// Converts the response to a read into an object, or `None` for a 404.
    fn object(&self, number: usize, answer: HttpResponse) -> anyhow::Result<Option<Object>> {
        match answer.status {
            StatusCode::NOT_FOUND => Ok(None),
            StatusCode::OK => Ok(Some(Object {
                etag: answer.header("etag").unwrap_or_default(),
                text: String::from_utf8_lossy(&answer.body).into_owned(),
            })),
            _ => {
                let via = self.endpoints.get(number);
                bail!("read via {via} failed with {}", answer.kind())
            }
        }
    }

    /// Reads through one endpoint. Reads have no side effects, so a 503 response is retried.
    async fn read_via(&self, number: usize, key: &str) -> Result<HttpResponse, Unheard> {
        let call = ClientRequest { target: self.target(key), ..ClientRequest::default() };
        let mut back_off = self.back_off();
        loop {
            let answer = self.ask(number, call.clone()).await?;
            let is_later = answer.status == StatusCode::SERVICE_UNAVAILABLE;
            if !is_later || !self.pause(&mut back_off).await {
                return Ok(answer);
            }
        }
    }

    /// Deletes all objects that this client wrote.
    pub(super) async fn remove_objects(&self) -> anyhow::Result<()> {
        let written = std::mem::take(&mut *self.written.lock());
        for key in &written {
            match self.delete(key, Condition::None).await {
                Ending::Done | Ending::NotMet(_) => {}
                Ending::NotServed(kind) | Ending::InDoubt(kind) => bail!("{key}: {kind}"),
            }
        }
        Ok(())
    }

    /// Deletes the bucket.
    pub(super) async fn remove_bucket(&self) -> anyhow::Result<()> {
        let target = target(&format!("/{}", self.bucket), &[]);
        let call = ClientRequest { method: Method::DELETE, target, ..ClientRequest::default() };
        let answer = self.send(call).await?;
        match answer.status.is_success() {
            true => Ok(()),
            false => bail!("cannot delete the bucket: {}", answer.kind()),
        }
    }

    fn target(&self, key: &str) -> String {
        target(&format!("/{}/{key}", self.bucket), &[])
    }

    fn next(&self) -> usize {
        self.endpoints.next(self.clock.monotonic())
    }

    fn back_off(&self) -> BackOff {
        BackOff { most: PAUSE_FIRST, until: self.clock.monotonic() + PATIENCE }
    }

    /// Sleeps before a retry. Returns `false` without sleeping if the retry would miss the
    /// deadline.
    async fn pause(&self, back_off: &mut BackOff) -> bool {
        let pause = Duration::from_millis(self.entropy.below(back_off.most));
        back_off.most = (back_off.most * 2).min(PAUSE_MAX);
        let is_in_time = self.clock.monotonic() + pause < back_off.until;
        if is_in_time {
            self.clock.sleep(pause).await;
        }
        is_in_time
    }

    /// Sends a request to the next endpoint. Retries only if the request certainly had no effect,
    /// which means that it was never sent or was rejected because of overload.
    async fn send(&self, call: ClientRequest) -> Result<HttpResponse, Unheard> {
        let (mut back_off, mut unheard) = (self.back_off(), 0);
        loop {
            let answer = self.ask(self.next(), call.clone()).await;
            let is_again = match &answer {
                Ok(answer) => is_too_busy(answer) && self.pause(&mut back_off).await,
                Err(Unheard { silence, .. }) => {
                    unheard += 1;
                    silence.is_unsent() && unheard < self.endpoints.count()
                }
            };
            if !is_again {
                return answer;
            }
        }
    }

    /// Sends a request to one endpoint without retrying.
    async fn ask(&self, number: usize, call: ClientRequest) -> Result<HttpResponse, Unheard> {
        let endpoint = self.endpoints.get(number);
        self.client.ask(endpoint, call).await.map_err(|silence| {
            let away = if matches!(silence, TransportError::TooLate(_)) { AWAY_MUTE } else { AWAY };
            let until = self.clock.monotonic() + away;
            self.endpoints.note_silence(number, until, &silence.to_string());
            Unheard { via: endpoint.to_string(), silence }
        })
    }
}
