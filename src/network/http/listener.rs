//! The TCP listener of one port, with its accept loop and graceful shutdown.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use http::{Request, Response};
use prometheus::{IntCounterVec, IntGaugeVec};
use socket2::SockRef;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::ServiceExt;

use quorate_base::env::{Clock, PerNode, TaskHandle, Tasks, log, metrics, timeout_at};
use quorate_macros::boxed;

use super::bulk::BulkState;
use super::connection::Connection;
use super::limits::Limits;
use super::passed::PassedPort;
use super::request_limiter::RequestLimiter;
use super::slots::Slots;
use super::tls::Tls;

/// Limit on the unsent data that the kernel buffers for a socket (`TCP_NOTSENT_LOWAT`, see tcp(7)).
/// Without it, the kernel would buffer several MiB for each slow client, and that memory counts
/// towards the node's memory limit.
const KERNEL_UNSENT_BYTES_MAX: u32 = 128 << 10;

static OPEN_CONNECTIONS: PerNode<IntGaugeVec> = PerNode::new(|| {
    metrics::gauges(
        "quorate_http_connections",
        "Number of open HTTP connections. The label listener identifies the port.",
        &["listener"],
    )
});
static REFUSED_CONNECTIONS: PerNode<IntCounterVec> = PerNode::new(|| {
    metrics::counters(
        "quorate_http_connections_refused_total",
        "Number of HTTP connections refused because the connection limit was reached. The label \
         listener identifies the port.",
        &["listener"],
    )
});

/// The response sent to a connection that exceeds the connection limit.
const TOO_MANY_CONNECTIONS: &[u8] =
    b"HTTP/1.1 503 Slow Down\r\nconnection: close\r\nretry-after: 1\r\n\
    content-length: 0\r\n\r\n";

/// An error from binding a listener.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another process is using the address.
    #[error(
        "{listener}: {address} is in use by another process; stop that process or configure a \
         different port"
    )]
    InUse {
        /// The name of the listener's configuration section.
        listener: &'static str,
        /// The requested address.
        address: SocketAddr,
    },
    /// The operating system returned any other error.
    #[error("{listener}: cannot listen on {address}: {source}")]
    Refused {
        /// The name of the listener's configuration section.
        listener: &'static str,
        /// The requested address.
        address: SocketAddr,
        /// The error from the operating system.
        source: io::Error,
    },
}

/// The injected dependencies of a listener.
#[derive(Clone)]
pub struct Environment {
    /// The clock used for timeouts.
    pub clock: Arc<dyn Clock>,
    /// The spawner for connection tasks.
    pub tasks: Arc<dyn Tasks>,
    /// The connection limit shared by all listeners that use this environment.
    pub connections: Arc<Semaphore>,
}

/// A bound port that is not accepting connections yet.
pub struct Listener {
    name: &'static str,
    socket: Socket,
    address: SocketAddr,
    limits: Limits,
    tls: Option<Tls>,
}

enum Socket {
    Exclusive(TcpListener),
    Passed(PassedPort),
}

impl Socket {
    async fn accept(&mut self) -> io::Result<TcpStream> {
        match self {
            Self::Exclusive(socket) => Ok(socket.accept().await?.0),
            Self::Passed(port) => port.accept().await,
        }
    }
}

/// Binds a socket like `TcpListener::bind`, except that `[::]` always includes IPv4, regardless of
/// `net.ipv6.bindv6only`.
fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        SockRef::from(&socket).set_only_v6(false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(1_024)
}

impl Listener {
    /// Binds `address`. Port 0 selects a free port. `name` identifies the listener in errors, logs
    /// and metrics.
    ///
    /// # Errors
    /// Returns a [`ListenError`] if the address cannot be bound.
    pub async fn bind(
        name: &'static str,
        address: SocketAddr,
        limits: Limits,
        tls: Option<Tls>,
    ) -> Result<Self, ListenError> {
        let bind_error = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => ListenError::InUse { listener: name, address },
            _ => ListenError::Refused { listener: name, address, source },
        };
        let socket = listen(address).map_err(bind_error)?;
        let address = socket.local_addr().map_err(bind_error)?;
        Ok(Self { name, socket: Socket::Exclusive(socket), address, limits, tls })
    }

    /// Creates a listener on a port on which another process listens.
    #[must_use]
    pub fn passed(name: &'static str, port: PassedPort, limits: Limits, tls: Option<Tls>) -> Self {
        Self { name, address: port.address, socket: Socket::Passed(port), limits, tls }
    }

    /// Serves every request with `service` until the returned server is stopped or dropped.
    pub fn serve<S, F>(self, environment: Environment, service: S) -> Server
    where
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let (address, name) = (self.address, self.name);
        let limits =
            LiveLimits { connections: Slots::default(), requests: RequestLimiter::new(name) };
        limits.set(&self.limits);
        let open = TaskTracker::new();
        let (stopping, abort) = (CancellationToken::new(), CancellationToken::new());
        let accept_loop = AcceptLoop {
            limits: limits.clone(),
            listener: self,
            environment: environment.clone(),
            open: open.clone(),
            stopping: stopping.clone(),
            abort: abort.clone(),
        };
        let accept = environment.tasks.spawn("http accept", Box::pin(accept_loop.run(service)));
        log::info!(listener = name, %address, "listening");
        Server {
            name,
            address,
            clock: environment.clock,
            open,
            limits,
            stopping,
            abort,
            _accept: accept,
        }
    }
}

/// The limits of a running listener that can change. Clones share their state.
#[derive(Clone)]
pub struct LiveLimits {
    connections: Slots,
    requests: RequestLimiter,
}

impl LiveLimits {
    /// Applies the connection limit and the request limit of `limits` to new connections and requests.
    pub fn set(&self, limits: &Limits) {
        self.connections.set_limit(limits.connections_max);
        self.requests.set_limit(limits.requests_max);
    }
}

/// A handle to a running listener. Dropping it closes all of its connections.
pub struct Server {
    name: &'static str,
    address: SocketAddr,
    clock: Arc<dyn Clock>,
    open: TaskTracker,
    limits: LiveLimits,
    stopping: CancellationToken,
    abort: CancellationToken,
    _accept: TaskHandle,
}

impl Server {
    /// Returns the handle that changes this listener's limits.
    pub fn live_limits(&self) -> LiveLimits {
        self.limits.clone()
    }

    /// Returns the bound address, including the assigned port if port 0 was requested.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting requests, waits up to `grace` for in-flight requests to finish, and then
    /// closes the remaining connections.
    #[boxed]
    pub async fn stop(self, grace: Duration) {
        self.stopping.cancel();
        self.open.close();
        let deadline = self.clock.monotonic() + grace;
        let idle = timeout_at(&*self.clock, deadline, self.open.wait()).await;
        if idle.is_none() {
            let open = self.open.len();
            log::warn!(
                listener = self.name,
                open,
                "closed remaining connections at the end of the shutdown grace period"
            );
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stopping.cancel();
        self.abort.cancel();
    }
}

struct AcceptLoop {
    listener: Listener,
    environment: Environment,
    /// The open connections, for which a shutdown waits.
    open: TaskTracker,
    limits: LiveLimits,
    stopping: CancellationToken,
    abort: CancellationToken,
}

impl AcceptLoop {
    async fn run<S, F>(mut self, service: S)
    where
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.stopping.cancelled() => return,
                accepted = self.listener.socket.accept() => accepted,
            };
            match accepted {
                Ok(stream) => self.admit(stream, service.clone()),
                Err(error) => {
                    // The process is out of file descriptors, or a queued connection was reset.
                    // Sleep and retry, so that the loop neither exits nor spins.
                    log::warn!(listener = self.listener.name, %error, "accept failed");
                    self.environment.clock.sleep(Duration::from_millis(50)).await;
                }
            }
        }
    }

    fn admit<S, F>(&self, stream: TcpStream, service: S)
    where
        S: Fn(Request<Body>) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = Response<Body>> + Send + 'static,
    {
        let name = self.listener.name;
        let slot = self.limits.connections.try_acquire();
        let shared = Arc::clone(&self.environment.connections).try_acquire_owned();
        let (Some(slot), Ok(shared)) = (slot, shared) else {
            REFUSED_CONNECTIONS.with_label_values(&[name]).inc();
            if self.listener.tls.is_none() {
                // This response is best effort. If the write would block, the socket is just
                // closed.
                drop(stream.try_write(TOO_MANY_CONNECTIONS));
            }
            return;
        };
        if let Err(error) = stream.set_nodelay(true) {
            log::debug!(listener = name, %error, "failed to set TCP_NODELAY");
        }
        if let Err(error) = SockRef::from(&stream).set_tcp_notsent_lowat(KERNEL_UNSENT_BYTES_MAX) {
            log::debug!(listener = name, %error, "failed to set TCP_NOTSENT_LOWAT");
        }
        let bulk_state = BulkState::default();
        let connection = Connection {
            environment: self.environment.clone(),
            limits: self.listener.limits,
            requests: self.limits.requests.clone(),
            // Each poll of a token takes its locks, so connections must not share tokens.
            stopping: self.stopping.child_token(),
            bulk_state: bulk_state.clone(),
        };
        let (tls, abort) = (self.listener.tls.clone(), self.abort.child_token());
        let tracked = self.open.token();
        let task = async move {
            OPEN_CONNECTIONS.with_label_values(&[name]).inc();
            tokio::select! {
                biased;
                () = abort.cancelled() => {}
                () = connection.serve(stream, tls, service) => {}
            }
            OPEN_CONNECTIONS.with_label_values(&[name]).dec();
            drop((slot, shared, tracked));
        };
        bulk_state.run(&self.environment.tasks, "http connection", Box::pin(task));
    }
}

/// Adapts an axum router into a service for [`Listener::serve`].
pub fn router(
    router: axum::Router,
) -> impl Fn(Request<Body>) -> futures_util::future::BoxFuture<'static, Response<Body>>
+ Clone
+ Send
+ Sync
+ 'static {
    move |request| {
        let router = router.clone();
        Box::pin(
            async move { router.oneshot(request).await.unwrap_or_else(|never| match never {}) },
        )
    }
}
