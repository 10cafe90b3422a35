//! A client of the S3, key-value and admin APIs of one simulated node.

use std::sync::Arc;

use anyhow::{Context, ensure};
use http::{Method, Request, Response};

use quorate_base::env::Clock;
use quorate_network::client::outbound::{Outbound, OutboundBody, full_body, read_body};
use quorate_network::client::s3::{S3Client, S3Request};
use quorate_network::client::{Endpoint, HttpResponse};
use quorate_network::signature::Credentials;

use super::internet::{ADMIN_PORT, KV_PORT};

/// The access key that exists in every cluster.
pub const ACCESS_KEY: &str = "SIMULATIONACCESSKEY0";
/// The secret of every access key.
pub const SECRET_KEY: &str = "simulation-secret-0123456789-0123456789";
/// The region for which requests are signed.
pub const REGION: &str = "us-east-1";

/// A client that sends each request once.
#[derive(Clone)]
pub struct Client {
    pub(crate) uplink: Arc<dyn Outbound>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) host: String,
    pub(crate) access_key: String,
}

impl Client {
    /// Returns a client with another access key.
    #[must_use]
    pub fn with_key(self, access_key: &str) -> Self {
        Self { access_key: access_key.to_owned(), ..self }
    }

    /// Returns the client's connection to all nodes.
    #[must_use]
    pub fn network(&self) -> Arc<dyn Outbound> {
        Arc::clone(&self.uplink)
    }

    /// Returns a client that dates its signatures by `clock`.
    pub(crate) fn with_clock(self, clock: Arc<dyn Clock>) -> Self {
        Self { clock, ..self }
    }

    /// Sends an S3 request.
    ///
    /// # Errors
    /// Returns an error if no complete response arrives.
    pub async fn s3(&self, bucket: &str, request: S3Request) -> anyhow::Result<HttpResponse> {
        let endpoint = Endpoint::of(&format!("https://{}", self.host).parse()?)
            .context("the host is invalid")?;
        let credentials = Credentials {
            access_key_id: self.access_key.clone(),
            secret_access_key: SECRET_KEY.to_owned(),
            region: REGION.to_owned(),
        };
        let client = S3Client::new(
            Arc::clone(&self.uplink),
            Arc::clone(&self.clock),
            endpoint,
            bucket,
            credentials,
        );
        buffered(client.send_unchecked(request).await?).await
    }

    /// Sends an S3 request that must succeed.
    ///
    /// # Errors
    /// Returns an error unless the status is 2xx.
    pub async fn s3_ok(&self, bucket: &str, request: S3Request) -> anyhow::Result<HttpResponse> {
        let response = self.s3(bucket, request).await?;
        ensure!(response.status.is_success(), "{}: {:?}", response.status, response.body);
        Ok(response)
    }

    /// Sends a request to the admin API. `path` starts with `/v1`.
    ///
    /// # Errors
    /// Returns an error if no complete response arrives.
    pub async fn admin(
        &self,
        (method, path): (Method, &str),
        json: &str,
    ) -> anyhow::Result<HttpResponse> {
        let request = Request::builder()
            .method(method)
            .uri(format!("https://{}:{ADMIN_PORT}{path}", self.host))
            .header("authorization", format!("Bearer {SECRET_KEY}"))
            .header("content-type", "application/json");
        self.send(request.body(full_body(json.to_owned()))?).await
    }

    /// Sends a key-value request. `path` starts with the bucket name.
    ///
    /// # Errors
    /// Returns an error if no complete response arrives.
    pub async fn kv(
        &self,
        (method, path): (Method, &str),
        headers: &[(&str, &str)],
        body: &str,
    ) -> anyhow::Result<HttpResponse> {
        let mut request = Request::builder()
            .method(method)
            .uri(format!("https://{}:{KV_PORT}/kv/v1/{path}", self.host))
            .header("authorization", format!("Bearer {}:{SECRET_KEY}", self.access_key));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        self.send(request.body(full_body(body.to_owned()))?).await
    }

    /// Sends a request as it is.
    pub(crate) async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> anyhow::Result<HttpResponse> {
        buffered(self.uplink.send(request).await?).await
    }
}

async fn buffered(response: Response<OutboundBody>) -> anyhow::Result<HttpResponse> {
    let (head, body) = response.into_parts();
    Ok(HttpResponse {
        status: head.status,
        headers: head.headers,
        body: read_body(body, usize::MAX).await?,
    })
}
