//! The wrapper around a listener's service, which opens an event for each request and finishes the
//! event when the response ends.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Either};
use http::{HeaderMap, Method, Request, Response, StatusCode, Version, header};
use http_body::{Body as _, Frame, SizeHint};
use parking_lot::Mutex;

use quorate_base::env::timeline::{self, Resource, Timeline, Wait};
use quorate_base::env::{Clock, Monotonic, log};
use quorate_network::http::{Caller, Proxies};

use super::destination::Destination;
use super::event::{Api, Authentication, Event, clipped};
use super::notes::{CURRENT, OpenEvent, note};
use super::redaction::{redact_path, redact_query, redact_url};

/// The response headers in which the APIs return a request ID.
const REQUEST_ID_HEADERS: [&str; 3] = ["x-amz-request-id", "x-request-id", "x-amzn-requestid"];

/// A consumer of finished events.
pub trait Observer: Send + Sync + 'static {
    /// Returns whether the observer needs the events of a listener that serves `api`. This method
    /// is called for every request, so it must be cheap.
    fn is_interested(&self, api: Api) -> bool;

    /// Returns a timeline if the next request is to be traced, which implies interest. This method
    /// must be cheap too.
    fn timeline(&self) -> Option<Arc<Timeline>> {
        None
    }

    /// Consumes an event without blocking.
    fn observe(&self, event: &Event);
}

/// The settings and dependencies of a [`Recorder`].
pub struct RecorderConfig {
    /// The name of this node.
    pub node: Arc<str>,
    /// The source of arrival times and durations.
    pub clock: Arc<dyn Clock>,
    /// The proxies that are trusted to report the client's address.
    pub proxies: Proxies,
    /// The destinations of the audit log. The log is off if there are none.
    pub destinations: Vec<Arc<Destination>>,
    /// The component that sees events besides the destinations.
    pub observer: Arc<dyn Observer>,
}

/// The recorder of a node's requests. It is cheap to clone.
#[derive(Clone)]
pub struct Recorder(Arc<RecorderConfig>);

impl Recorder {
    /// Creates a recorder.
    pub fn new(config: RecorderConfig) -> Self {
        Self(Arc::new(config))
    }

    /// Serves `request` with `service` and records it. The event belongs to `api` unless the
    /// frontend notes another API.
    pub fn serve<F>(
        &self,
        api: Api,
        request: Request<Body>,
        service: impl FnOnce(Request<Body>) -> F,
    ) -> Either<F, BoxFuture<'static, Response<Body>>>
    where
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let timeline = self.0.observer.timeline();
        if timeline.is_none()
            && self.0.destinations.is_empty()
            && !self.0.observer.is_interested(api)
        {
            return Either::Left(service(request));
        }
        let event =
            Arc::new(Mutex::new(Event { timeline: timeline.clone(), ..self.open(api, &request) }));
        let mut recording = Recording {
            recorder: self.clone(),
            event: Arc::clone(&event),
            started: self.0.clock.monotonic(),
            is_admitted: false,
            is_complete: false,
            bytes_expected: None,
            bytes_sent: 0,
        };
        let request = request.map(|body| match body.is_end_stream() {
            true => body,
            false => Body::new(CountedBody { body, event: Arc::clone(&event), client: None }),
        });
        let response = CURRENT.sync_scope(Arc::clone(&event), || service(request));
        let recorded = async move {
            recording.is_admitted = true;
            let response = timeline::scope(timeline.as_ref(), CURRENT.scope(event, response)).await;
            recording.attach(response)
        };
        Either::Right(recorded.boxed())
    }

    fn open(&self, api: Api, request: &Request<Body>) -> Event {
        let (uri, headers) = (request.uri(), request.headers());
        let caller = request.extensions().get::<Caller>();
        let caller = caller.map(|caller| self.0.proxies.client(*caller, headers));
        let authority = || uri.authority().map(|it| clipped(it.host()));
        Event {
            time: self.0.clock.wall().0,
            node: Arc::clone(&self.0.node),
            api,
            authentication: authentication(request),
            source_ip: caller.and_then(|it| it.address).map(|it| it.ip().to_canonical()),
            tls: caller.is_some_and(|it| it.encrypted),
            protocol: match request.version() {
                Version::HTTP_10 => "HTTP/1.0",
                Version::HTTP_2 => "HTTP/2.0",
                _ => "HTTP/1.1",
            },
            method: clipped(request.method().as_str()),
            host: header_text(headers, "host", clipped).or_else(authority),
            path: redact_path(uri.path()),
            query: uri.query().map(redact_query).filter(|query| !query.is_empty()),
            user_agent: header_text(headers, "user-agent", clipped),
            referer: header_text(headers, "referer", redact_url),
            ..Event::default()
        }
    }

    fn publish(&self, event: &Event) {
        self.0.observer.observe(event);
        if self.0.destinations.is_empty() {
            return;
        }
        match event.to_line() {
            Ok(line) => self.0.destinations.iter().for_each(|it| it.push(line.clone())),
            Err(error) => log::error!(%error, "failed to encode an audit event"),
        }
    }
}

/// Records the client and the target of a request that another site forwarded, in place of those of
/// the connection.
pub fn forwarded(request: &Request<Body>) {
    let (uri, caller) = (request.uri(), request.extensions().get::<Caller>());
    note(|event| {
        event.authentication = authentication(request);
        event.source_ip = caller.and_then(|it| it.address).map(|it| it.ip().to_canonical());
        event.tls = caller.is_some_and(|it| it.encrypted);
        event.host = header_text(request.headers(), "host", clipped);
        event.path = redact_path(uri.path());
        event.query = uri.query().map(redact_query).filter(|query| !query.is_empty());
    });
}

fn header_text(headers: &HeaderMap, name: &str, convert: fn(&str) -> String) -> Option<String> {
    headers.get(name).map(|value| convert(&String::from_utf8_lossy(value.as_bytes())))
}

fn authentication(request: &Request<Body>) -> Option<Authentication> {
    if let Some(value) = request.headers().get(header::AUTHORIZATION) {
        if value.as_bytes().starts_with(b"AWS ") {
            return Some(Authentication::HeaderV2);
        }
        let scheme = value.as_bytes().get(..7);
        let is_bearer = scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer "));
        return Some(if is_bearer { Authentication::Bearer } else { Authentication::Header });
    }
    request.uri().query()?.split('&').find_map(|pair| match pair.split_once('=')?.0 {
        "X-Amz-Signature" => Some(Authentication::Presigned),
        "Signature" => Some(Authentication::PresignedV2),
        _ => None,
    })
}

/// A request in progress. Dropping it publishes the event, so that a request is also recorded if
/// the client disconnects.
struct Recording {
    recorder: Recorder,
    event: OpenEvent,
    started: Monotonic,
    /// Whether the listener ran the service. It does not if too many requests are in flight.
    is_admitted: bool,
    /// Whether the response body has ended.
    is_complete: bool,
    /// The declared length of the response. HTTP/1 does not poll a body beyond that length.
    bytes_expected: Option<u64>,
    bytes_sent: u64,
}

impl Recording {
    fn elapsed_micros(&self) -> u64 {
        let elapsed = self.recorder.0.clock.monotonic().since(self.started);
        u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
    }

    /// Records the status and headers of `response`, and ties the recording to its body.
    fn attach(mut self, response: Response<Body>) -> Response<Body> {
        let headers = response.headers();
        let mut event = self.event.lock();
        event.status = Some(response.status().as_u16());
        event.first_byte_us = Some(self.elapsed_micros());
        event.request_id =
            REQUEST_ID_HEADERS.iter().find_map(|name| header_text(headers, name, clipped));
        event.host_id = header_text(headers, "x-amz-id-2", clipped);
        let has_no_body = event.method == Method::HEAD.as_str()
            || matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
        drop(event);
        self.is_complete = has_no_body || response.body().is_end_stream();
        let length = headers.get(header::CONTENT_LENGTH);
        self.bytes_expected = length.and_then(|length| length.to_str().ok()?.parse().ok());
        response.map(|body| Body::new(RecordedBody { body, recording: self, client: None }))
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        let mut event = self.event.lock();
        if event.is_omitted {
            return;
        }
        if !self.is_admitted {
            event.status = Some(StatusCode::SERVICE_UNAVAILABLE.as_u16());
            event.error = Some("SlowDown".into());
        }
        // The key of an unauthenticated request may be a presigned URL that was encoded twice. Keys
        // that an authenticated caller names are recorded exactly.
        if event.principal.is_none() {
            event.key = event.key.as_deref().map(redact_path);
            event.bucket = event.bucket.as_deref().map(redact_path);
            event.reason = event.reason.as_deref().map(redact_path);
        }
        event.complete =
            self.is_complete || !self.is_admitted || self.bytes_expected == Some(self.bytes_sent);
        event.bytes_sent = self.bytes_sent;
        event.duration_us = self.elapsed_micros();
        self.recorder.publish(&event);
    }
}

type NextFrame = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

fn data_length(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}

/// A request body that counts the bytes which the frontend reads.
struct CountedBody {
    body: Body,
    event: OpenEvent,
    /// The wait of a traced request for the client to send more data.
    client: Option<Box<Wait>>,
}

impl http_body::Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        self.client = None;
        let Poll::Ready(next) = Pin::new(&mut self.body).poll_frame(context) else {
            self.client = timeline::wait(Resource::Client);
            return Poll::Pending;
        };
        if let Some(Ok(frame)) = &next {
            self.event.lock().bytes_received += data_length(frame);
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A response body that keeps its recording open.
struct RecordedBody {
    body: Body,
    /// The wait of a traced request for the client to accept more data.
    client: Option<Box<Wait>>,
    recording: Recording,
}

impl http_body::Body for RecordedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        let Self { body, client, recording } = self.get_mut();
        *client = None;
        // An operation that is still running can note its error while the body is polled.
        let event = Arc::clone(&recording.event);
        let timeline = event.lock().timeline.clone();
        let poll = || CURRENT.sync_scope(event, || Pin::new(&mut *body).poll_frame(context));
        let next = ready!(timeline::sync_scope(timeline.as_ref(), poll));
        *client = timeline.map(|timeline| timeline.wait(Resource::Client));
        match &next {
            Some(Ok(frame)) => {
                recording.bytes_sent += data_length(frame);
                recording.is_complete = body.is_end_stream();
            }
            Some(Err(_)) => recording.is_complete = false,
            None => recording.is_complete = true,
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
