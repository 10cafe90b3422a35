//! The entry point of the S3 frontend, which turns one HTTP request into one HTTP response.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Method, Response, StatusCode, Uri};

use quorate_access::audit;
use quorate_access::rate_limit::{RateLimiter, Sender, is_throttled};
use quorate_base::env::log::{self, Instrument as _};
use quorate_base::env::{Clock, Entropy, UnixMillis, deadline_in, timeout_at};
use quorate_catalog::{BucketTraffic, Catalog};
use quorate_cluster::tables::Level;
use quorate_network::http::Caller as Peer;
use quorate_network::signature::{
    self, Address, Authenticated, Authenticator, Payload, RequestParts,
};
use quorate_registry::DefaultCors;
use quorate_sync::bucket_replication::exact::SUPPORT_HEADER;
use quorate_sync::events::{Notifier, WatchHub};
use quorate_sync::sites::{Forwarded, Placements};

use super::access::attributes::RequestAttributes;
use super::access::authorize::authorize;
use super::access::caller::Caller;
use super::admission::Admission;
use super::audit_notes;
use super::body::{BodyExpectations, BodyKind, UnreadBody};
use super::call::{Call, FrontendState};
use super::dates;
use super::endpoints::health::{self, Health};
use super::endpoints::welcome::{self, ConsolePorts};
use super::error::{Code, S3Error};
use super::features::{cors, encryption};
use super::form::{self, Form};
use super::metrics;
use super::operation::Operation;
use super::rate_limits::{self, DeferredCharge};
use super::reply::{self, Reply, RequestIds};
use super::request::addressing;
use super::request::headers::{self, LEVEL_HEADER};
use super::request::ignored_headers::IgnoredHeader;
use super::request::{Request, bucket_and_key};
use quorate_base::types::boxed_future;

/// Timeout for receiving the fields of a browser form. It is short because the sender is
/// unauthenticated until the fields have arrived.
const FORM_FIELDS_TIMEOUT: Duration = Duration::from_secs(5);

/// The region reported when none is configured. Quorate also follows the special cases that AWS has
/// for this region.
pub(super) const DEFAULT_REGION: &str = "us-east-1";

/// The configuration and dependencies of the S3 frontend.
#[derive(Clone)]
pub struct S3Config {
    /// The region for which requests must be signed. `None` accepts any region.
    pub region: Option<String>,
    /// Domain suffixes for virtual-hosted-style requests. With `s3.example.org`, the host
    /// `photos.s3.example.org` addresses the bucket `photos`.
    pub root_domains: Vec<String>,
    /// The source of node and cluster health.
    pub health: Arc<dyn Health>,
    /// The console ports that the welcome page links to.
    pub console: ConsolePorts,
    /// The default consistency level for new buckets.
    pub default_level: Level,
    /// The clock for timeouts and signature expiry.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness for request IDs.
    pub entropy: Arc<dyn Entropy>,
    /// Maximum number of in-flight requests.
    pub requests_max: usize,
    /// Maximum number of request bodies that are received concurrently.
    pub bodies_max: usize,
    /// The unknown headers that are ignored instead of rejected.
    pub ignored_headers: Vec<IgnoredHeader>,
    /// The origins whose web pages may use the buckets that have no CORS configuration.
    pub cors_origins: Vec<String>,
    /// Whether Signature Version 2 is accepted in the `Authorization` header.
    pub signature_v2: bool,
    /// The hub that announces operations and serves listeners.
    pub watch_hub: WatchHub,
    /// The sender of the events of reads, if the node sends events.
    pub notifier: Option<Notifier>,
    /// The data plane that routes requests between sites.
    pub placements: Arc<Placements>,
}

/// The S3 request handler, backed by a [`Catalog`]. It is cheap to clone.
#[derive(Clone)]
pub struct S3Frontend {
    pub(super) shared: Arc<FrontendState>,
}

impl S3Frontend {
    /// Creates a frontend that serves `catalog`.
    #[must_use]
    pub fn new(catalog: Catalog, config: S3Config) -> Self {
        let (registry, clock) = (catalog.registry().clone(), Arc::clone(&config.clock));
        let authenticator = Authenticator::new(config.region.as_deref());
        if config.signature_v2 {
            authenticator.accept_version_2_headers();
        }
        let origins = Some(&config.cors_origins).filter(|origins| !origins.is_empty());
        let S3Config { requests_max, bodies_max, .. } = config;
        let pools = catalog.pools().clone();
        let shared = FrontendState {
            limiter: RateLimiter::new((registry, &pools), clock, requests_max, bodies_max),
            catalog,
            authenticator,
            accepts_any_region: config.region.is_none(),
            region: config.region.unwrap_or_else(|| DEFAULT_REGION.to_owned()),
            root_domains: config.root_domains,
            health: config.health,
            console: config.console,
            default_level: config.default_level,
            clock: config.clock,
            entropy: config.entropy,
            admission: pools.get_or_create(|| Admission::new(requests_max, bodies_max)),
            ignored_headers: config.ignored_headers,
            default_cors: origins.map(|origins| Arc::new(DefaultCors::allowing(origins))),
            watch_hub: config.watch_hub,
            deletion_slots: tokio::sync::Semaphore::new(super::call::DELETION_SLOTS),
            notifier: config.notifier,
            placements: config.placements,
        };
        Self { shared: Arc::new(shared) }
    }

    /// Returns the CORS rules of `s3.cors_origins`, or else those that a migration has kept.
    fn default_cors(&self) -> Option<Arc<DefaultCors>> {
        self.shared.default_cors.clone().or_else(|| self.shared.catalog.registry().default_cors())
    }

    /// Changes the limits that derive from the maximum number of in-flight requests.
    pub fn set_requests_max(&self, requests_max: usize) {
        self.shared.admission.set_requests_max(requests_max);
        self.shared.limiter.set_requests_max(requests_max);
    }

    /// Returns the rate limiter, so that the node's other APIs can share it.
    pub fn rate_limiter(&self) -> RateLimiter {
        self.shared.limiter.clone()
    }

    /// Handles one request. The body is polled only after the request has been authenticated and
    /// authorized. This method never fails, because errors are returned as S3 error responses.
    pub async fn handle(&self, request: http::Request<Body>) -> Response<Body> {
        let response = match self.shared.placements.is_active() {
            true => self.route_between_sites(request),
            false => self.serve_here(request),
        };
        response.await
    }

    /// Returns the bucket and the key that a request addresses, unless it is malformed. Either one may
    /// be empty. The result stays with the request, and the frontend of any node reuses it.
    pub fn locate<'a>(&self, request: &'a mut http::Request<Body>) -> Option<(&'a str, &'a str)> {
        let host_parser = self.host_parser(request.method(), request.uri());
        let address = Address::attach(request, host_parser)?;
        Some(bucket_and_key(address.host_bucket.as_deref(), &address.path))
    }

    /// Serves a request from this cluster's data.
    pub(super) fn serve_here(&self, request: http::Request<Body>) -> BoxFuture<'_, Reply> {
        let ids = Arc::new(RequestIds::generate(&*self.shared.entropy));
        let span = log::debug_span!("s3", request_id = %ids.request);
        // Box the future so that the connection task does not hold the state of every operation
        // inline.
        Box::pin(self.respond(request, ids).instrument(span))
    }

    async fn respond(&self, request: http::Request<Body>, ids: Arc<RequestIds>) -> Reply {
        let started = self.shared.clock.monotonic();
        let (parts, mut body) = request.into_parts();
        let method = parts.method.clone();
        let uri = parts.uri.clone();
        let peer = parts.extensions.get::<Peer>().copied();
        let parsed = self.parse(parts).inspect(audit_notes::request);
        let bucket = parsed.as_ref().ok().and_then(|it| it.bucket.clone()).unwrap_or_default();
        let cors_request = parsed.as_ref().ok().and_then(cors::CrossOriginRequest::from_request);
        let is_region_probe = parsed.as_ref().is_ok_and(is_head_of_bucket);
        let admitted = match parsed {
            Ok(request) => self.receive((request, peer), &mut body, &ids).await,
            Err(error) => Err(error),
        };
        let mut level = None;
        let (name, result) = match admitted {
            Ok(Dispatch::Responded(name, reply)) => (name, Ok(reply)),
            Ok(Dispatch::Admitted(mut admitted)) => {
                let name = admitted.operation.name();
                level = admitted.operation.served_level(&admitted.call);
                let deferred_charge = admitted.deferred_charge.take();
                let pacer = self.shared.catalog.pacer();
                let _request = self.shared.catalog.coordinator().context().activity().request();
                if admitted.operation.adds_data() {
                    pacer.delay_write().await;
                }
                let is_read = matches!(admitted.operation, Operation::GetObject(_));
                let request = Arc::clone(&admitted.call.request);
                let result = self.run(admitted, body).await.map_err(|it| it.for_request(&request));
                if is_read && result.is_ok() {
                    pacer.observe_read(self.shared.clock.monotonic().since(started));
                }
                if let Some(charge) = deferred_charge {
                    charge.settle(&self.shared.limiter, &result);
                }
                (name, result)
            }
            Err(error) => ("Refused", Err(error)),
        };
        let mut reply = result.unwrap_or_else(|error| {
            let mut reply = reply::error(&error, &method, uri.path(), &ids);
            // The sender of an exact replica must not mistake this error for a lack of support.
            if method == Method::POST {
                reply::set(&mut reply, SUPPORT_HEADER, "1");
            }
            reply
        });
        // Report the requested consistency level if the handler reported no level, for example
        // after an error.
        if let Some(level) = level.filter(|_| !reply.headers().contains_key(reply::LEVEL)) {
            reply::set(&mut reply, LEVEL_HEADER, &level.to_string());
        }
        // Clients discover a bucket's region by sending an unsigned HEAD and reading this header
        // from the 403 response.
        if is_region_probe && reply.status() == StatusCode::FORBIDDEN {
            reply::set(&mut reply, "x-amz-bucket-region", &self.shared.region);
        }
        reply::insert(&mut reply, reply::REQUEST_ID, &ids.request);
        reply::insert(&mut reply, reply::HOST_ID, &ids.host);
        let record = self.shared.catalog.registry().bucket(&bucket);
        let default_cors = self.default_cors();
        let rules = cors::rules_of(record.as_deref(), default_cors.as_deref());
        cors::add_headers(rules, cors_request.as_ref(), &mut reply);
        if let Some(record) = record {
            BucketTraffic::of(&record).count_request(status_class(&reply));
        }
        audit_notes::reply(name, &reply);
        record_metrics(name, &bucket, &reply, self.shared.clock.monotonic().since(started));
        self.shared.limiter.delay_rejection(reply)
    }

    /// Parses the request line and headers, taking the bucket from the host or the path.
    pub(super) fn parse(&self, parts: Parts) -> Result<Request, S3Error> {
        let may_name_version =
            parts.uri.query().is_some() || parts.headers.contains_key("x-amz-copy-source");
        let mut request = Request::new(match parts.extensions.get::<Arc<Forwarded>>() {
            Some(forwarded) => {
                let bucket = forwarded.host_bucket.clone();
                RequestParts::parse(parts, |_| bucket)?
            }
            None => {
                let host_parser = self.host_parser(&parts.method, &parts.uri);
                RequestParts::resume(parts, host_parser)?
            }
        });
        if may_name_version && self.shared.catalog.registry().has_migrated() {
            request.version_syntax = super::request::VersionSyntax::Any;
        }
        Ok(request)
    }

    /// Returns the function that finds the bucket in the host of a request.
    fn host_parser<'a>(
        &'a self,
        method: &Method,
        uri: &Uri,
    ) -> impl FnOnce(&str) -> Option<String> + use<'a> {
        // PUT and HEAD on `/` have no meaning in path style. For these requests, the host must
        // therefore name a bucket, even if that bucket does not exist yet.
        let may_be_missing = uri.path() == "/" && matches!(*method, Method::PUT | Method::HEAD);
        move |host: &str| {
            let is_bucket = |name: &str| may_be_missing || self.is_bucket(name);
            signature::bucket_of_host(host, &self.shared.root_domains, is_bucket)
        }
    }

    fn is_bucket(&self, name: &str) -> bool {
        self.shared.catalog.registry().bucket(name).is_some()
    }

    /// Serves the endpoints that are not S3 operations, and admits all other requests.
    async fn receive(
        &self,
        (request, peer): (Request, Option<Peer>),
        body: &mut Body,
        ids: &Arc<RequestIds>,
    ) -> Result<Dispatch, S3Error> {
        if let Some(check) = health::requested_check(&request, |name| self.is_bucket(name)) {
            let reply = health::respond(check, &request, &*self.shared.health).await;
            return Ok(Dispatch::Responded("HealthCheck", reply));
        }
        if welcome::is_browser_request(&request) {
            let page = welcome::page(&request, peer, self.shared.console);
            return Ok(Dispatch::Responded("Welcome", page));
        }
        self.confirm_authority(&request).await?;
        match form::decoder(&request) {
            Some(decoder) => {
                boxed_future(|| self.admit_form(decoder, (request, peer), body, ids)).await
            }
            None => self.admit(request, peer, ids),
        }
    }

    async fn run(&self, admitted: Admitted, body: Body) -> Result<Reply, S3Error> {
        let Admitted { operation, call, payload, expectations, form, .. } = admitted;
        let slot =
            self.shared.limiter.request_slot(Sender::new(call.caller.principal(), call.peer));
        let is_copy = operation.copy_source().is_some();
        let slot = if is_copy { slot.count()? } else { slot.receiving(&body)? };
        if let Some(permit) = call.permit.as_ref().filter(|permit| permit.is_queued()) {
            boxed_future(|| permit.wait_for_turn(&*self.shared.clock)).await?;
        }
        // A document stays in memory until the operation has finished.
        let may_be_buffered =
            operation.body_kind() != BodyKind::Bytes && !http_body::Body::is_end_stream(&body);
        let length = if may_be_buffered { expectations.length } else { Some(0) };
        let length_max = operation.document_bytes_max();
        let _permit = self.shared.admission.admit_document(&call.caller, length, length_max)?;
        let pacer = match operation.body_kind() {
            BodyKind::Bytes => call.start_upload(expectations.length)?,
            _ => None,
        };
        let target = call.access.target().ok().filter(|_| operation.body_kind() == BodyKind::Bytes);
        let traffic = target.map(|permit| BucketTraffic::of(permit.bucket_for_lookup()));
        let clock = self.shared.clock.clone();
        let Some(form) = form else {
            let body = UnreadBody { body, payload, declared: expectations, clock, pacer, traffic };
            return Ok(slot.sending(operation.run(call, body).await?)?);
        };
        let (form_response, body) = form.open(body);
        let put = call.request.clone();
        let result = operation
            .run(call, UnreadBody { body, payload, declared: expectations, clock, pacer, traffic })
            .await?;
        Ok(form_response.render(&put, result))
    }

    /// Runs all checks that precede reading the body: authentication and authorization.
    fn admit(
        &self,
        mut request: Request,
        peer: Option<Peer>,
        ids: &Arc<RequestIds>,
    ) -> Result<Dispatch, S3Error> {
        if cors::is_preflight(&request) {
            let reply = cors::preflight(
                self.shared.catalog.registry(),
                self.default_cors().as_deref(),
                &request,
            )?;
            return Ok(Dispatch::Responded("Preflight", reply));
        }
        let now = self.shared.clock.wall();
        let (caller, payload) =
            self.authenticate(&request, now).map_err(|it| it.for_request(&request))?;
        request.adopt_presigned_headers();
        self.authorize(request, (caller, peer), payload, ids).map(Dispatch::Admitted)
    }

    /// Admits a browser form. Its fields are read first, because they contain the signature.
    async fn admit_form(
        &self,
        decoder: form::Decoder,
        (form_request, peer): (Request, Option<Peer>),
        body: &mut Body,
        ids: &Arc<RequestIds>,
    ) -> Result<Dispatch, S3Error> {
        let shared = &self.shared;
        let bucket = form_request.bucket()?;
        if shared.catalog.registry().bucket(bucket).is_none() {
            return Err(S3Error::new(Code::NoSuchBucket).detail("BucketName", bucket));
        }
        let form_permit = shared.admission.admit_form()?;
        let deadline = deadline_in(&*shared.clock, FORM_FIELDS_TIMEOUT);
        let form = timeout_at(&*shared.clock, deadline, Form::read(decoder, body)).await;
        let form = form.ok_or(Code::RequestTimeout)??;
        drop(form_permit);
        self.confirm_authority(&form_request).await?;
        let (caller, sizes) = match form.field("policy") {
            // A form without a policy is an anonymous request.
            None => (Caller::Anonymous, None),
            Some(policy) => {
                let find = shared.catalog.registry().principals();
                let signer = shared.authenticator.authenticate_policy(
                    policy,
                    |name| form.field(name),
                    find,
                )?;
                audit::principal(&signer);
                let now = dates::seconds(shared.catalog.coordinator().context().clock.wall());
                (
                    Caller::Signed(signer),
                    Some(form.check_policy(policy, form_request.bucket()?, now)?),
                )
            }
        };
        let request = form.request(&form_request).inspect(audit_notes::request)?;
        let mut admitted = self.authorize(request, (caller, peer), Payload::Unsigned, ids)?;
        admitted.expectations.sizes = sizes;
        admitted.form = Some(Box::new(form));
        Ok(Dispatch::Admitted(admitted))
    }

    /// Authenticates a request that another site will serve, and returns it unchanged. That site
    /// does not know which access keys are disabled here.
    pub(super) async fn authenticate_outgoing(
        &self,
        request: http::Request<Body>,
    ) -> Result<http::Request<Body>, S3Error> {
        let (shared, registry) = (&self.shared, self.shared.catalog.registry());
        if !registry.has_keys_disabled_here() {
            return Ok(request);
        }
        let (parts, body) = request.into_parts();
        let parsed = self.parse(parts.clone())?;
        let Some(decoder) = form::decoder(&parsed) else {
            self.authenticate(&parsed, shared.clock.wall())?;
            return Ok(http::Request::from_parts(parts, body));
        };
        let _permit = shared.admission.admit_form()?;
        let deadline = deadline_in(&*shared.clock, FORM_FIELDS_TIMEOUT);
        let form =
            timeout_at(&*shared.clock, deadline, super::sites::peek_form(decoder, body)).await;
        let (form, body) = form.ok_or(Code::RequestTimeout)??;
        if let Some(policy) = form.field("policy") {
            shared.authenticator.authenticate_policy(
                policy,
                |name| form.field(name),
                registry.principals(),
            )?;
        }
        Ok(http::Request::from_parts(parts, body))
    }

    /// Parses and authorizes the operation, and acquires its upload permit.
    fn authorize(
        &self,
        mut request: Request,
        (caller, peer): (Caller, Option<Peer>),
        payload: Payload,
        ids: &Arc<RequestIds>,
    ) -> Result<Admitted, S3Error> {
        let shared = &self.shared;
        headers::remove_empty(&mut request.base.headers);
        for name in &shared.ignored_headers {
            request.base.headers.remove(name.as_str());
        }
        addressing::check(&request, |name| self.is_candidate_bucket(&request, name, &caller))?;
        encryption::check_key_is_private(&request, peer)?;
        let operation = Operation::parse(&request).map_err(|error| match caller {
            // Do not reveal to anonymous callers which features are unsupported.
            Caller::Anonymous if error.code == Code::NotImplemented => Code::AccessDenied.into(),
            _ => error.for_request(&request),
        })?;
        let request = Arc::new(request);
        let copy_source = operation.copy_source().map(ToString::to_string);
        // A copy uses memory and time like an upload.
        let transfers_data = operation.body_kind() == BodyKind::Bytes || copy_source.is_some();
        let attributes = RequestAttributes {
            request: Arc::clone(&request),
            peer,
            now: shared.clock.wall(),
            copy_source,
            tags: None,
            lock: None,
            upload: None,
        };
        let access = authorize(shared.catalog.registry(), &caller, &operation, attributes).map_err(
            |error| {
                let is_candidate = |name: &str| self.is_candidate_bucket(&request, name, &caller);
                addressing::explain(error, &request, is_candidate).for_request(&request)
            },
        );
        let kind = rate_limits::request_kind(&operation, &request.method);
        let deferred_charge =
            rate_limits::admit(&shared.limiter, &caller, access.as_ref().ok(), kind)?;
        let access = access?;
        operation.reject_unsupported_headers(&request)?;
        let expectations =
            BodyExpectations::from_request(&request, &payload, operation.body_kind())?;
        // Only a PutObject reserves memory in proportion to its length. A part is streamed
        // regardless of its size, and the size of a copy is not known yet.
        let length = expectations.length.filter(|_| matches!(operation, Operation::PutObject(_)));
        let kib = shared.catalog.body_kib(length);
        let admit = || shared.admission.admit_body(Sender::new(caller.principal(), peer), kib);
        let permit = transfers_data.then(admit).transpose()?.flatten().map(Arc::new);
        let (shared, ids) = (shared.clone(), ids.clone());
        let call = Call { shared, request, caller, peer, access, ids, permit, catalog: None };
        let call = call.with_write_context(&operation, peer);
        Ok(Admitted { operation, call, payload, expectations, form: None, deferred_charge })
    }

    /// Returns whether the client may have meant `name`, a prefix of the request's host, as a
    /// bucket name. A root domain is never meant that way.
    fn is_candidate_bucket(&self, request: &Request, name: &str, caller: &Caller) -> bool {
        addressing::may_mean(self.shared.catalog.registry(), (request, caller.owner()), name)
            && !signature::is_root_domain(&request.host, &self.shared.root_domains)
    }

    /// Returns the caller and the payload framing. A request without a signature is anonymous, and
    /// an invalid signature is an error.
    fn authenticate(
        &self,
        request: &Request,
        now: UnixMillis,
    ) -> Result<(Caller, Payload), S3Error> {
        if let Some(payload) = signature::unsigned_payload(request)? {
            return Ok((Caller::Anonymous, payload));
        }
        let find = self.shared.catalog.registry().principals();
        // A clock that was set back must not revive a presigned URL.
        let now = dates::seconds(match request.headers.contains_key(http::header::AUTHORIZATION) {
            true => now,
            false => self.shared.catalog.coordinator().context().clock.wall(),
        });
        let Authenticated { credential, payload } =
            self.shared.authenticator.authenticate(request, now, find)?;
        audit::principal(&credential);
        Ok((Caller::Signed(credential), payload))
    }
}

fn is_head_of_bucket(request: &Request) -> bool {
    request.method == Method::HEAD && request.bucket.is_some() && request.key.is_none()
}

/// The result of the checks that run before the body is polled.
#[expect(
    clippy::large_enum_variant,
    reason = "the value is destructured immediately, and the large variant is the common one"
)]
enum Dispatch {
    /// The operation may run.
    Admitted(Admitted),
    /// The response is already complete. The string is the operation label for metrics.
    Responded(&'static str, Reply),
}

struct Admitted {
    operation: Operation,
    call: Call,
    payload: Payload,
    expectations: BodyExpectations,
    /// The browser form that carried the request, if any.
    form: Option<Box<Form>>,
    /// The charge to the bucket's rate limit, if it depends on the result of the operation.
    deferred_charge: Option<DeferredCharge>,
}

fn status_class(reply: &Reply) -> &'static str {
    match reply.status().as_u16() / 100 {
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ if is_throttled(reply) => "throttled",
        _ => "5xx",
    }
}

fn record_metrics(operation: &'static str, bucket: &str, reply: &Reply, time: Duration) {
    let (status, class) = (reply.status(), status_class(reply));
    metrics::REQUESTS.with_label_values(&[operation, class]).inc();
    metrics::LATENCY.with_label_values(&[operation]).observe(time.as_secs_f64());
    let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let bytes = http_body::Body::size_hint(reply.body()).exact();
    let status = status.as_u16();
    log::debug!(operation, bucket, status, bytes, micros, "request completed");
}
