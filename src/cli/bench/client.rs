//! HTTP client of the benchmark. It generates request bodies and verifies response bodies while they
//! stream.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use http::{Method, StatusCode};
use http_body_util::BodyExt;

use crate::endpoints::EndpointPool;
use crate::signing::SigningArgs;
use quorate_base::env::{Clock, OsClock, timeout_at};
use quorate_network::client::{
    Client, ClientRequest, Condition, Endpoint, HttpResponse, TransportError, target,
};

use super::Api;
use super::content::{Content, ContentBody};
use super::kv::failure_kind;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Reason why a request failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The request failed.
    Request {
        /// The description by which failures are counted.
        kind: String,
        /// The status of the error response, if there was one.
        status: Option<StatusCode>,
    },
    /// The request succeeded, but returned data that differs from the data written.
    Corruption(String),
}

impl Failure {
    /// Returns the failure that an error response reports.
    fn of_response(response: &HttpResponse) -> Self {
        Self::Request { kind: failure_kind(response), status: Some(response.status) }
    }

    /// Returns whether the response had the status 404.
    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Request { status: Some(StatusCode::NOT_FOUND), .. })
    }
}

impl From<TransportError> for Failure {
    fn from(error: TransportError) -> Self {
        Self::Request { kind: error.to_string(), status: None }
    }
}

/// Amount of data that a request transferred.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Transferred {
    /// Object body bytes.
    pub(super) bytes: u64,
}

/// Client for one bucket that sends requests round-robin to one or more endpoints.
pub(super) struct BenchClient {
    endpoints: EndpointPool,
    pub(super) bucket: String,
    /// Path of the bucket in the selected API, without percent-encoding.
    pub(super) bucket_path: String,
    client: Client<ContentBody>,
    clock: Arc<OsClock>,
}

impl BenchClient {
    pub(super) fn new(
        urls: &[String],
        (api, bucket): (Api, &str),
        signing: &SigningArgs,
        clock: Arc<OsClock>,
    ) -> anyhow::Result<Self> {
        let endpoints = EndpointPool::parse(urls)?;
        let trust = endpoints.trust(signing);
        let client = Client::new(signing.authorization(), &trust, clock.clone(), REQUEST_TIMEOUT)?;
        let bucket_path = match api {
            Api::S3 => format!("/{bucket}"),
            Api::Kv => format!("/kv/v1/{bucket}"),
        };
        Ok(Self { endpoints, bucket: bucket.to_owned(), bucket_path, client, clock })
    }

    /// Creates the bucket if it does not exist.
    pub(super) async fn ensure_bucket(&self) -> anyhow::Result<()> {
        let request =
            |method| ClientRequest { method, target: self.path(""), ..ClientRequest::default() };
        match self.send(request(Method::HEAD)).await {
            Ok(response) if response.status.is_success() => return Ok(()),
            Ok(response) if response.status == StatusCode::NOT_FOUND => {}
            Ok(response) => {
                bail!("cannot access bucket '{}': HTTP {}", self.bucket, response.status)
            }
            Err(error) => bail!("cannot reach {}: {error}", self.endpoints.get(0)),
        }
        let cause = match self.send(request(Method::PUT)).await {
            Ok(response) if response.status.is_success() => return Ok(()),
            Ok(response) => response.kind(),
            Err(error) => error.to_string(),
        };
        bail!("cannot create bucket '{}': {cause}", self.bucket)
    }

    /// Writes `size` bytes of `content` to `key`, subject to `condition`.
    pub(super) async fn put(
        &self,
        key: &str,
        content: Content,
        size: u64,
        condition: Condition<'_>,
    ) -> Result<Transferred, Failure> {
        self.send_expecting_success(ClientRequest {
            method: Method::PUT,
            target: self.path(key),
            headers: condition.header().into_iter().collect(),
            body: ContentBody::new(content, size),
        })
        .await?;
        Ok(Transferred { bytes: size })
    }

    /// Reads `key` and verifies every byte.
    pub(super) async fn get(
        &self,
        key: &str,
        content: Content,
        size: u64,
    ) -> Result<Transferred, Failure> {
        let deadline = self.clock.monotonic() + REQUEST_TIMEOUT;
        let read =
            timeout_at(&*self.clock, deadline, self.read_and_verify(key, content, size)).await;
        read.unwrap_or_else(|| Err(TransportError::TooLate(REQUEST_TIMEOUT).into()))
    }

    async fn read_and_verify(
        &self,
        key: &str,
        content: Content,
        size: u64,
    ) -> Result<Transferred, Failure> {
        let request = ClientRequest { target: self.path(key), ..ClientRequest::default() };
        let response = self.client.send(self.endpoint(), request).await?;
        if !response.status().is_success() {
            return Err(Failure::of_response(&HttpResponse::of(response).await?));
        }
        let mut position = 0;
        let mut body = response.into_body();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| TransportError::CutShort(error.to_string()))?;
            let Ok(bytes) = frame.into_data() else { continue };
            if let Some(at) = content.first_difference(position, &bytes) {
                return Err(Failure::Corruption(format!("{key}: byte {at} of {size} is wrong")));
            }
            position += bytes.len() as u64;
        }
        match position == size {
            true => Ok(Transferred { bytes: size }),
            false => {
                Err(Failure::Corruption(format!("{key}: read {position} bytes, expected {size}")))
            }
        }
    }

    pub(super) async fn delete(&self, key: &str) -> Result<Transferred, Failure> {
        let target = self.path(key);
        self.send_expecting_success(ClientRequest {
            method: Method::DELETE,
            target,
            ..ClientRequest::default()
        })
        .await?;
        Ok(Transferred::default())
    }

    /// Lists the first page under `prefix` and verifies that it has `expected` keys.
    pub(super) async fn list(&self, prefix: &str, expected: u64) -> Result<Transferred, Failure> {
        let query = [("list-type", "2"), ("max-keys", "1000"), ("prefix", prefix)];
        let target = target(&self.bucket_path, &query);
        let page = self
            .send_expecting_success(ClientRequest { target, ..ClientRequest::default() })
            .await?;
        let listed = page.elements("Key").len() as u64;
        match listed == expected {
            true => Ok(Transferred::default()),
            false => Err(Failure::Corruption(format!(
                "{prefix}: listed {listed} keys, expected {expected}"
            ))),
        }
    }

    /// Returns the request path of `key`, or of the bucket if `key` is empty.
    pub(super) fn path(&self, key: &str) -> String {
        match key {
            "" => target(&self.bucket_path, &[]),
            _ => target(&format!("{}/{key}", self.bucket_path), &[]),
        }
    }

    fn endpoint(&self) -> &Endpoint {
        self.endpoints.get(self.endpoints.next(self.clock.monotonic()))
    }

    pub(super) async fn send(
        &self,
        request: ClientRequest<ContentBody>,
    ) -> Result<HttpResponse, TransportError> {
        self.client.ask(self.endpoint(), request).await
    }

    pub(super) async fn send_expecting_success(
        &self,
        request: ClientRequest<ContentBody>,
    ) -> Result<HttpResponse, Failure> {
        let response = self.send(request).await?;
        match response.status.is_success() {
            true => Ok(response),
            false => Err(Failure::of_response(&response)),
        }
    }
}
