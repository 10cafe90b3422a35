//! The HTTP frontend of the key-value API. It routes, authenticates and authorizes each request,
//! and then runs the operation.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::{Method, Response};
use http_body_util::{BodyExt as _, Limited};
use ring::digest::{SHA256, digest};
use tracing::Instrument as _;

use crate::audit::{self, Api};
use crate::auth::{Authenticated, Authenticator, Payload, RequestParts, bucket_of_host, dates};
use crate::catalog::{Catalog, CatalogError, KV_VALUE_MAX};
use crate::env::{Clock, Entropy, deadline_in, timeout_at};
use crate::http::{Caller, Limits};
use crate::rate_limit::{Footprint, RateLimiter, Tenants, is_throttled};
use crate::registry::iam::CallContext;
use crate::registry::{BucketRecord, Principal};
use crate::replication::Outcome;

use super::admission::Admission;
use super::auth::authenticate;
use super::error::{Kind, KvError};
use super::rate_limits::{pace_response, pace_write, request_kind};
use super::response::{self, KvResponse};
use super::route::{Operation, Route, route};
use super::value::Target;
use super::{access, metrics, openapi, request, scan, value};

/// The time limit for receiving a request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The settings and injected dependencies of the frontend.
#[derive(Clone)]
pub struct KvConfig {
    /// The region that requests must be signed for; `None` accepts any region.
    pub region: Option<String>,
    /// The root domains of the S3 API's virtual-hosted buckets. This API rejects requests to those
    /// bucket hosts.
    pub root_domains: Vec<String>,
    /// The clock for timeouts, latency metrics and signature expiry.
    pub clock: Arc<dyn Clock>,
    /// The source of random request IDs.
    pub entropy: Arc<dyn Entropy>,
}

/// The request handler of the key-value API. Clones are cheap and share their state.
#[derive(Clone)]
pub struct KvFrontend {
    shared: Arc<FrontendState>,
    limiter: RateLimiter,
}

struct FrontendState {
    catalog: Catalog,
    authenticator: Authenticator,
    admission: Admission,
    root_domains: Vec<String>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

/// An authenticated and authorized request.
struct AuthorizedRequest {
    route: Route,
    request_parts: RequestParts,
    bucket: Arc<BucketRecord>,
    credential: Arc<Principal>,
    payload: Payload,
}

impl KvFrontend {
    /// Creates a frontend that serves values from `catalog`.
    #[must_use]
    pub fn new(catalog: Catalog, config: KvConfig) -> Self {
        let KvConfig { region, root_domains, clock, entropy } = config;
        let authenticator = Authenticator::new(region.as_deref());
        let admission = Admission::new(catalog.bodies_max());
        let (registry, requests_max) =
            (catalog.directory().clone(), Limits::default().requests_max);
        let limiter = RateLimiter::new(registry, clock.clone(), requests_max, catalog.bodies_max());
        let shared =
            FrontendState { catalog, authenticator, admission, root_domains, clock, entropy };
        Self { shared: Arc::new(shared), limiter }
    }

    /// Returns this frontend with the rate limiter of another API, so that a limit covers the sum
    /// of both APIs.
    #[must_use]
    pub(crate) fn with_rate_limiter(self, limiter: RateLimiter) -> Self {
        Self { limiter, ..self }
    }

    /// Handles one request, and converts any error into an error response. The body is polled only
    /// after the request is authenticated and authorized.
    pub async fn handle<B>(&self, request: http::Request<B>) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let request = request.map(Body::new);
        let id = format!("{:016x}", self.shared.entropy.next_u64());
        let span = tracing::debug_span!("kv", request_id = %id);
        Box::pin(self.respond(request, id).instrument(span)).await
    }

    async fn respond(&self, request: http::Request<Body>, id: String) -> KvResponse {
        let started = self.shared.clock.monotonic();
        let method = request.method().clone();
        let (name, result) = self.serve(request).await;
        let mut reply = result.unwrap_or_else(|error| response::error(&error, &method, &id));
        if method == Method::HEAD {
            reply = without_body(reply);
        }
        response::set_header(&mut reply, "x-request-id", &id);
        // Without this header, caches may store the response, and browsers store a 300 response
        // indefinitely.
        response::set_header(&mut reply, "cache-control", "no-store");
        record_metrics(name, &reply, self.shared.clock.monotonic().since(started));
        self.limiter.delay_rejection(reply)
    }

    async fn serve(
        &self,
        request: http::Request<Body>,
    ) -> (&'static str, Result<KvResponse, KvError>) {
        let caller = request.extensions().get::<Caller>().copied();
        let (parts, body) = request.into_parts();
        let is_bucket = |name: &str| self.shared.catalog.directory().bucket(name).is_some();
        let roots = &self.shared.root_domains;
        let routed = RequestParts::parse(parts, |host| bucket_of_host(host, roots, is_bucket))
            .map_err(KvError::from)
            .and_then(|request_parts| {
                Ok((route(&request_parts.method, &request_parts.path)?, request_parts))
            });
        let (route, request_parts) = match routed {
            Ok(routed) => routed,
            Err(error) => return ("refused", Err(error)),
        };
        let operation = route.operation;
        audit::operation(Api::Kv, operation.name());
        audit::object(&route.bucket, &route.key);
        if operation == Operation::Document {
            return (operation.name(), Ok(openapi::document()));
        }
        match self.authorize(route, request_parts, caller) {
            Ok(admitted) => (operation.name(), self.run(admitted, body).await),
            Err(error) => ("refused", Err(error)),
        }
    }

    /// Runs all checks that must pass before the body is polled.
    fn authorize(
        &self,
        route: Route,
        request_parts: RequestParts,
        caller: Option<Caller>,
    ) -> Result<AuthorizedRequest, KvError> {
        let shared = &self.shared;
        if let Some(reason) = shared.catalog.directory().unready() {
            // The registry is not up to date, so an unknown bucket or credential must not be
            // reported as absent.
            return Err(CatalogError::Unavailable { outcome: Outcome::None, reason }.into());
        }
        if request_parts
            .host_bucket
            .as_deref()
            .is_some_and(|name| shared.catalog.directory().bucket(name).is_some())
        {
            request::check_host(&request_parts)?;
        }
        let now = dates::seconds(shared.clock.wall());
        let verifiers = (shared.catalog.directory(), &shared.authenticator);
        let Authenticated { credential, payload } =
            authenticate(verifiers, &request_parts, now, caller)?;
        audit::principal(&credential);
        request::check(route.operation, &request_parts)?;
        let call = || CallContext::new(shared.clock.wall(), caller);
        let bucket = access::authorize(
            shared.catalog.directory(),
            &credential,
            (&route, &request_parts),
            call,
        );
        // The account also pays for a denied request, but the bucket does not.
        let tenants = Tenants::new(Some(credential.account()), bucket.as_deref().ok());
        self.limiter.admit(tenants, request_kind(route.operation))?;
        let bucket = bucket?;
        Ok(AuthorizedRequest { route, request_parts, bucket, credential, payload })
    }

    async fn run(&self, request: AuthorizedRequest, body: Body) -> Result<KvResponse, KvError> {
        let AuthorizedRequest { route, request_parts, bucket, credential, payload } = request;
        let catalog = &self.shared.catalog;
        let level = request::level(&request_parts, &bucket)?;
        let (limiter, tenants) =
            (&self.limiter, Tenants::new(Some(credential.account()), Some(&*bucket)));
        if route.operation == Operation::Scan {
            let page = scan::scan((catalog, &bucket), &request_parts, level).await?;
            return pace_response(limiter, tenants, page);
        }
        let key = request::key(&route.key)?;
        let base = request::base(&request_parts, &bucket, &key)?;
        let target = Target { catalog, bucket: &bucket, key, level };
        match route.operation {
            Operation::Put => {
                // A value of known length waits before it is read, so it holds no memory meanwhile.
                let length = http_body::Body::size_hint(&body).exact();
                if let Some(length) = length.filter(|length| *length <= KV_VALUE_MAX.0) {
                    pace_write(limiter, tenants, length, Footprint::Request).await?;
                }
                let _permit = self.shared.admission.admit_value(credential.account())?;
                let value = self.body(&request_parts, body, &payload).await?;
                if length.is_none() {
                    pace_write(limiter, tenants, value.len() as u64, Footprint::Buffer).await?;
                }
                // Take the permit only after the body has arrived, so that a slow sender cannot
                // block object uploads.
                let _permit = catalog.kv().reserve_body()?;
                value::put(&target, base, value).await
            }
            Operation::Delete => value::delete(&target, base).await,
            Operation::Head => value::get(&target, &request_parts.headers).await,
            _ => {
                pace_response(limiter, tenants, value::get(&target, &request_parts.headers).await?)
            }
        }
    }

    /// Reads the value from the request body, and verifies its size and signed hash.
    async fn body(
        &self,
        request_parts: &RequestParts,
        body: Body,
        payload: &Payload,
    ) -> Result<Bytes, KvError> {
        let max_len = KV_VALUE_MAX.as_usize();
        let too_large = || {
            let message = format!(
                "the value exceeds the limit of {KV_VALUE_MAX}; store larger data as an object \
                 through the S3 API"
            );
            KvError::new(Kind::ValueTooLarge, message)
        };
        if matches!(payload, Payload::Chunked { .. }) {
            let message =
                "aws-chunked bodies are not supported; send the value as a plain request body";
            return Err(KvError::new(Kind::NotImplemented, message));
        }
        let content_length =
            request_parts.header("content-length").and_then(|text| text.parse::<u64>().ok());
        if content_length.is_some_and(|length| length > max_len as u64) {
            return Err(too_large());
        }
        let deadline = deadline_in(&*self.shared.clock, BODY_TIMEOUT);
        let read = timeout_at(&*self.shared.clock, deadline, Limited::new(body, max_len).collect());
        let value = match read.await {
            None => {
                let message = "timed out while reading the request body";
                return Err(KvError::new(Kind::RequestTimeout, message));
            }
            Some(Err(error)) if error.is::<http_body_util::LengthLimitError>() => {
                return Err(too_large());
            }
            Some(Err(error)) => {
                let message = format!("cannot read the request body: {error}");
                return Err(KvError::new(Kind::InvalidRequest, message));
            }
            Some(Ok(body)) => body.to_bytes(),
        };
        match payload {
            Payload::Signed(sum) if digest(&SHA256, &value).as_ref() != sum => {
                let message = "the request body does not match x-amz-content-sha256";
                Err(KvError::new(Kind::InvalidRequest, message))
            }
            _ => Ok(value),
        }
    }
}

/// Removes the body for a HEAD request, and sets `content-length` to the length of the removed
/// body.
fn without_body(reply: KvResponse) -> KvResponse {
    let length = http_body::Body::size_hint(reply.body()).exact();
    let (parts, _) = reply.into_parts();
    let mut reply = Response::from_parts(parts, Body::empty());
    if let Some(length) = length.filter(|length| *length > 0) {
        response::set_header(&mut reply, "content-length", &length.to_string());
    }
    reply
}

fn record_metrics(operation: &'static str, reply: &KvResponse, time: Duration) {
    let status = reply.status();
    let class = match status.as_u16() / 100 {
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ if is_throttled(reply) => "throttled",
        _ => "5xx",
    };
    metrics::REQUESTS.with_label_values(&[operation, class]).inc();
    metrics::LATENCY.with_label_values(&[operation]).observe(time.as_secs_f64());
    let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    tracing::debug!(operation, status = status.as_u16(), micros, "request completed");
}
