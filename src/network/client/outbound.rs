//! Outbound HTTP: the injected trait through which a node calls webhooks, remote S3 endpoints and
//! other sites, and its production implementation.
//!
//! A caller obtains an [`Outbound`] from the node's [`Connector`] and sends complete
//! [`http::Request`]s with absolute URIs. The method, path, query and headers are sent unchanged,
//! including an existing `Host` header, so a signed request can be proxied. Bodies are streamed in
//! both directions.
//!
//! # Invariants
//! 1. A request is sent only once, and redirects are not followed. The error shows whether the
//!    request may have reached the server.
//! 2. A transfer fails if neither direction makes progress for the stall timeout. There is no limit
//!    on the total duration, so a caller that needs one adds its own deadline.
//! 3. The time during which the caller does not read the response body is not counted as a stall.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt as _};
use http::{Request, Response, StatusCode, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client as Connections;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use rustls::ClientConfig;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio::io::AsyncReadExt as _;

use quorate_base::env::{Clock, Monotonic, timeout_at};
use quorate_base::types::decode_text;
use quorate_macros::boxed;

use super::connection::{connector, transport_error};
use super::pinning::config_trusting;
use super::proxy::{Dialer, HttpProxy};
use super::response::{TransportError, root_cause};
use super::trust::Trust;

/// Time without progress after which a transfer fails, unless the request has a [`StallTimeout`].
pub const DEFAULT_STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limit for establishing a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Idle time after which a connection is closed. It is below the five seconds after which many
/// servers close idle connections, so that a request rarely meets a closing connection.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of idle connections to one host.
const POOL_IDLE_MAX: usize = 128;

/// Idle time after which the kernel probes a connection.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Maximum number of cached connection pools. Each combination of CA and proxy has one pool.
const POOLS_MAX: usize = 256;

/// Maximum size of a file with credentials, in bytes.
const CREDENTIAL_FILE_BYTES_MAX: u64 = 1 << 20;

/// Error of a streaming body.
pub type BodyError = Box<dyn Error + Send + Sync>;

/// Streaming body of an outbound request or of its response.
///
/// The functions [`empty_body`], [`full_body`], [`stream_body`] and [`boxed_body`] create one.
pub type OutboundBody = UnsyncBoxBody<Bytes, BodyError>;

/// Request extension that replaces [`DEFAULT_STALL_TIMEOUT`], for example for a long poll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StallTimeout(pub Duration);

/// HTTP client that sends requests to remote servers.
#[async_trait]
pub trait Outbound: Send + Sync + 'static {
    /// Sends `request`, whose URI must be absolute, and waits for the response headers.
    ///
    /// # Errors
    /// Returns an error if no response headers arrive. A response with any status is `Ok`.
    async fn send(
        &self,
        request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError>;

    /// Returns whether requests pass through an HTTP proxy.
    fn is_proxied(&self) -> bool {
        false
    }
}

/// Source of [`Outbound`] clients.
pub trait Connector: Send + Sync + 'static {
    /// Returns a client that trusts only the certificates in `ca_pem`, or the system's root
    /// certificates if `ca_pem` is `None`. Clients are cached, so a call per request is cheap.
    ///
    /// # Errors
    /// Returns an error if `ca_pem` contains no valid certificate.
    fn outbound(&self, ca_pem: Option<&str>) -> Result<Arc<dyn Outbound>, InvalidCa>;

    /// Works like [`Connector::outbound`] for requests through a proxy. Returns `None` if this
    /// connector does not support proxies.
    fn outbound_through(
        &self,
        _proxy: HttpProxy,
        _ca_pem: Option<&str>,
    ) -> Option<Result<Arc<dyn Outbound>, InvalidCa>> {
        None
    }

    /// Reads a file on this node that holds credentials for a remote server.
    fn read_credential_file(&self, _path: &str) -> BoxFuture<'static, io::Result<String>> {
        Box::pin(std::future::ready(Err(io::Error::from(io::ErrorKind::Unsupported))))
    }
}

/// Error for a CA bundle that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use the CA certificate: {0}; provide one or more certificates in PEM format")]
pub struct InvalidCa(pub String);

/// Returns a body without content.
#[must_use]
pub fn empty_body() -> OutboundBody {
    OutboundBody::default()
}

/// Returns a body that consists of `bytes`.
#[must_use]
pub fn full_body(bytes: impl Into<Bytes>) -> OutboundBody {
    boxed_body(Full::new(bytes.into()))
}

/// Returns a body that streams `chunks`. Set `Content-Length` to avoid chunked transfer encoding.
#[must_use]
pub fn stream_body<S, E>(chunks: S) -> OutboundBody
where
    S: Stream<Item = Result<Bytes, E>> + Send + 'static,
    E: Into<BodyError> + 'static,
{
    boxed_body(StreamBody::new(chunks.map(|chunk| chunk.map(Frame::data))))
}

/// Converts any body, such as that of an incoming request, and keeps its length and trailers.
#[must_use]
pub fn boxed_body<B>(body: B) -> OutboundBody
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BodyError>,
{
    body.map_err(Into::into).boxed_unsync()
}

/// Reads `body` into memory.
///
/// # Errors
/// Returns [`TransportError::CutShort`] if the transfer fails or exceeds `limit` bytes.
pub async fn read_body(mut body: OutboundBody, limit: usize) -> Result<Bytes, TransportError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| TransportError::CutShort(root_cause(&*error)))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > limit {
            return Err(TransportError::CutShort(format!("the body exceeds {limit} bytes")));
        }
        bytes.extend_from_slice(data);
    }
    Ok(bytes.into())
}

/// The CA certificates and the proxy of a connection pool.
type PoolName = (String, Option<HttpProxy>);

/// Production [`Connector`], which uses hyper and rustls.
pub struct HyperConnector {
    clock: Arc<dyn Clock>,
    pools: Mutex<BTreeMap<PoolName, Arc<dyn Outbound>>>,
}

impl HyperConnector {
    /// Creates a connector. No certificate is loaded until the first client is requested.
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, pools: Mutex::default() }
    }

    fn pool(
        &self,
        ca_pem: Option<&str>,
        proxy: Option<HttpProxy>,
    ) -> Result<Arc<dyn Outbound>, InvalidCa> {
        if ca_pem == Some("") {
            return Err(InvalidCa("the text is empty".to_owned()));
        }
        let name = (ca_pem.unwrap_or_default().to_owned(), proxy.clone());
        if let Some(pool) = self.pools.lock().get(&name) {
            return Ok(Arc::clone(pool));
        }
        let (tls, clock) = (tls_config(ca_pem)?, Arc::clone(&self.clock));
        let pool = Arc::new(HyperOutbound::new(tls, proxy, Some(CONNECT_TIMEOUT), clock));
        let mut pools = self.pools.lock();
        if pools.len() >= POOLS_MAX {
            pools.clear();
        }
        Ok(Arc::clone(pools.entry(name).or_insert(pool)))
    }
}

impl Connector for HyperConnector {
    fn outbound(&self, ca_pem: Option<&str>) -> Result<Arc<dyn Outbound>, InvalidCa> {
        self.pool(ca_pem, None)
    }

    fn outbound_through(
        &self,
        proxy: HttpProxy,
        ca_pem: Option<&str>,
    ) -> Option<Result<Arc<dyn Outbound>, InvalidCa>> {
        Some(self.pool(ca_pem, Some(proxy)))
    }

    fn read_credential_file(&self, path: &str) -> BoxFuture<'static, io::Result<String>> {
        Box::pin(read_small_file(path.to_owned()))
    }
}

async fn read_small_file(path: String) -> io::Result<String> {
    // Opening a named pipe would block a thread indefinitely.
    let metadata = tokio::fs::metadata(&path).await?;
    if !metadata.is_file() || metadata.len() > CREDENTIAL_FILE_BYTES_MAX {
        return Err(io::Error::other("it is not a regular file of at most 1 MiB"));
    }
    let (file, mut bytes) = (tokio::fs::File::open(&path).await?, Vec::new());
    file.take(CREDENTIAL_FILE_BYTES_MAX).read_to_end(&mut bytes).await?;
    decode_text(bytes).map_err(io::Error::other)
}

/// Returns a TLS configuration that trusts `ca_pem`, or else the system's root certificates.
///
/// # Errors
/// Returns an error if `ca_pem` contains no valid certificate.
pub fn tls_config(ca_pem: Option<&str>) -> Result<ClientConfig, InvalidCa> {
    let invalid = |error: &dyn Error| InvalidCa(error.to_string());
    let Some(pem) = ca_pem else {
        // Plain HTTP must work on a machine without a trust store.
        let config = Trust::System.tls_config().or_else(|_| Trust::Nobody.tls_config());
        return config.map_err(|error| invalid(&error));
    };
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let certificates = certificates.map_err(|error| invalid(&error))?;
    if certificates.is_empty() {
        return Err(InvalidCa("the text contains no certificate".to_owned()));
    }
    config_trusting(certificates).map_err(|error| invalid(&error))
}

/// Connection pool for one trust policy.
pub(super) struct HyperOutbound {
    connections: Connections<HttpsConnector<Dialer>, OutboundBody>,
    proxy: Option<HttpProxy>,
    clock: Arc<dyn Clock>,
}

impl HyperOutbound {
    pub(super) fn new(
        tls: ClientConfig,
        proxy: Option<HttpProxy>,
        connect_timeout: Option<Duration>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(connect_timeout);
        tcp.set_keepalive(Some(KEEPALIVE));
        let connections = Connections::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(POOL_IDLE_TIMEOUT)
            .pool_max_idle_per_host(POOL_IDLE_MAX)
            .http1_max_headers(crate::headers::HEADER_COUNT_MAX)
            // hyper retries only a request of which it has written nothing.
            .retry_canceled_requests(true)
            .build(connector(tcp, tls, proxy.clone()));
        Self { connections, proxy, clock }
    }
}

#[boxed]
impl Outbound for HyperOutbound {
    fn is_proxied(&self) -> bool {
        self.proxy.is_some()
    }

    async fn send(
        &self,
        mut request: Request<OutboundBody>,
    ) -> Result<Response<OutboundBody>, TransportError> {
        let limit = request.extensions().get().map_or(DEFAULT_STALL_TIMEOUT, |StallTimeout(t)| *t);
        // A proxied request may have arrived over HTTP/2.
        *request.version_mut() = Version::HTTP_11;
        if let Some(login) = self.proxy.as_ref().and_then(|it| it.authorization_for(request.uri()))
        {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, login);
        }
        let progress = Arc::new(Progress {
            clock: Arc::clone(&self.clock),
            last: self.clock.monotonic().into(),
        });
        let request =
            request.map(|body| Upload { body, progress: Arc::clone(&progress) }.boxed_unsync());
        let mut pending = self.connections.request(request);
        let response = loop {
            let deadline = progress.last() + limit;
            match timeout_at(&*self.clock, deadline, &mut pending).await {
                Some(response) => break response,
                None if progress.last() + limit > deadline => {}
                None => return Err(TransportError::TooLate(limit)),
            }
        };
        let response = response.map_err(transport_error)?;
        if self.is_proxied() && response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            return Err(TransportError::Unreached("proxy authorization required".to_owned()));
        }
        Ok(response.map(|body| {
            Download { body: boxed_body(body), progress, limit, timer: None }.boxed_unsync()
        }))
    }
}

/// Time at which a request body last advanced.
struct Progress {
    clock: Arc<dyn Clock>,
    last: Mutex<Monotonic>,
}

impl Progress {
    fn last(&self) -> Monotonic {
        *self.last.lock()
    }
}

/// Request body that records its progress.
struct Upload {
    body: OutboundBody,
    progress: Arc<Progress>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(context));
        *self.progress.last.lock() = self.progress.clock.monotonic();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Response body that fails when the transfer stalls.
struct Download {
    body: OutboundBody,
    progress: Arc<Progress>,
    limit: Duration,
    /// Timer that runs while the reader waits for the next frame.
    timer: Option<BoxFuture<'static, ()>>,
}

impl Body for Download {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self { body, progress, limit, timer } = &mut *self;
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(context) {
            *timer = None;
            return Poll::Ready(frame);
        }
        loop {
            let running = timer.get_or_insert_with(|| progress.clock.sleep(*limit));
            std::task::ready!(running.as_mut().poll(context));
            // A server may send its response headers before it has read the whole request.
            let deadline = progress.last() + *limit;
            if deadline <= progress.clock.monotonic() {
                *timer = None;
                return Poll::Ready(Some(Err(TransportError::TooLate(*limit).into())));
            }
            *timer = Some(progress.clock.sleep_until(deadline));
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Returns a client with its own connection pool and the trust policy of a command-line tool.
///
/// # Errors
/// Returns an error if the trusted certificates cannot be loaded.
pub fn trusting(
    trust: &Trust,
    clock: Arc<dyn Clock>,
) -> Result<Arc<dyn Outbound>, super::TrustError> {
    Ok(Arc::new(HyperOutbound::new(trust.tls_config()?, None, Some(CONNECT_TIMEOUT), clock)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::future::join;
    use http::Request;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::{Connector as _, HyperConnector, StallTimeout, empty_body, read_body};
    use crate::client::TransportError;
    use quorate_base::env::OsClock;

    /// Sends a request to a server that writes `response` and then keeps the connection open.
    async fn exchange(response: &str) -> Result<u16, TransportError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let request = Request::get(format!("http://{}/", listener.local_addr().unwrap()))
            .extension(StallTimeout(Duration::from_secs(2)))
            .body(empty_body());
        let server = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
            socket.write_all(response.as_bytes()).await.unwrap();
            socket
        };
        let client = async {
            let outbound = HyperConnector::new(Arc::new(OsClock::new())).outbound(None).unwrap();
            let (parts, body) = outbound.send(request.unwrap()).await?.into_parts();
            read_body(body, 100).await.map(|_| parts.status.as_u16())
        };
        join(client, server).await.0
    }

    #[tokio::test]
    async fn a_stalled_response_fails() {
        let stalled_body = exchange("HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nhalf");

        let (head, body) = join(Box::pin(exchange("")), Box::pin(stalled_body)).await;

        assert!(matches!(head, Err(TransportError::TooLate(_))), "{head:?}");
        assert!(matches!(body, Err(TransportError::CutShort(_))), "{body:?}");
    }

    #[tokio::test]
    async fn a_redirect_is_not_followed() {
        let redirect = "HTTP/1.1 307 Moved\r\nlocation: /other\r\ncontent-length: 0\r\n\r\n";

        assert_eq!(exchange(redirect).await, Ok(307));
    }

    #[test]
    fn a_ca_without_certificates_is_rejected() {
        assert!(HyperConnector::new(Arc::new(OsClock::new())).outbound(Some("text")).is_err());
    }
}
