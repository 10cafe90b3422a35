//! Buffered requests over an [`Outbound`], for the services in a node's configuration file: Vault,
//! OpenID Connect issuers and the audit webhook.
//!
//! An [`Outbound`] only detects stalls. These services exchange small documents, so this client also
//! limits the total duration of a request and the size of its response.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::env::{Clock, deadline_in, timeout_at};
use quorate_macros::boxed;

use super::ClientRequest;
use super::endpoint::Endpoint;
use super::outbound::{HyperOutbound, Outbound, boxed_body, read_body};
use super::response::{HttpResponse, MAX_BODY_BYTES, TransportError};
use super::trust::{Trust, TrustError};

/// An [`Outbound`] with a deadline and a size limit for each response.
pub struct BufferedOutbound {
    outbound: Arc<dyn Outbound>,
    clock: Arc<dyn Clock>,
    timeout: Duration,
    body_bytes_max: usize,
}

impl BufferedOutbound {
    /// Creates a client that waits at most `timeout` for each complete response.
    ///
    /// # Errors
    /// Returns an error if the trusted certificates cannot be loaded.
    pub fn new(
        trust: &Trust,
        clock: Arc<dyn Clock>,
        timeout: Duration,
    ) -> Result<Self, TrustError> {
        // The deadline includes connecting, so the connection needs no timeout of its own.
        let outbound =
            Arc::new(HyperOutbound::new(trust.tls_config()?, None, None, Arc::clone(&clock)));
        Ok(Self { outbound, clock, timeout, body_bytes_max: MAX_BODY_BYTES })
    }

    /// Returns this client with a different limit for response bodies. The default is 64 MiB.
    #[must_use]
    pub fn with_body_limit(mut self, bytes: usize) -> Self {
        self.body_bytes_max = bytes;
        self
    }

    /// Sends a request and waits for the complete response.
    ///
    /// # Errors
    /// Returns an error if the request is invalid, or if no complete response arrives within the
    /// limits. A response with any status is `Ok`.
    #[boxed]
    pub async fn send(
        &self,
        endpoint: &Endpoint,
        request: ClientRequest,
    ) -> Result<HttpResponse, TransportError> {
        let deadline = deadline_in(&*self.clock, self.timeout);
        let exchange = Box::pin(self.exchange(endpoint, request));
        let response = timeout_at(&*self.clock, deadline, exchange).await;
        response.unwrap_or(Err(TransportError::TooLate(self.timeout)))
    }

    async fn exchange(
        &self,
        endpoint: &Endpoint,
        request: ClientRequest,
    ) -> Result<HttpResponse, TransportError> {
        let request = request.into_http(endpoint)?.map(boxed_body);
        let (parts, body) = self.outbound.send(request).await?.into_parts();
        let body = read_body(body, self.body_bytes_max).await?;
        Ok(HttpResponse { status: parts.status, headers: parts.headers, body })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::future::join;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::{BufferedOutbound, ClientRequest, Endpoint, TransportError, Trust};
    use quorate_base::env::OsClock;

    const TIMEOUT: Duration = Duration::from_secs(2);

    /// Fetches from a server that announces four bytes, sends `body` and keeps the connection open.
    async fn fetch(body: &str, limit: usize) -> Result<usize, TransportError> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = Endpoint::from(listener.local_addr().unwrap());
        let server = Box::pin(async {
            let (mut socket, _) = listener.accept().await.unwrap();
            assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n{body}");
            socket.write_all(response.as_bytes()).await.unwrap();
            socket
        });
        let client = BufferedOutbound::new(&Trust::Nobody, Arc::new(OsClock::new()), TIMEOUT);
        let client = client.unwrap().with_body_limit(limit);
        let (response, _) = join(client.send(&endpoint, ClientRequest::default()), server).await;
        response.map(|response| response.body.len())
    }

    #[tokio::test]
    async fn a_body_above_the_limit_is_rejected() {
        assert_eq!(fetch("data", 4).await, Ok(4));
        assert!(matches!(fetch("data", 3).await, Err(TransportError::CutShort(_))));
    }

    #[tokio::test]
    async fn the_deadline_includes_the_response_body() {
        assert_eq!(fetch("da", 4).await, Err(TransportError::TooLate(TIMEOUT)));
    }
}
