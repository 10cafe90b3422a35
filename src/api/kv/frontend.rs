//! The HTTP frontend of the key-value API. It routes, authenticates and authorizes each request,
//! and then runs the operation.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::ready;
use http::{Method, Response};
use http_body_util::{BodyExt as _, Limited};
use ring::digest::{SHA256, digest};

use quorate_access::audit::{self, Api};
use quorate_access::rate_limit::{Footprint, RateLimiter, Sender, Tenants, is_throttled};
use quorate_base::env::log::{self, Instrument as _};
use quorate_base::env::{Clock, Entropy, deadline_in, timeout_at};
use quorate_catalog::{BucketTraffic, Catalog, CatalogError};
use quorate_cluster::tables::{Level, Outcome};
use quorate_macros::boxed;
use quorate_network::http::admission::Permit;
use quorate_network::http::{Caller, Limits};
use quorate_network::signature::{
    Address, Authenticated, Authenticator, Payload, RequestParts, bucket_of_host, dates,
};
use quorate_registry::identities::CallContext;
use quorate_registry::settings::KvMode;
use quorate_registry::{BucketRecord, OwnerId, Principal};
use quorate_sync::events::WatchHub;
use quorate_sync::sites::Placements;
use quorate_values::{KV_VALUE_MAX, KvChange, KvTags, Values};

use super::admission::Admission;
use super::auth::authenticate;
use super::call::Call;
use super::error::{Kind, KvError};
use super::headers::{self, Accepted};
use super::rate_limits::{pace_response, pace_write, request_kind};
use super::response::{self, KvResponse};
use super::route::{DOCUMENT, Operation, Route, bucket_and_key, route};
use super::scan::ScanQuery;
use super::waiting::{Subject, WaitingReads};
use super::{access, batch, bucket, metrics, openapi, request, scan, value};
use quorate_base::types::boxed_future;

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
    /// The consistency level of the buckets that this API creates.
    pub default_level: Level,
    /// The maximum number of waiting reads.
    pub waiting_max: usize,
    /// The rate limiter of the S3 API, so that a limit covers the sum of both APIs.
    pub limiter: RateLimiter,
    /// The hub that announces writes and wakes waiting reads.
    pub watch_hub: WatchHub,
    /// The data plane that routes requests between sites.
    pub placements: Arc<Placements>,
}

/// The request handler of the key-value API. Clones are cheap and share their state.
#[derive(Clone)]
pub struct KvFrontend {
    shared: Arc<FrontendState>,
    pub(super) limiter: RateLimiter,
    watch_hub: WatchHub,
    placements: Arc<Placements>,
    waiting: Arc<WaitingReads>,
    /// The consistency level of the buckets that this API creates.
    default_level: Level,
}

struct FrontendState {
    catalog: Catalog,
    authenticator: Authenticator,
    admission: Arc<Admission>,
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
    caller: Option<Caller>,
}

/// A request that has passed the checks which precede its body.
enum Admitted {
    Document,
    CreateBucket(String, RequestParts, Arc<Principal>),
    InBucket(AuthorizedRequest),
}

type HttpResult = Result<Response<Body>, KvError>;

impl KvFrontend {
    /// Creates a frontend that serves values from `catalog`.
    #[must_use]
    pub fn new(catalog: Catalog, config: KvConfig) -> Self {
        let KvConfig { root_domains, clock, entropy, limiter, watch_hub, placements, .. } = config;
        let authenticator = Authenticator::new(config.region.as_deref());
        let admission = catalog.pools().get_or_create(|| Admission::new(catalog.bodies_max()));
        let waiting = WaitingReads::new(catalog.clone(), config.waiting_max);
        let shared = Arc::new(FrontendState {
            catalog,
            authenticator,
            admission,
            root_domains,
            clock,
            entropy,
        });
        Self {
            shared,
            limiter,
            watch_hub,
            placements,
            waiting,
            default_level: config.default_level,
        }
    }

    /// Adapts the number of waiting readers to changed limits of the listeners.
    pub fn set_limits(&self, limits: &Limits) {
        self.waiting.set_readers_max(limits.waiting_max());
    }

    pub(super) fn catalog(&self) -> &Catalog {
        &self.shared.catalog
    }

    pub(super) fn new_request_id(&self) -> String {
        format!("{:016x}", self.shared.entropy.next_u64())
    }

    /// Handles one request, and converts any error into an error response. The body is polled only
    /// after the request is authenticated and authorized.
    pub async fn handle(&self, request: http::Request<Body>) -> Response<Body> {
        match self.placements.is_active() {
            true => self.route_between_sites(&self.placements, request).await,
            false => self.serve_here(request).await,
        }
    }

    /// Returns the bucket and the key that a request addresses, if it has a bucket. The key may be
    /// empty. The result stays with the request, and the frontend of any node reuses it.
    pub fn locate<'a>(&self, request: &'a mut http::Request<Body>) -> Option<(&'a str, &'a str)> {
        bucket_and_key(&Address::attach(request, |host| self.bucket_of_host(host))?.path)
    }

    fn bucket_of_host(&self, host: &str) -> Option<String> {
        let is_bucket = |name: &str| self.catalog().registry().bucket(name).is_some();
        bucket_of_host(host, &self.shared.root_domains, is_bucket)
    }

    /// Serves a request from this cluster's data.
    #[boxed]
    pub(super) async fn serve_here(&self, request: http::Request<Body>) -> Response<Body> {
        let (parts, body) = request.into_parts();
        let id = self.new_request_id();
        let span = log::debug_span!("kv", request_id = %id);
        let (started, method) = (self.shared.clock.monotonic(), parts.method.clone());
        let mut traffic = None;
        let _request = self.shared.catalog.coordinator().context().activity().request();
        let current = match parts.uri.path() {
            DOCUMENT => Ok(()),
            path => self.confirm_current(path).await,
        };
        let admitted = current.and_then(|()| span.in_scope(|| self.admit(parts, &mut traffic)));
        // Each kind of request has a future of its own size, so a waiting read holds little memory.
        let (name, operation) = match admitted {
            Ok(Admitted::InBucket(request)) if request.request_parts.query.has("wait") => {
                ("wait", self.wait(request))
            }
            Ok(Admitted::InBucket(request)) => {
                (request.route.operation.name(), self.run(request, body))
            }
            Ok(Admitted::CreateBucket(name, parts, caller)) => {
                (Operation::CreateBucket.name(), self.create_bucket(name, parts, caller))
            }
            Ok(Admitted::Document) => {
                (Operation::Document.name(), ready(Ok(openapi::document().map(Body::from))).boxed())
            }
            Err(error) => ("refused", ready(Err(error)).boxed()),
        };
        let result = operation.instrument(span.clone()).await;
        let _entered = span.enter();
        let mut reply =
            result.unwrap_or_else(|error| response::error(&error, &method, &id).map(Body::from));
        if method == Method::HEAD {
            reply = without_body(reply);
        }
        response::set_header(&mut reply, "x-request-id", &id);
        // Without this header, caches may store the response, and browsers store a 300 response
        // indefinitely.
        response::set_header(&mut reply, "cache-control", "no-store");
        record_metrics(
            name,
            traffic.as_deref(),
            &reply,
            self.shared.clock.monotonic().since(started),
        );
        self.limiter.delay_rejection(reply)
    }

    /// Waits until this node knows every revocation. Only siblings in a bucket whose own level is
    /// sloppy are served without that certainty.
    async fn confirm_current(&self, path: &str) -> Result<(), KvError> {
        let registry = self.catalog().registry();
        let is_sloppy = || {
            let bucket = bucket_and_key(path).and_then(|(name, _)| registry.bucket(name));
            bucket.is_some_and(|it| it.level.is_sloppy() && it.settings.kv != KvMode::Strong)
        };
        Ok(registry.confirm_current_unless(is_sloppy).await.map_err(CatalogError::from)?)
    }

    /// Runs all checks that must pass before the body is polled.
    /// Sets `traffic` if the request names an existing bucket.
    fn admit(
        &self,
        parts: http::request::Parts,
        traffic: &mut Option<Arc<BucketTraffic>>,
    ) -> Result<Admitted, KvError> {
        let (shared, caller) = (&self.shared, parts.extensions.get::<Caller>().copied());
        let registry = shared.catalog.registry();
        let request_parts = RequestParts::resume(parts, |host| self.bucket_of_host(host))?;
        let route = route(&request_parts.method, &request_parts.path)?;
        audit::operation(Api::Kv, route.operation.name());
        audit::object(&route.bucket, &route.key);
        *traffic = registry.bucket(&route.bucket).map(|bucket| BucketTraffic::of(&bucket));
        if route.operation == Operation::Document {
            return Ok(Admitted::Document);
        }
        let Authenticated { credential, payload } = self.authenticate(&request_parts, caller)?;
        audit::principal(&credential);
        request::check(route.operation, &request_parts)?;
        let call = || CallContext::new(shared.clock.wall(), caller).with_request(&request_parts);
        let (account, kind) = (Some(credential.account()), request_kind(route.operation));
        if route.operation == Operation::CreateBucket {
            self.limiter.admit(Tenants::new(account, None), kind)?;
            access::require(&credential, route.operation.action(), &route.bucket, &call())?;
            return Ok(Admitted::CreateBucket(route.bucket, request_parts, credential));
        }
        let bucket = access::authorize(registry, &credential, (&route, &request_parts), call);
        // The account also pays for a denied request, but the bucket does not.
        self.limiter.admit(Tenants::new(account, bucket.as_deref().ok()), kind)?;
        let bucket = bucket?;
        let request =
            AuthorizedRequest { route, request_parts, bucket, credential, payload, caller };
        Ok(Admitted::InBucket(request))
    }

    /// Authenticates a request that another site will serve, and returns it unchanged. That site
    /// does not know which access keys are disabled here.
    pub(super) fn authenticate_outgoing(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Request<Body>, KvError> {
        let (parts, body) = request.into_parts();
        if self.shared.catalog.registry().has_keys_disabled_here() {
            let caller = parts.extensions.get::<Caller>().copied();
            self.authenticate(&RequestParts::parse(parts.clone(), |_| None)?, caller)?;
        }
        Ok(http::Request::from_parts(parts, body))
    }

    fn authenticate(
        &self,
        parts: &RequestParts,
        caller: Option<Caller>,
    ) -> Result<Authenticated<Principal>, KvError> {
        let registry = self.shared.catalog.registry();
        if let Some(reason) = registry.unready() {
            // The registry is not up to date, so an unknown bucket or credential must not be
            // reported as absent.
            return Err(CatalogError::Unavailable { outcome: Outcome::None, reason }.into());
        }
        if parts.host_bucket.as_deref().is_some_and(|name| registry.bucket(name).is_some()) {
            request::check_host(parts)?;
        }
        // A clock that was set back must not revive a presigned URL.
        let now = dates::seconds(match parts.headers.contains_key(http::header::AUTHORIZATION) {
            true => self.shared.clock.wall(),
            false => self.catalog().coordinator().context().clock.wall(),
        });
        authenticate((registry, &self.shared.authenticator), parts, now, caller)
    }

    fn call<'a>(&'a self, request: &'a AuthorizedRequest) -> Result<Call<'a>, KvError> {
        Ok(Call {
            catalog: &self.shared.catalog,
            clock: &*self.shared.clock,
            limiter: &self.limiter,
            hub: &self.watch_hub,
            principal: &request.credential,
            caller: request.caller,
            request: &request.request_parts,
            bucket: &request.bucket,
            level: request::level(&request.request_parts, &request.bucket)?,
        })
    }

    #[boxed]
    async fn create_bucket(
        &self,
        name: String,
        parts: RequestParts,
        caller: Arc<Principal>,
    ) -> HttpResult {
        let settings = (name.as_str(), caller.account(), self.default_level);
        Ok(bucket::create(self.shared.catalog.registry(), settings, &parts).await?.map(Body::from))
    }

    #[boxed]
    async fn run(&self, request: AuthorizedRequest, body: Body) -> HttpResult {
        let (call, parts) = (self.call(&request)?, &request.request_parts);
        let operation = request.route.operation;
        let key = || request::key(&request.route.key);
        let sender = Sender::new(Some(&request.credential), request.caller);
        let slot = self.limiter.request_slot(sender).receiving(&body)?;
        let reply = match operation {
            Operation::Get | Operation::Head => value::get(call, &key()?, parts).await?,
            Operation::Put | Operation::Update | Operation::Delete => {
                // The write has taken effect, so the limit on bytes must not reject its response.
                return Ok(boxed_future(|| self.write(call, &request, body))
                    .await?
                    .map(Body::from));
            }
            Operation::Batch => {
                return Ok(slot.sending(boxed_future(|| self.batch(call, &request, body)).await?)?);
            }
            Operation::DeletePrefix => {
                return Ok(boxed_future(|| batch::delete_prefix(call, parts))
                    .await?
                    .map(Body::from));
            }
            Operation::Scan | Operation::CreateBucket | Operation::Document => {
                boxed_future(|| scan::scan(call, parts)).await?
            }
        };
        Ok(slot.sending(finish_read(call, operation, reply)?)?)
    }

    async fn write(
        &self,
        call: Call<'_>,
        request: &AuthorizedRequest,
        body: Body,
    ) -> Result<KvResponse, KvError> {
        let (parts, key) = (&request.request_parts, request::key(&request.route.key)?);
        let mut write = value::parse_write(call, &key, parts)?;
        if request.route.operation == Operation::Delete {
            return value::write(call, &key, write).await;
        }
        call.catalog.pacer().delay_write().await;
        let content_type = headers::request_content_type(&parts.headers);
        let (value, _permit) = self.receive(call, request, body).await?;
        match request.route.operation {
            Operation::Update => value::parse_update((call.bucket, &key), &value, &mut write)?,
            _ => write.change = KvChange::Put { value, content_type },
        }
        // Take the permit only after the body has arrived, so that a slow sender cannot block object
        // uploads.
        let _permit = call.catalog.kv().reserve_body()?;
        value::write(call, &key, write).await
    }

    async fn batch(&self, call: Call<'_>, request: &AuthorizedRequest, body: Body) -> HttpResult {
        call.catalog.pacer().delay_write().await;
        let (document, _permit) = self.receive(call, request, body).await?;
        let _permit = call.catalog.kv().reserve_body()?;
        let reply = batch::run(call, &document).await?;
        // The operations have run, so their results are sent even if they cannot be paced.
        let paced = pace_response(call.limiter, call.tenants(), reply.clone());
        Ok(paced.unwrap_or_else(|_| reply.map(Body::from)))
    }

    /// Serves a read or a scan with the parameter `wait`.
    #[boxed]
    async fn wait(&self, request: AuthorizedRequest) -> HttpResult {
        let AuthorizedRequest { route, request_parts: parts, bucket, caller, .. } = &request;
        let (call, wait) = (self.call(&request)?, request::wait(parts)?);
        let conditions = headers::conditions(&parts.headers)?;
        let is_scan = route.operation == Operation::Scan;
        if conditions.if_match.is_some()
            || (is_scan && conditions.if_none_match == Some(KvTags::Any))
        {
            let message =
                "wait cannot be combined with if-match, or with 'if-none-match: *' in a scan";
            return Err(KvError::invalid(message));
        }
        let subject = match is_scan {
            true => Subject::Range(Box::new(ScanQuery::parse(parts)?)),
            false => Subject::Key(request::key(&route.key)?, Accepted::of(parts)?),
        };
        let source = (call.hub, call.principal.account());
        let group = (bucket.id, call.level, subject);
        let reply = self.waiting.wait(source, group, (conditions.if_none_match, wait)).await;
        let reply = match reply {
            Err(error) if error.kind == Kind::Unavailable => return Err(error),
            reply => reply,
        };
        // The caller may have lost its permissions in the meantime.
        self.confirm_current(&parts.path).await?;
        let credential = self.authenticate(parts, *caller)?.credential;
        let now = || CallContext::new(self.shared.clock.wall(), *caller).with_request(parts);
        access::authorize(call.catalog.registry(), &credential, (route, parts), now)?;
        finish_read(call, route.operation, reply?)
    }

    /// Admits, paces and reads the body of a request. The caller must hold the permit for as long as
    /// it holds the body.
    async fn receive(
        &self,
        call: Call<'_>,
        request: &AuthorizedRequest,
        body: Body,
    ) -> Result<(Bytes, Permit<OwnerId>), KvError> {
        let (max_len, too_large): (usize, fn() -> KvError) = match request.route.operation {
            Operation::Batch => (batch::BODY_BYTES_MAX, batch_too_large),
            _ => (KV_VALUE_MAX.as_usize(), KvError::value_too_large),
        };
        // A body of known length waits before it is read, so it holds no memory meanwhile.
        let length = http_body::Body::size_hint(&body).exact();
        if let Some(length) = length.filter(|length| *length <= max_len as u64) {
            pace_write(call.limiter, call.tenants(), length, Footprint::Request).await?;
        }
        let permit = self.shared.admission.admit_value(call.principal.account())?;
        let bytes = self.body(request, body, (max_len, too_large)).await?;
        BucketTraffic::of(&request.bucket).received.inc_by(bytes.len() as u64);
        if length.is_none() {
            pace_write(call.limiter, call.tenants(), bytes.len() as u64, Footprint::Buffer).await?;
        }
        Ok((bytes, permit))
    }

    /// Reads the request body, and verifies its size and signed hash.
    async fn body(
        &self,
        AuthorizedRequest { request_parts, payload, .. }: &AuthorizedRequest,
        body: Body,
        (max_len, too_large): (usize, fn() -> KvError),
    ) -> Result<Bytes, KvError> {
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

fn batch_too_large() -> KvError {
    let message =
        format!("the batch exceeds the limit of {} bytes; split it", batch::BODY_BYTES_MAX);
    KvError::new(Kind::BatchTooLarge, message)
}

/// Charges the response of a read to the rate limits, unless its body is not sent.
fn finish_read(call: Call<'_>, operation: Operation, reply: KvResponse) -> HttpResult {
    match operation {
        Operation::Head => Ok(reply.map(Body::from)),
        _ => pace_response(call.limiter, call.tenants(), reply),
    }
}

/// Removes the body for a HEAD request, and sets `content-length` to the length of the removed
/// body.
fn without_body(reply: Response<Body>) -> Response<Body> {
    let length = http_body::Body::size_hint(reply.body()).exact();
    let (parts, _) = reply.into_parts();
    let mut reply = Response::from_parts(parts, Body::empty());
    if let Some(length) = length.filter(|length| *length > 0) {
        response::set_header(&mut reply, "content-length", &length.to_string());
    }
    reply
}

fn record_metrics(
    operation: &'static str,
    traffic: Option<&BucketTraffic>,
    reply: &Response<Body>,
    time: Duration,
) {
    let status = reply.status();
    let is_limited = status.is_server_error() && is_throttled(reply);
    let class = if is_limited { "throttled" } else { metrics::status_class(status.as_u16()) };
    metrics::REQUESTS.with_label_values(&[operation, class]).inc();
    if let Some(traffic) = traffic {
        traffic.count_request(class);
        traffic.sent.inc_by(http_body::Body::size_hint(reply.body()).lower());
    }
    metrics::LATENCY.with_label_values(&[operation]).observe(time.as_secs_f64());
    let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    log::debug!(operation, status = status.as_u16(), micros, "request completed");
}
