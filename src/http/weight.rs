//! Migration of connections between runtimes. A connection runs on the bulk runtime while it
//! transfers a large body, and on the main runtime at all other times.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use futures_util::future::BoxFuture;
use http::Request;

use crate::env::{Tasks, is_bulk};

/// The number of large bodies in flight on one connection. Clones share the counter.
#[derive(Clone, Default)]
pub(super) struct Weight(Arc<AtomicUsize>);

/// A guard that counts one large body until it is dropped.
pub(super) struct Heavy(Weight);

impl Drop for Heavy {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the declared length of the request body in bytes. AWS SDKs may use `aws-chunked`
/// encoding even for very short bodies. They then declare the length in
/// `x-amz-decoded-content-length`, which the S3 frontend enforces.
pub(super) fn announced_bytes(request: &Request<impl http_body::Body>) -> Option<u64> {
    let text = |name| request.headers().get(name)?.to_str().ok();
    match text("x-amz-content-sha256").is_some_and(|kind| kind.starts_with("STREAMING-")) {
        true => text("x-amz-decoded-content-length")?.parse().ok(),
        false => request.body().size_hint().exact(),
    }
}

impl Weight {
    /// Counts a body if it is large or of unknown length. Returns `None` for a small body.
    pub(super) fn add(&self, bytes: Option<u64>) -> Option<Heavy> {
        is_bulk(bytes).then(|| {
            self.0.fetch_add(1, Ordering::Relaxed);
            Heavy(self.clone())
        })
    }

    fn is_heavy(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    /// Runs a task of the connection to completion. Each time the task yields, it moves to the
    /// other runtime if the connection's state requires that.
    pub(super) fn run(
        self,
        tasks: &Arc<dyn Tasks>,
        name: &'static str,
        mut task: BoxFuture<'static, ()>,
    ) {
        let (was_heavy, again) = (self.is_heavy(), Arc::clone(tasks));
        let stay = Box::pin(async move {
            let is_left = poll_fn(|context| match task.as_mut().poll(context) {
                Poll::Pending if self.is_heavy() == was_heavy => Poll::Pending,
                polled => Poll::Ready(polled.is_pending()),
            });
            if is_left.await {
                self.run(&again, name, task);
            }
        });
        match was_heavy {
            true => tasks.spawn_bulk(name, stay).detach(),
            false => tasks.spawn(name, stay).detach(),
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
    use crate::env::{BulkThreads, Clock, OsClock};
    use crate::http::{Environment, Limits, Listener};

    const LARGE: usize = (256 << 10) + 1;

    /// A response of this length is produced without ever yielding.
    const AT_ONCE: usize = LARGE + 1;

    /// Returns the runtime on which this task settles while a body of `length` bytes is in flight:
    /// "B" for bulk and "s" for the main runtime. The function retries, because a task can only
    /// move while it is pending, and on a busy machine a sleep may end before that.
    async fn place_beside(length: usize) -> &'static str {
        let is_among_bulk = || std::thread::current().name() == Some("bulk");
        for _ in 0..if length == AT_ONCE { 0 } else { 250 } {
            OsClock::new().sleep(Duration::from_millis(20)).await;
            if is_among_bulk() == (length >= LARGE) {
                break;
            }
        }
        if is_among_bulk() { "B" } else { "s" }
    }

    /// Responds with the number of bytes given in the path. The first two bytes identify the
    /// runtimes that read the request and produced the response.
    async fn tell_places(request: Request<Body>) -> Response<Body> {
        let length = request.uri().path()[1..].parse::<usize>().unwrap();
        let sent = request.into_body().collect().await.unwrap().to_bytes();
        let served = place_beside(sent.len()).await;
        let made = async move {
            let made = place_beside(length).await;
            Ok::<_, Infallible>(served.to_owned() + made + &" ".repeat(length - 2))
        };
        let body = Body::from_stream(stream::once(made));
        Response::builder().header("content-length", length).body(body).unwrap()
    }

    /// Sends requests with the given request and response sizes, in sequence from one client, and
    /// returns the runtimes that each response reports.
    fn places(version: http::Version, requests: &[[usize; 2]]) -> Vec<String> {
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
            let server = listener.serve(environment, tell_places);
            let mut client = Client::builder(TokioExecutor::new());
            let client = client.http2_only(version == http::Version::HTTP_2).build_http::<Body>();
            let mut told = Vec::new();
            for [sent, asked] in requests {
                let request = Request::put(format!("http://{}/{asked}", server.address()));
                let answer = client.request(request.body(vec![7; *sent].into()).unwrap());
                let body = answer.await.unwrap().into_body().collect().await.unwrap().to_bytes();
                told.push(String::from_utf8_lossy(&body).trim().to_owned());
            }
            told
        })
    }

    #[test]
    fn a_body_in_chunks_is_as_long_as_its_header_says() {
        let chunks = || Body::from_stream(stream::once(async { Ok::<_, Infallible>("x") }));
        let told = |kind, body| {
            let request = Request::put("/").header("x-amz-decoded-content-length", "1");
            announced_bytes(&request.header("x-amz-content-sha256", kind).body(body).unwrap())
        };

        assert_eq!(told("STREAMING-UNSIGNED-PAYLOAD-TRAILER", chunks()), Some(1));
        assert_eq!(told("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", Body::from("four")), Some(1));
        assert_eq!(told("UNSIGNED-PAYLOAD", Body::from("four")), Some(4));
        assert_eq!(told("UNSIGNED-PAYLOAD", chunks()), None);
    }

    #[test]
    fn a_connection_is_among_bulk_for_as_long_as_a_large_body_passes() {
        let requests = [[LARGE - 1, LARGE - 1], [LARGE, 2], [0, LARGE], [1, 2], [0, AT_ONCE]];
        for version in [http::Version::HTTP_11, http::Version::HTTP_2] {
            assert_eq!(places(version, &requests), ["ss", "Bs", "sB", "ss", "sB"], "{version:?}");
        }
    }
}
