//! Tests that run the checks against in-memory stores that handle conditions correctly or
//! incorrectly.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use clap::Parser;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;

use super::{CheckCommand, run};
use crate::OutputFormat;
use crate::report::Exit;
use quorate_base::env::{Clock, OsClock, TokioTasks};
use quorate_network::http::{Environment, Limits, Listener, Server};

/// Handling of conditions by the mock store.
#[derive(Clone, Copy, PartialEq)]
enum MockBehavior {
    /// Evaluates the condition and applies the write atomically.
    Atomic,
    /// Ignores conditions.
    Ignores,
    /// Rejects all conditional requests.
    Rejects,
    /// Evaluates the condition, but applies the write slightly later.
    NonAtomic,
    /// Like `Atomic`, but rejects conditional deletes.
    RejectsConditionalDeletes,
    /// Like `Atomic`, but rejects every eighth write with `SlowDown`.
    Overloaded,
    /// Like `Atomic`, but returns an error to the winner of a race.
    LosesResponses,
}

static OVERLOADED_WRITE_COUNT: AtomicUsize = AtomicUsize::new(0);

type Objects = Arc<Mutex<BTreeMap<String, (String, Bytes)>>>;

/// Returns the error status for a write with these headers, or `None` if the write may proceed.
fn rejection_status(
    behavior: MockBehavior,
    method: &Method,
    headers: &HeaderMap,
    found: Option<&str>,
) -> Option<u16> {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let (matches, differs) = (text("if-match"), text("if-none-match"));
    if behavior == MockBehavior::Ignores || (matches.is_none() && differs.is_none()) {
        return None;
    }
    if behavior == MockBehavior::Rejects
        || (behavior == MockBehavior::RejectsConditionalDeletes && *method == Method::DELETE)
    {
        return Some(501);
    }
    match (matches, differs, found) {
        (_, Some("*"), Some(_)) => Some(412),
        (_, Some("*"), None) => None,
        (_, Some(_), _) => Some(501),
        (Some(_), _, None) => Some(404),
        (Some(expected), _, Some(etag)) => (expected != etag).then_some(412),
        (None, None, _) => None,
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
    let found = objects.lock().get(&path).cloned();
    if parts.method == Method::GET {
        let Some((etag, bytes)) = found else {
            return reply(404, "", Bytes::new());
        };
        return reply(200, &etag, bytes);
    }
    if behavior == MockBehavior::Overloaded
        && OVERLOADED_WRITE_COUNT.fetch_add(1, Ordering::Relaxed) % 8 == 7
    {
        return reply(503, "", Bytes::from("<Code>SlowDown</Code>"));
    }
    let etag = found.map(|(etag, _)| etag);
    if let Some(status) = rejection_status(behavior, &parts.method, &parts.headers, etag.as_deref())
    {
        return reply(status, "", Bytes::from("<Code>No</Code>"));
    }
    if behavior == MockBehavior::NonAtomic {
        OsClock::new().sleep(Duration::from_millis(2)).await;
    }
    let is_lost = behavior == MockBehavior::LosesResponses && path.contains("/raced/");
    let mut objects = objects.lock();
    let is_put = parts.method == Method::PUT;
    if is_put {
        let etag = format!("\"{}\"", hex::encode(&bytes));
        objects.insert(path, (etag, bytes));
    } else {
        objects.remove(&path);
    }
    reply(if is_put && is_lost { 500 } else { 200 }, "", Bytes::new())
}

fn reply(status: u16, etag: &str, body: Bytes) -> Response<Body> {
    let builder = Response::builder().status(StatusCode::from_u16(status).unwrap());
    builder.header("etag", etag).body(Body::from(body)).unwrap()
}

async fn start_mock_store(behavior: MockBehavior) -> (Server, Objects) {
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
struct TestCli {
    #[command(subcommand)]
    check: CheckCommand,
}

/// Runs the checks against these endpoints and returns the JSON report and exit status.
async fn report(urls: &[String]) -> (Value, Exit) {
    let line = format!(
        "check s3-cas {} --bucket b --keys 5 --clients 4 --access-key-id id --secret-access-key s",
        urls.join(" ")
    );
    let command = TestCli::parse_from(line.split_whitespace()).check;
    let report = run(command, OutputFormat::Json).await.unwrap();
    let value: Value = serde_json::from_str(&report.text).unwrap();
    assert_eq!(value["reliable"], report.exit == Exit::Ok);
    (value, report.exit)
}

fn url(server: &Server) -> String {
    format!("http://{}", server.address())
}

/// Runs the checks against these servers and returns the verdicts by check name.
async fn check(servers: &[&Server]) -> (BTreeMap<String, String>, Exit) {
    let urls: Vec<String> = servers.iter().map(|server| url(server)).collect();
    let (value, exit) = report(&urls).await;
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let checks = value["checks"].as_array().unwrap().iter();
    let verdicts = checks.map(|check| (text(&check["name"]), text(&check["verdict"])));
    (verdicts.collect(), exit)
}

#[tokio::test]
async fn atomic_store_passes_and_is_cleaned_up() {
    let (server, objects) = start_mock_store(MockBehavior::Atomic).await;

    let (verdicts, exit) = check(&[&server]).await;

    assert_eq!(exit, Exit::Ok);
    assert_eq!(verdicts.len(), 7);
    assert!(verdicts.values().all(|verdict| verdict == "holds"), "{verdicts:?}");
    assert!(objects.lock().is_empty());
}

#[tokio::test]
async fn ignored_conditions_fail_before_the_races() {
    let (server, _) = start_mock_store(MockBehavior::Ignores).await;

    let (verdicts, exit) = check(&[&server]).await;

    assert_eq!(exit, Exit::Failed);
    assert_eq!(verdicts.len(), 5);
    assert!(verdicts.values().all(|verdict| verdict == "ignored"), "{verdicts:?}");
}

#[tokio::test]
async fn store_without_conditional_writes_fails_as_unsupported() {
    let (server, _) = start_mock_store(MockBehavior::Rejects).await;

    let (verdicts, exit) = check(&[&server]).await;

    assert_eq!(exit, Exit::Failed);
    assert_eq!(verdicts["create if absent"], "not-served");
    assert_eq!(verdicts["unknown conditions"], "holds");
}

#[tokio::test]
async fn non_atomic_conditions_fail_the_races() {
    let (server, _) = start_mock_store(MockBehavior::NonAtomic).await;

    let (verdicts, exit) = check(&[&server]).await;

    assert_eq!(exit, Exit::Failed);
    assert_eq!(verdicts["create if absent"], "holds");
    assert_eq!(verdicts["racing creators"], "broken");
    assert_eq!(verdicts["racing counters"], "broken");
}

#[tokio::test]
async fn independent_endpoints_are_detected() {
    let (first, _) = start_mock_store(MockBehavior::Atomic).await;
    let (second, _) = start_mock_store(MockBehavior::Atomic).await;

    let (verdicts, exit) = check(&[&first, &second]).await;

    assert_eq!(exit, Exit::Failed);
    assert_eq!(verdicts["create if absent"], "ignored");
}

#[tokio::test]
async fn conditional_deletes_are_optional() {
    let (server, _) = start_mock_store(MockBehavior::RejectsConditionalDeletes).await;

    let (verdicts, exit) = check(&[&server]).await;

    assert_eq!(verdicts["delete if unchanged"], "not-served");
    assert_eq!(exit, Exit::Ok);
}

#[tokio::test]
async fn overload_rejections_are_retried() {
    let (server, _) = start_mock_store(MockBehavior::Overloaded).await;

    let (verdicts, exit) = check(&[&server]).await;

    assert_eq!(exit, Exit::Ok, "{verdicts:?}");
}

#[tokio::test]
async fn dead_endpoint_is_skipped_and_reported() {
    let (server, _) = start_mock_store(MockBehavior::Atomic).await;
    // No server listens on this port.
    let dead = "http://127.0.0.1:1".to_owned();

    let (report, exit) = report(&[dead.clone(), url(&server)]).await;

    assert_eq!(exit, Exit::Ok, "{report}");
    assert!(report["silent"][&dead].as_str().unwrap().contains("refused"), "{report}");
}

#[tokio::test]
async fn unacknowledged_write_counts_as_the_winner() {
    let (server, _) = start_mock_store(MockBehavior::LosesResponses).await;

    let (report, exit) = report(&[url(&server)]).await;

    let races = report["checks"][5]["seen"].as_str().unwrap();
    assert_eq!(exit, Exit::Ok, "{report}");
    assert!(
        races.contains("races with one winner: 5 (5 unacknowledged), without a winner: 0"),
        "{races}"
    );
}
