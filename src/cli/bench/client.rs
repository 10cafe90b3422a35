//! S3 client of the benchmark. It generates request bodies and verifies response bodies while they
//! stream.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use http::{Method, StatusCode};
use http_body_util::BodyExt;

use crate::cli::caller::Caller;
use crate::cli::endpoints::Endpoints;
use crate::client::{
    Client, ClientRequest, Condition, Endpoint, HttpResponse, TransportError, target,
};
use crate::env::{Clock, OsClock, timeout_at};

use super::content::{Content, ContentBody};

const PATIENCE: Duration = Duration::from_secs(60);

/// Reason why a request failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The request failed with this kind of error. Failures are counted by kind.
    Kind(String),
    /// The request succeeded, but returned data that differs from the data written.
    Damage(String),
}

impl From<TransportError> for Failure {
    fn from(silence: TransportError) -> Self {
        Self::Kind(silence.to_string())
    }
}

/// Amount of data that a request transferred.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Moved {
    /// Object body bytes.
    pub(super) bytes: u64,
}

/// Client for one bucket that sends requests round-robin to one or more endpoints.
pub(super) struct S3Client {
    endpoints: Endpoints,
    bucket: String,
    client: Client<ContentBody>,
    clock: Arc<OsClock>,
}

impl S3Client {
    /// Creates a client for `bucket`.
    pub(super) fn new(
        urls: &[String],
        bucket: &str,
        caller: &Caller,
        clock: Arc<OsClock>,
    ) -> anyhow::Result<Self> {
        let endpoints = Endpoints::parse(urls)?;
        let trust = endpoints.trust(caller);
        let client = Client::new(caller.authorization(), &trust, clock.clone(), PATIENCE)?;
        Ok(Self { endpoints, bucket: bucket.to_owned(), client, clock })
    }

    /// Creates the bucket if it does not exist.
    pub(super) async fn ensure_bucket(&self) -> anyhow::Result<()> {
        let call =
            |method| ClientRequest { method, target: self.path(""), ..ClientRequest::default() };
        match self.ask(call(Method::HEAD)).await {
            Ok(answer) if answer.status.is_success() => return Ok(()),
            Ok(answer) if answer.status == StatusCode::NOT_FOUND => {}
            Ok(answer) => {
                bail!("cannot access bucket '{}': HTTP {}", self.bucket, answer.status)
            }
            Err(silence) => bail!("cannot reach {}: {silence}", self.endpoints.get(0)),
        }
        let cause = match self.ask(call(Method::PUT)).await {
            Ok(answer) if answer.status.is_success() => return Ok(()),
            Ok(answer) => answer.kind(),
            Err(silence) => silence.to_string(),
        };
        bail!("cannot create bucket '{}': {cause}", self.bucket)
    }

    /// Writes `size` bytes of content derived from `key`, subject to `condition`.
    pub(super) async fn put(
        &self,
        key: &str,
        size: u64,
        condition: Condition<'_>,
    ) -> Result<Moved, Failure> {
        self.succeed(ClientRequest {
            method: Method::PUT,
            target: self.path(key),
            headers: condition.header().into_iter().collect(),
            body: ContentBody::new(Content::of(key), size),
        })
        .await?;
        Ok(Moved { bytes: size })
    }

    /// Reads `key` and verifies every byte.
    pub(super) async fn get(&self, key: &str, size: u64) -> Result<Moved, Failure> {
        let deadline = self.clock.monotonic() + PATIENCE;
        let read = timeout_at(&*self.clock, deadline, self.compare(key, size)).await;
        read.unwrap_or_else(|| Err(TransportError::TooLate(PATIENCE).into()))
    }

    async fn compare(&self, key: &str, size: u64) -> Result<Moved, Failure> {
        let call = ClientRequest { target: self.path(key), ..ClientRequest::default() };
        let response = self.client.send(self.endpoint(), call).await?;
        if !response.status().is_success() {
            return Err(Failure::Kind(HttpResponse::of(response).await?.kind()));
        }
        let (content, mut position) = (Content::of(key), 0);
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| TransportError::CutShort(error.to_string()))?;
            let Ok(bytes) = frame.into_data() else { continue };
            if let Some(at) = content.first_difference(position, &bytes) {
                return Err(Failure::Damage(format!("{key}: byte {at} of {size} is wrong")));
            }
            position += bytes.len() as u64;
        }
        match position == size {
            true => Ok(Moved { bytes: size }),
            false => Err(Failure::Damage(format!("{key}: read {position} bytes, expected {size}"))),
        }
    }

    /// Deletes `key`.
    pub(super) async fn delete(&self, key: &str) -> Result<Moved, Failure> {
        let target = self.path(key);
        self.succeed(ClientRequest { method: Method::DELETE, target, ..ClientRequest::default() })
            .await?;
        Ok(Moved::default())
    }

    /// Lists the first page under `prefix` and verifies that it has `wanted` keys.
    pub(super) async fn list(&self, prefix: &str, wanted: u64) -> Result<Moved, Failure> {
        let query = [("list-type", "2"), ("max-keys", "1000"), ("prefix", prefix)];
        let target = target(&format!("/{}", self.bucket), &query);
        let page = self.succeed(ClientRequest { target, ..ClientRequest::default() }).await?;
        let listed = page.elements("Key").len() as u64;
        match listed == wanted {
            true => Ok(Moved::default()),
            false => {
                Err(Failure::Damage(format!("{prefix}: listed {listed} keys, expected {wanted}")))
            }
        }
    }

    /// Returns the request path of `key`, or of the bucket if `key` is empty.
    fn path(&self, key: &str) -> String {
        match key {
            "" => target(&format!("/{}", self.bucket), &[]),
            _ => target(&format!("/{}/{key}", self.bucket), &[]),
        }
    }

    fn endpoint(&self) -> &Endpoint {
        self.endpoints.get(self.endpoints.next(self.clock.monotonic()))
    }

    async fn ask(&self, call: ClientRequest<ContentBody>) -> Result<HttpResponse, TransportError> {
        self.client.ask(self.endpoint(), call).await
    }

    async fn succeed(&self, call: ClientRequest<ContentBody>) -> Result<HttpResponse, Failure> {
        let answer = self.ask(call).await?;
        match answer.status.is_success() {
            true => Ok(answer),
            false => Err(Failure::Kind(answer.kind())),
        }
    }
}
