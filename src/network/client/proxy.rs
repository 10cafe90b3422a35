//! Connections through an HTTP proxy.
//!
//! An HTTPS request uses a CONNECT tunnel, so the proxy sees only the host and the port. A plain HTTP
//! request goes to the proxy with an absolute URI, because most proxies allow tunnels only to port 443.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Uri};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::Service;

use super::response::root_cause;

/// The address of an HTTP proxy, and the login for it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HttpProxy {
    url: String,
    authorization: Option<HeaderValue>,
}

impl HttpProxy {
    /// Describes the proxy at `url`. `login` is a user and a password for basic authentication.
    #[must_use]
    pub fn new(url: String, login: Option<(&str, &str)>) -> Self {
        let login = login.map(|(user, password)| STANDARD.encode(format!("{user}:{password}")));
        let mut authorization =
            login.and_then(|it| HeaderValue::try_from(format!("Basic {it}")).ok());
        authorization.iter_mut().for_each(|value| value.set_sensitive(true));
        Self { url, authorization }
    }

    /// Returns the `Proxy-Authorization` header of a request. Inside a tunnel, it would reach the server.
    pub(super) fn authorization_for(&self, uri: &Uri) -> Option<HeaderValue> {
        self.authorization.clone().filter(|_| !needs_tunnel(uri))
    }

    async fn connect(&self, mut tcp: HttpConnector, destination: Uri) -> Result<Socket, String> {
        let address = self.url.parse::<Uri>().map_err(|error| error.to_string())?;
        if !needs_tunnel(&destination) {
            let stream = tcp.call(address).await.map_err(|error| root_cause(&error))?;
            return Ok(Socket { stream, needs_absolute_uris: true });
        }
        let mut tunnel = Tunnel::new(address, tcp);
        if let Some(value) = &self.authorization {
            tunnel = tunnel.with_auth(value.clone());
        }
        let stream = tunnel.call(destination).await.map_err(|error| root_cause(&error))?;
        Ok(Socket { stream, needs_absolute_uris: false })
    }
}

fn needs_tunnel(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

/// A connector that reaches servers directly or through a proxy.
#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) tcp: HttpConnector,
    pub(super) proxy: Option<HttpProxy>,
}

impl Dialer {
    async fn dial(self, destination: Uri) -> io::Result<Socket> {
        let Self { mut tcp, proxy } = self;
        let Some(proxy) = proxy else {
            let stream = tcp
                .call(destination)
                .await
                .map_err(|error| io::Error::other(root_cause(&error)))?;
            return Ok(Socket { stream, needs_absolute_uris: false });
        };
        let socket = proxy.connect(tcp, destination).await;
        socket.map_err(|cause| io::Error::other(format!("proxy {}: {cause}", proxy.url)))
    }
}

impl Service<Uri> for Dialer {
    type Response = Socket;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Socket>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp.poll_ready(context).map_err(io::Error::other)
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        Box::pin(self.clone().dial(destination))
    }
}

/// A TCP connection that reports to hyper whether a proxy reads its requests.
pub(super) struct Socket {
    stream: TokioIo<TcpStream>,
    needs_absolute_uris: bool,
}

impl Connection for Socket {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(self.needs_absolute_uris)
    }
}

impl Read for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl Write for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
