//! The entry point: from one HTTP request to one HTTP answer.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, Response, StatusCode};
use tracing::Instrument as _;

use crate::auth::{self, Authenticated, Authenticator, Payload};
use crate::catalog::{Catalog, CatalogError};
use crate::directory::settings::Right;
use crate::env::{Clock, Entropy, UnixMillis, deadline_in, timeout_at};
use crate::http::Caller as Peer;
use crate::replication::{Level, Outcome};

use super::access::authorize::authorize;
use super::access::caller::Caller;
use super::access::circumstances::Circumstances;
use super::admission::Admission;
use super::body::{Content, Promise, Unread};
use super::call::{Call, Shared};
use super::dates;
use super::endpoints::health::{self, Health};
use super::endpoints::neighbours;
use super::endpoints::welcome::{self, ConsolePorts};
use super::error::{Code, S3Error};
use super::features::cors;
use super::form::{self, Form};
use super::metrics;
use super::operation::Operation;
use super::reply::{self, Reply, RequestIds};
use super::request::Request;
use super::request::addressing;
use super::request::headers::{self, LEVEL_HEADER};

/// The fields of a form must be there after this time: until then nobody knows who sends it.
const FIELDS_TIME_MAX: Duration = Duration::from_secs(5);

/// Where clients are told to be if no region is configured. AWS's habits there are ours, too.
const USUAL_REGION: &str = "us-east-1";

/// What the S3 front needs to know of its node.
#[derive(Clone)]
pub struct S3Config {
    /// The region that requests must be signed for; any, if there is none.
    pub region: Option<String>,
    /// Suffixes of virtual hosts: with `s3.example.org`, `photos.s3.example.org` is a bucket.
    pub root_domains: Vec<String>,
    /// How the node and its cluster are.
    pub health: Arc<dyn Health>,
    /// Where browsers are led.
    pub console: ConsolePorts,
    /// The level of buckets that are created without one.
    pub default_level: Level,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// Randomness, for request ids.
    pub entropy: Arc<dyn Entropy>,
    /// Requests that may be under way at once.
    pub requests_max: usize,
    /// Bodies that may be on their way in at once.
    pub bodies_max: usize,
}

/// Answers S3 requests over a catalogue. Cheap to clone.
#[derive(Clone)]
pub struct S3Front {
    shared: Arc<Shared>,
}

impl S3Front {
    /// A front over that catalogue.
    #[must_use]
    pub fn new(catalog: Catalog, config: S3Config) -> Self {
        let shared = Shared {
            catalog,
            authenticator: Authenticator::new(config.region.as_deref()),
            takes_any_region: config.region.is_none(),
            region: config.region.unwrap_or_else(|| USUAL_REGION.to_owned()),
            root_domains: config.root_domains,
            health: config.health,
            console: config.console,
            default_level: config.default_level,
            clock: config.clock,
            entropy: config.entropy,
            admission: Admission::new(config.requests_max, config.bodies_max),
        };
        Self { shared: Arc::new(shared) }
    }

    /// Answers one request. The body is polled only once the request is authenticated and
    /// authorised. Never fails: errors become S3's error documents.
    pub async fn handle<B>(&self, request: http::Request<B>) -> Response<Body>
    where
        B: http_body::Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let request = request.map(Body::new);
        let ids = Arc::new(RequestIds::draw(&*self.shared.entropy));
        let span = tracing::debug_span!("s3", request_id = %ids.request);
        // Boxed, so that the connection's task does not carry every operation's state inline.
        Box::pin(self.answer(request, ids).instrument(span)).await
    }

    async fn answer(&self, request: http::Request<Body>, ids: Arc<RequestIds>) -> Reply {
        let started = self.shared.clock.monotonic();
        let (parts, mut body) = request.into_parts();
        let method = parts.method.clone();
        let resource = parts.uri.path().to_owned();
        let peer = parts.extensions.get::<Peer>().copied();
        let parsed = self.parse(parts);
        let bucket = parsed.as_ref().ok().and_then(|it| it.bucket.clone()).unwrap_or_default();
        let visit = parsed.as_ref().ok().and_then(cors::Visit::of);
        let asks_for_region = parsed.as_ref().is_ok_and(is_head_of_bucket);
        let admitted = match parsed {
            Ok(request) => self.receive((request, peer), &mut body, &ids).await,
            Err(error) => Err(error),
        };
        let mut level = None;
        let (name, result) = match admitted {
            Ok(Admission::Answered(name, reply)) => (name, Ok(reply)),
            Ok(Admission::Admitted(admitted)) => {
                let name = admitted.operation.name();
                level = admitted.operation.served_level(&admitted.call);
                (name, self.run(admitted, body).await)
            }
            Err(error) => ("Refused", Err(error)),
        };
        let mut reply = result.unwrap_or_else(|mut error| {
            error.message = self.shared.catalog.with_names(&error.message).into();
            reply::error(&error, &method, &resource, &ids)
        });
        // Answers that know no more, and refusals, say at which level they were asked for.
        if let Some(level) = level.filter(|_| !reply.headers().contains_key(LEVEL_HEADER)) {
            reply::set(&mut reply, LEVEL_HEADER, &level.to_string());
        }
        if let Some(bucket) = self.shared.catalog.directory().bucket(&bucket) {
            cors::greet(&bucket.settings.cors, visit.as_ref(), &mut reply);
        }
        // Programs ask unsigned, and read the region off the refusal.
        if asks_for_region && reply.status() == StatusCode::FORBIDDEN {
            reply::set(&mut reply, "x-amz-bucket-region", &self.shared.region);
        }
        reply::set(&mut reply, "x-amz-request-id", &ids.request);
        reply::set(&mut reply, "x-amz-id-2", &ids.host);
        record(name, &bucket, &reply, self.shared.clock.monotonic().since(started));
        reply
    }

    /// A request's head, with the bucket that its path or its host names.
    fn parse(&self, parts: Parts) -> Result<Request, S3Error> {
        // Path style has nothing there.
        let is_new = parts.uri.path() == "/" && matches!(parts.method, Method::PUT | Method::HEAD);
        let roots = &self.shared.root_domains;
        let is_bucket = |name: &str| is_new || self.is_bucket(name);
        Request::of(parts, |host| auth::bucket_of_host(host, roots, is_bucket))
    }

    fn is_bucket(&self, name: &str) -> bool {
        self.shared.catalog.directory().bucket(name).is_some()
    }

    /// Answers what is asked of others than the S3 API, and admits the rest.
    async fn receive(
        &self,
        (request, peer): (Request, Option<Peer>),
        body: &mut Body,
        ids: &Arc<RequestIds>,
    ) -> Result<Admission, S3Error> {
        if let Some(check) = health::asked(&request, |name| self.is_bucket(name)) {
            let reply = health::answer(check, &*self.shared.health).await;
            return Ok(Admission::Answered("HealthCheck", reply));
        }
        if welcome::is_wanted(&request) {
            let page = welcome::page(&request, peer, self.shared.console);
            return Ok(Admission::Answered("Welcome", page));
        }
        if let Some(reply) = neighbours::answer(&request, |name| self.is_bucket(name), ids) {
            return Ok(Admission::Answered("Refused", reply));
        }
        neighbours::refuse_events(&request)?;
        match form::decoder(&request) {
            Some(decoder) => self.admit_form(decoder, (request, peer), body, ids).await,
            None => self.admit(request, peer, ids),
        }
    }

    async fn run(&self, admitted: Admitted, body: Body) -> Result<Reply, S3Error> {
        let Admitted { operation, call, payload, promise, form } = admitted;
        // A document is held whole until all is done that it asks for.
        let may_be_held =
            operation.content() != Content::Bytes && !http_body::Body::is_end_stream(&body);
        let length = if may_be_held { promise.length } else { Some(0) };
        let longest = operation.document_bytes_max();
        let _room = self.shared.admission.admit_document(&call.caller, length, longest)?;
        let clock = self.shared.clock.clone();
        let Some(form) = form else {
            return operation.run(call, Unread { body, payload, promise, clock }).await;
        };
        let (answer, body) = form.open(body);
        let put = call.request.clone();
        let done = operation.run(call, Unread { body, payload, promise, clock }).await?;
        Ok(answer.render(&put, done))
    }

    /// Everything that is decided before the body is polled.
    fn admit(
        &self,
        mut request: Request,
        peer: Option<Peer>,
        ids: &Arc<RequestIds>,
    ) -> Result<Admission, S3Error> {
        self.check_ready()?;
        if cors::is_preflight(&request) {
            let reply = cors::preflight(self.shared.catalog.directory(), &request)?;
            return Ok(Admission::Answered("Preflight", reply));
        }
        let now = self.shared.clock.wall();
        let (caller, payload) = self.authenticate(&request, now)?;
        request.adopt_presigned_headers();
        self.authorize(request, (caller, peer), payload, ids).map(Admission::Admitted)
    }

    /// The same for a browser's form: its fields are read, as they say who signed it.
    async fn admit_form(
        &self,
        decoder: form::Decoder,
        (sent, peer): (Request, Option<Peer>),
        body: &mut Body,
        ids: &Arc<RequestIds>,
    ) -> Result<Admission, S3Error> {
        self.check_ready()?;
        let shared = &self.shared;
        let bucket = sent.bucket()?;
        if shared.catalog.directory().bucket(bucket).is_none() {
            return Err(S3Error::new(Code::NoSuchBucket).detail("BucketName", bucket));
        }
        let reading = shared.admission.admit_form()?;
        let deadline = deadline_in(&*shared.clock, FIELDS_TIME_MAX);
        let form = timeout_at(&*shared.clock, deadline, Form::read(decoder, body)).await;
        let form = form.ok_or(Code::RequestTimeout)??;
        drop(reading);
        let (caller, sizes) = match form.field("policy") {
            // Whoever signs nothing may do what anybody may.
            None => (Caller::Anonymous, None),
            Some(policy) => {
                let find = |id: &str| shared.catalog.directory().credential(id);
                let signer = shared.authenticator.authenticate_policy(
                    policy,
                    |name| form.field(name),
                    find,
                )?;
                let now = dates::seconds(shared.clock.wall());
                (Caller::Signed(signer), Some(form.check_policy(policy, sent.bucket()?, now)?))
            }
        };
        let request = form.request(&sent)?;
        let mut admitted = self.authorize(request, (caller, peer), Payload::Unsigned, ids)?;
        admitted.promise.sizes = sizes;
        admitted.form = Some(form);
        Ok(Admission::Admitted(admitted))
    }

    fn check_ready(&self) -> Result<(), S3Error> {
        match self.shared.catalog.directory().unready() {
            None => Ok(()),
            // What this node does not know yet is not answered as absent.
            Some(reason) => {
                Err(CatalogError::Unavailable { outcome: Outcome::None, reason }.into())
            }
        }
    }

    /// Whether the caller may do what it asks for.
    fn authorize(
        &self,
        mut request: Request,
        (caller, peer): (Caller, Option<Peer>),
        payload: Payload,
        ids: &Arc<RequestIds>,
    ) -> Result<Admitted, S3Error> {
        let shared = &self.shared;
        headers::forget_empty(&mut request.head.headers);
        addressing::check(&request, |name| self.may_be_meant(&request, name, &caller))?;
        let operation = Operation::parse(&request).map_err(|error| match caller {
            // What is not served is nobody's business who does not say who it is.
            Caller::Anonymous if error.code == Code::NotImplemented => Code::AccessDenied.into(),
            _ => error,
        })?;
        let request = Arc::new(request);
        let copy_source = operation.copy_source().map(ToString::to_string);
        // A copy takes room and time as an upload does.
        let brings_bytes = operation.content() == Content::Bytes || copy_source.is_some();
        let circumstances = Circumstances {
            request: Arc::clone(&request),
            peer,
            now: shared.clock.wall(),
            copy_source,
            tags: None,
            lock: None,
            upload: None,
        };
        let access = authorize(shared.catalog.directory(), &caller, &operation, circumstances)
            .map_err(|error| {
                let is_callers = |name: &str| self.may_be_meant(&request, name, &caller);
                addressing::explain(error, &request, is_callers)
            })?;
        operation.refuse_unserved(&request)?;
        let promise = Promise::of(&request, &payload, operation.content())?;
        // A part takes memory however short it is, and how long a copy is, nobody knows yet.
        let length = promise.length.filter(|_| matches!(operation, Operation::PutObject(_)));
        let share = brings_bytes
            .then(|| shared.admission.admit_body(&caller, length).map(Arc::new))
            .transpose()?;
        let (shared, ids) = (shared.clone(), ids.clone());
        let call = Call { shared, request, caller, access, ids, share };
        Ok(Admitted { operation, call, payload, promise, form: None })
    }

    /// Whether the host of `request`, which begins with that name, may mean a bucket of the caller's.
    fn may_be_meant(&self, request: &Request, name: &str, caller: &Caller) -> bool {
        let lets = |who| {
            self.shared.catalog.directory().bucket(name).is_some_and(|it| it.lets(who, Right::Read))
        };
        caller.owner().is_some_and(lets)
            && !auth::is_root_domain(&request.host, &self.shared.root_domains)
    }

    /// Who sends the request, and what is said of its body. Without any signature that is nobody
    /// in particular; a signature that is wrong is refused.
    fn authenticate(
        &self,
        request: &Request,
        now: UnixMillis,
    ) -> Result<(Caller, Payload), S3Error> {
        if let Some(payload) = auth::unsigned_payload(request)? {
            return Ok((Caller::Anonymous, payload));
        }
        let find = |id: &str| self.shared.catalog.directory().credential(id);
        let now = dates::seconds(now);
        let Authenticated { credential, payload } =
            self.shared.authenticator.authenticate(request, now, find)?;
        Ok((Caller::Signed(credential), payload))
    }
}

fn is_head_of_bucket(request: &Request) -> bool {
    request.method == Method::HEAD && request.bucket.is_some() && request.key.is_none()
}

/// What is known before the body is polled.
#[expect(clippy::large_enum_variant, reason = "it is taken apart at once, and most are admitted")]
enum Admission {
    /// The request may go on.
    Admitted(Admitted),
    /// It is answered already, under this name in metrics.
    Answered(&'static str, Reply),
}

struct Admitted {
    operation: Operation,
    call: Call,
    payload: Payload,
    promise: Promise,
    /// The form that the request came in.
    form: Option<Form>,
}

fn record(operation: &'static str, bucket: &str, reply: &Reply, time: Duration) {
    let status = reply.status();
    let class = match status.as_u16() / 100 {
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    };
    metrics::REQUESTS.with_label_values(&[operation, class]).inc();
    metrics::LATENCY.with_label_values(&[operation]).observe(time.as_secs_f64());
    let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let bytes = http_body::Body::size_hint(reply.body()).exact();
    let status = status.as_u16();
    tracing::debug!(operation, bucket, status, bytes, micros, "answered");
}
