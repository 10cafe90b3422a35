//! Tests of recording, redaction and delivery.

use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures_util::future::Either;
use futures_util::{FutureExt as _, stream};
use http::{Request, Response};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use serde_json::{Value, json};

use quorate_macros::boxed;

use super::redaction::{redact_path, redact_query, redact_url};
use super::{
    Api, Destination, Event, Identity, Observer, Recorder, RecorderConfig, Sink, SinkError,
};
use quorate_base::env::OsClock;
use quorate_network::http::Proxies;

/// A sink that stores its batches, or fails with a given error.
#[derive(Clone, Default)]
struct MemorySink {
    batches: Arc<Mutex<Vec<Bytes>>>,
    error: Arc<Mutex<Option<SinkError>>>,
}

#[boxed]
impl Sink for MemorySink {
    fn label(&self) -> &'static str {
        "file"
    }

    fn batch_lines_max(&self) -> usize {
        2
    }

    async fn write(&self, batch: Bytes) -> Result<(), SinkError> {
        let error = self.error.lock().clone();
        error.map_or(Ok(()), Err).map(|()| self.batches.lock().push(batch))
    }
}

struct Uninterested;

impl Observer for Uninterested {
    fn is_interested(&self, _api: Api) -> bool {
        false
    }

    fn observe(&self, _event: &Event) {}
}

fn recorder(destinations: Vec<Arc<Destination>>) -> Recorder {
    Recorder::new(RecorderConfig {
        node: "n1".into(),
        clock: Arc::new(OsClock::new()),
        proxies: Proxies::new(&[]),
        destinations,
        observer: Arc::new(Uninterested),
    })
}

struct Fixture {
    sink: MemorySink,
    destination: Arc<Destination>,
    recorder: Recorder,
}

impl Fixture {
    fn new(queue_bytes_max: usize) -> Self {
        let sink = MemorySink::default();
        let clock = Arc::new(OsClock::new());
        let destination =
            Arc::new(Destination::new(Box::new(sink.clone()), queue_bytes_max, clock));
        Self { recorder: recorder(vec![Arc::clone(&destination)]), sink, destination }
    }

    async fn text(&self) -> String {
        self.destination.flush().await;
        String::from_utf8(self.sink.batches.lock().concat()).unwrap()
    }

    async fn only_event(&self) -> Value {
        serde_json::from_str(&self.text().await).unwrap()
    }
}

fn request() -> Request<Body> {
    Request::put("/bucket/key").body(Body::from("12345")).unwrap()
}

#[tokio::test]
async fn event_is_published_when_the_response_body_ends() {
    let fixture = Fixture::new(1 << 20);
    let service = |request: Request<Body>| async move {
        super::operation(Api::Kv, "put");
        super::object("bucket", "key");
        request.into_body().collect().await.unwrap();
        Response::new(Body::from("abc"))
    };

    let response = fixture.recorder.serve(Api::S3, request(), service).await;
    assert_eq!(fixture.destination.queued_lines(), 0);
    response.into_body().collect().await.unwrap();

    let event = fixture.only_event().await;
    let fields = ["api", "operation", "key", "status", "complete", "bytes_received", "bytes_sent"];
    assert_eq!(
        json!(fields.map(|name| &event[name])),
        json!(["kv", "put", "key", 200, true, 5, 3])
    );
}

#[tokio::test]
async fn abandoned_download_is_incomplete() {
    let fixture = Fixture::new(1 << 20);
    let chunks = stream::iter(["ab", "cd"].map(Ok::<_, std::io::Error>));
    let service = |_| async move { Response::new(Body::from_stream(chunks)) };

    let mut body = fixture.recorder.serve(Api::S3, request(), service).await.into_body();
    body.frame().await.unwrap().unwrap();
    drop(body);

    let event = fixture.only_event().await;
    assert_eq!(json!([event["complete"], event["bytes_sent"]]), json!([false, 2]));
}

#[tokio::test]
async fn cancelled_request_keeps_its_principal() {
    let fixture = Fixture::new(1 << 20);
    let service = |_| async {
        super::operator();
        std::future::pending::<Response<Body>>().await
    };

    assert!(fixture.recorder.serve(Api::Admin, request(), service).now_or_never().is_none());

    let event = fixture.only_event().await;
    assert_eq!(json!([event["status"], event["principal"]]), json!([null, {"type": "operator"}]));
}

#[tokio::test]
async fn request_that_the_listener_sheds_is_recorded() {
    let fixture = Fixture::new(1 << 20);

    drop(fixture.recorder.serve(Api::S3, request(), |_| async { Response::new(Body::empty()) }));

    assert_eq!(fixture.only_event().await["status"], 503);
}

#[tokio::test]
async fn omitted_request_leaves_no_line() {
    let fixture = Fixture::new(1 << 20);
    let service = |_| async {
        super::omit();
        Response::new(Body::empty())
    };

    drop(fixture.recorder.serve(Api::S3, request(), service).await);

    assert_eq!(fixture.text().await, "");
}

#[tokio::test]
async fn requests_bypass_a_recorder_without_consumers() {
    let service = |_| async { Response::new(Body::empty()) };

    assert!(matches!(recorder(Vec::new()).serve(Api::S3, request(), service), Either::Left(_)));
}

#[test]
fn operator_stays_the_principal_when_the_console_signs() {
    let mut event = Event::default();

    event.identify(Identity { kind: "operator", ..Identity::default() });
    event.identify(Identity { kind: "root", ..Identity::default() });

    assert_eq!(event.principal.unwrap().kind, "operator");
    assert_eq!(event.acting_as.unwrap().kind, "root");
}

#[test]
fn line_has_no_control_characters_or_separators() {
    let key = "a\n\"}\u{1b}[2J\u{7f}\u{85}\u{2028}é";

    let line = Event { key: Some(key.to_owned()), ..Event::default() }.to_line().unwrap();

    let text = std::str::from_utf8(&line).unwrap().strip_suffix('\n').unwrap();
    assert!(!text.contains(|c: char| c.is_control() || c == '\u{2028}'), "{text}");
    assert_eq!(serde_json::from_str::<Value>(text).unwrap()["key"], key);
}

#[test]
fn only_harmless_query_values_are_kept() {
    for (query, expected) in [
        ("versionId=1&X-Amz-Signature=s&acl", "versionId=1&X-Amz-Signature=REDACTED&acl"),
        (
            "WebIdentityToken=s&prefix=a%2F&tagging=",
            "WebIdentityToken=REDACTED&prefix=a%2F&tagging=",
        ),
        ("X-Amz-Date=1;X-Amz-Signature=s", "X-Amz-Date=REDACTED"),
        ("X-Amz-Date=1%26X-Amz-Signature%3Ds", "X-Amz-Date=REDACTED"),
        ("X-Amz-Signature%3Ds&amp;Signature=s", "REDACTED&REDACTED"),
    ] {
        assert_eq!(redact_query(query), expected);
    }
}

#[test]
fn urls_lose_their_credentials() {
    assert_eq!(redact_url("https://u:p@host/a@b?Signature=s#t"), "https://host/a@b");
    assert_eq!(redact_path("/b/k%3FX-Amz-Signature%3Ds"), "/b/k?REDACTED");
    assert_eq!(redact_path("/b/why%3F"), "/b/why%3F");
}

#[tokio::test]
async fn failed_batch_is_retried_in_order_and_overflow_is_counted() {
    let Fixture { sink, destination, .. } = Fixture::new(6);
    *sink.error.lock() = Some(SinkError::Unavailable("disk full".to_owned()));
    for line in ["1\n", "2\n", "3\n"] {
        destination.push(Bytes::from(line));
    }
    destination.deliver().await.unwrap_err();
    assert_eq!(destination.fault(), None);

    destination.push(Bytes::from("4\n"));
    let fault = destination.fault().unwrap();
    assert!(fault.contains("dropped 1 line") && fault.contains("disk full"), "{fault}");

    *sink.error.lock() = None;
    destination.flush().await;
    assert_eq!(*sink.batches.lock(), ["1\n2\n", "3\n"]);
}

#[tokio::test]
async fn rejected_batch_does_not_block_later_lines() {
    let Fixture { sink, destination, .. } = Fixture::new(100);
    *sink.error.lock() = Some(SinkError::Rejected("too large".to_owned()));
    for line in ["1\n", "2\n", "3\n"] {
        destination.push(Bytes::from(line));
    }

    destination.deliver().await.unwrap_err();
    *sink.error.lock() = None;
    destination.flush().await;

    assert_eq!(*sink.batches.lock(), ["3\n"]);
    assert!(destination.fault().unwrap().contains("dropped 2 lines"));
}
