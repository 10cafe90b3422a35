//! Migration of connections between runtimes. A connection runs on the bulk runtime while it
//! transfers a large body, and on the main runtime at all other times. The bulk runtime is a
//! separate thread pool, which keeps large transfers from delaying small requests.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use futures_util::future::BoxFuture;
use http::Request;

use quorate_base::env::{Tasks, is_bulk};

/// The number of large bodies in flight on one connection. Clones share the counter.
#[derive(Clone, Default)]
pub(super) struct BulkState(Arc<AtomicUsize>);

/// A guard that counts one large body until it is dropped.
pub(super) struct BulkGuard(BulkState);

impl Drop for BulkGuard {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the declared length of the request body in bytes. AWS SDKs may use `aws-chunked`
/// encoding even for very short bodies. They then declare the length in
/// `x-amz-decoded-content-length`, which the S3 frontend enforces.
pub(super) fn declared_body_length(request: &Request<impl http_body::Body>) -> Option<u64> {
    let text = |name| request.headers().get(name)?.to_str().ok();
    match text("x-amz-content-sha256").is_some_and(|kind| kind.starts_with("STREAMING-")) {
        true => text("x-amz-decoded-content-length")?.parse().ok(),
        false => request.body().size_hint().exact(),
    }
}

impl BulkState {
    /// Counts a body if it is large or of unknown length. Returns `None` for a small body.
    pub(super) fn add(&self, bytes: Option<u64>) -> Option<BulkGuard> {
        is_bulk(bytes).then(|| {
            self.0.fetch_add(1, Ordering::Relaxed);
            BulkGuard(self.clone())
        })
    }

    fn has_large_body(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Runs a task of the connection to completion. Each time the task yields, it moves to the bulk
    /// runtime if a large body is in flight, and to the main runtime otherwise.
    pub(super) fn run(
        self,
        tasks: &Arc<dyn Tasks>,
        name: &'static str,
        mut task: BoxFuture<'static, ()>,
    ) {
        let (on_bulk_runtime, spawner) = (self.has_large_body(), Arc::clone(tasks));
        let until_migration = Box::pin(async move {
            let must_migrate = poll_fn(|context| match task.as_mut().poll(context) {
                Poll::Pending if self.has_large_body() == on_bulk_runtime => Poll::Pending,
                polled => Poll::Ready(polled.is_pending()),
            });
            if must_migrate.await {
                self.run(&spawner, name, task);
            }
        });
        match on_bulk_runtime {
            true => tasks.spawn_bulk(name, until_migration).detach(),
            false => tasks.spawn(name, until_migration).detach(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::net::SocketAddr;
    use std::time::Duration;

    use axum::body::Body;
    use futures_util::stream;
    use http::Response;
    use http_body_util::BodyExt;
    use hyper_util::client::legacy::Client;
    use hyper_util::rt::TokioExecutor;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::http::{Environment, Limits, Listener};
    use quorate_base::env::{BulkThreads, Clock, OsClock};

    const LARGE: usize = (256 << 10) + 1;

    /// A response of this length is produced without ever yielding.
    const IMMEDIATE: usize = LARGE + 1;

    /// Returns the runtime on which this task settles while a body of `length` bytes is in flight:
    /// "B" for bulk and "s" for the main runtime. The function retries, because a task can move
    /// only while it is pending. On a busy machine, a sleep may end before the task becomes
    /// pending.
    async fn settled_runtime(length: usize) -> &'static str {
        let is_on_bulk_runtime = || std::thread::current().name() == Some("bulk");
        for _ in 0..if length == IMMEDIATE { 0 } else { 250 } {
            OsClock::new().sleep(Duration::from_millis(20)).await;
            if is_on_bulk_runtime() == (length >= LARGE) {
                break;
            }
        }
        if is_on_bulk_runtime() { "B" } else { "s" }
    }

    /// Responds with the number of bytes given in the path. The first two bytes identify the
    /// runtimes that read the request and produced the response.
    async fn report_runtimes(request: Request<Body>) -> Response<Body> {
        let length = request.uri().path()[1..].parse::<usize>().unwrap();
        let sent = request.into_body().collect().await.unwrap().to_bytes();
        let served = settled_runtime(sent.len()).await;
        let produced = async move {
            let produced = settled_runtime(length).await;
            Ok::<_, Infallible>(served.to_owned() + produced + &" ".repeat(length - 2))
        };
        let body = Body::from_stream(stream::once(produced));
        Response::builder().header("content-length", length).body(body).unwrap()
    }

    /// Sends requests with the given request and response sizes, in sequence from one client, and
    /// returns the runtimes that each response reports.
    fn runtimes_used(version: http::Version, requests: &[[usize; 2]]) -> Vec<String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let bulk = BulkThreads::start().unwrap();
        let environment = Environment {
            clock: Arc::new(OsClock::new()),
            tasks: Arc::new(bulk.beside(runtime.handle())),
            connections: Arc::new(Semaphore::new(10)),
        };
        runtime.block_on(async {
            let any = SocketAddr::from(([127, 0, 0, 1], 0));
            let listener = Listener::bind("test", any, Limits::default(), None).await.unwrap();
            let server = listener.serve(environment, report_runtimes);
            let mut client = Client::builder(TokioExecutor::new());
            let client = client.http2_only(version == http::Version::HTTP_2).build_http::<Body>();
            let mut result = Vec::new();
            for [sent, requested] in requests {
                let request = Request::put(format!("http://{}/{requested}", server.address()));
                let response = client.request(request.body(vec![7; *sent].into()).unwrap());
                let body = response.await.unwrap().into_body().collect().await.unwrap().to_bytes();
                result.push(String::from_utf8_lossy(&body).trim().to_owned());
            }
            result
        })
    }

    #[test]
    fn a_chunked_body_has_its_declared_decoded_length() {
        let chunks = || Body::from_stream(stream::once(async { Ok::<_, Infallible>("x") }));
        let result = |kind, body| {
            let request = Request::put("/").header("x-amz-decoded-content-length", "1");
            declared_body_length(&request.header("x-amz-content-sha256", kind).body(body).unwrap())
        };

        assert_eq!(result("STREAMING-UNSIGNED-PAYLOAD-TRAILER", chunks()), Some(1));
        assert_eq!(result("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", Body::from("four")), Some(1));
        assert_eq!(result("UNSIGNED-PAYLOAD", Body::from("four")), Some(4));
        assert_eq!(result("UNSIGNED-PAYLOAD", chunks()), None);
    }

    #[test]
    fn a_connection_uses_the_bulk_runtime_only_during_a_large_body() {
        let requests = [
            [LARGE - 1, LARGE - 1],
            [LARGE, 2],
            [0, LARGE],
            [8 * LARGE, 2],
            [1, 2],
            [0, IMMEDIATE],
        ];
        for version in [http::Version::HTTP_11, http::Version::HTTP_2] {
            assert_eq!(
                runtimes_used(version, &requests),
                ["ss", "Bs", "sB", "Bs", "ss", "sB"],
                "{version:?}"
            );
        }
    }
}
