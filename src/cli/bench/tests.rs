//! Tests that run the benchmark over loopback against an in-memory bucket.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use clap::Parser;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::sync::Semaphore;

use super::{BenchArgs, run};
use crate::OutputFormat;
use crate::report::Exit;
use quorate_base::env::{OsClock, TokioTasks};
use quorate_network::http::{Environment, Limits, Listener, Server};

/// Behavior of the mock bucket.
#[derive(Clone, Copy, PartialEq)]
enum MockBehavior {
    Correct,
    FlipBit,
    Overloaded,
    IgnoreOverwrites,
    IgnoreDeletes,
    ListNothing,
}

type Objects = Arc<Mutex<BTreeMap<String, Bytes>>>;

/// Returns whether the stored object satisfies the request's preconditions.
fn preconditions_hold(headers: &HeaderMap, found: Option<&Bytes>) -> bool {
    match (headers.get("if-none-match"), headers.get("if-match")) {
        (Some(_), _) => found.is_none(),
        (None, Some(expected)) => found.is_some_and(|bytes| {
            let etag = format!("\"{}\"", hex::encode(Md5::digest(bytes)));
            expected.as_bytes() == etag.as_bytes()
        }),
        (None, None) => true,
    }
}

async fn respond(
    objects: Objects,
    behavior: MockBehavior,
    request: Request<Body>,
) -> Response<Body> {
    let (parts, body) = request.into_parts();
    let bytes = body.collect().await.unwrap().to_bytes();
    let path = parts.uri.path().to_owned();
    let signed = parts.headers["authorization"].to_str().unwrap().contains("Signature=");
    let mut objects = objects.lock();
    let found = objects.get(&path).cloned();
    let (status, body) = match (parts.method, path.matches('/').count()) {
        _ if !signed => (StatusCode::FORBIDDEN, Bytes::new()),
        (Method::HEAD, _) => (StatusCode::NOT_FOUND, Bytes::new()),
        (Method::GET, 1) if behavior == MockBehavior::ListNothing => (StatusCode::OK, Bytes::new()),
        (Method::PUT, _) if behavior == MockBehavior::IgnoreOverwrites && found.is_some() => {
            (StatusCode::OK, Bytes::new())
        }
        (Method::DELETE, _) if behavior == MockBehavior::IgnoreDeletes => {
            (StatusCode::NO_CONTENT, Bytes::new())
        }
        (Method::GET, 1) => {
            let query = parts.uri.query().unwrap().replace("%2F", "/");
            let prefix = format!("/b/{}", query.split_once("prefix=").unwrap().1);
            let listed = objects.keys().filter(|it| it.starts_with(&prefix));
            let keys: String = listed.flat_map(|it| ["<Key>", &it[3..], "</Key>"]).collect();
            (StatusCode::OK, Bytes::from(keys))
        }
        (Method::PUT, _) if !preconditions_hold(&parts.headers, found.as_ref()) => {
            (StatusCode::PRECONDITION_FAILED, Bytes::new())
        }
        (Method::PUT, _) => {
            objects.insert(path, bytes);
            (StatusCode::OK, Bytes::new())
        }
        (Method::GET, _) if behavior == MockBehavior::Overloaded => {
            (StatusCode::SERVICE_UNAVAILABLE, Bytes::from("<Code>SlowDown</Code>"))
        }
        (Method::GET, _) => found.map_or((StatusCode::NOT_FOUND, Bytes::new()), |bytes| {
            let mut bytes = BytesMut::from(&bytes[..]);
            bytes[100] ^= u8::from(behavior == MockBehavior::FlipBit);
            (StatusCode::OK, bytes.freeze())
        }),
        _ => {
            objects.remove(&path);
            (StatusCode::NO_CONTENT, Bytes::new())
        }
    };
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = status;
    response
}

async fn start_mock_bucket(behavior: MockBehavior) -> (Server, Objects) {
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    let environment = Environment {
        clock: Arc::new(OsClock::new()),
        tasks: Arc::new(TokioTasks::current()),
        connections: Arc::new(Semaphore::new(1_000)),
    };
    let objects = Objects::default();
    let shared = Arc::clone(&objects);
    let listener = Listener::bind("test", any, Limits::default(), None).await.unwrap();
    let server =
        listener.serve(environment, move |request| respond(Arc::clone(&shared), behavior, request));
    (server, objects)
}

#[derive(Parser)]
#[command(args_override_self = true)]
struct TestCli {
    #[command(flatten)]
    bench: BenchArgs,
}

/// Runs the workload once for each key, and returns its JSON report and exit status.
async fn bench(server: &Server, operation: &str) -> (Value, Exit) {
    bench_with(server, &format!("{operation} --once --duration 60s")).await
}

async fn bench_with(server: &Server, arguments: &str) -> (Value, Exit) {
    let url = format!("http://{}", server.address());
    let line = format!(
        "bench --endpoint {url} --bucket b --size 5000B --keys 20 --concurrency 4 \
         --access-key-id id --secret-access-key s {arguments}"
    );
    let args = TestCli::parse_from(line.split_whitespace()).bench;
    let report = run(args, OutputFormat::Json).await.unwrap();
    (serde_json::from_str(&report.text).unwrap(), report.exit)
}

#[tokio::test]
async fn every_operation_is_measured() {
    for operation in ["put", "create", "replace", "get", "list", "delete"] {
        let (server, _) = start_mock_bucket(MockBehavior::Correct).await;

        let (report, exit) = bench(&server, operation).await;

        let measured = &report["measured"][0];
        assert_eq!(exit, Exit::Ok, "{report}");
        assert_eq!(measured["operation"], operation);
        assert_eq!(measured["operations"], 20, "{report}");
        assert!(measured["latency_ms"]["p99"].as_f64().unwrap() > 0.0);
        assert_eq!(report["errors"], serde_json::json!({}));
    }
}

#[tokio::test]
async fn keys_are_reused_until_the_duration_ends() {
    let (server, objects) = start_mock_bucket(MockBehavior::Correct).await;

    for operation in ["get", "put"] {
        let (report, _) = bench_with(&server, &format!("{operation} --duration 300ms")).await;

        assert!(report["seconds"].as_f64().unwrap() >= 0.3, "{report}");
        assert_eq!(report["errors"], serde_json::json!({}));
    }
    // The bucket itself has an entry too.
    assert_eq!(objects.lock().len(), 21);
}

#[tokio::test]
async fn conditions_are_sent() {
    let (server, objects) = start_mock_bucket(MockBehavior::Correct).await;
    // The `get` workload first writes all keys.
    bench(&server, "get").await;

    let (again, _) = bench(&server, "create").await;
    objects.lock().values_mut().for_each(|bytes| *bytes = Bytes::from_static(b"changed"));
    let (replaced, _) = bench(&server, "replace --skip-fill").await;

    for report in [again, replaced] {
        assert_eq!(report["measured"], serde_json::json!([]), "{report}");
        assert_eq!(report["errors"]["412"], 20, "{report}");
    }
}

#[tokio::test]
async fn a_mixed_load_reads_and_writes() {
    let (server, _) = start_mock_bucket(MockBehavior::Correct).await;

    let (report, _) = bench(&server, "mixed").await;

    let names: Vec<&Value> =
        report["measured"].as_array().unwrap().iter().map(|line| &line["operation"]).collect();
    assert_eq!(names, ["put", "get"]);
}

#[tokio::test]
async fn delete_workload_stops_after_the_last_key() {
    let (server, objects) = start_mock_bucket(MockBehavior::Correct).await;

    bench_with(&server, "delete --duration 60s").await;

    // Only the entry of the bucket itself remains.
    assert_eq!(objects.lock().len(), 1);
}

#[tokio::test]
async fn flipped_bit_fails_the_run_and_reports_its_offset() {
    let (server, _) = start_mock_bucket(MockBehavior::FlipBit).await;

    let (report, exit) = bench(&server, "get").await;

    assert_eq!(exit, Exit::Failed);
    assert!(report["errors"]["damaged"].as_u64().unwrap() > 0);
    assert!(report["damage"][0].as_str().unwrap().contains("byte 100 of 5000 is wrong"));
}

#[tokio::test]
async fn errors_are_counted_by_code() {
    let (server, _) = start_mock_bucket(MockBehavior::Overloaded).await;

    let (report, exit) = bench(&server, "get").await;

    assert_eq!(exit, Exit::Failed);
    assert!(report["errors"]["503 SlowDown"].as_u64().unwrap() > 0, "{report}");
}

/// Runs the sustained or verify workload once for each of 200 objects.
async fn bench_sustained(server: &Server, operation: &str, state: &NamedTempFile) -> (Value, Exit) {
    let state = state.path().display();
    bench(server, &format!("{operation} --keys 200 --size 128B --state {state}")).await
}

#[tokio::test]
async fn sustained_workload_replaces_keys_and_keeps_the_live_data_constant() {
    let (server, objects) = start_mock_bucket(MockBehavior::Correct).await;
    let state = NamedTempFile::new().unwrap();

    bench_sustained(&server, "sustained", &state).await;
    let earlier = objects.lock().clone();
    let (report, exit) = bench_sustained(&server, "sustained --skip-fill", &state).await;
    let (verified, verdict) = bench_sustained(&server, "verify", &state).await;

    assert_eq!((exit, verdict), (Exit::Ok, Exit::Ok), "{report} {verified}");
    let names: Vec<&Value> =
        report["measured"].as_array().unwrap().iter().map(|line| &line["operation"]).collect();
    assert_eq!(names, ["put", "get", "list", "delete"]);
    let objects = objects.lock();
    assert!(objects.keys().ne(earlier.keys()));
    assert_eq!(objects.values().map(Bytes::len).sum::<usize>(), 128 * (140 + 56 * 16 + 4 * 256));
}

#[tokio::test]
async fn verification_finds_stale_and_undeleted_objects() {
    for (behavior, problem) in [
        (MockBehavior::IgnoreOverwrites, "is wrong"),
        (MockBehavior::IgnoreDeletes, "still exists"),
    ] {
        let (server, _) = start_mock_bucket(behavior).await;
        let state = NamedTempFile::new().unwrap();
        bench_sustained(&server, "sustained", &state).await;

        let (report, exit) = bench_sustained(&server, "verify", &state).await;

        assert_eq!(exit, Exit::Failed);
        assert!(report["damage"][0].as_str().unwrap().ends_with(problem), "{report}");
    }
}

#[tokio::test]
async fn unlisted_and_lost_objects_fail_the_run() {
    let (server, objects) = start_mock_bucket(MockBehavior::ListNothing).await;
    let state = NamedTempFile::new().unwrap();

    let (unlisted, _) = bench_sustained(&server, "sustained", &state).await;
    objects.lock().pop_last();
    let (lost, exit) = bench_sustained(&server, "verify", &state).await;

    assert!(unlisted["damage"][0].as_str().unwrap().contains("listing omits"), "{unlisted}");
    assert_eq!(exit, Exit::Failed);
    assert_eq!(lost["errors"], serde_json::json!({"damaged": 1}));
}
