//! Tests of the single-writer workload and its audit against a mock store on loopback. The audit
//! must detect lost, corrupt and unexpected objects, and must accept a correct store.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use parking_lot::Mutex;
use quorate_base::env::{Clock, OsClock, TaskHandle, Tasks, TokioTasks};
use quorate_jepsen::client::Client;
use quorate_jepsen::history::History;
use quorate_jepsen::load::Load;
use quorate_network::client::Credentials;

/// The bug that the mock store simulates.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    None,
    /// Acknowledges every twentieth write without storing it.
    LostWrites,
    /// Responds to every twentieth write with 503 and an unknown outcome, and applies half of those
    /// writes.
    IndeterminateWrites,
    /// Reports a definite failure but applies the write.
    FalseFailures,
    /// Corrupts one byte in every twentieth read.
    CorruptReads,
    /// Omits the first key from listings.
    IncompleteListings,
}

struct Store {
    bug: Bug,
    objects: Mutex<BTreeMap<String, Bytes>>,
    count: Mutex<u64>,
}

type Shared = Arc<Store>;

/// The number of operations in each test.
const OPERATIONS: u64 = 1_000;

impl Store {
    fn triggers(&self, bug: Bug) -> bool {
        let mut count = self.count.lock();
        *count += 1;
        self.bug == bug && count.is_multiple_of(20)
    }

    /// Returns the status, the outcome header, and whether to apply the write.
    fn write(&self) -> (StatusCode, Option<&'static str>, bool) {
        if self.triggers(Bug::LostWrites) {
            (StatusCode::OK, None, false)
        } else if self.triggers(Bug::IndeterminateWrites) {
            let done = self.count.lock().is_multiple_of(40);
            (StatusCode::SERVICE_UNAVAILABLE, Some("unknown"), done)
        } else if self.triggers(Bug::FalseFailures) {
            (StatusCode::SERVICE_UNAVAILABLE, Some("none"), true)
        } else {
            (StatusCode::OK, None, true)
        }
    }
}

fn written(status: StatusCode, outcome: Option<&'static str>) -> Response {
    match outcome {
        Some(outcome) => (status, [("x-quorate-outcome", outcome)]).into_response(),
        None => status.into_response(),
    }
}

async fn put(State(store): State<Shared>, Path(key): Path<String>, body: Bytes) -> Response {
    let (status, outcome, done) = store.write();
    if done {
        store.objects.lock().insert(key, body);
    }
    written(status, outcome)
}

async fn delete(State(store): State<Shared>, Path(key): Path<String>) -> Response {
    let (status, outcome, done) = store.write();
    if done {
        store.objects.lock().remove(&key);
    }
    written(status, outcome)
}

async fn read(State(store): State<Shared>, Path(key): Path<String>) -> Response {
    let body = store.objects.lock().get(&key).cloned();
    match body {
        Some(body) if store.triggers(Bug::CorruptReads) => {
            let mut body = body.to_vec();
            body[0] ^= 1;
            body.into_response()
        }
        Some(body) => body.into_response(),
        None => (StatusCode::NOT_FOUND, "<Error><Code>NoSuchKey</Code></Error>").into_response(),
    }
}

async fn list(
    State(store): State<Shared>,
    Query(query): Query<BTreeMap<String, String>>,
) -> String {
    let prefix = query.get("prefix").cloned().unwrap_or_default();
    let hidden = usize::from(store.bug == Bug::IncompleteListings);
    let objects = store.objects.lock();
    let keys = objects.keys().skip(hidden).filter(|key| key.starts_with(&prefix));
    keys.map(|key| format!("<Contents><Key>{key}</Key></Contents>")).collect()
}

async fn serve(bug: Bug, tasks: &TokioTasks) -> (SocketAddr, TaskHandle) {
    let store = Store { bug, objects: Mutex::default(), count: Mutex::default() };
    let router = Router::new()
        .route("/jepsen", get(list))
        .route("/jepsen/{*key}", get(read).put(put).delete(delete))
        .layer(DefaultBodyLimit::disable())
        .with_state(Arc::new(store));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connections = TokioTasks::current();
    let accept = async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else { return };
            let service = hyper_util::service::TowerToHyperService::new(router.clone());
            let io = hyper_util::rt::TokioIo::new(stream);
            let connection =
                hyper::server::conn::http1::Builder::new().serve_connection(io, service);
            let serve = async move { drop(connection.await) };
            connections.spawn("connection", Box::pin(serve)).detach();
        }
    };
    (address, tasks.spawn("stand-in", Box::pin(accept)))
}

async fn violations(bug: Bug) -> Vec<String> {
    let tasks = TokioTasks::current();
    let (address, server) = serve(bug, &tasks).await;
    let clock = Arc::new(OsClock::new());
    let credentials = Credentials {
        access_key_id: "id".to_owned(),
        secret_access_key: "secret".to_owned(),
        region: "us-east-1".to_owned(),
    };
    let client = Client::new(credentials, Arc::clone(&clock), Duration::from_secs(10)).unwrap();
    let history = History::new(Arc::clone(&clock), Box::new(std::io::sink()));
    let load = Load::new(client, Arc::clone(&clock), vec![address], history);

    let clients = load.start(&tasks, 4, 7);
    // A bug affects one write in 20, so the load runs for a number of operations and not for a time.
    for _ in 0..1_200 {
        clock.sleep(Duration::from_millis(100)).await;
        if load.size().0 >= OPERATIONS {
            break;
        }
    }
    load.stop(clients).await;
    load.audit().await;

    drop(server);
    assert!(load.size().0 >= OPERATIONS, "only {} operations", load.size().0);
    load.violations()
}

#[tokio::test]
async fn correct_store_passes() {
    assert_eq!(violations(Bug::None).await, Vec::<String>::new());
}

#[tokio::test]
async fn store_that_reports_indeterminate_writes_passes() {
    assert_eq!(violations(Bug::IndeterminateWrites).await, Vec::<String>::new());
}

#[tokio::test]
async fn a_lost_acknowledged_write_is_found() {
    assert!(!violations(Bug::LostWrites).await.is_empty());
}

#[tokio::test]
async fn applied_write_reported_as_failed_is_found() {
    assert!(!violations(Bug::FalseFailures).await.is_empty());
}

#[tokio::test]
async fn a_changed_byte_is_found() {
    assert!(!violations(Bug::CorruptReads).await.is_empty());
}

#[tokio::test]
async fn key_missing_from_listings_is_found() {
    let violations = violations(Bug::IncompleteListings).await;

    assert!(
        violations.iter().any(|message| message.contains("missing from a listing")),
        "{violations:?}"
    );
}
