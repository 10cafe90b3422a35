//! The lifecycle of one connection: TLS handshake, request handling and close.

use std::convert::Infallible;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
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

use quorate_base::env::{Tasks, log, timeout_at};

use super::bulk::{BulkState, declared_body_length};
use super::drain::BodyDrain;
use super::limits::Limits;
use super::linger::{RecoverableSocket, linger};
use super::listener::Environment;
use super::request_limiter::RequestLimiter;
use super::responses::{ResponseTracker, serve_stream};
use super::stall::StallGuard;
use super::tls::Tls;
use super::tls_version::TlsVersion;

/// Executor that runs the internal tasks of HTTP/2 on the injected [`Tasks`].
#[derive(Clone)]
struct TasksExecutor {
    tasks: Arc<dyn Tasks>,
    bulk_state: BulkState,
}

impl<F> Executor<F> for TasksExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, future: F) {
        self.bulk_state.clone().run(&self.tasks, "http stream", Box::pin(serve_stream(future)));
    }
}

/// The remote end of a connection. The listener adds it to every request as an extension.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// The remote address, or `None` if it could not be determined. It suits logs and throttles, and
    /// policies must use [`Caller::source_ip`].
    pub address: Option<SocketAddr>,
    /// Whether the request is known to have used TLS.
    pub encrypted: bool,
    /// Whether `address` is that of an untrusted proxy, behind which the client is unknown.
    pub is_relayed: bool,
}

impl Caller {
    /// Returns the address of the client, or `None` if it is unknown.
    #[must_use]
    pub fn source_ip(&self) -> Option<IpAddr> {
        self.address.filter(|_| !self.is_relayed).map(|address| address.ip().to_canonical())
    }

    /// Returns whether the client used TLS, or `None` if that is unknown.
    #[must_use]
    pub fn secure_transport(&self) -> Option<bool> {
        (self.encrypted || !self.is_relayed).then_some(self.encrypted)
    }

    /// Returns whether the client is on this machine.
    #[must_use]
    pub fn is_local(&self) -> bool {
        self.source_ip().is_some_and(|address| address.is_loopback())
    }

    /// Returns whether the connection is safe from eavesdropping, because it uses TLS or the
    /// loopback interface.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.encrypted || self.is_local()
    }
}

/// The way in which a connection ended.
enum ConnectionEnd {
    /// The connection ended normally, after the last response was sent in full.
    Graceful,
    /// The connection failed or timed out.
    Aborted,
}

/// The listener state that one connection needs.
pub(super) struct Connection {
    pub(super) environment: Environment,
    pub(super) limits: Limits,
    pub(super) requests: RequestLimiter,
    pub(super) stopping: CancellationToken,
    pub(super) bulk_state: BulkState,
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
        let caller = Caller { address, encrypted: tls.is_some(), is_relayed: false };
        let (stream, returned_socket) = RecoverableSocket::new(stream);
        let guarded = StallGuard::new(stream, Arc::clone(&clock), self.limits.write_stall_max);
        let stopping = self.stopping.clone();
        let ended = match tls {
            None => self.serve_http(guarded, (caller, None), service).await,
            Some(tls) => {
                let deadline = clock.monotonic() + self.limits.header_timeout;
                match timeout_at(&*clock, deadline, tls.acceptor().accept(guarded)).await {
                    Some(Ok(encrypted)) => {
                        let version = encrypted.get_ref().1.protocol_version();
                        self.serve_http(encrypted, (caller, version), service).await
                    }
                    Some(Err(error)) => {
                        log::debug!(%error, "TLS handshake failed");
                        ConnectionEnd::Aborted
                    }
                    None => {
                        log::debug!("TLS handshake timed out");
                        ConnectionEnd::Aborted
                    }
                }
            }
        };
        if let (ConnectionEnd::Graceful, Ok(stream)) = (ended, returned_socket.await) {
            tokio::select! {
                biased;
                () = stopping.cancelled() => (),
                () = linger(stream, &*clock) => (),
            }
        }
    }

    async fn serve_http<T, S, F>(
        self,
        stream: T,
        (caller, tls_version): (Caller, Option<TlsVersion>),
        service: S,
    ) -> ConnectionEnd
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let (seen, first_request) = watch::channel(false);
        let header_bytes_max = self.limits.header_bytes_max;
        let responses =
            ResponseTracker::new(Arc::clone(&self.environment.clock), self.bulk_state.clone());
        let bulk_state = self.bulk_state.clone();
        let clock = Arc::clone(&self.environment.clock);
        // Requests clone this one handle, because all cores share the reference counts of its parts.
        let shared = Arc::new((service, self.requests.clone(), responses.clone(), clock));
        let service = service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(caller);
            if let Some(version) = tls_version {
                request.extensions_mut().insert(version);
            }
            seen.send_if_modified(|seen| !std::mem::replace(seen, true));
            let rejection = validate_headers(&request, header_bytes_max);
            let upload = bulk_state.add(declared_body_length(&request));
            let (request, drain) = BodyDrain::wrap(request);
            let shared = Arc::clone(&shared);
            async move {
                let (service, requests, tracker, clock) = &*shared;
                if upload.is_some() {
                    // Yield so that the connection moves to the runtime for large transfers (see
                    // `bulk`) before it reads the body.
                    tokio::task::yield_now().await;
                }
                let (mut response, slot) = match rejection {
                    Some((status, reason)) => {
                        drop(request);
                        (error_response(status, reason), None)
                    }
                    None => {
                        let slot_class = requests.class_of(&request);
                        let response = pin!(service(request));
                        requests.admit(response, slot_class).await
                    }
                };
                drain.finish(&mut response, &**clock).await;
                Ok::<_, Infallible>(tracker.track(response, slot).await)
            }
        });
        let builder = self.builder();
        let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
        let mut timeout = pin!(self.first_request_timeout(first_request));
        let served = tokio::select! {
            biased;
            served = connection.as_mut() => served,
            () = timeout.as_mut() => return ConnectionEnd::Aborted,
            () = responses.stalled(self.limits.write_stall_max) => {
                log::debug!("closed connection because the client stopped reading the response");
                return ConnectionEnd::Aborted;
            }
            () = self.stopping.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.as_mut().await
            }
        };
        match served {
            Ok(()) => ConnectionEnd::Graceful,
            Err(error) => {
                // Disconnects and protocol errors are routine, so they are logged at debug level.
                log::debug!(%error, "connection ended with an error");
                ConnectionEnd::Aborted
            }
        }
    }

    /// Resolves if the first request does not arrive within the header timeout. Hyper starts its
    /// own timer only after it has detected the HTTP version, and a client may never send enough
    /// bytes for that.
    async fn first_request_timeout(&self, mut first_request: watch::Receiver<bool>) {
        let clock = &*self.environment.clock;
        let deadline = clock.monotonic() + self.limits.header_timeout;
        let arrived =
            timeout_at(clock, deadline, first_request.wait_for(|seen| *seen)).await.is_some();
        if arrived {
            std::future::pending::<()>().await;
        }
        log::debug!("timed out waiting for the first request");
    }

    fn builder(&self) -> Builder<TasksExecutor> {
        let limits = &self.limits;
        let (tasks, bulk_state) = (Arc::clone(&self.environment.tasks), self.bulk_state.clone());
        let mut builder = Builder::new(TasksExecutor { tasks, bulk_state });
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
fn validate_headers(
    request: &Request<Incoming>,
    header_bytes_max: usize,
) -> Option<(StatusCode, &'static str)> {
    if header_bytes(request.uri(), request.headers()) > header_bytes_max {
        let reason = "the request headers are too large\n";
        return Some((StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, reason));
    }
    // RFC 9112 §3.2 requires exactly one Host header. With several Host headers, a proxy and the
    // signature check could use different values.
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

fn error_response(status: StatusCode, reason: &'static str) -> Response<Body> {
    let mut response = Response::new(Body::from(reason));
    *response.status_mut() = status;
    response
}
