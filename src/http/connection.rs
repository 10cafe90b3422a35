//! The lifecycle of one connection: TLS handshake, request handling and close.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use http::{HeaderMap, Request, Response, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::rt::Executor;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::env::{Tasks, timeout_at};

use super::answers::{Answers, serve_stream};
use super::health::is_check;
use super::limits::Limits;
use super::linger::{Lent, linger};
use super::listener::Environment;
use super::remainder::Remainder;
use super::requests::{Requests, Room};
use super::stall::StallGuard;
use super::tls::Tls;
use super::weight::{Weight, announced_bytes};

/// Executor that runs the internal tasks of HTTP/2 on the injected [`Tasks`].
#[derive(Clone)]
struct TasksExecutor {
    tasks: Arc<dyn Tasks>,
    weight: Weight,
}

impl<F> Executor<F> for TasksExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.weight.clone().run(&self.tasks, "http stream", Box::pin(serve_stream(future)));
    }
}

/// The remote end of a connection. The listener adds it to every request as an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The remote address, or `None` if it could not be determined.
    pub address: Option<SocketAddr>,
    /// Whether the connection uses TLS.
    pub encrypted: bool,
}

impl Caller {
    /// Returns whether the connection is safe from eavesdropping, because it uses TLS or the
    /// loopback interface.
    #[must_use]
    pub fn is_private(&self) -> bool {
        let local = |address: SocketAddr| address.ip().to_canonical().is_loopback();
        self.encrypted || self.address.is_some_and(local)
    }
}

/// The way in which a connection ended.
enum End {
    /// The connection ended normally, after the last response was sent in full.
    Answered,
    /// The connection failed or timed out.
    Broken,
}

/// The listener state that one connection needs.
pub(super) struct Connection {
    pub(super) environment: Environment,
    pub(super) limits: Limits,
    pub(super) requests: Requests,
    pub(super) stopping: CancellationToken,
    pub(super) weight: Weight,
}

impl Connection {
    /// Serves requests until the client disconnects, a limit is exceeded, or the listener stops.
    pub(super) async fn serve<S, F>(self, stream: TcpStream, tls: Option<Tls>, service: S)
    where
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let clock = Arc::clone(&self.environment.clock);
        // A dual-stack socket reports an IPv4 client as `::ffff:a.b.c.d`.
        let address = stream.peer_addr().ok().map(|it| (it.ip().to_canonical(), it.port()).into());
        let caller = Caller { address, encrypted: tls.is_some() };
        let (stream, back) = Lent::new(stream);
        let guarded = StallGuard::new(stream, Arc::clone(&clock), self.limits.write_stall_max);
        let stopping = self.stopping.clone();
        let ended = match tls {
            None => self.speak(guarded, caller, service).await,
            Some(tls) => {
                let deadline = clock.monotonic() + self.limits.header_timeout;
                match timeout_at(&*clock, deadline, tls.acceptor().accept(guarded)).await {
                    Some(Ok(encrypted)) => self.speak(encrypted, caller, service).await,
                    Some(Err(error)) => {
                        tracing::debug!(%error, "TLS handshake failed");
                        End::Broken
                    }
                    None => {
                        tracing::debug!("TLS handshake timed out");
                        End::Broken
                    }
                }
            }
        };
        if let (End::Answered, Ok(stream)) = (ended, back.await) {
            tokio::select! {
                biased;
                () = stopping.cancelled() => (),
                () = linger(stream, &*clock) => (),
            }
        }
    }

    async fn speak<T, S, F>(self, stream: T, caller: Caller, service: S) -> End
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let (seen, first_request) = watch::channel(false);
        let header_bytes_max = self.limits.header_bytes_max;
        let requests = self.requests.clone();
        let answers = Answers::new(Arc::clone(&self.environment.clock), self.weight.clone());
        let weight = self.weight.clone();
        let begun = answers.clone();
        let clock = Arc::clone(&self.environment.clock);
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(caller);
            seen.send_replace(true);
            let refusal = refusal(&request, header_bytes_max);
            let room = if is_check(&request) { Room::Small } else { Room::Any };
            let upload = weight.add(announced_bytes(&request));
            let (request, remainder) = Remainder::of(request);
            let (service, requests, begun) = (service.clone(), requests.clone(), begun.clone());
            let clock = Arc::clone(&clock);
            async move {
                if upload.is_some() {
                    // Yield so that the connection moves to the bulk runtime before it reads the
                    // body.
                    tokio::task::yield_now().await;
                }
                let (mut answer, slot) = match refusal {
                    Some((status, reason)) => {
                        drop(request);
                        (refused(status, reason), None)
                    }
                    None => requests.admit(service(request), room).await,
                };
                remainder.settle(&mut answer, &*clock).await;
                Ok::<_, Infallible>(begun.begin(answer, slot).await)
            }
        });
        let builder = self.builder();
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        let mut late = pin!(self.late(first_request));
        let served = tokio::select! {
            biased;
            served = connection.as_mut() => served,
            () = late.as_mut() => return End::Broken,
            () = answers.stalled(self.limits.write_stall_max) => {
                tracing::debug!("closed connection because the client stopped reading the response");
                return End::Broken;
            }
            () = self.stopping.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.as_mut().await
            }
        };
        match served {
            Ok(()) => End::Answered,
            Err(error) => {
                // Disconnects and protocol errors are routine, so they are logged at debug level.
                tracing::debug!(%error, "connection ended with an error");
                End::Broken
            }
        }
    }

    /// Resolves if the first request does not arrive within the header timeout. Hyper starts its
    /// own timer only after it has detected the HTTP version, and a client may never send enough
    /// bytes for that.
    async fn late(&self, mut first_request: watch::Receiver<bool>) {
        let clock = &*self.environment.clock;
        let deadline = clock.monotonic() + self.limits.header_timeout;
        let came =
            timeout_at(clock, deadline, first_request.wait_for(|seen| *seen)).await.is_some();
        if came {
            std::future::pending::<()>().await;
        }
        tracing::debug!("timed out waiting for the first request");
    }

    fn builder(&self) -> Builder<TasksExecutor> {
        let limits = &self.limits;
        let (tasks, weight) = (Arc::clone(&self.environment.tasks), self.weight.clone());
        let mut builder = Builder::new(TasksExecutor { tasks, weight });
        builder
            .http1()
            .timer(TokioTimer::new())
            // Hyper's header timeout includes the idle time before the first byte of a request.
            .header_read_timeout(limits.idle_timeout)
            .max_headers(limits.header_count_max)
            .max_buf_size(limits.buffer_bytes_max.max(8 << 10));
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_header_list_size(u32::try_from(limits.header_bytes_max).unwrap_or(u32::MAX))
            .max_concurrent_streams(limits.streams_max)
            .initial_stream_window_size(1 << 20)
            .initial_connection_window_size(4 << 20)
            .keep_alive_interval(limits.header_timeout)
            .keep_alive_timeout(limits.header_timeout);
        builder
    }
}

/// Returns the status and reason with which to reject a request whose headers are invalid.
fn refusal(
    request: &Request<Incoming>,
    header_bytes_max: usize,
) -> Option<(StatusCode, &'static str)> {
    if header_bytes(request.uri(), request.headers()) > header_bytes_max {
        let reason = "the request headers are too large\n";
        return Some((StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, reason));
    }
    // RFC 9112 §3.2 requires exactly one Host header. With several, a proxy and the signature check
    // could use different values.
    let hosts = request.headers().get_all(header::HOST).iter().count();
    if hosts > 1 || (hosts == 0 && request.version() == Version::HTTP_11) {
        return Some((StatusCode::BAD_REQUEST, "the request must have exactly one Host header\n"));
    }
    None
}

fn header_bytes(target: &http::Uri, headers: &HeaderMap) -> usize {
    let target = target.path_and_query().map_or(0, |text| text.as_str().len());
    let fields = headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    target + fields.sum::<usize>()
}

fn refused(status: StatusCode, reason: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(reason));
    *response.status_mut() = status;
    response
}
